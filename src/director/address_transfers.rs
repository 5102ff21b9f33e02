//! Predicts what happens in a cluster when addresses pass to a VIP with another name, as in a rename.
//!
//! Leases, placements and the operators' entries in the CIB belong to a VIP's name. None of them follows an address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use failover::cib::{Cib, Constraint};
use failover::core::View;

use crate::config::Vip;
use crate::config::text::operand;
use crate::support::format::listed;

/// The most addresses or entries of the CIB that a note names.
const MAX_LISTED: usize = 5;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TransferEffects {
    pub(super) notes: Vec<String>,
    /// The transfers after which two directors can answer without a time limit.
    pub(super) conflicts: Vec<String>,
}

impl TransferEffects {
    pub(super) fn predict(new: &[Vip], active: &[Vip], view: &View) -> Self {
        let mut new_names = BTreeMap::new();
        for vip in new {
            new_names.extend(vip.addresses.iter().map(|net| (net.addr(), vip.name.as_str())));
        }

        let mut effects = Self::default();
        for old in active {
            let name = old.name.as_str();
            let is_transferred = |address: &IpAddr| new_names.get(address).is_some_and(|to| *to != name);
            let addresses: Vec<IpAddr> =
                old.addresses.iter().map(ipnet::IpNet::addr).filter(is_transferred).collect();
            if addresses.is_empty() {
                continue;
            }

            let addresses = listed(&addresses, MAX_LISTED);
            effects.notes.push(format!(
                "vip {name} passes {addresses} to a VIP with another name, without a handover; clients \
                 can be interrupted until all nodes have this configuration, and the owner can change"
            ));
            let entries = entries_about(name, view.document.cib());
            if !entries.is_empty() {
                let entries = listed(&entries, MAX_LISTED);
                effects.notes.push(format!("the other VIP does not inherit from vip {name}: {entries}"));
            }
            if let Some(node) = unheard_holder(name, view) {
                effects.conflicts.push(format!(
                    "two directors could answer for {addresses}, because vip {name} is unmanaged on \
                     {node}, which is not heard; start lvsd there, or if that host is off, run \
                     `lvsd vip manage --force {}` before this change",
                    operand(&name)
                ));
            }
        }
        effects
    }
}

/// Describes what operators have decided about a VIP.
fn entries_about(vip: &str, cib: &Cib) -> Vec<String> {
    let mut entries = Vec::new();
    if let Some(node) = cib.moves.get(vip) {
        entries.push(format!("the pin to {node}"));
    }
    if cib.reservations.contains_key(vip) {
        entries.push("the effect of `lvsd vip unmanage`".to_owned());
    }
    for (id, constraint) in &cib.constraints {
        let names_vip = match constraint {
            Constraint::Location(location) => location.vip == vip,
            Constraint::Colocation(colocation) => colocation.vip == vip || colocation.with == vip,
            Constraint::Order(order) => order.first == vip || order.then == vip,
        };
        if names_vip {
            entries.push(format!("the constraint {id}"));
        }
    }
    entries
}

/// The node that gets no file, and can have an endless lease. Any reservation counts: the node can have missed `lvsd vip manage`.
fn unheard_holder<'a>(vip: &str, view: &'a View) -> Option<&'a str> {
    let holder = view.document.cib().reservations.get(vip)?.node.as_str();
    let is_heard = view.nodes().any(|(_, node)| node.name == holder && node.state.is_heard());
    if is_heard { None } else { Some(holder) }
}

#[cfg(test)]
mod tests {
    use failover::NodeState;
    use failover::cib::{Document, Order, Reservation};

    use super::*;
    use crate::cluster::cib::sample::{TEXT, cluster_state};
    use crate::config::Config;

    const FILE: &str = "vip = [
        { name = 'web', addresses = ['192.0.2.5/24', '2001:db8::5/64'], interface = 'eth0' },
        { name = 'mail', addresses = ['192.0.2.6/24'], interface = 'eth0' },
    ]";

    /// `web` is pinned to the node `a` and unmanaged there, and `mail` waits for `web`.
    fn predict(file: &str, state_of_a: NodeState) -> TransferEffects {
        let state = cluster_state(TEXT, |view| {
            let mut cib = Cib::clone(view.document.cib());
            cib.moves.insert("web".into(), "a".into());
            cib.reservations.insert("web".into(), Reservation { node: "a".into(), unmanaged: true });
            let order = Order { first: "web".into(), then: "mail".into() };
            cib.constraints.insert("web-first".into(), Constraint::Order(order));
            view.document = Document::write(&cib).unwrap();
            view.nodes[0].state = state_of_a;
        });
        let parse = |text: &str| Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
        TransferEffects::predict(&parse(file).vips, &parse(FILE).vips, state.view())
    }

    #[test]
    fn a_rename_names_the_addresses_and_what_does_not_follow_them() {
        let TransferEffects { notes, conflicts } = predict(&FILE.replace("web", "www"), NodeState::Online);
        assert!(notes[0].starts_with("vip web passes 192.0.2.5, 2001:db8::5 to"), "{notes:?}");
        let entries = "the pin to a, the effect of `lvsd vip unmanage`, the constraint web-first";
        assert!(notes[1].ends_with(entries), "{notes:?}");
        assert!(conflicts.is_empty(), "{conflicts:?}");
    }

    #[test]
    fn only_an_address_of_an_unheard_unmanaged_owner_is_a_conflict() {
        let moved = FILE.replace(", '2001:db8::5/64'", "").replace(".6/24'", ".6/24', '2001:db8::5/128'");
        let conflicts = predict(&moved, NodeState::Dead).conflicts.concat();
        assert!(conflicts.contains("for 2001:db8::5, because vip web is unmanaged on a"), "{conflicts}");

        assert!(predict(&FILE.replace("mail", "smtp"), NodeState::Dead).conflicts.is_empty());
        assert_eq!(predict(&FILE.replace("2.5/", "2.7/"), NodeState::Dead), TransferEffects::default());
    }
}
