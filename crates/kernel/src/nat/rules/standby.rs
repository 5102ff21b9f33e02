//! The rules that let programs on a standby use a service with `source_nat`.
//!
//! The standby's own IPVS schedules these clients. With a VIP as their source, the answers would go to the owner, so they are masqueraded.
//! Only a route lookup before IPVS shows that the VIP is elsewhere, and a priority carries the result to the NAT chain. The rules are thus
//! the same on owner and standby. Only a standby with the VIP on `lo` needs a further rule, since its routes are like those of the owner.
//!
//! If IPVS selects the standby itself, the packet keeps its route to the VIP's owner. A chain of the type `route` finds a new route only if
//! it has changed the packet: an earlier rule therefore inverts the destination, and that chain restores it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, Marks, PortGroup};
use ipvs::{Family, ServiceId};

use super::{Action, Match, Rule, ServiceSource};
use crate::KernelState;
use crate::nat::chain::Chain;

/// The priority of a packet whose destination is inverted until it gets a new route.
pub(super) const MISROUTED: &str = "4c56:5344";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standby {
    /// The addresses of the services whose source is a VIP.
    vips: BTreeSet<IpAddr>,
    /// The `vips` that this machine has on `lo` and on no other interface.
    on_loopback: BTreeSet<IpAddr>,
    /// The servers of the services with `source_nat`.
    servers: BTreeSet<IpAddr>,
    /// Those `servers` that are this machine.
    own_servers: BTreeSet<IpAddr>,
}

impl Standby {
    pub(super) fn new(config: &Config, sources: &[ServiceSource], marks: &Marks) -> Self {
        if config.cluster.is_none() {
            return Self::default();
        }
        let ids = sources.iter().filter(|source| source.needs_owner(config)).map(|source| source.id);
        let mut servers = BTreeSet::new();
        for service in config.services.iter().filter(|service| service.source_nat) {
            servers.extend(service.servers().map(|(server, _)| server.address()));
        }
        Self { vips: addresses(ids, marks), servers, ..Self::default() }
    }

    /// Returns whether the rules change.
    pub(super) fn observe(&mut self, kernel: &KernelState) -> bool {
        let own = kernel.addresses.iter().map(|address| address.net.addr());
        let own_servers: BTreeSet<_> =
            own.filter(|address| !address.is_loopback() && self.servers.contains(address)).collect();
        let on_loopback = self.only_on_loopback(kernel);
        let is_changed = own_servers != self.own_servers || on_loopback != self.on_loopback;
        self.own_servers = own_servers;
        self.on_loopback = on_loopback;
        is_changed
    }

    fn only_on_loopback(&self, kernel: &KernelState) -> BTreeSet<IpAddr> {
        let loopback = kernel.loopback();
        let mut on_loopback = BTreeSet::new();
        let mut owned = BTreeSet::new();
        for address in kernel.addresses.iter().filter(|address| self.vips.contains(&address.net.addr())) {
            if Some(&address.interface) == loopback {
                on_loopback.insert(address.net.addr());
            } else {
                owned.insert(address.net.addr());
            }
        }
        &on_loopback - &owned
    }

    pub(super) fn rules(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        let tag = |matches| Rule::new(Chain::StandbyClients, matches, Action::TagStandbyClient);
        for family in [Family::V4, Family::V6] {
            if let Some(vips) = of_family(&self.vips, family) {
                rules.push(tag(Match::ToAbsent(family, vips)));
            }
            if let Some(vips) = of_family(&self.on_loopback, family) {
                rules.push(tag(Match::ToLoopback(family, vips)));
            }
            if let Some(servers) = of_family(&self.own_servers, family) {
                rules.push(Rule::new(
                    Chain::OutputAfterIpvs,
                    Match::Leaving(family, servers),
                    Action::TagMisrouted(family),
                ));
                rules.push(Rule::new(Chain::Reroute, Match::Misrouted, Action::Reroute(family)));
            }
        }
        rules
    }
}

fn addresses(ids: impl Iterator<Item = ServiceId>, marks: &Marks) -> BTreeSet<IpAddr> {
    ids.filter_map(|id| PortGroup::of(id, marks)).map(|group| group.address).collect()
}

fn of_family(addresses: &BTreeSet<IpAddr>, family: Family) -> Option<Vec<IpAddr>> {
    let found: Vec<_> =
        addresses.iter().copied().filter(|address| Family::from(*address) == family).collect();
    (!found.is_empty()).then_some(found)
}
