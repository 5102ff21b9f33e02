//! `lvsd vip unmanage` keeps a VIP on its owner even while the daemon there is stopped. `lvsd vip manage` returns it to the cluster.
//!
//! Each command changes the cluster document twice, so that no other node gets the VIP while the owner may still answer for it:
//!
//! | command    | change                        | then wait until                                   |
//! |------------|-------------------------------|---------------------------------------------------|
//! | `unmanage` | reserve the VIP for its owner | all earlier leases of other nodes have expired    |
//! |            | make the lease indefinite     | the owner has committed the new document          |
//! | `manage`   | let the lease expire again    | the owner has committed the new document          |
//! |            | remove the reservation        |                                                   |

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use failover::cib::{Cib, Reservation, Version};
use failover::core::{LeaseState, View};
use failover::{NodeId, NodeState, VipId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Names, RequestError};
use crate::cluster::{ClusterReport, Proposer};
use crate::config::text::operand;
use crate::support::object::Object;

/// How long to wait for a node to commit a new version of the CIB.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(in crate::director) struct Maintenance {
    pub(super) vip: String,
    pub(super) proposer: Proposer,
    pub(super) report: watch::Receiver<Arc<ClusterReport>>,
    pub(super) names: Names,
    pub(super) deadtime: Duration,
}

impl Maintenance {
    pub(in crate::director) async fn unmanage(mut self, force: bool) -> Result<String, RequestError> {
        self.wait_for_cluster().await;
        let owner = self.owner().ok_or_else(|| self.refuse("it has no owner"))?;
        let reservations = self.reservations();
        if self.is_unenforced() && !force {
            return Err(self.refuse("the kernel here does not enforce its lease; `lvsd status` says why"));
        }

        if let Some(partner) = self.missing_partner() {
            return Err(self.refuse(&format!(
                "{partner} is not heard, and would take the VIP once lvsd stops here; bring that \
                 director back first"
            )));
        }

        let node = self.names.node(owner);
        let reserved = Reservation { node: node.clone(), unmanaged: false };
        let unmanaged = Reservation { unmanaged: true, ..reserved.clone() };
        if let Some(other) = reservations.iter().flatten().find(|reservation| reservation.node != node) {
            return Err(self.refuse(&format!(
                "a VIP of its group is reserved for {}; run `lvsd vip manage {}` first",
                other.node,
                operand(&self.vip)
            )));
        }
        if reservations.iter().any(|reservation| reservation.as_ref() != Some(&unmanaged)) {
            self.replace(None, Some(reserved.clone())).await?;
            // Wait for the longest lease to expire, plus a tenth for clock drift.
            sleep(self.deadtime + self.deadtime / 10).await;
            let version = self.replace(Some(reserved), Some(unmanaged)).await?;
            self.wait_for(owner, version).await?;
        }

        let vip = &self.vip;
        let has_required_monitor = self.proposer.committed().cib().declaration.has_required_monitor(vip);
        let monitor = if has_required_monitor { " or a required monitor fails" } else { "" };
        Ok(format!(
            "vip {vip} stays on {node}, even while lvsd is stopped{monitor} there, until \
             `lvsd vip manage {}`",
            operand(&vip)
        ))
    }

    /// Returns an unmanaged VIP to the cluster's control. `force` confirms that the owner's host is down, and skips waiting for it.
    pub(in crate::director) async fn manage(mut self, force: bool) -> Result<String, RequestError> {
        self.wait_for_cluster().await;
        if self.reservations().iter().all(Option::is_none) {
            return Ok(format!("vip {} is managed already, so the cluster chooses its owner", self.vip));
        }

        // The VIPs of a group can have different reservations, if these were made before `with` grouped the VIPs.
        while let Some(mut reservation) = self.reservations().into_iter().flatten().next() {
            if !force && let Some(owner) = self.names.node_named(&reservation.node) {
                if !self.hears(owner).await {
                    let why = format!(
                        "{} is not heard, and its kernel may still answer for the VIP; start lvsd there, \
                         or if that host is off, use --force",
                        reservation.node
                    );
                    return Err(self.refuse(&why));
                }
                let reserved = Reservation { unmanaged: false, ..reservation.clone() };
                let version = self.replace(Some(reservation), Some(reserved.clone())).await?;
                self.wait_for(owner, version).await?;
                reservation = reserved;
            }
            self.replace(Some(reservation), None).await?;
        }
        Ok(format!("vip {} is managed again, so the cluster chooses its owner", self.vip))
    }

    /// Waits for the first heartbeats of all nodes, for `deadtime` at most. A daemon that has just started knows no owner yet.
    async fn wait_for_cluster(&mut self) {
        let is_known = |report: &Arc<ClusterReport>| {
            report.view.quorate && report.view.nodes().all(|(_, node)| node.state != NodeState::Unknown)
        };
        let _ = timeout(self.deadtime.min(TIMEOUT), self.report.wait_for(is_known)).await;
    }

    /// The reservation of each VIP of the group.
    fn reservations(&self) -> Vec<Option<Reservation>> {
        let document = self.proposer.committed();
        let cib = document.cib();
        cib.declaration.group_of(&self.vip).map(|vip| cib.reservations.get(vip).cloned()).collect()
    }

    /// Replaces the CIB entries that reserve a VIP and its group for one node, unless another command has changed them.
    /// In `before` and `after`, `None` stands for no reservation.
    async fn replace(
        &mut self,
        before: Option<Reservation>,
        after: Option<Reservation>,
    ) -> Result<Version, RequestError> {
        let vip = self.vip.clone();
        let replacement = after.clone();
        let change = move |cib: &mut Cib| {
            for member in cib.declaration.group_of(&vip) {
                if cib.reservations.get(member) != before.as_ref() {
                    continue;
                }
                if let Some(reservation) = &replacement {
                    cib.reservations.insert(member.to_owned(), reservation.clone());
                } else {
                    cib.reservations.remove(member);
                }
            }
        };
        let version = self.proposer.edit(change).await?;

        // The designated coordinator can know that the CIB edit is committed before this node does.
        let is_known = |report: &Arc<ClusterReport>| report.view.document.version() >= version;
        if !matches!(timeout(TIMEOUT, self.report.wait_for(is_known)).await, Ok(Ok(_))) {
            return Err(self.pending("this node"));
        }
        if self.reservations().contains(&after) {
            Ok(version)
        } else {
            Err(self.refuse("another command changed this at the same time; repeat it"))
        }
    }

    /// Waits until a node has committed this version of the CIB, or a later one.
    async fn wait_for(&mut self, node: NodeId, version: Version) -> Result<(), RequestError> {
        let has_version = |view: &View| {
            let document = view.node(node).and_then(|node| node.document);
            document.is_some_and(|document| document.committed && document.id.version >= version)
        };
        let reached = self.report.wait_for(|report| has_version(&report.view));
        if let Ok(Ok(_)) = timeout(TIMEOUT, reached).await {
            return Ok(());
        }
        Err(self.pending(&self.names.node(node)))
    }

    fn pending(&self, node: &str) -> RequestError {
        let why = format!("{node} has not received the new cluster document; repeat the command");
        RequestError::Pending { object: Object::Vip(self.vip.clone()), why }
    }

    fn owner(&self) -> Option<NodeId> {
        let id = VipId::of(&self.vip);
        let report = self.report.borrow();
        let vip = report.view.vip(id)?;
        if report.view.quorate { vip.owner } else { None }
    }

    /// The silent partner of a director whose leases the gateway confirms.
    fn missing_partner(&self) -> Option<String> {
        let report = self.report.borrow();
        let pair = report.view.pair.as_ref().filter(|pair| pair.has_gateway)?;
        let is_missing = pair.is_divided || !report.view.node(pair.partner)?.state.is_heard();
        is_missing.then(|| self.names.node(pair.partner))
    }

    /// Whether this node owns a VIP of the group and its kernel does not enforce the lease. Then stopping the daemon removes the addresses.
    fn is_unenforced(&self) -> bool {
        let report = self.report.borrow();
        let vips = report.view.document.cib().declaration.group_of(&self.vip);
        vips.filter_map(|vip| report.view.vip(VipId::of(vip)))
            .any(|vip| matches!(vip.lease, LeaseState::Held { .. }) && !report.enforced.contains(&vip.id))
    }

    /// Whether a node is heard now or soon. Its daemon may just have started.
    async fn hears(&mut self, node: NodeId) -> bool {
        let is_heard =
            |report: &Arc<ClusterReport>| report.view.node(node).is_some_and(|node| node.state.is_heard());
        matches!(timeout(self.deadtime.min(TIMEOUT), self.report.wait_for(is_heard)).await, Ok(Ok(_)))
    }

    fn refuse(&self, why: &str) -> RequestError {
        RequestError::Unmanageable { vip: self.vip.clone(), why: why.to_owned() }
    }
}
