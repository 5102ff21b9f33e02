//! The rules that let packets for the local node bypass IPVS. The lease filter tags forwarded packets with the priority `FOR_LOCAL_NODE`.
//!
//! netfilter cannot skip a hook, and IPVS follows its synchronised connections, which can be outdated. So the packets have another
//! destination address while they traverse the IPVS hook: a rule before the hook inverts some bits, and a rule after it restores them.
//!
//! Other weights on standby directors would be no substitute, since a killed owner cannot change its weights.

use std::collections::BTreeSet;

use config::{Marks, PortGroup};
use ipvs::{Family, ServiceId};

use super::{Action, Match, Rule};
use crate::nat::chain::Chain;

/// The nftables rules that let the local node's packets for `services` bypass IPVS, in the order of the table.
pub(super) fn rules(services: &BTreeSet<ServiceId>, own_marks: &Marks) -> Vec<Rule> {
    let invert = |chain| {
        [Family::V4, Family::V6]
            .map(|family| Rule::new(chain, Match::ForLocalNode(None), Action::Invert(family)))
    };
    let mut marks = Vec::new();
    let mut own_clients = Vec::new();
    for id in services {
        if let Some(group) = PortGroup::of(*id, own_marks) {
            own_clients.push(Rule::new(
                Chain::OutputBeforeIpvs,
                Match::OwnClient(group),
                Action::ToLocalNode,
            ));
        } else if let ServiceId::Mark { mark, .. } = *id {
            marks.push(Rule::new(Chain::InputBeforeIpvs, Match::ForLocalNode(Some(mark)), Action::ClearMark));
        }
    }
    marks.dedup();

    let mut rules = marks;
    rules.extend(invert(Chain::InputBeforeIpvs));
    rules.extend(invert(Chain::InputAfterIpvs));
    rules.extend(own_clients);
    rules.extend(invert(Chain::OutputBeforeIpvs));
    rules.extend(invert(Chain::OutputAfterIpvs));
    rules
}
