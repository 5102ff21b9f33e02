//! Gives up what lvsd owns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use failover::BootTime;
use kernel::KernelError;
use kernel::nat::RuleSet;
use support::events::{Cause, Kind};
use support::faults::FaultKind;

use super::desired::Desired;
use super::{Reconciler, plan, summary};

#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("lvsd could not remove everything: {}", .0.join("; "))]
    Failed(Vec<String>),
}

impl Reconciler {
    /// Removes everything that lvsd owns from the kernel. Returns a summary.
    ///
    /// The cluster thread must have ended, since this also removes what it left.
    pub async fn release(&mut self) -> Result<String, ReleaseError> {
        if !self.state.services.is_empty() {
            self.kernel.lock().require_ipvs()?;
        }
        let nothing = Desired::default();
        let mut observed = self.kernel.lock().observe(&self.sysctls(&nothing))?;
        self.set_vip_routes(BTreeMap::new());
        let left_by_cluster: Vec<_> = self.state.of_cluster(&observed.addresses).cloned().collect();
        self.state.addresses.extend(left_by_cluster);
        let now = BootTime::now();
        plan::retarget(&mut self.state, &nothing, &observed, now, true);

        let changes = plan::changes(&nothing, &self.state, &observed, now);
        let failures = self.apply_each(&changes, &mut observed)?;
        let mut failures: Vec<_> = failures.iter().map(ToString::to_string).collect();
        let routes = self.faults.all().into_iter().filter(|fault| fault.kind == FaultKind::Route);
        failures.extend(routes.map(|fault| fault.reason));
        if let Err(error) = self.install_rules(&RuleSet::default()).await {
            failures.push(error.to_string());
        }

        plan::disown(&mut self.state, &nothing, &observed);
        if failures.is_empty() {
            self.state.sources = Arc::default();
        }
        self.planned = None;
        self.store.save(&self.state);
        if !failures.is_empty() {
            // Some kernel objects could not be removed, so the configuration stays active.
            plan::retarget(&mut self.state, &self.desired, &observed, now, false);
            self.request_rules();
            self.retry_later();
            return Err(ReleaseError::Failed(failures));
        }

        self.desired = nothing;
        self.rules = None;
        let summary = summary(&changes);
        let what = format!("lvsd removed what it had created: {summary}");
        self.events.record(Kind::Released, "kernel", what, Cause::Release);
        Ok(summary)
    }

    /// Removes the addresses of the cluster's VIPs from the state file after the cluster thread has removed them from their
    /// interfaces. If another program adds one later, the next start must not remove it.
    pub fn forget_cluster_addresses(&mut self) -> Result<(), KernelError> {
        if self.state.cluster_addresses.is_empty() {
            return Ok(());
        }
        let desired = Desired { cluster_addresses: BTreeSet::new(), ..self.desired.clone() };
        let observed = self.kernel.lock().observe(&self.sysctls(&desired))?;
        let mut state = self.state.clone();
        plan::disown(&mut state, &desired, &observed);
        self.expiry.remove_unknown(&mut state.hash_weights);
        self.save(state);
        self.observed = observed;
        self.update_vip_routes(Instant::now());
        Ok(())
    }
}
