//! The rules that give the packets of several ports the firewall mark of their service.
//!
//! IPVS compares all 32 bits of a mark, so lvsd cannot share them with other programs. Instead, a packet has lvsd's mark only while IPVS
//! schedules it: after routing and the firewall, and before the first chain of `output`. A former mark waits in a map meanwhile.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipvs::{Family, Protocol, ServiceId};

use super::{Action, Match, Rule};
use crate::config::{Config, Marks, PortGroup, port_text};
use crate::kernel::nat::chain::Chain;

/// The rules for the marks of configured and of draining services.
pub(super) fn rules(config: &Config, marks: &Marks) -> Vec<Rule> {
    let configured: BTreeSet<_> = config.services.iter().flat_map(|it| &it.ids).collect();
    // A mark takes precedence over an address. A draining service would refuse the new clients of its successor.
    let has_successor = |group: &PortGroup| {
        configured.iter().filter_map(|id| PortGroup::of(**id, marks)).any(|it| it.overlaps(group))
    };
    let used = marks
        .iter()
        .filter(|(id, group)| configured.contains(id) || !has_successor(group))
        .filter_map(|(id, group)| match *id {
            ServiceId::Mark { mark, family } => Some((mark, family, group)),
            ServiceId::Address { .. } => None,
        });
    let used: Vec<_> = used.collect();
    if used.is_empty() {
        return Vec::new();
    }
    // With `sloppy_tcp`, IPVS also schedules later segments. Routed VIPs need that, and operators set it in place of synchronisation.
    let is_sloppy = !config.routed_vips.is_empty() || config.cluster.is_some() && !config.syncs_connections();
    let mut rules = Vec::new();
    // IPVS schedules the clients on this machine in `output`.
    let exemptions = [
        (Chain::Marks, vec![Match::ForLocalNode(None)]),
        (Chain::OutputBeforeIpvs, vec![Match::CheckMarks, Match::ForeignSource]),
    ];
    for (chain, exempt) in exemptions {
        let exempt = (!is_sloppy).then_some(Match::TcpWithoutSyn).into_iter().chain(exempt);
        rules.extend(exempt.map(|it| Rule::new(chain, it, Action::KeepMark)));
        for &(mark, family, group) in &used {
            rules.extend(
                [Action::SaveMark(family), Action::SetMark(mark)]
                    .map(|it| Rule::new(chain, Match::Ports(group.clone()), it)),
            );
        }
    }
    // Path MTU discovery needs ICMP errors, which routers may send to a director that does not know the connection.
    for &(mark, _, group) in used
        .iter()
        .filter(|(.., it)| config.routed_vips.iter().any(|vip| vip.addresses.contains(&it.address)))
    {
        for &protocol in &group.ports.protocols {
            let errors =
                group.ports.ranges.iter().map(|it| Match::ErrorsAbout(protocol, group.address, it.clone()));
            rules.extend(errors.map(|it| Rule::new(Chain::Marks, it, Action::SetMark(mark))));
        }
    }
    for family in [Family::V4, Family::V6] {
        let marks: Vec<_> = used.iter().filter(|(_, it, _)| *it == family).map(|(mark, ..)| *mark).collect();
        let chains = [Chain::InputAfterIpvs, Chain::RestoreMarks, Chain::OutputAfterIpvs]
            .into_iter()
            .filter(|_| !marks.is_empty());
        rules
            .extend(chains.map(|it| Rule::new(it, Match::Marks(marks.clone()), Action::RestoreMark(family))));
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
    let [protocol_at, port_at] = [protocol_at, port_at].map(|bytes| (8 + bytes) * 8);
    format!(
        "{errors} daddr {address} @th,{protocol_at},8 {} @th,{port_at},16 {}",
        protocol.number(),
        port_text(ports)
    )
}
