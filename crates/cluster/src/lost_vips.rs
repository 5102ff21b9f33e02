//! Notices when another director serves a VIP that this node may have had.
//!
//! From then on, the connections of this machine's programs at that VIP cannot continue. A placement alone proves nothing: if the next owner
//! fails to add the addresses, the VIP can return with all its connections. Heartbeats report only a late takeover, so the VIP counts as
//! served when the next owner requests its lease, and has reported no late takeover for a while. A daemon that ends waits only for the request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use failover::core::{LeaseState, View, VipView};
use failover::{BootTime, Lack, NodeId, VipId};

/// VIPs that other directors serve.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LostVips {
    /// The VIPs that this process has owned.
    pub(crate) owned: BTreeSet<VipId>,
    /// The VIPs that an earlier process may have owned.
    pub(crate) before_start: BTreeSet<VipId>,
}

#[derive(Default)]
pub(super) struct LossDetector(BTreeMap<VipId, Record>);

#[derive(Default)]
struct Record {
    past: Past,
    /// The other director that seems to serve the VIP, and since when.
    successor: Option<(NodeId, BootTime)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Past {
    #[default]
    Unknown,
    Owned,
    /// The loss was reported, and this node has not had the VIP since.
    Reported,
}

impl LossDetector {
    pub(super) fn on_acquired(&mut self, vip: VipId) {
        self.0.insert(vip, Record { past: Past::Owned, successor: None });
    }

    /// Returns the VIPs that are newly known to be lost. An owner reports a late takeover within a quarter of `deadtime`.
    pub(super) fn update(&mut self, view: &View, me: NodeId, now: BootTime, deadtime: Duration) -> LostVips {
        self.0.retain(|vip, _| view.vip(*vip).is_some());
        let is_leaving = is_leaving(view, me);
        let wait = if is_leaving { Duration::ZERO } else { deadtime };

        let mut lost = LostVips::default();
        for vip in &view.vips {
            let record = self.0.entry(vip.id).or_default();
            let is_proven = vip.is_requested_by_peer && (view.quorate || is_leaving);
            let successor = successor(view, vip, me).filter(|_| is_proven);
            match record.follow(successor, now, wait) {
                Some(Past::Owned) => lost.owned.insert(vip.id),
                Some(Past::Unknown) => lost.before_start.insert(vip.id),
                Some(Past::Reported) | None => continue,
            };
        }
        lost
    }

    /// Whether this daemon ends, and one of its VIPs is placed on a director that has yet to request the lease or to fall silent.
    pub(super) fn awaits_successor(&self, view: &View, me: NodeId) -> bool {
        let was_owned = |vip: &&VipView| self.0.get(&vip.id).is_some_and(|record| record.past == Past::Owned);
        is_leaving(view, me)
            && view.vips.iter().filter(was_owned).any(|vip| successor(view, vip, me).is_some())
    }
}

fn is_leaving(view: &View, me: NodeId) -> bool {
    view.node(me).is_some_and(|node| node.status.leaving)
}

impl Record {
    /// Returns the past of the VIP if the same successor has had it for `wait`.
    fn follow(&mut self, successor: Option<NodeId>, now: BootTime, wait: Duration) -> Option<Past> {
        if self.successor.map(|(node, _)| node) != successor {
            self.successor = successor.map(|node| (node, now));
        }
        let (_, since) = self.successor?;
        (since + wait <= now).then(|| std::mem::replace(&mut self.past, Past::Reported))
    }
}

/// The other director on which the VIP is placed, unless that director is silent or has no address.
fn successor(view: &View, vip: &VipView, me: NodeId) -> Option<NodeId> {
    let owner = vip.owner.filter(|owner| *owner != me && vip.lease == LeaseState::None)?;
    let node = view.node(owner)?;
    let has_address = matches!(Lack::find(&node.status.lacks, vip.id), None | Some(Lack::Partial));
    (node.state.is_heard() && has_address).then_some(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successor_that_lasts_causes_one_loss() {
        const WAIT: Duration = Duration::from_secs(2);
        let [second, third] = [1, 2].map(NodeId::new);
        let mut record = Record { past: Past::Owned, successor: None };
        let steps = [second, second, None, second, third, third, third, third, second, second, second];
        let mut losses = Vec::new();
        for (time, successor) in (0..).zip(steps) {
            let now = BootTime::from_origin(Duration::from_secs(time));
            if record.follow(successor, now, WAIT) == Some(Past::Owned) {
                losses.push(time);
            }
        }
        assert_eq!(losses, [6]);
    }
}
