//! Whether a change has left a VIP of a cluster without an owner, or without its addresses.
//!
//! Only a director that has had the VIP judges, and only by the settings that differ. On other directors a required monitor can fail by
//! design, as on the replica of a database.

use std::time::{Duration, Instant};

use failover::core::{LeaseState, View};
use failover::{Lack, NodeId, Verdicts, VipFault, VipId};
use ipnet::IpNet;
use ipvs::Family;

use super::absent_addresses::{Absence, AbsentAddresses};
use super::changed_services::family_name;
use super::verdict::FirstChecks;
use crate::config::{Config, Name, Vip};
use crate::kernel::KernelState;

/// The time for the other directors to load the file and take the VIP, or for this director to probe and add new addresses.
pub(super) const GRACE: Duration = Duration::from_secs(5);

/// What this director knows now.
pub(super) struct Surroundings<'a> {
    pub(super) view: &'a View,
    pub(super) me: NodeId,
    pub(super) kernel: &'a KernelState,
    /// The results of the monitors of VIPs on this director.
    pub(super) verdicts: &'a [Verdicts],
    pub(super) absent: &'a AbsentAddresses,
    /// Whether the verdict can still wait for the placement of a VIP.
    pub(super) awaits_placement: bool,
}

/// A VIP that had an owner, and makes other demands on its owner now.
pub(super) struct ChangedVip {
    old: Vip,
    new: Vip,
    has_been_here: bool,
    stopped_at: Option<Instant>,
}

impl ChangedVip {
    pub(super) fn all(config: &Config, active: &Config, view: &View, me: Option<NodeId>) -> Vec<Self> {
        let changed = config.vips.iter().filter_map(|new| {
            let old = new.predecessor(&active.vips)?;
            if new.makes_same_demands(old) && new.with == old.with {
                return None;
            }
            let owner = view.vip(VipId::of(old.name.as_str()))?.owner?;
            Some(Self {
                old: old.clone(),
                new: new.clone(),
                has_been_here: Some(owner) == me,
                stopped_at: None,
            })
        });
        changed.collect()
    }

    pub(super) fn first_checks(&mut self, now: &Surroundings<'_>) -> FirstChecks {
        let placement = now.view.vip(self.id());
        let owner = placement.and_then(|vip| vip.owner);
        let is_here = owner == Some(now.me);
        self.has_been_here |= is_here;
        // Directors that all fail take turns, so the VIP then has an owner all the time.
        let is_elsewhere = owner.is_some_and(|owner| !is_here && !self.has_stalled(now, owner));
        let is_unmanaged = placement.is_some_and(|vip| vip.unmanaged);
        if !self.has_been_here || is_elsewhere || is_unmanaged {
            self.stopped_at = None;
            return FirstChecks::Passed;
        }

        let obstacle = self.new_obstacle(now);
        if obstacle.is_none() && now.awaits_placement && self.awaits_new_leader(now) {
            self.stopped_at = None;
            return FirstChecks::Running;
        }
        if is_here && obstacle.is_none() {
            self.stopped_at = None;
            let awaits_monitor = self.new_required_monitor(now, |verdicts| verdicts.unknown).is_some();
            return if awaits_monitor { FirstChecks::Running } else { FirstChecks::Passed };
        }
        if self.stopped_at.get_or_insert_with(Instant::now).elapsed() < GRACE {
            return FirstChecks::Running;
        }
        match obstacle {
            // Without a quorum, no other director could have taken over.
            Some(why) if now.view.quorate => {
                FirstChecks::Failed(format!("vip {} has stopped: {why}", self.new.name))
            }
            _ => FirstChecks::Passed,
        }
    }

    fn id(&self) -> VipId {
        VipId::of(self.new.name.as_str())
    }

    /// Whether a director has just failed to add any address.
    fn has_stalled(&self, now: &Surroundings<'_>, node: NodeId) -> bool {
        now.view.node(node).is_some_and(|node| Lack::find(&node.status.lacks, self.id()) == Some(Lack::Total))
    }

    /// Why a changed setting keeps the VIP from this director.
    fn new_obstacle(&self, now: &Surroundings<'_>) -> Option<String> {
        let Self { old, new, .. } = self;
        if let Some(monitor) = self.new_required_monitor(now, |verdicts| verdicts.failing) {
            return Some(format!("the required monitor {monitor} fails"));
        }
        if old.interface != new.interface && !now.kernel.has_carrier(&new.interface) {
            return Some(format!("the interface {} is missing or has no carrier", new.interface));
        }
        if let Some(leader) = self.new_leader()
            && let Some(Absence::BlockedByLeader(why)) = self.absence(now)
        {
            return Some(format!("it now stays with vip {leader}, and {why}"));
        }
        if old.interface == new.interface && old.addresses == new.addresses {
            return None;
        }

        let faults = &now.view.node(now.me)?.status.faults;
        if faults.contains(&(self.id(), VipFault::AddressInUse)) {
            return Some(VipFault::AddressInUse.to_string());
        }
        let has_lease = matches!(now.view.vip(self.id())?.lease, LeaseState::Held { .. });
        // Former failures do not stop an owner, and the change may have corrected their cause.
        let has_failed = faults.contains(&(self.id(), VipFault::FailedTooOften));
        if self.has_stalled(now, now.me) || (has_failed && !has_lease) {
            return Some(VipFault::FailedTooOften.to_string());
        }
        if !has_lease {
            return None;
        }
        let family = [Family::V4, Family::V6]
            .into_iter()
            .find(|family| self.lacks_new_addresses(*family, now.absent))?;
        Some(format!("its new {} addresses cannot be added; `lvsd events` shows why", family_name(family)))
    }

    /// The VIP named by `with`, if the former file named another VIP or none.
    fn new_leader(&self) -> Option<&Name> {
        self.new.with.as_ref().filter(|_| self.new.with != self.old.with)
    }

    /// Whether the VIP has joined a group that may still get an owner.
    fn awaits_new_leader(&self, now: &Surroundings<'_>) -> bool {
        let Some(leader) = self.new_leader() else { return false };
        let has_owner = now.view.vip(VipId::of(leader.as_str())).is_some_and(|vip| vip.owner.is_some());
        match self.absence(now) {
            Some(absence) => matches!(absence, Absence::Undecided),
            // The VIP keeps its owner until the DC has learnt of the group.
            None => now.view.quorate && !has_owner,
        }
    }

    fn absence<'a>(&self, now: &Surroundings<'a>) -> Option<&'a Absence> {
        now.absent.get(&self.new.addresses.first()?.addr())
    }

    /// Whether the change replaces or moves the addresses of a family, and the interface has none of them with any prefix length.
    fn lacks_new_addresses(&self, family: Family, absent: &AbsentAddresses) -> bool {
        let Self { old, new, .. } = self;
        let of_family = |vip: &Vip| -> Vec<IpNet> {
            vip.addresses.iter().copied().filter(|net| Family::from(net.addr()) == family).collect()
        };
        let wanted = of_family(new);
        let is_changed = old.interface != new.interface || of_family(old) != wanted;
        is_changed && !wanted.is_empty() && wanted.iter().all(|net| absent.contains_key(&net.addr()))
    }

    /// The name of a monitor in a set of the verdicts that the former file did not require.
    fn new_required_monitor(&self, now: &Surroundings<'_>, set: impl Fn(&Verdicts) -> u8) -> Option<String> {
        let verdicts = now.verdicts.iter().find(|verdicts| verdicts.vip == self.id())?;
        let mut monitors =
            Verdicts::positions(set(verdicts)).filter_map(|position| self.new.monitors.get(position));
        let monitor = monitors.find(|monitor| monitor.required && !self.old.monitors.contains(monitor))?;
        Some(monitor.name())
    }
}
