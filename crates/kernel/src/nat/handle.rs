//! Requests NAT rules without waiting for the thread that installs them.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use failover::VipId;
use nix::sys::eventfd::{EfdFlags, EventFd};
use support::threads;
use tokio::sync::watch;
use tokio::time::timeout;

use super::rules::tracked::Services;
use super::rules::{Change, Rule, RuleSet, changes, layout};
use crate::KernelError;

/// How long to wait for NAT rules to be installed. This covers several runs of `nft`, each with twice the timeout of the one before.
pub const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);
/// A request that is open for longer counts as slow. The director waits no longer than this, since it removes no realserver meanwhile.
const SLOW_REQUEST: Duration = Duration::from_secs(2);

/// Identifies a request for NAT rules. A revision includes all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision(u64);

/// The outcome of a request to install NAT rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Pending,
    /// The requested NAT rules are in the kernel.
    Done,
    /// Installing the NAT rules has failed with this error. The `rules` thread retries until it succeeds.
    Failed(KernelError),
}

/// A request for NAT rules that [is slow](Rules::is_slow), and continues.
#[derive(Debug)]
pub struct SlowRequest {
    pub rules: Rules,
    pub revision: Revision,
}

impl SlowRequest {
    pub async fn installed(self) -> Result<(), KernelError> {
        self.rules.installed(self.revision).await
    }
}

/// The handle for requesting NAT rules from the [`RulesThread`](super::RulesThread).
#[derive(Clone, Debug)]
pub struct Rules(pub(super) Arc<Shared>);

/// The state that the `rules` thread shares with its handles.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// Wakes the thread that installs NAT rules.
    pub(super) wake: EventFd,
    /// `outcome_fd` and `outcome` both signal the end of an attempt to install NAT rules: the cluster polls the eventfd, and the director
    /// awaits the channel.
    outcome_fd: EventFd,
    outcome: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    requested: Requested,
    revision: Revision,
    installed: Revision,
    /// When the oldest request was made that has neither succeeded nor been refused.
    open_since: Option<Instant>,
    /// The last attempt to install the NAT rules, if it failed.
    failure: Option<Failure>,
    /// Whether a configuration has requested NAT rules. Until then, the nftables table stays as the previous daemon left it.
    is_configured: bool,
    /// The addresses of released VIPs whose conntrack entries are not liberal yet.
    released: BTreeSet<IpAddr>,
    /// Whether a change of IPVS or a new VIP can have outdated conntrack entries.
    check_flows: bool,
    is_stopping: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Requested {
    rule_set: RuleSet,
    /// The VIPs of the cluster that this node has.
    vips: BTreeSet<VipId>,
}

#[derive(Debug)]
struct Failure {
    revision: Revision,
    error: KernelError,
    /// Whether `nft` was killed. The next attempt has more time.
    is_timeout: bool,
}

/// The current request for NAT rules, as the `rules` thread sees it.
pub(super) struct Task {
    /// The NAT rules to install. `None` without a configuration.
    pub(super) rules: Option<Vec<Rule>>,
    pub(super) services: Arc<Services>,
    pub(super) revision: Revision,
    /// Whether this revision of the NAT rules was installed before.
    pub(super) is_installed: bool,
    /// Whether installing this revision of the NAT rules has not been attempted yet.
    pub(super) is_new: bool,
    pub(super) is_stopping: bool,
}

impl State {
    /// `None` while the request may still succeed.
    fn result(&self, revision: Revision) -> Option<Result<(), KernelError>> {
        if self.installed >= revision {
            return Some(Ok(()));
        }
        let failure = self.failure.as_ref()?;
        (failure.revision >= revision && !failure.is_timeout).then(|| Err(failure.error.clone()))
    }

    /// Whether installing the current revision of the NAT rules has not been attempted yet.
    fn is_new(&self) -> bool {
        self.installed != self.revision
            && self.failure.as_ref().is_none_or(|failure| failure.revision != self.revision)
    }
}

impl Requested {
    fn rules(&self) -> Vec<Rule> {
        self.rule_set.rules(&self.vips)
    }
}

impl Rules {
    /// Requests the NAT rules of a new configuration.
    #[must_use]
    pub fn configure(&self, rule_set: RuleSet) -> Revision {
        let mut state = self.0.lock();
        let is_first = !state.is_configured;
        state.is_configured = true;
        if is_first {
            // The previous daemon may have lost its VIPs without releasing them.
            state.released.extend(rule_set.addresses(|_| true));
        }
        self.request(state, is_first, |requested| requested.rule_set = rule_set)
    }

    /// Requests a search for outdated conntrack entries after a change of IPVS, or after a VIP has arrived. The search after new rules
    /// can precede both.
    pub fn check_flows(&self) {
        let mut state = self.0.lock();
        if state.requested.rule_set.tracked.is_tracked {
            state.check_flows = true;
            self.0.wake();
        }
    }

    /// Requests the nftables table that the previous daemon left, since no configuration is active yet.
    pub fn restore(&self) {
        self.0.lock().is_configured = false;
        self.0.wake();
    }

    /// Requests the NAT rules of a VIP that this node acquires. Returns `None` if the VIP has no rules.
    #[must_use]
    pub fn add_vip(&self, vip: VipId) -> Option<Revision> {
        let revision = self.request(self.0.lock(), false, |requested| {
            requested.vips.insert(vip);
        });
        let has_rules = !self.0.lock().requested.rule_set.vip_rules(vip).is_empty();
        has_rules.then_some(revision)
    }

    /// Requests the removal of the NAT rules of a VIP that this node has released.
    pub fn remove_vip(&self, vip: VipId) {
        let mut state = self.0.lock();
        let addresses = state.requested.rule_set.addresses(|id| id == vip);
        state.released.extend(addresses);
        self.0.wake();
        self.request(state, false, |requested| {
            requested.vips.remove(&vip);
        });
    }

    /// Requests the removal of the NAT rules of all VIPs that are not in `vips`.
    pub fn retain_vips(&self, vips: &BTreeSet<VipId>) {
        self.request(self.0.lock(), false, |requested| requested.vips.retain(|vip| vips.contains(vip)));
    }

    /// Applies `change` to the requested NAT rules. Starts a revision and wakes the `rules` thread only if the rules change, or for the
    /// `first` configuration.
    fn request(
        &self,
        mut state: MutexGuard<'_, State>,
        first: bool,
        change: impl FnOnce(&mut Requested),
    ) -> Revision {
        let before = state.requested.rules();
        change(&mut state.requested);
        if first || state.requested.rules() != before {
            state.revision.0 += 1;
            state.open_since.get_or_insert_with(Instant::now);
            self.0.wake();
        }
        state.revision
    }

    /// How the NAT rules would change with another configuration.
    #[must_use]
    pub fn changes(&self, rule_set: &RuleSet) -> Vec<Change> {
        let state = self.0.lock();
        let current = layout(&state.requested.rules());
        changes(&rule_set.rules(&state.requested.vips), &current)
    }

    #[must_use]
    pub fn outcome(&self, revision: Revision) -> Outcome {
        let state = self.0.lock();
        match &state.failure {
            _ if state.installed >= revision => Outcome::Done,
            Some(failure) if failure.revision >= revision => Outcome::Failed(failure.error.clone()),
            _ => Outcome::Pending,
        }
    }

    /// Waits until the requested NAT rules are in the kernel, or until `nft` has refused them.
    pub async fn installed(&self, revision: Revision) -> Result<(), KernelError> {
        let result = timeout(INSTALL_TIMEOUT, self.result(revision)).await;
        result.unwrap_or_else(|_| {
            let text = format!("nft has no result after {INSTALL_TIMEOUT:?}, because it or its disk hangs");
            Err(KernelError::other(text))
        })
    }

    /// Like [`installed`](Self::installed), but returns `None` as soon as the request [is slow](Self::is_slow).
    pub async fn installed_soon(&self, revision: Revision) -> Option<Result<(), KernelError>> {
        let open_for = self.0.lock().open_since.map_or_default(|since| since.elapsed());
        timeout(SLOW_REQUEST.saturating_sub(open_for), self.result(revision)).await.ok()
    }

    /// Whether a request has been waiting for `nft` for longer than the director may.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.0.lock().open_since.is_some_and(|since| since.elapsed() >= SLOW_REQUEST)
    }

    async fn result(&self, revision: Revision) -> Result<(), KernelError> {
        let mut changed = self.0.outcome.subscribe();
        loop {
            if let Some(result) = self.0.lock().result(revision) {
                return result;
            }
            // The channel stays open, since `self` has its sender.
            let _ = changed.changed().await;
        }
    }

    /// The descriptions of a VIP's NAT rules, and whether they are in the kernel.
    #[must_use]
    pub fn vip_rules(&self, vip: VipId) -> (Vec<String>, bool) {
        let state = self.0.lock();
        let requested = state.requested.rules();
        let rules = state.requested.rule_set.vip_rules(vip);
        let is_current =
            state.installed == state.revision && rules.iter().all(|rule| requested.contains(rule));
        (rules.iter().map(ToString::to_string).collect(), is_current && !rules.is_empty())
    }

    /// Why the NAT rules cannot be read or installed at present.
    pub(super) fn error(&self) -> Option<String> {
        self.0.lock().failure.as_ref().map(|failure| failure.error.to_string())
    }

    /// Clears the eventfd that signals the end of an attempt to install NAT rules.
    pub fn clear_outcome_fd(&self) {
        let _ = self.0.outcome_fd.read();
    }
}

/// The file descriptor becomes readable when an attempt to install NAT rules has ended.
impl AsFd for Rules {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.outcome_fd.as_fd()
    }
}

impl Shared {
    pub(super) fn new() -> io::Result<Self> {
        let flags = EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC;
        Ok(Self {
            state: Mutex::default(),
            wake: EventFd::from_flags(flags)?,
            outcome_fd: EventFd::from_flags(flags)?,
            outcome: watch::Sender::new(()),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        threads::lock(&self.state)
    }

    fn wake(&self) {
        let _ = self.wake.write(1);
    }

    pub(super) fn stop(&self) {
        self.lock().is_stopping = true;
        self.wake();
    }

    pub(super) fn take_released(&self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.lock().released)
    }

    pub(super) fn take_flow_check(&self) -> bool {
        std::mem::take(&mut self.lock().check_flows)
    }

    /// Whether a move of a VIP waits for the `rules` thread.
    pub(super) fn has_work_for_vips(&self) -> bool {
        let state = self.lock();
        state.is_new() || !state.released.is_empty()
    }

    /// Whether new rules or a stop wait for the `rules` thread.
    pub(super) fn has_urgent_work(&self) -> bool {
        let state = self.lock();
        state.is_new() || state.is_stopping
    }

    pub(super) fn task(&self) -> Task {
        let state = self.lock();
        let is_installed = state.installed == state.revision;

        Task {
            rules: state.is_configured.then(|| state.requested.rules()),
            services: Arc::clone(&state.requested.rule_set.tracked),
            revision: state.revision,
            is_installed,
            is_new: state.is_new(),
            is_stopping: state.is_stopping,
        }
    }

    /// Records the end of an attempt to install NAT rules, with its error. Returns whether the error differs from that of the last attempt.
    pub(super) fn finish(&self, revision: Revision, error: Option<KernelError>, is_timeout: bool) -> bool {
        let mut state = self.lock();
        let previous = state.failure.take();
        let is_different = previous.as_ref().map(|failure| &failure.error) != error.as_ref();
        match error {
            None => state.installed = revision,
            Some(error) => state.failure = Some(Failure { revision, error, is_timeout }),
        }
        if revision == state.revision && !is_timeout {
            state.open_since = None;
        }
        drop(state);
        let _ = self.outcome_fd.write(1);
        self.outcome.send_replace(());
        is_different
    }
}
