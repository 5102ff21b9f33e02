//! Carries out the plan of a new configuration, or undoes it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use kernel::nat::{INSTALL_TIMEOUT, RuleSet, SlowRequest};
use kernel::{Applied, Failure, KernelChange, KernelError, KernelState, Sysctl};
use support::events::Cause;
use tokio::time::timeout;

use super::Reconciler;
use super::desired::Desired;
use super::plan::{self, Plan};
use super::state::State;

/// How long the daemon's start waits for the state file to reach the disk. It is short, because clients are waiting to be served.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a start waits for rules that the configuration does not ask for.
const OPTIONAL_RULES_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for the rest of a start, after its rules.
const START_MARGIN: Duration = Duration::from_secs(90);

/// Why a configuration could not be applied to the kernel. The changes made so far were undone.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("the kernel rejected a change, so lvsd undid all others: {}", texts(.0).join("; "))]
    Failed(Vec<Failure>),
    /// The former configuration stays active. A new plan succeeds once the rules are installed.
    #[error("nft is slow, and still sets the rules")]
    SlowRules(SlowRequest),
}

impl ApplyError {
    /// Whether all failures were races with other programs, so that a new plan may succeed.
    #[must_use]
    pub fn is_raced(&self) -> bool {
        matches!(self, Self::Failed(failures) if failures.iter().all(|failure| matches!(failure, Failure::Raced(_))))
    }
}

fn texts(failures: &[Failure]) -> Vec<String> {
    failures.iter().map(ToString::to_string).collect()
}

/// Takes the operations on IPVS services that are no longer desired out of `changes`.
fn take_former_services(changes: &mut Vec<KernelChange>, desired: &Desired) -> Option<KernelChange> {
    let mut taken = Vec::new();
    changes.retain_mut(|change| {
        let KernelChange::Table(ops) = change else { return true };
        taken.extend(ops.extract_if(.., |op| !desired.table.contains_key(&op.service())));
        !ops.is_empty()
    });
    (!taken.is_empty()).then_some(KernelChange::Table(taken))
}

impl Reconciler {
    /// Whether this daemon has applied its first configuration.
    #[must_use]
    pub const fn is_configured(&self) -> bool {
        self.rules.is_some()
    }

    /// Saves the kernel objects that lvsd will own after a reload, and returns whether they differ from the current ones. [`Self::apply`]
    /// or [`Self::discard_plan`] must follow.
    pub fn save_plan(&mut self, plan: &Plan) -> bool {
        if plan.state != *self.planned.as_ref().unwrap_or(&self.state) {
            self.store.save(&plan.state);
            self.planned = Some(plan.state.clone());
        }
        plan.state != self.state
    }

    /// Reverts the state file to the kernel objects that lvsd owns now, if it was saved for a reload that was not applied.
    pub fn discard_plan(&mut self) {
        if self.planned.take().is_some() {
            self.store.save(&self.state);
        }
    }

    /// Applies the planned changes to the kernel, and rolls them back on failure. Returns a summary of the changes.
    pub async fn apply(&mut self, plan: Plan, cause: Cause) -> Result<String, ApplyError> {
        let changes_ownership = self.save_plan(&plan);
        if changes_ownership && !self.is_configured() {
            // Ignore a failure to write the state file: the store reports it, and retries.
            let _ = self.store.flushed(START_TIMEOUT).await;
        }
        let summary = plan.summary();
        let Plan { paths, desired, state, before, changes, rules, cut, .. } = plan;
        let changes = self.expiry.restrict(changes, &before, &desired);
        let changes = self.without_postponed_forwarding(changes);

        // An address that the active configuration could not add either is no reason to reject the new configuration.
        let fails_already = |change: &KernelChange| {
            change.added_address().is_some_and(|address| self.desired.addresses.contains(address))
        };
        let (failing, changes): (Vec<_>, Vec<_>) = changes.into_iter().partition(fails_already);

        // The NAT rules are installed before the first address is added.
        let adds_address = |change: &KernelChange| change.added_address().is_some();
        let first_address = changes.iter().position(adds_address).unwrap_or(changes.len());
        let (before_rules, after_rules) = changes.split_at(first_address);
        let mut before_rules = Cow::Borrowed(before_rules);
        let mut after_rules = after_rules.to_vec();
        // A service that loses its clients to another mark, or to none, must serve until the rules are installed.
        if !state.marks.is_empty() || !self.state.marks.is_empty() {
            let former_services = take_former_services(before_rules.to_mut(), &desired);
            if let Some(change) = former_services {
                after_rules.insert(0, change);
            }
        }

        let Some(mut applied) = self.make_changes(&before_rules, &rules).await else {
            self.retreat(&desired, &state, &before, cause);
            let revision = self.nat.configure(rules);
            return Err(ApplyError::SlowRules(SlowRequest { rules: self.nat.clone(), revision }));
        };
        let is_ready = applied.actual.is_ok() && applied.failures.is_empty();
        if is_ready && !after_rules.is_empty() {
            applied = self.kernel.lock().apply(&after_rules);
        }

        // At start-up, an address that cannot be added must not keep the other VIPs from being served.
        let tolerates_failures = is_ready && !self.is_configured();
        let Applied { actual, mut failures } = applied;
        // If the kernel cannot be read back, it is unknown which changes were made, so treat that as a race.
        if let Err(error) = &actual {
            failures.push(Failure::Raced(error.clone()));
        }
        let after = match actual {
            Ok(after) if failures.is_empty() || tolerates_failures => after,
            actual => {
                let undo_failures = self.undo(&desired, &state, &before, actual)?;
                failures.extend(undo_failures);
                return Err(ApplyError::Failed(failures));
            }
        };

        self.expiry.note_deletions(&changes, &before);
        self.note_tracking(&changes, &before);
        self.observed = before;
        if !cut {
            self.report_started_drains(&state, cause);
        }
        self.desired = desired;
        self.early_services.clear();
        self.state = state;
        self.rules = Some(rules);
        self.paths = paths;
        self.planned = None;

        self.watch_addresses();
        self.announce_changes(&changes);
        self.check_flows_after(&changes);
        if failures.is_empty() && failing.is_empty() {
            self.settle(after, cause);
        } else {
            self.converge(after, cause);
        }
        Ok(summary)
    }

    /// Rolls the kernel back to the snapshot `before`. Returns what could not be undone.
    fn undo(
        &mut self,
        desired: &Desired,
        state: &State,
        before: &KernelState,
        after: Result<Arc<KernelState>, KernelError>,
    ) -> Result<Vec<Failure>, ApplyError> {
        self.request_rules();
        // The snapshot for the rollback also has the sysctls that the kernel has overwritten as a side effect.
        let sysctls = self.sysctls(desired).into_iter().chain(before.sysctls.keys().cloned()).collect();
        let observed = self.kernel.lock().observe(&sysctls);
        let after = match observed {
            Ok(observed) => observed,
            // Fall back on what was read back with the changes.
            Err(error) => after.map_err(|_| error)?,
        };
        let failures = self.kernel.lock().apply(&plan::undo(desired, state, before, &after)).failures;

        if plan::hash_weights(desired, before) != self.state.hash_weights {
            // The failed plan may have changed the `mh` weights in the kernel. Forget them, so that the next update sets them again.
            self.state.hash_weights.clear();
        }
        self.planned = None;
        self.store.save(&self.state);
        Ok(failures)
    }

    /// Returns to the active configuration while `nft` works. Unlike [`Self::undo`], this drains the realservers that the plan has added,
    /// since they can have clients by now, and will return.
    fn retreat(&mut self, desired: &Desired, planned: &State, before: &KernelState, cause: Cause) {
        let mut state = self.state.clone();
        state.sysctls.clone_from(&planned.sysctls);
        for (id, planned_service) in &planned.services {
            let service = state.services.entry(*id).or_insert_with(|| planned_service.clone());
            Arc::make_mut(&mut service.realservers).extend(planned_service.realservers.iter());
        }
        // `nft` can set the new marks at any moment, and the kernel refuses clients whose mark has no service that serves.
        for &id in planned.marks.keys() {
            if !self.desired.table.contains_key(&id) {
                self.desired.copy_service(id, desired);
                self.early_services.push(id);
            }
        }
        if plan::hash_weights(desired, before) != state.hash_weights {
            state.hash_weights.clear();
        }
        self.save(state);
        self.discard_plan();

        let observed = self.kernel.lock().observe(&self.sysctls(&self.desired));
        match observed {
            Ok(observed) => self.converge(observed, cause),
            Err(error) => self.on_read_error(&error, cause),
        }
    }

    /// Makes the kernel changes that precede adding addresses, and installs the NAT rules after old addresses are gone. Returns `None` if
    /// `nft` is slow.
    async fn make_changes(&self, changes: &[KernelChange], rules: &RuleSet) -> Option<Applied> {
        // A connection that began between this sysctl and the rules would be tracked, and could get another program's source NAT.
        let starts_tracking = changes.contains(&KernelChange::Sysctl(Sysctl::IpvsConntrack, true.into()));
        // Behind a slow request, the changes would only have to be taken back.
        let begins_with_rules = starts_tracking || self.nat.is_slow();
        if self.is_configured()
            && begins_with_rules
            && let Err(error) = self.install_rules_soon(rules).await?
        {
            return Some(Applied {
                actual: Ok(Arc::clone(&self.observed)),
                failures: vec![Failure::Refused(error)],
            });
        }

        let mut applied = self.kernel.lock().apply(changes);
        if applied.actual.is_err() || !applied.failures.is_empty() {
            return Some(applied);
        }
        // At a start, the director has nothing else to do.
        let installed = if self.is_configured() {
            self.install_rules_soon(rules).await?
        } else {
            self.install_rules(rules).await
        };
        applied.failures.extend(installed.err().map(Failure::Refused));
        Some(applied)
    }

    /// Whether a change to these rules has to wait for them. The rules of the cluster's VIPs are installed with their addresses.
    fn needs_rules(&self, rules: &RuleSet) -> bool {
        self.rules.iter().chain([rules]).any(RuleSet::has_permanent_rules)
    }

    /// Requests NAT rules, and waits if this director needs any regardless of VIP ownership.
    pub(super) async fn install_rules(&self, rules: &RuleSet) -> Result<(), KernelError> {
        if let Some(result) = self.install_rules_soon(rules).await {
            return result;
        }
        tracing::warn!("nft is slow; lvsd waits for its rules");
        // systemd would end a start after 90 s, and the next process would begin with the shortest limit for `nft` again.
        let extension = u32::try_from((INSTALL_TIMEOUT + START_MARGIN).as_micros()).unwrap_or(u32::MAX);
        let _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(extension)]);
        let revision = self.nat.configure(rules.clone());
        self.nat.installed(revision).await
    }

    /// Like [`Self::install_rules`], but returns `None` if the rules are needed and `nft` is slow.
    async fn install_rules_soon(&self, rules: &RuleSet) -> Option<Result<(), KernelError>> {
        let revision = self.nat.configure(rules.clone());
        if self.needs_rules(rules) {
            return self.nat.installed_soon(revision).await;
        }
        // The configuration does not ask for local-node rules, so their failure only shows as a problem in the status.
        if rules.has_local_node() && self.is_configured() {
            let _ = self.nat.installed_soon(revision).await;
        } else if rules.has_local_node() {
            let _ = timeout(OPTIONAL_RULES_TIMEOUT, self.nat.installed(revision)).await;
        }
        Some(Ok(()))
    }

    /// Keeps the active configuration from replacing the [slow request](ApplyError::SlowRules) of a reload, until
    /// [`Self::stop_awaiting_rules`].
    pub const fn await_rules(&mut self) {
        self.awaits_rules = true;
    }

    #[must_use]
    pub const fn awaits_rules(&self) -> bool {
        self.awaits_rules
    }

    /// Returns to the rules of the configuration that is active now.
    pub fn stop_awaiting_rules(&mut self) {
        if std::mem::take(&mut self.awaits_rules) {
            self.request_rules();
        }
        if !self.early_services.is_empty() {
            for id in std::mem::take(&mut self.early_services) {
                self.desired.copy_service(id, &Desired::default());
            }
            self.converge(Arc::clone(&self.observed), Cause::Reload);
        }
    }

    /// Requests the active configuration's NAT rules again or, without a configuration, the rules that the last run left.
    pub(super) fn request_rules(&self) {
        if self.awaits_rules {
            return;
        }
        match &self.rules {
            Some(rules) => {
                let _revision = self.nat.configure(rules.clone());
            }
            None => self.nat.restore(),
        }
    }
}
