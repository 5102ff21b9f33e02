//! Keeps the connections of a single director's services that masquerading would translate to a VIP.
//!
//! Masquerading uses the primary address of the next hop's network. That address is a VIP while the director has no address of its own
//! there, for example until DHCP answers. The kernel deletes these flows when lvsd replaces the VIP's entry (`masq_inet_event` in
//! `nf_nat_masquerade.c`), but keeps the flows of an SNAT rule. Such a rule therefore precedes the masquerade rule, and sets the same source.
//!
//! A cluster gets no such rules, since they would change with each move, and its default source for servers in the VIP's network is the
//! VIP anyway. IPv6 gets none, since it prefers every other global address of the machine to a VIP, which is deprecated.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use config::{Config, Interface};
use ipnet::IpNet;

use super::services::{NEXT_HOP, owner};
use super::{Action, InstalledRule, Match, Rule};
use crate::{InterfaceAddress, KernelState};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrimaryVips {
    /// The servers of each service with source NAT, by the owner of its rules.
    servers: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The VIP addresses that masquerading uses for every next hop in their network.
    addresses: Vec<InterfaceAddress>,
}

impl PrimaryVips {
    pub(super) fn new(config: &Config) -> Self {
        if config.cluster.is_some() {
            return Self::default();
        }
        let mut servers = BTreeMap::new();
        for service in config.services.iter().filter(|service| service.source_nat) {
            let addresses = service.servers().map(|(server, _)| server.address());
            servers.insert(owner(service.name.as_str()), addresses.collect());
        }
        Self { servers, addresses: Vec::new() }
    }

    /// Returns whether other addresses of `vips` are primary than before.
    pub(super) fn observe(&mut self, vips: &BTreeSet<IpAddr>, kernel: &KernelState) -> bool {
        if self.servers.is_empty() {
            return false;
        }
        let mut primaries = BTreeMap::<&Interface, Vec<IpNet>>::new();
        for address in &kernel.addresses {
            let has_ipv4_network = address.net.addr().is_ipv4() && address.net.prefix_len() < 32;
            if has_ipv4_network && !kernel.secondary.contains(address) {
                primaries.entry(&address.interface).or_default().push(address.net);
            }
        }

        let mut addresses = Vec::new();
        for (interface, nets) in primaries {
            // Among overlapping networks, the kernel's choice depends on their order.
            for net in without_overlaps(nets) {
                if vips.contains(&net.addr()) {
                    addresses.push(InterfaceAddress { interface: interface.clone(), net });
                }
            }
        }
        let is_changed = addresses != self.addresses;
        self.addresses = addresses;
        is_changed
    }

    /// The SNAT rules that precede a rule of a service. Only the networks of its servers get a rule, which bounds the size of the table.
    pub(super) fn rules_before(&self, rule: &Rule) -> Vec<Rule> {
        let mut rules = Vec::new();
        if rule.action != Action::Masquerade || !is_ipv4(&rule.matches) {
            return rules;
        }
        let Some(servers) = self.servers.get(&rule.owner) else { return rules };
        for vip in &self.addresses {
            if servers.range(vip.net.network()..=vip.net.broadcast()).next().is_none() {
                continue;
            }
            let mut snat = Rule { action: Action::Snat(vip.net.addr()), ..rule.clone() };
            if let Match::Service(_, clients) | Match::MarkedService(_, clients) = &mut snat.matches {
                clients.primary_vip = Some(vip.clone());
            }
            rules.push(snat);
        }
        rules
    }
}

/// The networks that overlap no other network of the list.
fn without_overlaps(mut nets: Vec<IpNet>) -> Vec<IpNet> {
    // If two networks overlap, one contains the other. In this order, each network is followed by the networks that it contains.
    nets.sort_by_key(|net| (net.network(), net.prefix_len()));
    let mut disjoint = Vec::new();
    let mut outermost: Option<IpNet> = None;
    for net in nets {
        if let Some(outer) = outermost.filter(|outer| outer.contains(&net)) {
            disjoint.pop_if(|last| *last == outer);
        } else {
            outermost = Some(net);
            disjoint.push(net);
        }
    }
    disjoint
}

fn is_ipv4(matches: &Match) -> bool {
    match matches {
        Match::Service(id, _) => id.family() == ipvs::Family::V4,
        Match::MarkedService(group, _) => group.address.is_ipv4(),
        _ => false,
    }
}

impl Rule {
    /// The source that the rule sets in place of masquerading.
    pub(in crate::nat) fn primary_vip(&self) -> Option<IpAddr> {
        Some(self.matches.clients()?.primary_vip.as_ref()?.net.addr())
    }
}

impl InstalledRule {
    pub(in crate::nat) fn is_for_primary_vip(&self) -> bool {
        self.body.to_string().contains(NEXT_HOP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nat::RuleSet;

    const FILE: &str = "
        vip = [{ name = 'v', interface = 'eth0', addresses = ['10.0.0.1/24', '10.0.1.1/24'] }]
        [[service]]
        name = 's'
        address = '10.0.1.1'
        port = 80
        monitor = 'none'
        forward = 'nat'
        source_nat = true
        realservers = ['10.0.0.9']";

    fn sources(primary: &[&str], secondary: &[&str]) -> Vec<Action> {
        let on_eth0 = |net: &&str| InterfaceAddress {
            interface: Interface::new("eth0").unwrap(),
            net: net.parse().unwrap(),
        };
        let kernel = KernelState {
            addresses: primary.iter().chain(secondary).map(on_eth0).collect(),
            secondary: secondary.iter().map(on_eth0).collect(),
            ..KernelState::default()
        };
        let mut set = RuleSet::new(&Config::parse("lvsd.toml".as_ref(), FILE.as_bytes()).unwrap());
        set.observe(std::iter::empty(), &kernel);
        let rules = set.rules(&BTreeSet::new());
        rules.iter().filter(|rule| rule.owner == "service s").map(|rule| rule.action).collect()
    }

    #[test]
    fn a_rule_names_a_vip_only_where_masquerading_would_choose_that_vip() {
        let named = [Action::Snat([10, 0, 0, 1].into()), Action::Masquerade];
        assert_eq!(sources(&["10.0.0.1/24", "10.0.1.1/24"], &[]), named);
        assert_eq!(sources(&["10.0.0.1/24", "10.0.0.3/32"], &["10.0.0.2/24"]), named);
        assert_eq!(sources(&["10.0.0.2/24"], &["10.0.0.1/24"]), [Action::Masquerade]);
        assert_eq!(sources(&["10.0.0.1/24", "10.0.0.2/16"], &[]), [Action::Masquerade]);
        assert_eq!(sources(&["10.0.0.1/24", "10.0.0.2/28"], &[]), [Action::Masquerade]);
        assert_eq!(sources(&["10.0.0.1/24", "10.1.0.1/16", "10.1.1.1/24", "10.1.2.1/24"], &[]), named);
        assert_eq!(sources(&[], &[]), [Action::Masquerade]);
    }
}
