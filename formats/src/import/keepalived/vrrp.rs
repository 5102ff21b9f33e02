//! `vrrp_instance` and `vrrp_sync_group`.

use std::path::Path;

use config::check_program;
use ipnet::IpNet;
use nix::unistd::User;

use super::Director;
use super::routes;
use super::syntax::{Directive, seconds};
use crate::document::{Keys, Value};
use crate::import::draft::{Draft, Vip};
use crate::import::hosts::Hosts;
use crate::import::monitor::{Monitor, Pace, duration};
use crate::import::source::Error;

/// keepalived's default, and the one of a system without other names.
const DEFAULT_INTERFACE: &str = "eth0";

/// The priority if the file has none.
const DEFAULT_PRIORITY: u32 = 100;

/// Larger than any difference between two priorities.
const STICKINESS: u32 = 1000;

/// Settings of an instance or a group that lvsd does not have, with an alternative.
const UNSUPPORTED: [(&str, &str); 8] = [
    ("track_process", "not supported: use `monitor` of [cluster] with a program such as pidof"),
    ("track_file", "not supported: use `lvsd node standby`, or `lvsd vip move`"),
    ("track_bfd", "not supported: use `ping`"),
    ("track_interface", "only the interface of the VIP is tracked"),
    ("notify_fault", "use an [[alert]] with `run` and on = [\"vip_fault\"]; `on_release` runs, too"),
    ("use_vmac", "not needed: the VIP moves to another MAC address, which lvsd announces"),
    ("use_ipvlan", "not supported: the VIP is on the interface itself"),
    ("no_accept", "not supported: the owner of a VIP accepts packets for it"),
];

/// The keys for programs, the directives that they come from, and the state that `notify` passes on.
const PROGRAMS: [(&str, &[&str], &str); 2] = [
    ("on_acquire", &["notify_master", "notify"], "MASTER"),
    ("on_release", &["notify_backup", "notify_stop", "notify"], "BACKUP"),
];

/// The user that runs scripts if it exists and the file names no other.
const SCRIPT_USER: &str = "keepalived_script";

/// Where keepalived looks for a script without a path.
const SEARCH_PATH: [&str; 4] = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Adds a VIP for each instance. The instances of a group become one VIP, since lvsd moves its addresses together.
pub(super) fn read(directors: &[Director], hosts: &Hosts, draft: &mut Draft) -> Result<(), Error> {
    let Some(first) = directors.first() else { return Ok(()) };
    let instances: Vec<&Directive> = instances(first).collect();
    let Some(any) = instances.first() else { return Ok(()) };
    if draft.nodes.is_empty() {
        return Err(Error {
            at: any.at.clone(),
            what:
                "several directors share the addresses of this vrrp_instance, and lvsd has to know them all"
                    .to_owned(),
            help: "add --node NAME=ADDRESS for each director, with the name that `uname -n` prints there",
        });
    }
    let groups: Vec<&Directive> =
        first.tree.iter().filter(|directive| directive.name() == "vrrp_sync_group").collect();
    for directive in groups.iter().chain(&instances).flat_map(|block| &block.block) {
        draft.note_unsupported(&UNSUPPORTED, &directive.at, directive.name(), directive.name());
    }
    let globals = first.tree.iter().find(|directive| directive.name() == "global_defs");
    let script_user = globals.and_then(|globals| globals.value("script_user"));
    let has_default = matches!(User::from_name(SCRIPT_USER), Ok(Some(_)));
    let script_user = script_user.unwrap_or(if has_default { SCRIPT_USER } else { "root" });
    let tracked = groups.iter().chain(&instances).filter_map(|block| block.find(&["track_script"]));
    track_scripts(first, &tracked.flat_map(|tracked| &tracked.block).collect::<Vec<_>>(), script_user, draft);
    for &instance in &instances {
        let name = instance.argument(1);
        let group = groups.iter().find(|group| members(group).any(|member| member == name));
        let vip = group.map_or(name, |group| group.argument(1));
        let is_new = draft.vips.iter().all(|known| known.name != vip);
        for (interface, address) in addresses(instance, hosts, draft) {
            add(draft, vip, &interface, address, |draft| placement(draft, directors, instance));
        }
        let group = group.filter(|_| is_new).copied();
        let blocks: Vec<&Directive> = group.into_iter().chain([instance]).collect();
        let mut programs = programs(&blocks, is_new, script_user, draft);
        if is_new {
            let is_member = |other: &&&Directive| match group {
                Some(group) => members(group).any(|member| member == other.argument(1)),
                None => std::ptr::eq(**other, instance),
            };
            let of_vip: Vec<&Directive> = instances.iter().filter(is_member).copied().collect();
            routes::programs(&of_vip, &mut programs, draft);
        }
        if draft.nodes.len() < 2 {
            if !programs.is_empty() {
                let advice = "a single director always has its VIPs: run the programs and add the routes when the system starts";
                draft.note(&instance.at, instance.text(), advice);
            }
        } else if let Some(vip) = draft.vips.iter_mut().find(|known| known.name == vip) {
            vip.keys.extend(&programs);
        }
    }
    Ok(())
}

/// The programs that run when an instance or its group becomes master or backup. Only the first instance of a group `has_programs`.
fn programs(blocks: &[&Directive], has_programs: bool, script_user: &str, draft: &mut Draft) -> Keys {
    let mut keys = Keys::default();
    for (key, names, state) in PROGRAMS {
        let of_name = |name: &'static str| {
            let lines = blocks.iter().flat_map(|block| block.block.iter().map(move |line| (*block, line)));
            lines.filter(move |(_, line)| line.name() == name)
        };
        let mut found = names.iter().flat_map(|name| of_name(name));
        if let Some((block, directive)) = found.by_ref().take(usize::from(has_programs)).next() {
            let mut command: Vec<&str> = directive.argument(1).split_whitespace().collect();
            if directive.name() == "notify" {
                let (kind, priority) = match block.name() {
                    "vrrp_sync_group" => ("GROUP", "0"),
                    _ => ("INSTANCE", block.value("priority").unwrap_or("100")),
                };
                command.extend([kind, block.argument(1), state, priority]);
            }
            let user = Some(directive.argument(2)).filter(|user| !user.is_empty()).unwrap_or(script_user);
            keys.set_if_some(key, draft.program(&directive.at, key, &command, user));
        }
        for (_, other) in found {
            draft.note(
                &other.at,
                other.text(),
                format!("a VIP has one program `{key}`: call both from a script"),
            );
        }
    }
    keys
}

/// Adds the scripts that instances track to the monitors of the cluster.
fn track_scripts(director: &Director, tracked: &[&Directive], script_user: &str, draft: &mut Draft) {
    let is_tracked = |script: &&Directive| {
        script.name() == "vrrp_script" && tracked.iter().any(|it| it.name() == script.argument(1))
    };
    let mut monitors = Vec::new();
    for script in director.tree.iter().filter(is_tracked) {
        let text = script.value("script").unwrap_or_default();
        let mut command: Vec<&str> = text.split_whitespace().collect();
        let paths = SEARCH_PATH.map(|directory| format!("{directory}/{}", command.first().unwrap_or(&"")));
        if let Some(program) = command.first_mut().filter(|program| !program.contains('/'))
            && let Some(path) = paths.iter().find(|path| Path::new(path).exists())
        {
            *program = path;
        }
        let user = script.value("user").unwrap_or(script_user);
        let program = command.first().copied().unwrap_or_default();
        if let Err(reason) = check_program(Path::new(program), Some(user)) {
            let advice = format!("{reason}; later, add it to `monitor` of [cluster]");
            draft.note(&script.at, text, advice);
            continue;
        }
        let count = |name| script.value(name).and_then(|text| text.parse::<u32>().ok());
        let pace = Pace {
            interval: script.value("interval").and_then(seconds),
            timeout: script.value("timeout").and_then(seconds),
            fall: count("fall"),
            ..Pace::default()
        };
        let monitor = Monitor::new("exec").with("command", command.into_iter().collect::<Value>());
        monitors.push(monitor.with("user", user).paced(pace).with_some("rise", count("rise")));
    }
    if !monitors.is_empty() {
        let comment =
            "Each monitor that passes counts like a ping host that answers, so weights have no equivalent.";
        draft.cluster_comments.push(comment.to_owned());
        draft.cluster.set("monitor", monitors.iter().collect::<Value>());
    }
}

fn instances(director: &Director) -> impl Iterator<Item = &Directive> {
    director.tree.iter().filter(|directive| directive.name() == "vrrp_instance")
}

/// The names of the instances in a group. They can be in a block `group`.
fn members(group: &Directive) -> impl Iterator<Item = &str> {
    let block = group.find(&["group"]).unwrap_or(group);
    block.block.iter().flat_map(|line| &line.words).map(String::as_str)
}

/// Adds an address to the VIP on this interface, or a new VIP.
fn add(
    draft: &mut Draft,
    name: &str,
    interface: &str,
    address: IpNet,
    placement: impl FnOnce(&Draft) -> (Keys, Vec<String>),
) {
    let other = draft.vips.iter().position(|vip| vip.name == name);
    let separate = format!("{name}-{interface}");
    let vip = draft
        .vips
        .iter_mut()
        .find(|vip| vip.interface == interface && (vip.name == name || vip.name == separate));
    if let Some(vip) = vip {
        if !vip.addresses.contains(&address) {
            vip.addresses.push(address);
        }
        return;
    }
    let (keys, comments) = placement(draft);
    let (name, comments) = if other.is_none() {
        (name.to_owned(), comments)
    } else {
        let comment = format!(
            "Usually on the same director as {name}. A colocation in the cluster document guarantees it."
        );
        (separate, vec![comment])
    };
    draft.vips.push(Vip { name, comments, addresses: vec![address], interface: interface.to_owned(), keys });
}

/// The addresses of an instance with their interfaces.
fn addresses(instance: &Directive, hosts: &Hosts, draft: &mut Draft) -> Vec<(String, IpNet)> {
    let blocks = instance
        .block
        .iter()
        .filter(|block| ["virtual_ipaddress", "virtual_ipaddress_excluded"].contains(&block.name()));
    let default = instance.value("interface").unwrap_or(DEFAULT_INTERFACE);
    let mut addresses = Vec::new();
    for line in blocks.flat_map(|block| &block.block) {
        let device = line.words.iter().position(|word| word == "dev");
        let interface = device.map_or(default, |index| line.argument(index + 1));
        match address(line.argument(0), hosts) {
            Some(address) => addresses.push((interface.to_owned(), address)),
            None => draft.note(&line.at, line.text(), "this is not an address"),
        }
    }
    addresses
}

/// Without a prefix length, keepalived adds the address alone.
fn address(text: &str, hosts: &Hosts) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, length)) => IpNet::new(hosts.address(address)?, length.parse().ok()?).ok(),
        None => hosts.address(text).map(IpNet::from),
    }
}

/// The keys for the placement of a VIP, and comments about them.
fn placement(draft: &Draft, directors: &[Director], instance: &Directive) -> (Keys, Vec<String>) {
    let (mut keys, mut comments) = (Keys::default(), Vec::new());
    if draft.nodes.len() < 2 {
        return (keys, comments);
    }
    let priorities: Vec<(&str, u32)> = directors
        .iter()
        .filter_map(|director| {
            let same = instances(director).find(|other| other.argument(1) == instance.argument(1));
            let same = same.or_else(|| instances(director).find(|other| is_same_router(other, instance)))?;
            let priority =
                same.value("priority").and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_PRIORITY);
            Some((director.node.as_deref()?, priority))
        })
        .collect();
    let is_equal = priorities.windows(2).all(|pair| matches!(pair, [(_, a), (_, b)] if a == b));
    if is_equal {
        let priority = instance.value("priority").unwrap_or("100");
        comments.push(format!(
            "The priority is {priority} in this file. To prefer a director, import the files of all directors together."
        ));
    } else {
        let mut prefer = Keys::default();
        for (node, priority) in priorities {
            prefer.set(node, priority);
        }
        keys.set("prefer", Value::Table(prefer));
    }
    if instance.flag("nopreempt") {
        keys.set("stickiness", STICKINESS);
    }
    let delay = instance.value("preempt_delay").and_then(seconds);
    keys.set_if_some("preempt_delay", delay.map(duration));
    (keys, comments)
}

fn is_same_router(a: &Directive, b: &Directive) -> bool {
    let key = |instance: &Directive| {
        let value = |name| instance.value(name).map(str::to_owned);
        (value("interface"), value("virtual_router_id"))
    };
    key(a) == key(b)
}
