//! The thread that keeps the requested rules in the kernel. The director and the cluster must not wait for `nft`, which may take seconds.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use support::events::{Cause, Events, Kind};
use support::faults::{FaultKind, Faults};
use support::format::error_text;
use support::threads;
use support::watchdog::{Component, IDLE_REPORT_INTERVAL, Watchdog};
use tokio::sync::mpsc;

use super::conntrack::StaleFlows;
use super::handle::{Rules, Shared, Task};
use super::nft::{Error, Table, TableChange};
use super::rules::tracked::Services;
use super::rules::{Action, Change, InstalledRule, Rule, changes, layout};
use crate::KernelError;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two reads of the nftables table, in case another program changes it all the time.
const READ_INTERVAL: Duration = Duration::from_millis(200);
const MAX_EVENTS: usize = 256;
/// The maximum number of changed NAT rules that one event lists.
const MAX_LISTED: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NatEvent {
    /// Requested changes to the NAT rules are in the kernel.
    Changed(String),
    /// Changes to the NAT rules by another program were undone.
    Repaired(String),
    /// The NAT rules cannot be read or written. Reported once for each error.
    Failed(String),
    /// The NAT rules can be read and written again.
    Recovered,
    /// A step that is not repeated has failed: an update of conntrack entries, or the return to the rules of the last daemon.
    StepFailed(String),
    /// The number of conntrack entries that were deleted, since their translation is obsolete.
    FlowsDeleted(usize),
}

impl NatEvent {
    pub fn record(self, events: &Events, faults: &Faults) {
        let (kind, text, cause) = match self {
            Self::Failed(error) => return set_fault(faults, Some(error)),
            Self::Recovered => return set_fault(faults, None),
            Self::Changed(changes) => (Kind::RulesChanged, changes, "rules"),
            Self::Repaired(changes) => (Kind::DriftRepaired, changes, Cause::Drift.into()),
            Self::StepFailed(error) => (Kind::RulesError, error, "rules"),
            Self::FlowsDeleted(count) => {
                let flows = if count == 1 { "flow" } else { "flows" };
                let text = format!(
                    "lvsd deleted {count} {flows} from conntrack, because their NAT rule has changed"
                );
                (Kind::FlowsForgotten, text, "rules")
            }
        };
        events.record(kind, "rules", text, cause);
    }
}

fn set_fault(faults: &Faults, error: Option<String>) {
    faults.set(FaultKind::Rules, "rules", error, "rules");
}

/// The `rules` thread with its handle and events. Dropping this value stops and joins the thread.
#[derive(Debug)]
pub struct RulesThread {
    pub rules: Rules,
    pub events: mpsc::Receiver<NatEvent>,
    thread: Option<JoinHandle<()>>,
    stop_flag: Arc<AtomicBool>,
}

impl RulesThread {
    /// States the present error of the rules once all events are read, since a full queue loses events.
    pub fn report_fault(&self, faults: &Faults) {
        if self.events.is_empty() {
            set_fault(faults, self.rules.error());
        }
    }

    /// Starts a thread that no watchdog observes.
    pub fn start(table: impl Table + 'static) -> io::Result<Self> {
        Self::start_watched(table, Watchdog::default())
    }

    pub fn start_watched(table: impl Table + 'static, watchdog: Watchdog) -> io::Result<Self> {
        let shared = Arc::new(Shared::new()?);
        let rules = Rules(Arc::clone(&shared));
        let (sender, events) = mpsc::channel(MAX_EVENTS);
        let stop_flag = table.stop_flag();
        let run = move || Worker::new(&shared, table, sender, watchdog).run();
        let thread = threads::spawn("rules", run)?;
        Ok(Self { rules, events, thread: Some(thread), stop_flag })
    }
}

impl Drop for RulesThread {
    fn drop(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
        self.rules.0.stop();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Worker<'a, T> {
    shared: &'a Shared,
    table: T,
    events: mpsc::Sender<NatEvent>,
    watchdog: Watchdog,
    /// The NAT rules in the kernel. `None` if another program may have changed them.
    installed: Option<Vec<InstalledRule>>,
    /// The NAT rules that the kernel had before this process first changed them.
    initial: Option<Vec<InstalledRule>>,
    /// All addresses that SNAT rules have ever set as the source.
    former_sources: BTreeSet<IpAddr>,
    /// The VIPs that removed rules have set in place of masquerading. They are separate from `former_sources`, because the host's
    /// masqueraded flows can have the same source and must not be deleted.
    former_primary_vips: BTreeSet<IpAddr>,
    /// The VIPs that rules have set in place of masquerading since the last search for stale conntrack entries.
    recent_primary_vips: BTreeSet<IpAddr>,
    /// The services at the last search for stale conntrack entries.
    former_services: Option<Arc<Services>>,
    /// Whether another program has deleted lvsd's nftables table.
    is_deleted: bool,
    /// Whether the kernel may have lacked a NAT chain since the last installation, also before this process started.
    was_interrupted: bool,
    /// Whether the NAT rules or the services have changed since the last search for stale conntrack entries.
    check_flows: bool,
    next_retry: Option<Instant>,
    next_read: Instant,
}

impl<'a, T: Table> Worker<'a, T> {
    fn new(shared: &'a Shared, table: T, events: mpsc::Sender<NatEvent>, watchdog: Watchdog) -> Self {
        Self {
            shared,
            table,
            events,
            watchdog,
            installed: None,
            initial: None,
            former_sources: BTreeSet::new(),
            former_primary_vips: BTreeSet::new(),
            recent_primary_vips: BTreeSet::new(),
            former_services: None,
            is_deleted: false,
            was_interrupted: false,
            check_flows: false,
            next_retry: None,
            next_read: Instant::now(),
        }
    }

    fn run(mut self) {
        let mut released = BTreeSet::new();
        loop {
            self.watchdog.report(Component::Rules);
            let must_exit = self.update();
            if must_exit {
                self.watchdog.end(Component::Rules);
                return;
            }
            released.extend(self.shared.take_released());
            if !released.is_empty() {
                let is_finished = self.make_liberal(&released);
                if is_finished {
                    released.clear();
                }
            }
            self.watchdog.report(Component::Rules);
            self.wait();
        }
    }

    /// Installs NAT rules or deletes stale conntrack entries, if either is due. Returns whether the thread should exit.
    fn update(&mut self) -> bool {
        // The read clears the wake-up, so that the next `wait` can block.
        let _ = self.shared.wake.read();
        match self.table.take_change() {
            Ok(TableChange::None) => {}
            Ok(TableChange::Deleted) => {
                self.installed = Some(Vec::new());
                self.is_deleted = true;
                self.was_interrupted = true;
            }
            Ok(TableChange::Changed) | Err(_) => self.installed = None,
        }
        self.check_flows |= self.shared.take_flow_check();

        let Task { rules, services, revision, is_installed, is_new, is_stopping } = self.shared.task();
        let Some(rules) = rules else {
            self.restore();
            // If the first configuration was rolled back, its pending retry and conntrack clean-up would keep this thread awake.
            self.next_retry = None;
            self.check_flows = false;
            // The nftables table need not be read before the first configuration.
            self.next_read = Instant::now() + READ_INTERVAL;
            return is_stopping;
        };
        self.former_services.get_or_insert_with(|| Arc::clone(&services));

        let now = Instant::now();
        let is_due = match self.next_retry {
            Some(at) => at <= now,
            // A deleted nftables table is restored at once.
            None => self.is_deleted || (self.installed.is_none() && self.next_read <= now),
        };
        if !is_due && !is_new {
            // Deleting stale conntrack entries can take long, so it waits until no installation of rules is due.
            let must_check_flows = std::mem::take(&mut self.check_flows);
            if must_check_flows && is_installed {
                self.delete_flows(rules, services);
            }
            return is_stopping && !self.check_flows;
        }

        self.next_read = now + READ_INTERVAL;
        self.is_deleted = false;
        let result = self.install(&rules);
        let is_timeout = matches!(result, Err(Error::Timeout(_)));
        let result = result.map_err(KernelError::new);
        self.next_retry = result.is_err().then(|| Instant::now() + RETRY_INTERVAL);
        let error_changed = self.shared.finish(revision, result.as_ref().err().cloned(), is_timeout);

        match result {
            Err(error) if error_changed => self.send(NatEvent::Failed(error.to_string())),
            Err(_) => {}
            Ok(changes) => {
                if error_changed {
                    self.send(NatEvent::Recovered);
                    self.check_flows |= !rules.is_empty();
                }
                if !changes.is_empty() {
                    let text = describe(&changes);
                    self.send(if is_installed { NatEvent::Repaired(text) } else { NatEvent::Changed(text) });
                    self.check_flows = true;
                    self.was_interrupted |=
                        is_installed && changes.iter().any(|change| matches!(change, Change::Add(..)));
                }
                self.tickle_if_interrupted(services);
            }
        }
        // A stopping thread runs once more if it still has to search for stale conntrack entries.
        is_stopping && !self.check_flows
    }

    fn tickle_if_interrupted(&mut self, services: Arc<Services>) {
        let was_interrupted = std::mem::take(&mut self.was_interrupted);
        if was_interrupted
            && services.has_source_nat()
            && let Err(error) = self.table.tickle_clients(services)
        {
            self.send(NatEvent::StepFailed(error.to_string()));
        }
    }

    /// Installs the NAT rules if they differ from those in the kernel, and returns the differences.
    fn install(&mut self, rules: &[Rule]) -> Result<Vec<Change>, Error> {
        self.former_sources.extend(sources(rules));
        self.recent_primary_vips.extend(rules.iter().filter_map(Rule::primary_vip));
        let installed = match self.installed.take() {
            Some(installed) => installed,
            None => match self.read() {
                Err(error) if error.is_unavailable() && rules.is_empty() => Vec::new(),
                installed => installed?,
            },
        };
        let changes = changes(rules, &installed);
        let new = layout(rules);
        if changes.is_empty() {
            self.table.refresh(&new)?;
            self.installed = Some(installed);
            return Ok(changes);
        }
        self.table.replace(&new)?;
        self.initial.get_or_insert(installed);
        self.installed = Some(new);
        Ok(changes)
    }

    /// Reads the rules in the kernel, and notes the source addresses that they set. They may come from an earlier daemon.
    fn read(&mut self) -> Result<Vec<InstalledRule>, Error> {
        let installed = self.table.read()?;
        self.was_interrupted |= installed.is_empty();
        for rule in &installed {
            if rule.is_for_primary_vip() {
                self.recent_primary_vips.extend(listed_source(rule));
            } else {
                self.former_sources.extend(listed_source(rule));
            }
        }
        Ok(installed)
    }

    /// Restores the rules that the nftables table had before this process first changed it.
    fn restore(&mut self) {
        let Some(initial) = self.initial.take() else { return };
        self.installed = None;
        if let Err(error) = self.table.replace(&initial) {
            self.send(NatEvent::StepFailed(error_text(&error)));
        }
    }

    /// Returns `false` if the work must be repeated: a takeover may wait for new rules, and a large conntrack table takes seconds.
    fn make_liberal(&mut self, vips: &BTreeSet<IpAddr>) -> bool {
        self.pause_watchdog();
        let result = self.table.make_liberal(vips, &|| self.shared.has_urgent_work());
        match result {
            Ok(is_finished) => is_finished,
            Err(error) => {
                self.send(NatEvent::StepFailed(error.to_string()));
                true
            }
        }
    }

    /// Searches for stale conntrack entries. The search gives way to the move of a VIP, and then begins again.
    fn delete_flows(&mut self, rules: Vec<Rule>, services: Arc<Services>) {
        let vips = rules.iter().filter_map(|rule| rule.matches.service_address());
        let local = vips.chain(self.former_sources.iter().copied()).collect();
        let present_primary_vips: BTreeSet<_> = rules.iter().filter_map(Rule::primary_vip).collect();
        let demoted_vips = &self.recent_primary_vips - &present_primary_vips;
        self.former_primary_vips.extend(&demoted_vips);
        let stale = StaleFlows {
            former_primary_vips: self.former_primary_vips.clone(),
            demoted_vips,
            former_sources: self.former_sources.clone(),
            local,
            rules,
            services,
            former_services: self.former_services.clone().unwrap_or_default(),
        };
        self.pause_watchdog();
        match self.table.delete_flows(&stale, &|| self.shared.has_work_for_vips()) {
            Ok(None) => {
                self.check_flows = true;
                return;
            }
            Ok(Some(0)) => {}
            Ok(Some(count)) => self.send(NatEvent::FlowsDeleted(count)),
            Err(error) => self.send(NatEvent::StepFailed(error.to_string())),
        }
        self.recent_primary_vips = present_primary_vips;
        self.former_services = Some(stale.services);
    }

    /// The time for a pass through conntrack grows with its table, and each answer of the kernel has a timeout of its own.
    fn pause_watchdog(&self) {
        self.watchdog.end(Component::Rules);
    }

    fn send(&self, event: NatEvent) {
        if let Err(error) = self.events.try_send(event) {
            tracing::warn!("an event of the NAT rules was lost: {error}");
        }
    }

    fn wait(&self) {
        if self.check_flows {
            return;
        }
        let next_read = if self.installed.is_none() { Some(self.next_read) } else { self.table.next_poll() };
        // Round the timeout up, since `poll` has a resolution of a millisecond.
        let until = |at: Instant| at.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
        let timeout = self.next_retry.or(next_read).map_or(IDLE_REPORT_INTERVAL, until);
        let timeout = PollTimeout::try_from(timeout.min(IDLE_REPORT_INTERVAL)).unwrap_or(PollTimeout::MAX);
        let fds = [Some(self.shared.wake.as_fd()), self.table.change_fd()];
        let mut fds: Vec<PollFd<'_>> =
            fds.into_iter().flatten().map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let _ = poll(&mut fds, timeout);
    }
}

fn sources(rules: &[Rule]) -> impl Iterator<Item = IpAddr> {
    rules.iter().filter_map(|rule| match rule.action {
        Action::Snat(address) if rule.primary_vip().is_none() => Some(address),
        _ => None,
    })
}

/// The source address that an SNAT rule in the listing of `nft` sets.
fn listed_source(rule: &InstalledRule) -> Option<IpAddr> {
    let text = rule.body.to_string();
    let (_, address) = text.rsplit_once(" to ")?;
    address.trim().parse().ok()
}

fn describe(changes: &[Change]) -> String {
    let listed: Vec<String> = changes.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    match changes.len().saturating_sub(MAX_LISTED) {
        0 => listed.join("; "),
        rest => format!("{}; and {rest} more", listed.join("; ")),
    }
}

#[cfg(test)]
mod tests;
