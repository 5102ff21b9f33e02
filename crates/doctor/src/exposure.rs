//! Notes: what a director exposes, and what other programs do to its services. Notes are no faults, and change no exit status.

use std::collections::BTreeSet;

use config::{Config, VirtualService};
use ipvs::{Endpoint, Forward, Protocol, ServiceId};
use kernel::mirror::SYNC_DAEMON_PORT;
use kernel::nat::foreign_rules::{ForeignRules, has_legacy_table, has_word};
use support::format::listed;

use super::DoctorRun;
use super::listeners::listeners;

/// How many ports, networks, rules or services a note names.
const MAX_LISTED: usize = 8;

impl DoctorRun {
    pub(super) fn exposure(&self) -> Vec<String> {
        let mut notes = self.side_effects.clone();
        notes.extend(self.networks_behind());
        notes.extend(self.own_ports());
        notes.extend(rule_effects(&self.config, self.host.sysctl("ipv4/vs/conntrack") == Some(1)));
        notes
    }

    /// Names the networks of NAT realservers in which their service has no address.
    fn networks_behind(&self) -> Option<String> {
        let mut networks = BTreeSet::new();
        for service in self.services().filter(|service| uses_nat(service)) {
            for address in &self.kernel.addresses {
                let network = address.net.trunc();
                let has_service = service.endpoints().all(|endpoint| network.contains(&endpoint.address()));
                if network.addr().is_loopback() || has_service {
                    continue;
                }
                if service.servers().any(|(server, _)| network.contains(&server.address())) {
                    networks.insert(network);
                }
            }
        }
        if networks.is_empty() {
            return None;
        }

        let networks = listed(&Vec::from_iter(networks), MAX_LISTED);
        Some(format!(
            "forwarding opens {networks} to this director's other networks, unless a firewall filters it"
        ))
    }

    /// Names the director's servers that listen at all addresses, unless services hide their port at every VIP.
    fn own_ports(&self) -> Option<String> {
        // Without services, the VIPs exist for these servers.
        if self.config.services.is_empty() {
            return None;
        }
        let ids: BTreeSet<_> = self.config.services.iter().flat_map(|service| &service.ids).collect();
        let marks = self.config.marks();
        let mut open_ports = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let is_service = |vip, port| {
                Endpoint::new(vip, port).is_ok_and(|endpoint| {
                    ids.contains(&ServiceId::Address { protocol, endpoint })
                        || marks.values().any(|group| group.contains(protocol, endpoint))
                })
            };
            for port in wildcard_ports(protocol) {
                // A service with port 0 takes all ports.
                let is_open =
                    self.config.vip_addresses().any(|vip| !is_service(vip, port) && !is_service(vip, 0));
                // /proc does not show that the sync socket receives only from its dummy interface.
                let is_sync =
                    self.config.cluster.is_some() && protocol == Protocol::Udp && port == SYNC_DAEMON_PORT;
                if is_open && !is_sync {
                    open_ports.push(format!("{port}/{}", protocol.name()));
                }
            }
        }
        if open_ports.is_empty() {
            return None;
        }

        let ports = listed(&open_ports, MAX_LISTED);
        Some(format!(
            "this director's own ports also answer at the VIPs, unless a firewall closes them: {ports}"
        ))
    }
}

pub(super) fn uses_nat(service: &VirtualService) -> bool {
    !service.ids.is_empty()
        && service.servers().any(|(server, destination)| {
            destination.forward == Forward::Masquerade && !server.address().is_loopback()
        })
}

/// The ports of the sockets that are bound to all addresses.
fn wildcard_ports(protocol: Protocol) -> BTreeSet<u16> {
    let addresses = listeners(protocol).into_iter().map(|listener| listener.address);
    addresses.filter(|address| address.ip().is_unspecified()).map(|address| address.port()).collect()
}

/// Notes on how lvsd's rules and those of other programs affect each other. `is_tracked` is the value of `net.ipv4.vs.conntrack`.
#[must_use]
pub fn rule_effects(config: &Config, is_tracked: bool) -> Vec<String> {
    let is_direct = |service: &&VirtualService| {
        !service.ids.is_empty()
            && service.servers().any(|(_, destination)| destination.forward != Forward::Masquerade)
    };
    let direct_services: Vec<_> =
        config.services.iter().filter(is_direct).map(|service| &service.name).collect();

    let mut notes = Vec::new();
    if config.bypasses_conntrack() && !direct_services.is_empty() {
        let services = listed(&direct_services, MAX_LISTED);
        notes.push(format!(
            "the clients of {services} bypass conntrack, so rules with `ct state new`, connection limits \
             and DNAT do not apply to them"
        ));
    }
    notes.extend(foreign_source_nat(config, is_tracked));
    notes
}

/// Names the source NAT rules of other programs that can match plain NAT. Such rules see only tracked connections.
fn foreign_source_nat(config: &Config, is_tracked: bool) -> Option<String> {
    let plain_nat = config.services.iter().filter(|service| uses_nat(service) && !service.source_nat);
    let services: Vec<_> = plain_nat.map(|service| &service.name).collect();
    if !is_tracked || config.host.keep_source == Some(true) || services.is_empty() {
        return None;
    }

    let ruleset = ForeignRules::read();
    let mut rules = Vec::new();
    for (chain, rule) in ruleset.iter().flat_map(ForeignRules::rules) {
        if has_word(rule, "masquerade") || has_word(rule, "snat") {
            rules.push(format!("`{rule}` ({chain})"));
        }
    }
    if ruleset.is_err() || has_any_legacy_table("nat") {
        rules.push("a source NAT rule that nft cannot list".to_owned());
    }
    if rules.is_empty() {
        return None;
    }

    let services = listed(&services, MAX_LISTED);
    let rules = listed(&rules, MAX_LISTED);
    let note = if config.keeps_source() {
        format!(
            "the clients of {services} are exempt from {rules}; if the realservers rely on it, write keep_source = false in [host]"
        )
    } else {
        format!(
            "{rules} can hide the clients of {services} from the realservers; keep_source = true in [host] prevents that"
        )
    };
    Some(note)
}

/// Whether iptables-legacy has this table for IPv4 or for IPv6.
pub(super) fn has_any_legacy_table(table: &str) -> bool {
    [true, false].into_iter().any(|is_ipv4| has_legacy_table(is_ipv4, table))
}
