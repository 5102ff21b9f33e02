//! Whether a service still has an address on some director, after a change has moved the service to other addresses or to another VIP.
//!
//! Such a service can stop although no VIP stops: its VIP can be new, or keep other addresses. While no director has an address of the
//! service, no check through the VIP runs either.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use failover::VipId;
use failover::core::View;

use super::absent_addresses::{Absence, AbsentAddresses};
use super::changed_services::{Successor, addresses, label, successors};
use super::changed_vip::GRACE;
use super::verdict::FirstChecks;
use crate::config::{Config, Vip};
use crate::realservers::health::HealthTracker;

pub(super) struct MovedService {
    label: String,
    addresses: Vec<IpAddr>,
    /// The VIPs of the new file that continue the service's former VIPs.
    former_vips: Vec<VipId>,
    blocked_at: Option<Instant>,
}

impl MovedService {
    /// `absent` describes the `active` configuration.
    pub(super) fn all(
        config: &Config,
        active: &Config,
        health: &HealthTracker,
        absent: &AbsentAddresses,
    ) -> Vec<Self> {
        let predecessors =
            config.vips.iter().filter_map(|vip| Some((id(vip), id(predecessor(vip, active)?))));
        let predecessors: BTreeMap<_, _> = predecessors.collect();
        let old_vips = vips_by_address(active);
        let new_vips = vips_by_address(config);
        let keeps_vip = |address| match new_vips.get(&address) {
            Some(vip) => old_vips.get(&address).is_some_and(|old| predecessors.get(vip) == Some(old)),
            None => true,
        };

        let mut moved = Vec::new();
        for Successor { old, new, family } in successors(config, active, health) {
            let stays = addresses(old, family).all(|address| new.has_address(address) && keeps_vip(address));
            let was_unreachable = addresses(old, family).all(|address| absent.contains_key(&address));
            if stays || was_unreachable {
                continue;
            }
            let used: BTreeSet<_> =
                addresses(old, family).filter_map(|address| old_vips.get(&address)).collect();
            let former_vips = predecessors.iter().filter(|(_, old)| used.contains(old)).map(|(new, _)| *new);
            moved.push(Self {
                label: label(&new.name, family),
                addresses: addresses(new, family).collect(),
                former_vips: former_vips.collect(),
                blocked_at: None,
            });
        }
        moved
    }

    /// `None` while a director may still get an address of the service.
    pub(super) fn first_checks(
        &mut self,
        absent: &AbsentAddresses,
        view: &View,
        now: Instant,
    ) -> Option<FirstChecks> {
        let blocked_at = self.blocked_at.take();
        if !self.addresses.iter().all(|address| absent.contains_key(address)) {
            return Some(FirstChecks::Passed);
        }
        let mut obstacle = None;
        for absence in self.addresses.iter().filter_map(|address| absent.get(address)) {
            match absence {
                Absence::Undecided => return None,
                Absence::Blocked(why) | Absence::BlockedByLeader(why) => obstacle = obstacle.or(Some(why)),
            }
        }
        // A service with a firewall mark has no address.
        let Some(why) = obstacle else { return Some(FirstChecks::Passed) };

        let blocked_at = blocked_at.unwrap_or(now);
        self.blocked_at = Some(blocked_at);
        if now < blocked_at + GRACE {
            return Some(FirstChecks::Running);
        }
        // The service would then have stopped without its move too. `ChangedVip` finds out whether the file is the cause.
        let has_stopped = |id: &VipId| view.vip(*id).is_none_or(|vip| vip.owner.is_none());
        if !self.former_vips.is_empty() && self.former_vips.iter().all(has_stopped) {
            return Some(FirstChecks::Passed);
        }
        Some(FirstChecks::Failed(format!("service {} has stopped: {why}", self.label)))
    }
}

/// A VIP with another `with` counts as a new VIP, since its owner now depends on another VIP.
fn predecessor<'a>(vip: &Vip, active: &'a Config) -> Option<&'a Vip> {
    vip.predecessor(&active.vips).filter(|old| old.with == vip.with)
}

fn vips_by_address(config: &Config) -> BTreeMap<IpAddr, VipId> {
    config.vips.iter().flat_map(|vip| vip.addresses.iter().map(|net| (net.addr(), id(vip)))).collect()
}

fn id(vip: &Vip) -> VipId {
    VipId::of(vip.name.as_str())
}

#[cfg(test)]
mod tests;
