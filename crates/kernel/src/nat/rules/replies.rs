//! The rules that keep the service's address as the source of the replies of plain NAT.
//!
//! Usually, a client sends first, and the NAT chains never see a reply. After a takeover or `conntrack -F`, the realserver of an open
//! connection can send first. Conntrack then takes the reply for a new flow, and a masquerade rule of the host would give it a source that
//! the client answers with a reset.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, VirtualService};
use ipvs::{Endpoint, Family, Forward};

use super::{Action, Match, Rule, ip_keyword, set_text};

/// One rule for each family.
pub(super) fn rules(config: &Config) -> Vec<Rule> {
    if !config.keeps_source() {
        return Vec::new();
    }
    let mut addresses = BTreeSet::new();
    let mut has_foreign_mark = false;
    for service in config.services.iter().filter(|service| has_plain_nat(service)) {
        addresses.extend(service.endpoints().map(Endpoint::address));
        has_foreign_mark |= service.endpoints().next().is_none();
    }
    // A service with an operator's firewall mark can have clients at any VIP.
    if has_foreign_mark {
        addresses.extend(config.vip_addresses());
    }

    let mut rules = Vec::new();
    for family in [Family::V4, Family::V6] {
        let of_family = addresses.iter().copied().filter(|address| Family::from(*address) == family);
        let of_family: Vec<IpAddr> = of_family.collect();
        if !of_family.is_empty() {
            rules.push(Rule::nat(
                "keep_source",
                Match::Replies(family, of_family),
                Action::KeepSource(family),
            ));
        }
    }
    rules
}

fn has_plain_nat(service: &VirtualService) -> bool {
    let has_nat = service.servers().any(|(_, server)| server.forward == Forward::Masquerade);
    // A service that lvsd only checks has no IDs.
    has_nat && !service.source_nat && !service.ids.is_empty()
}

/// Conntrack has seen the packet before IPVS changed it. That tells a reply from the packet of a program that sends from a VIP.
pub(super) fn text(family: Family, addresses: &[IpAddr]) -> String {
    let ip = ip_keyword(family);
    let set = set_text(addresses.iter().map(ToString::to_string));
    format!("{ip} saddr {set} ct original {ip} saddr != {set}")
}
