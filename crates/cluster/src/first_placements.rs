//! Recognises the handover of a VIP whose previous owner may not have finished its ARP probe.
//!
//! A handover needs no probe, because the previous owner has had the addresses. But a new VIP goes to the first director that loads the
//! file, and to the preferred director a moment later. The preferred director must then probe, or it could take another host's address.

use std::collections::BTreeMap;
use std::time::Duration;

use failover::core::Notice;
use failover::{BootTime, PlacementReason, VipFault, VipId};

/// Covers the grant of a lease, two probes of at most 100 ms, and the handover.
const PROBING: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct FirstPlacements {
    /// When the DC gave an owner to a VIP whose addresses no director had: a VIP without an owner, or with an address conflict.
    placed_at: BTreeMap<VipId, BootTime>,
    reloaded_at: Option<BootTime>,
}

impl FirstPlacements {
    pub(super) fn on_notice(&mut self, notice: &Notice, now: BootTime) {
        let Notice::Placed { vip, from, reason, .. } = *notice else { return };
        self.placed_at.retain(|_, at| now < *at + PROBING);
        if from.is_none() || matches!(reason, PlacementReason::Fault(_, VipFault::AddressInUse)) {
            self.placed_at.insert(vip, now);
        }
    }

    pub(super) const fn on_reload(&mut self, now: BootTime) {
        self.reloaded_at = Some(now);
    }

    /// Whether the first owner of a VIP may not have finished its probe.
    ///
    /// The result is `false` without a recent reload. All placements look new to a node that has just started, and a probe would
    /// delay its failback.
    pub(super) fn may_be_unprobed(&self, vip: VipId, now: BootTime) -> bool {
        let is_recent = |at: BootTime| now < at + PROBING;
        self.reloaded_at.is_some_and(is_recent) && self.placed_at.get(&vip).copied().is_some_and(is_recent)
    }
}

#[cfg(test)]
mod tests {
    use failover::NodeId;

    use super::*;

    #[test]
    fn only_a_vip_that_has_just_got_its_first_owner_is_probed_after_a_handover() {
        let vip = VipId::of("web");
        let at = |milliseconds| BootTime::from_origin(Duration::from_millis(milliseconds));
        let placed = |from, reason| Notice::Placed { vip, from, to: NodeId::new(1), reason };
        let mut placements = FirstPlacements::default();
        placements.on_notice(&placed(None, PlacementReason::Unowned), at(0));
        assert!(!placements.may_be_unprobed(vip, at(50)), "this node has just started");

        for (time, is_probed) in [(100, true), (5000, false)] {
            placements.on_reload(at(time));
            placements.on_notice(&placed(NodeId::new(0), PlacementReason::Preferred), at(time));
            assert_eq!(placements.may_be_unprobed(vip, at(time + 50)), is_probed, "{time} ms");
        }
    }
}
