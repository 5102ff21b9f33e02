//! The rules that keep the service's address as the source of the replies of plain NAT.
//!
//! Usually, a client sends first, and the NAT chains never see a reply. After a takeover or `conntrack -F`, the realserver of an open
//! connection can send first. Conntrack then takes the reply for a new flow, and a masquerade rule of the host would give it a source that
//! the client answers with a reset.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::{Config, Marks, PortGroup};
use ipvs::Family;

use super::services::{ServiceSource, Source};
use super::{Action, Match, Rule, ip_keyword, set_text};

/// One rule for each family, for the configured and the draining services.
pub(super) fn rules(config: &Config, sources: &[ServiceSource], marks: &Marks) -> Vec<Rule> {
    if !config.keeps_source() {
        return Vec::new();
    }
    let mut addresses = BTreeSet::new();
    let mut has_foreign_mark = false;
    // A service by direct routing counts too, because it can still have connections from before a change of its method.
    for service in sources.iter().filter(|service| !matches!(service.source, Source::Translated(_))) {
        match PortGroup::of(service.id, marks) {
            Some(group) => _ = addresses.insert(group.address),
            None => has_foreign_mark = true,
        }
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

/// Conntrack has seen the packet before IPVS changed it. That tells a reply from the packet of a program that sends from a VIP.
pub(super) fn text(family: Family, addresses: &[IpAddr]) -> String {
    let ip = ip_keyword(family);
    let set = set_text(addresses.iter().map(ToString::to_string));
    format!("{ip} saddr {set} ct original {ip} saddr != {set}")
}
