//! The rules that give the packets of several ports the firewall mark of their service.
//!
//! IPVS compares all 32 bits of a mark, so lvsd cannot share them with other programs. Instead, a packet has lvsd's mark only while IPVS
//! schedules it: after routing and the firewall, and before the first chain of `output`. A former mark waits in a map meanwhile.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use config::{Config, Marks, PortGroup, port_text};
use ipvs::{Family, Protocol, ServiceId};

use super::{Action, Match, Rule};
use crate::nat::chain::Chain;

struct MarkedPorts<'a> {
    mark: NonZeroU32,
    family: Family,
    group: &'a PortGroup,
}

/// The marks that packets get.
fn used_marks<'a>(config: &Config, marks: &'a Marks) -> Vec<MarkedPorts<'a>> {
    let configured: BTreeSet<_> = config.services.iter().flat_map(|service| &service.ids).collect();
    // A mark takes precedence over an address. A draining service would refuse the new clients of its successor.
    let has_successor = |group: &PortGroup| {
        configured.iter().filter_map(|id| PortGroup::of(**id, marks)).any(|other| other.overlaps(group))
    };
    let mut used = Vec::new();
    for (id, group) in marks {
        let ServiceId::Mark { mark, family } = *id else { continue };
        if configured.contains(id) || !has_successor(group) {
            used.push(MarkedPorts { mark, family, group });
        }
    }
    used
}

/// The rules for the marks of configured and of draining services.
pub(super) fn rules(config: &Config, marks: &Marks) -> Vec<Rule> {
    let used = used_marks(config, marks);
    if used.is_empty() {
        return Vec::new();
    }

    // With `sloppy_tcp`, IPVS also schedules later segments. Routed VIPs need that, and operators set it in place of synchronisation.
    let is_sloppy =
        !config.routed_vips.is_empty() || (config.cluster.is_some() && !config.syncs_connections());
    let mut rules = Vec::new();
    // IPVS schedules the clients on this machine in `output`.
    let exemptions = [
        (Chain::Marks, vec![Match::ForLocalNode(None)]),
        (Chain::OutputBeforeIpvs, vec![Match::CheckMarks, Match::ForeignSource]),
    ];
    for (chain, exempt) in exemptions {
        if !is_sloppy {
            rules.push(Rule::new(chain, Match::TcpWithoutSyn, Action::KeepMark));
        }
        for packets in exempt {
            rules.push(Rule::new(chain, packets, Action::KeepMark));
        }
        for &MarkedPorts { mark, family, group } in &used {
            rules.push(Rule::new(chain, Match::Ports(group.clone()), Action::SaveMark(family)));
            rules.push(Rule::new(chain, Match::Ports(group.clone()), Action::SetMark(mark)));
        }
    }

    // Path MTU discovery needs ICMP errors, which routers may send to a director that does not know the connection.
    for &MarkedPorts { mark, group, .. } in &used {
        let is_routed = config.routed_vips.iter().any(|vip| vip.addresses.contains(&group.address));
        if !is_routed {
            continue;
        }
        for &protocol in &group.ports.protocols {
            for range in &group.ports.ranges {
                let errors = Match::ErrorsAbout(protocol, group.address, range.clone());
                rules.push(Rule::new(Chain::Marks, errors, Action::SetMark(mark)));
            }
        }
    }

    for family in [Family::V4, Family::V6] {
        let numbers: Vec<_> =
            used.iter().filter(|ports| ports.family == family).map(|ports| ports.mark).collect();
        if numbers.is_empty() {
            continue;
        }
        for chain in [Chain::InputAfterIpvs, Chain::RestoreMarks, Chain::OutputAfterIpvs] {
            rules.push(Rule::new(chain, Match::Marks(numbers.clone()), Action::RestoreMark(family)));
        }
    }
    rules
}

/// The key of a packet in the map of saved marks. nft 1.0.6 aborts if a rule updates a map with a key of more than 16 bytes.
pub(super) const fn key(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip saddr . th sport",
        Family::V6 => "ip6 saddr",
    }
}

/// The match for ICMP errors about a service's answers, which they quote after 8 bytes. Assumes that an answer has no IP options.
pub(super) fn errors_text(protocol: Protocol, address: IpAddr, ports: &RangeInclusive<u16>) -> String {
    let (errors, protocol_at, port_at) = if address.is_ipv4() {
        ("icmp type destination-unreachable ip", 9, 20)
    } else {
        ("icmpv6 type packet-too-big ip6", 6, 40)
    };
    let protocol_bit = (8 + protocol_at) * 8;
    let port_bit = (8 + port_at) * 8;
    format!(
        "{errors} daddr {address} @th,{protocol_bit},8 {} @th,{port_bit},16 {}",
        protocol.number(),
        port_text(ports)
    )
}
