//! Addresses that move together, and the VIPs that they become: one for each interface.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use failover::{MAX_VIPS, Score};
use indexmap::IndexMap;
use ipnet::IpNet;
use itertools::Itertools;

use super::Node;
use super::merge::{self, Part};
use super::names::Names;
use super::service::monitors;
use crate::document::Keys;
use crate::import::monitor::{Monitor, NO_OWNER};
use crate::import::source::{Location, Notes};

/// A stickiness above any difference between two priorities, so that a VIP never fails back.
pub(in crate::import) const STICKINESS: u32 = 1000;

/// The `interface` of a VIP that lvsd finds by its network.
const AUTO: &str = "auto";

/// The note on the label of an address, such as `eth0:1`.
pub(in crate::import) const NO_LABEL: &str =
    "lvsd adds the address without a label, so `ip address` shows it, but `ifconfig` does not";

#[derive(Clone, Debug, Default)]
pub(in crate::import) struct Group {
    pub(in crate::import) at: Location,
    pub(in crate::import) name: String,
    pub(in crate::import) addresses: Vec<Address>,
    /// Each director's preference score for owning this group of VIP addresses.
    pub(in crate::import) prefer: Vec<(String, Score)>,
    /// Whether the VRRP instance has `state MASTER`.
    pub(in crate::import) starts_as_master: bool,
    /// Whether one file stands for several directors, so that equal scores in `prefer` are only assumed.
    pub(in crate::import) has_assumed_scores: bool,
    /// The placement keys other than `prefer`, such as `stickiness`.
    pub(in crate::import) keys: Keys,
    /// The VIP's programs, such as `on_acquire`.
    pub(in crate::import) hooks: Keys,
    /// The VIP's `routes` and `rules`.
    pub(in crate::import) routing: Keys,
    pub(in crate::import) monitors: Vec<Monitor>,
    /// The monitors whose scripts stop the old program, with the places of these scripts.
    pub(in crate::import) stopping_monitors: Vec<(Location, Monitor)>,
    /// By how much each monitor that is not required changed the VRRP priority, with the place of that weight.
    pub(in crate::import) weights: Vec<(Location, i16)>,
    /// Whether the group must choose the same director as another group that ranks the directors alike, although no `with` joins them.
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

    /// Splits the group into one VIP per interface. `directors` is `None` without a cluster. All VIPs stay with
    /// `leader`; if there is none yet, the first VIP becomes the leader.
    pub(super) fn into_vips(
        mut self,
        leader: &mut Option<String>,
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
            if let Some(first) = vips.first_mut() {
                first.keys.extend(&self.routing);
            }
            return vips;
        };

        for vip in &mut vips {
            if let Some(leader) = leader {
                vip.keys.set("with", leader.as_str());
                for key in ["migration_threshold", "failure_timeout"] {
                    vip.keys.set_if_some(key, self.keys.get(key).cloned());
                }
            } else {
                vip.keys = self.vip_keys(directors);
                *leader = Some(vip.name.clone());
            }
        }
        if let Some(first) = vips.first_mut() {
            first.keys.extend(&self.routing);
            first.keys.extend(&self.hooks);
        }
        self.note_monitors(notes);
        vips
    }

    pub(super) fn interfaces(&self) -> BTreeSet<String> {
        self.addresses.iter().map(|address| address.interface.clone()).collect()
    }

    /// Chooses `"auto"` if two directors have other names for the group's only interface. lvsd then finds it by the network of an address.
    fn unify_interfaces(&mut self, others: &mut [Address]) {
        let only_interface = |addresses: &[Address]| {
            addresses.iter().map(|address| address.interface.clone()).all_equal_value().ok()
        };
        let Some((own, other)) = only_interface(&self.addresses).zip(only_interface(others)) else { return };
        if own == other {
            return;
        }
        for address in self.addresses.iter_mut().chain(others) {
            AUTO.clone_into(&mut address.interface);
        }
    }

    /// Explains `"auto"`. Only a link in the VIP's network shows that it finds an interface on a director.
    pub(super) fn note_auto_interface(&self, members: &[Node], notes: &mut Notes) {
        if self.addresses.iter().all(|address| address.interface != AUTO) {
            return;
        }
        let text = "its interface has another name on each director, so lvsd chooses the interface that has an address in the VIP's network";
        let is_in_network =
            |link| self.addresses.iter().any(|address| likely_network(address.net).contains(link));
        let mut directors = members.iter().filter(|node| !node.is_witness);
        match directors.find(|node| !node.links.iter().any(is_in_network)) {
            None => notes.inform(
                &self.at,
                self.title(),
                format!("{text}; `lvsd migrate` refuses a director without one"),
            ),
            Some(node) => {
                let advice = format!(
                    "{text}. Check that {} has such an address; otherwise give the interfaces one name, and write it as `interface`",
                    node.name
                );
                notes.add(&self.at, self.title(), advice);
            }
        }
    }

    pub(super) fn score(&self, director: &str) -> i32 {
        self.prefer.iter().find(|(node, _)| node == director).map_or(0, |(_, score)| score.get())
    }

    pub(super) fn has_required_monitor(&self) -> bool {
        self.monitors.iter().any(|monitor| monitor.has("required"))
    }

    /// Why no weight could take the VIP away from its master.
    fn obstacle_to_weights(&self) -> Option<&'static str> {
        if self.keys.has("stickiness") {
            return Some("`nopreempt`");
        }
        let has_address_owner = self.prefer.iter().any(|(_, score)| score.get() == i32::from(u8::MAX));
        has_address_owner.then_some("the priority 255")
    }

    /// Notes where the monitors place the VIP otherwise than VRRP did.
    fn note_monitors(&self, notes: &mut Notes) {
        let scores = self.prefer.iter().map(|(_, score)| score.get()).minmax().into_option();
        let spread = scores.map_or(0, |(low, high)| high - low);
        let are_equal = self.weights.iter().map(|(_, weight)| weight.unsigned_abs()).all_equal();
        for (at, weight) in &self.weights {
            let setting = format!("weight {weight}");
            let title = self.title();
            let moves = format!("now {title} moves to a director on which the monitor passes");
            if !are_equal {
                let advice = format!(
                    "it differs from the other weights; now each failed monitor counts the same, and moves {title}: check its `monitor`"
                );
                notes.add(at, setting, advice);
            } else if let Some(cause) = self.obstacle_to_weights() {
                let text = format!("with {cause}, a failure had no effect; {moves}");
                if self.hooks.is_empty() {
                    notes.inform(at, setting, text);
                } else {
                    notes.add(
                        at,
                        setting,
                        format!("{text}, and runs its programs: delete the monitor if the VIP must stay"),
                    );
                }
            } else if i32::from(*weight).abs() <= spread {
                notes.inform(
                    at,
                    setting,
                    format!("it did not outweigh the difference of {spread} between the priorities; {moves}"),
                );
            }
        }
    }

    /// Returns the keys of the group's first VIP. lvsd spreads VIPs over directors with equal scores, so ties are broken for colocated VIPs.
    fn vip_keys(&self, directors: &[String]) -> Keys {
        let mut scores: Vec<(&String, i32)> = directors.iter().map(|name| (name, self.score(name))).collect();
        let is_tie = scores.iter().map(|(_, score)| score).all_equal();
        let mut keys = Keys::default();
        if self.is_colocated {
            // Make the scores distinct, from the lowest upwards. Among equals, the earlier director gets the higher score.
            let allowed = scores.iter_mut().filter(|(_, score)| *score != Score::NEG_INFINITY.get());
            let mut lowest = i32::MIN;
            // The sort is stable, so reversing a descending sort visits tied directors last to first, unlike an ascending sort.
            for (_, score) in allowed.sorted_by_key(|(_, score)| Reverse(*score)).rev() {
                *score = lowest.max(*score);
                lowest = *score + 1;
            }
        }

        if self.is_colocated || !is_tie {
            scores.retain(|(_, score)| *score != 0);
            keys.set(
                "prefer",
                scores.into_iter().map(|(name, score)| (name, Score::new(score))).collect::<Keys>(),
            );
        }
        // Add stickiness, or the artificial tie-breaking scores would cause a failback that the source did not have.
        if self.is_colocated && is_tie {
            keys.set("stickiness", STICKINESS);
        }
        keys.extend(&self.settings());
        keys
    }
}

/// The network of an address. For a host address, this is the usual size of a segment; `lvsd migrate` refuses a wrong guess.
fn likely_network(net: IpNet) -> IpNet {
    if net.prefix_len() < net.max_prefix_len() {
        return net;
    }
    let length = if net.addr().is_ipv4() { 24 } else { 64 };
    IpNet::new(net.addr(), length).unwrap_or(net)
}

/// Merges groups with equal interfaces and keys if they would be more VIPs than a cluster can have.
pub(super) fn fit_limit(groups: &mut Vec<Group>, directors: &[String], notes: &mut Notes) {
    if groups.iter().map(|group| group.interfaces().len()).sum::<usize>() <= MAX_VIPS {
        return;
    }

    let mut sets: IndexMap<_, Vec<Group>> = IndexMap::new();
    for group in groups.drain(..) {
        // Constraints refer to colocated groups by name.
        let name = group.is_colocated.then(|| group.name.clone());
        sets.entry((group.interfaces(), group.vip_keys(directors), name)).or_default().push(group);
    }

    for mut set in sets.into_values().map(Vec::into_iter) {
        let Some(mut first) = set.next() else { continue };
        if set.len() > 0 {
            let advice = format!(
                "a cluster has at most {MAX_VIPS} VIPs, so this one also has the addresses of {} more with the same settings; they now \
                 move together",
                set.len()
            );
            notes.add(&first.at, first.title(), advice);
        }
        first.addresses.extend(set.flat_map(|group| group.addresses));
        groups.push(first);
    }
}

/// Names each new group after a known group with which it shares addresses. Addresses that move together in any file form one group.
pub(super) fn match_names(known: &mut Vec<Group>, new: Vec<Group>, notes: &mut Notes) -> Vec<Group> {
    let addresses = known
        .iter()
        .flat_map(|group| group.addresses.iter().map(|address| (address.key(), group.name.clone())));
    let mut names: HashMap<IpAddr, String> = addresses.collect();
    let mut matched: Vec<Group> = Vec::new();
    for mut group in new {
        let sharing_groups: Vec<String> =
            group.addresses.iter().filter_map(|address| names.get(&address.key()).cloned()).collect();
        let Some(name) = sharing_groups.first() else {
            matched.push(group);
            continue;
        };
        group.name.clone_from(name);

        let parts: Vec<Group> = known
            .extract_if(.., |other| other.name != *name && sharing_groups.contains(&other.name))
            .collect();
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
        let keys: Keys = self
            .keys
            .iter()
            .chain(self.routing.iter())
            .chain(self.hooks.iter())
            .map(|(key, value)| (key, value.clone()))
            .collect();
        keys.with_some("monitor", (!self.monitors.is_empty()).then(|| monitors(&self.monitors)))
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
            if self.prefer.iter().all(|(listed_node, _)| *listed_node != node) {
                self.prefer.push((node, score));
            }
        }

        let differs = self.monitors != other.monitors;
        if self.monitors.is_empty() {
            self.monitors = other.monitors;
            self.weights = other.weights;
        }
        if differs && self.has_required_monitor() {
            notes.add(
                &other.at,
                self.title(),
                format!("check that its monitor suits every director. {NO_OWNER}"),
            );
        }

        // `extend` overwrites, so this direction keeps the hooks and routes of the earlier file in a conflict.
        other.hooks.extend(&self.hooks);
        self.hooks = other.hooks;
        other.routing.extend(&self.routing);
        self.routing = other.routing;
        self.unify_interfaces(&mut other.addresses);
        merge::merge(&mut self.addresses, other.addresses, origin, notes);
    }

    fn explain_difference(key: &str) -> Option<&'static str> {
        match key {
            "stickiness" => {
                Some("only `nopreempt` of the preferred director decides whether the VIP returns")
            }
            "preempt_delay" => Some("only the delay of the preferred director counts"),
            _ => None,
        }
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
