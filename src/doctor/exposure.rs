//! Notes: what a director exposes, and what other programs do to its services. Notes are no faults, and change no exit status.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};

use ipvs::{Endpoint, Forward, Protocol, ServiceId};

use super::DoctorRun;
use crate::cluster::sync::DAEMON_PORT;
use crate::config::{Config, VirtualService};
use crate::kernel::nat::foreign_rules::{ForeignRules, has_legacy_table, has_word};
use crate::support::format::listed;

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
        for service in self.services().filter(|it| uses_nat(it)) {
            let own = self
                .kernel
                .addresses
                .iter()
                .map(|own| own.net.trunc())
                .filter(|net| !net.addr().is_loopback());
            let apart = own.filter(|net| !service.endpoints().all(|it| net.contains(&it.address())));
            networks.extend(apart.filter(|net| service.servers().any(|(it, _)| net.contains(&it.address()))));
        }
        let networks = listed(&Vec::from_iter(networks), MAX_LISTED);
        (!networks.is_empty()).then(|| {
            format!(
                "forwarding opens {networks} to this director's other networks, unless a firewall filters it"
            )
        })
    }

    /// Names the director's servers that listen at all addresses, unless services hide their port at every VIP.
    fn own_ports(&self) -> Option<String> {
        let ids: BTreeSet<_> = self.config.services.iter().flat_map(|it| &it.ids).collect();
        let marks = self.config.marks();
        let mut open = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let is_service = |vip, port| {
                Endpoint::new(vip, port).is_ok_and(|endpoint| {
                    ids.contains(&ServiceId::Address { protocol, endpoint })
                        || marks.values().any(|it| it.contains(protocol, endpoint))
                })
            };
            let is_open = |port: &u16| {
                self.config.vip_addresses().any(|vip| !is_service(vip, *port) && !is_service(vip, 0))
            };
            // /proc does not show that the sync socket receives only from its dummy interface.
            let is_sync =
                |port| self.config.cluster.is_some() && (protocol, port) == (Protocol::Udp, DAEMON_PORT);
            open.extend(
                wildcard_ports(protocol)
                    .into_iter()
                    .filter(|port| is_open(port) && !is_sync(*port))
                    .map(|port| format!("{port}/{}", protocol.name())),
            );
        }
        let ports = listed(&open, MAX_LISTED);
        (!open.is_empty()).then(|| {
            format!(
                "this director's own ports also answer at the vips, unless a firewall closes them: {ports}"
            )
        })
    }
}

pub(super) fn uses_nat(service: &VirtualService) -> bool {
    !service.ids.is_empty()
        && service
            .servers()
            .any(|(server, it)| it.forward == Forward::Masquerade && !server.address().is_loopback())
}

/// The ports of the sockets that are bound to all addresses.
fn wildcard_ports(protocol: Protocol) -> BTreeSet<u16> {
    let files =
        ["", "6"].map(|family| File::open(format!("/proc/thread-self/net/{}{family}", protocol.name())));
    let lines =
        files.into_iter().flatten().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    let port = |line: String| {
        let port = line.split_whitespace().nth(1)?.trim_start_matches('0').strip_prefix(':')?;
        u16::from_str_radix(port, 16).ok()
    };
    lines.filter_map(port).collect()
}

/// Notes on how lvsd's rules and those of other programs affect each other. `is_tracked` is the value of `net.ipv4.vs.conntrack`.
#[must_use]
pub fn rule_effects(config: &Config, is_tracked: bool) -> Vec<String> {
    let is_direct = |it: &&VirtualService| {
        !it.ids.is_empty() && it.servers().any(|(_, it)| it.forward != Forward::Masquerade)
    };
    let direct: Vec<_> = config.services.iter().filter(is_direct).map(|it| &it.name).collect();
    let bypass = (config.bypasses_conntrack() && !direct.is_empty()).then(|| {
        let services = listed(&direct, MAX_LISTED);
        format!("the clients of {services} bypass conntrack: rules with `ct state new`, connection limits and DNAT do not apply to them")
    });
    bypass.into_iter().chain(foreign_source_nat(config, is_tracked)).collect()
}

/// Names the source NAT rules of other programs that can match plain NAT. Such rules see only tracked connections.
fn foreign_source_nat(config: &Config, is_tracked: bool) -> Option<String> {
    let plain = config.services.iter().filter(|it| uses_nat(it) && !it.source_nat);
    let services: Vec<_> = plain.map(|it| &it.name).collect();
    if !is_tracked || config.host.keep_source == Some(true) || services.is_empty() {
        return None;
    }
    let all = ForeignRules::read();
    let rules = all
        .iter()
        .flat_map(ForeignRules::rules)
        .filter(|(_, rule)| has_word(rule, "masquerade") || has_word(rule, "snat"));
    let mut rules: Vec<_> = rules.map(|(chain, rule)| format!("`{rule}` ({chain})")).collect();
    if all.is_err() || [true, false].into_iter().any(|is_ipv4| has_legacy_table(is_ipv4, "nat")) {
        rules.push("a source NAT rule that nft cannot list".to_owned());
    }
    let (services, rules) = (listed(&services, MAX_LISTED), listed(&rules, MAX_LISTED));
    let note = if config.keeps_source() {
        format!(
            "the clients of {services} are exempt from {rules}; if the realservers rely on it, write keep_source = false in [host]"
        )
    } else {
        format!(
            "{rules} can hide the clients of {services} from the realservers; keep_source = true in [host] prevents that"
        )
    };
    (!rules.is_empty()).then_some(note)
}
