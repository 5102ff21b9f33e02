//! Converts `vrrp_instance` and `vrrp_sync_group` to groups of addresses that fail over together.

use std::collections::HashMap;

use failover::Score;
use ipnet::IpNet;

use super::instance::{
    DEFAULT_PRIORITY, OWNER_PRIORITY, is_ipv6, master_line, obstacle_to_delay, obstacle_to_nopreempt,
};
use super::scripts::{self, Priorities};
use super::syntax::{self, seconds};
use super::values::ignored;
use super::{Director, routes, tracking};
use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::draft::{Address, Draft, Group, NO_LABEL, STICKINESS};
use crate::import::machine::Machine;
use crate::import::source::{Error, relative};

/// Adds a group of addresses for each `vrrp_sync_group` and each ungrouped instance.
pub(super) fn read(
    director: &Director,
    machine: &Machine,
    priorities: &mut Priorities,
    draft: &mut Draft,
) -> Result<(), Error> {
    let instances: Vec<&Directive> = director.tree.all("vrrp_instance").collect();
    let Some(first) = instances.first() else {
        draft.add_groups(&director.origin, Vec::new());
        return Ok(());
    };
    if director.nodes.is_empty() {
        return Err(Error::new(
            &first.at,
            "several directors share the addresses of this vrrp_instance, and lvsd has to know them all",
            "add --node NAME=ADDRESS for each director, with the name that `uname -n` prints there",
        ));
    }

    let mut ungrouped: HashMap<&str, &Directive> =
        instances.iter().map(|instance| (instance.word(1), *instance)).collect();
    // Each set fails over as a unit: a sync group followed by its instances, or a single instance.
    let mut sets: Vec<Vec<&Directive>> = Vec::new();
    for sync_group in director.tree.all("vrrp_sync_group") {
        let mut set = vec![sync_group];
        set.extend(take_members(sync_group, &mut ungrouped));
        sets.push(set);
    }
    for instance in &instances {
        if let Some(instance) = ungrouped.remove(instance.word(1)) {
            sets.push(vec![instance]);
        }
    }

    let mut groups: Vec<Group> = sets
        .iter()
        .filter_map(|blocks| group(blocks, director, machine, priorities, draft.is_cluster()))
        .collect();
    tracking::share_stopping_monitors(&mut groups, &mut draft.notes);
    draft.add_groups(&director.origin, groups);
    for instance in instances {
        note_missing_directors(instance, draft);
    }
    Ok(())
}

/// Notes signs of a VRRP peer that is not among the nodes. Such a director could hold the VIP at the same time.
fn note_missing_directors(instance: &Directive, draft: &Draft) {
    const ADVICE: &str = "add --node NAME=ADDRESS for each director, or two of them may have the same VIP";
    let is_link = |peer: &Directive| {
        let address = peer.name().split('/').next().unwrap_or_default();
        draft.nodes.iter().flat_map(|node| &node.links).any(|link| address.parse() == Ok(*link))
    };
    if let Some(list) = instance.block.peek("unicast_peer") {
        for peer in list.block.iter().filter(|peer| !is_link(peer)) {
            list.leave_out(format!("no node has the link {}: {ADVICE}", peer.name()));
        }
    }
    if !draft.is_cluster()
        && let Some(state) = instance.block.peek("state")
        && state.peek(1) == "BACKUP"
    {
        state.leave_out(format!("a single director always has its VIPs: {ADVICE}"));
    }
}

/// Removes the instances of a sync group from `single`, and returns them. Old files list the instances without a `group` block.
fn take_members<'a>(group: &'a Directive, single: &mut HashMap<&str, &'a Directive>) -> Vec<&'a Directive> {
    let list = group.block.find("group");
    let mut members = Vec::new();
    for line in list.unwrap_or(group).block.iter() {
        if list.is_none() && !single.contains_key(line.name()) {
            continue;
        }
        for name in line.words_from(0) {
            match single.remove(name.as_str()) {
                Some(instance) => members.push(instance),
                None => line.note(format!(
                    "{name} is left out: there is no such vrrp_instance, or it is in another group"
                )),
            }
        }
    }
    members
}

/// The addresses of an instance, or of a `vrrp_sync_group` and its instances.
fn group(
    blocks: &[&Directive],
    director: &Director,
    machine: &Machine,
    priorities: &mut Priorities,
    is_cluster: bool,
) -> Option<Group> {
    let owner = blocks.first()?;
    let addresses: Vec<Address> =
        blocks.iter().flat_map(|instance| addresses(instance, director, machine)).collect();
    if addresses.is_empty() {
        owner.leave_out("it has no address in `virtual_ipaddress`");
        return None;
    }

    let mut group = Group::new(&owner.at, owner.word(1), addresses);
    group.hooks = scripts::hooks(blocks, director, machine, priorities);
    if is_cluster {
        scripts::limit_to_backup(&mut group.hooks);
    }
    tracking::excuse_own_interfaces(blocks, &group);
    routes::add(blocks, &mut group, machine, is_cluster);
    if !is_cluster {
        let lines = |name| blocks.iter().filter_map(move |instance| instance.block.find(name));
        for line in ["priority", "nopreempt", "preempt_delay"].into_iter().flat_map(lines) {
            line.excuse("A single director always has its VIPs");
        }
        return Some(group);
    }

    let score = Score::new(priority(blocks, director).into());
    group.prefer = director.nodes.iter().map(|node| (node.clone(), score)).collect();
    group.has_assumed_scores = director.nodes.len() > 1;
    group.starts_as_master = blocks.iter().copied().find_map(master_line).is_some();
    group.keys = preemption(blocks, director);
    tracking::add_monitors(blocks, &mut group, director, machine);
    Some(group)
}

/// Returns the first instance's value of a setting, and notes each instance of the sync group whose value differs.
fn common<'a, T: PartialEq>(
    mut values: impl Iterator<Item = (&'a Directive, T)>,
) -> Option<(&'a Directive, T)> {
    let (first, value) = values.next()?;
    for (line, _) in values.filter(|(_, other)| *other != value) {
        let place = relative(&first.at, &line.at);
        line.leave_out(format!("the instances of a group move together, by the value at {place}"));
    }
    Some((first, value))
}

/// The priority of the first instance that names one, or else keepalived's default.
fn priority(blocks: &[&Directive], director: &Director) -> u8 {
    let lines = blocks.iter().filter_map(|instance| instance.block.find("priority"));
    if let Some((line, priority)) = common(lines.filter_map(|line| Some((line, line.number()?)))) {
        if director.nodes.len() > 1 {
            line.leave_out("no director is preferred: import the files of all directors together, or write `prefer` in the [[vip]]");
        }
        return priority;
    }
    let Some(state) = blocks.iter().copied().find_map(master_line) else { return DEFAULT_PRIORITY };
    if director.nodes.len() == 1 {
        state.mark_read(1);
        state.inform(format!(
            "without `priority`, keepalived gave this director {OWNER_PRIORITY}, and so does `prefer`"
        ));
    }
    OWNER_PRIORITY
}

fn preemption(blocks: &[&Directive], director: &Director) -> Keys {
    let lines = |name, obstacle: fn(&Directive, &Director) -> Option<&'static str>| {
        blocks.iter().filter_map(move |instance| {
            let line = instance.block.find(name)?;
            if let Some(reason) = obstacle(instance, director) {
                line.excuse(reason);
                return None;
            }
            Some(line)
        })
    };
    let delay =
        common(lines("preempt_delay", obstacle_to_delay).filter_map(|line| Some((line, seconds(line)?))));
    // Unlike `any`, `count` visits all lines, which marks them as read.
    let has_nopreempt = lines("nopreempt", obstacle_to_nopreempt).count() > 0;
    Keys::default()
        .with_some("stickiness", has_nopreempt.then_some(STICKINESS))
        .with_some("preempt_delay", delay.map(|(_, delay)| delay))
}

fn addresses(instance: &Directive, director: &Director, machine: &Machine) -> Vec<Address> {
    let default =
        instance.block.value("interface").or_else(|| Some(director.global("default_interface")?.word(1)));
    let is_ipv6 = is_ipv6(instance);
    let mut addresses = Vec::new();
    for (name, allows_both_families) in [("virtual_ipaddress", false), ("virtual_ipaddress_excluded", true)] {
        for line in instance.block.all(name).flat_map(|list| list.block.iter()) {
            match address(line, default, machine) {
                Ok(address) if allows_both_families || address.net.addr().is_ipv6() == is_ipv6 => {
                    addresses.push(address)
                }
                Ok(_) => line.leave_out(ignored(
                    "the other address family of an instance belongs in `virtual_ipaddress_excluded`",
                )),
                Err(reason) => line.leave_out(reason),
            }
        }
    }
    addresses
}

/// Reads `ADDRESS[/PREFIX] [dev INTERFACE] ...`. Without a prefix length, keepalived uses /32 or /128.
fn address(line: &Directive, default: Option<&str>, machine: &Machine) -> Result<Address, String> {
    let address = syntax::address(line.word(0))?;
    let net = match line.word(0).split_once('/') {
        None => IpNet::from(address),
        Some((_, length)) => {
            let net = length.parse().ok().and_then(|length| IpNet::new(address, length).ok());
            net.ok_or_else(|| format!("{length:?} is not a prefix length"))?
        }
    };

    let mut interface = default;
    let mut words = line.words_from(1).iter().map(String::as_str).peekable();
    let mut unsupported_words = Vec::new();
    while let Some(word) = words.next() {
        let broadcast = net.broadcast().to_string();
        match word {
            "dev" => interface = words.next(),
            "label" if words.next().is_some() => line.inform(NO_LABEL),
            "scope" if words.peek() == Some(&"global") => {
                words.next();
            }
            "brd" | "broadcast" if words.peek().is_some_and(|value| ["+", &broadcast].contains(value)) => {
                words.next();
            }
            "brd" | "broadcast" if words.next().is_some() => {
                line.inform("lvsd uses the broadcast address of the network")
            }
            other => unsupported_words.push(other),
        }
    }
    if !unsupported_words.is_empty() {
        line.note(format!(
            "{:?} is left out: lvsd adds the first address of a line, without options",
            unsupported_words.join(" ")
        ));
    }

    let (net, interface, advice) = machine.locate(address, Some(net.prefix_len()), interface);
    if let Some(advice) = advice {
        line.note(advice);
    }
    Ok(Address { at: line.at.clone(), net, interface })
}
