//! Addresses that move together, and the VIPs that they become: one for each interface.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::net::IpAddr;

use failover::Score;
use indexmap::IndexMap;
use ipnet::IpNet;
use itertools::Itertools;

use super::merge::{self, Part};
use super::names::Names;
use crate::document::Keys;
use crate::import::source::{Location, Notes};

/// A stickiness above any difference between two priorities, so that a VIP never fails back.
pub(in crate::import) const STICKINESS: u32 = 1000;

#[derive(Clone, Debug, Default)]
pub(in crate::import) struct Group {
    pub(in crate::import) at: Location,
    pub(in crate::import) name: String,
    pub(in crate::import) addresses: Vec<Address>,
    /// Each director's preference score for owning this group of VIP addresses.
    pub(in crate::import) prefer: Vec<(String, Score)>,
    /// The placement keys other than `prefer`, such as `stickiness`.
    pub(in crate::import) keys: Keys,
    /// The VIP's `on_acquire` and `on_release` programs.
    pub(in crate::import) hooks: Keys,
    /// Whether the group is colocated with another group, which has the same scores.
    pub(in crate::import) is_colocated: bool,
}

#[derive(Clone, Debug)]
pub(in crate::import) struct Address {
    pub(in crate::import) at: Location,
    pub(in crate::import) net: IpNet,
    pub(in crate::import) interface: String,
}

pub(super) struct Vip {
    pub(super) at: Location,
    pub(super) name: String,
    pub(super) addresses: Vec<IpNet>,
    pub(super) interface: String,
    /// The keys of the generated `[[vip]]` table besides `name`, `addresses` and `interface`.
    pub(super) keys: Keys,
}

impl Group {
    pub(in crate::import) fn new(at: &Location, name: &str, addresses: Vec<Address>) -> Self {
        Self { at: at.clone(), name: name.to_owned(), addresses, ..Self::default() }
    }

    /// Splits the group into one VIP per interface. `directors` is `None` without a cluster.
    pub(super) fn into_vips(
        mut self,
        directors: Option<&[String]>,
        names: &mut Names,
        notes: &mut Notes,
    ) -> Vec<Vip> {
        let mut by_interface: IndexMap<String, Vec<IpNet>> = IndexMap::new();
        for Address { at, net, interface } in merge::distinct(std::mem::take(&mut self.addresses), notes) {
            if matches!(net.addr(), IpAddr::V6(address) if address.is_unicast_link_local()) {
                notes.add(
                    &at,
                    format!("address {net}"),
                    "left out: a VIP cannot be link-local; give neighbours a global one",
                );
            } else {
                by_interface.entry(interface).or_default().push(net);
            }
        }
        let mut vips = Vec::new();
        for (interface, addresses) in by_interface {
            let wanted =
                if vips.is_empty() { self.name.clone() } else { format!("{}-{interface}", self.name) };
            let name = names.unique(&wanted);
            vips.push(Vip { at: self.at.clone(), name, addresses, interface, keys: Keys::default() });
        }
        let Some(directors) = directors else {
            for (key, program) in self.hooks.iter() {
                let advice = format!(
                    "{key} = {program} is left out: a single director always has its VIPs; run it from a unit of systemd"
                );
                notes.add(&self.at, self.title(), advice);
            }
            return vips;
        };
        let placement = self.placement(directors, vips.len() > 1 || self.is_colocated);
        for vip in &mut vips {
            vip.keys = placement.clone();
        }
        if let Some((first, others)) = vips.split_first_mut() {
            first.keys.extend(&self.hooks);
            for Vip { name, .. } in others {
                let advice = format!(
                    "the VIPs {with} and {name} belong together, but the fault of an interface would separate them: when lvsd runs, give \
                     `lvsd cib set` a [[colocation]] with id = \"{name}\", vip = \"{name}\", with = \"{with}\", score = \"always\"",
                    with = first.name
                );
                notes.add(&self.at, self.title(), advice);
            }
        }
        vips
    }

    /// Returns the placement keys. lvsd spreads VIPs over directors with equal scores, so ties are broken for VIPs that `stay_together`.
    fn placement(&self, directors: &[String], stay_together: bool) -> Keys {
        let score = |name: &String| {
            self.prefer.iter().find(|(node, _)| node == name).map_or(0, |(_, score)| score.get())
        };
        let mut scores: Vec<(&String, i32)> = directors.iter().map(|name| (name, score(name))).collect();
        let is_equal = scores.iter().map(|(_, score)| score).all_equal();
        let mut keys = Keys::default();
        if stay_together {
            let allowed = scores.iter_mut().filter(|(_, score)| *score != Score::NEG_INFINITY.get());
            let mut lowest = i32::MIN;
            for (_, score) in allowed.sorted_by_key(|(_, score)| Reverse(*score)).rev() {
                *score = lowest.max(*score);
                lowest = *score + 1;
            }
        }
        if stay_together || !is_equal {
            scores.retain(|(_, score)| *score != 0);
            keys.set(
                "prefer",
                scores.into_iter().map(|(name, score)| (name, Score::new(score))).collect::<Keys>(),
            );
        }
        // Add stickiness, or the artificial tie-breaking scores would cause a failback that the source did not have.
        keys.set_if_some("stickiness", (stay_together && is_equal).then_some(STICKINESS));
        keys.extend(&self.keys);
        keys
    }
}

/// Names each new group after a known group with which it shares addresses. Addresses that move together in any file form one group.
pub(super) fn match_names(known: &mut Vec<Group>, new: Vec<Group>, notes: &mut Notes) -> Vec<Group> {
    let addresses =
        known.iter().flat_map(|group| group.addresses.iter().map(|it| (it.key(), group.name.clone())));
    let mut names: HashMap<IpAddr, String> = addresses.collect();
    let mut matched: Vec<Group> = Vec::new();
    for mut group in new {
        let shared: Vec<String> =
            group.addresses.iter().filter_map(|address| names.get(&address.key()).cloned()).collect();
        let Some(name) = shared.first() else {
            matched.push(group);
            continue;
        };
        group.name.clone_from(name);
        let parts: Vec<Group> =
            known.extract_if(.., |other| other.name != *name && shared.contains(&other.name)).collect();
        names.extend(
            parts.iter().flat_map(|part| &part.addresses).map(|address| (address.key(), name.clone())),
        );
        for part in parts {
            join(known, name, part, notes);
        }
        if matched.iter().any(|other| other.name == *name) {
            join(&mut matched, name, group, notes);
        } else {
            matched.push(group);
        }
    }
    matched
}

fn join(groups: &mut [Group], name: &str, part: Group, notes: &mut Notes) {
    let advice = format!(
        "its addresses now move with the VIP {name}, as in the file of another director, and have the settings of that"
    );
    notes.add(&part.at, part.title(), advice);
    if let Some(group) = groups.iter_mut().find(|group| group.name == name) {
        group.addresses.extend(part.addresses);
    }
}

impl Part for Group {
    type Key = String;

    fn key(&self) -> String {
        self.name.clone()
    }

    fn at(&self) -> &Location {
        &self.at
    }

    fn title(&self) -> String {
        format!("vip {}", self.name)
    }

    fn settings(&self) -> Keys {
        self.keys.iter().chain(self.hooks.iter()).map(|(key, value)| (key, value.clone())).collect()
    }

    fn absorb(&mut self, mut other: Self, origin: &str, notes: &mut Notes) {
        // The settings of the director with the highest score win, because that director decides whether to preempt.
        let best = |group: &Self| group.prefer.iter().map(|(_, score)| score.get()).max();
        match best(&other).cmp(&best(self)) {
            Ordering::Less => {}
            Ordering::Equal => {
                other.keys.extend(&self.keys);
                self.keys = other.keys;
            }
            Ordering::Greater => self.keys = other.keys,
        }
        for (node, score) in other.prefer {
            if self.prefer.iter().all(|(known, _)| *known != node) {
                self.prefer.push((node, score));
            }
        }
        other.hooks.extend(&self.hooks);
        self.hooks = other.hooks;
        merge::merge(&mut self.addresses, other.addresses, origin, notes);
    }
}

impl Part for Address {
    type Key = IpAddr;

    fn key(&self) -> IpAddr {
        self.net.addr()
    }

    fn at(&self) -> &Location {
        &self.at
    }

    fn title(&self) -> String {
        format!("address {}", self.key())
    }

    fn settings(&self) -> Keys {
        Keys::default().with("addresses", self.net.to_string()).with("interface", self.interface.as_str())
    }
}
