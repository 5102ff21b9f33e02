//! `ha.cf`, `haresources` and `authkeys` of Heartbeat.

use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::getifaddrs;

use super::draft::{Draft, Node, Vip};
use super::hosts::Hosts;
use super::ldirectord;
use super::mail::MailSettings;
use super::source::{Error, Location, Source};
use crate::document::{Keys, Value};

/// Resources that only one node may use at a time.
const STORAGE: [&str; 6] = ["drbd", "Filesystem", "LVM", "Raid1", "ServeRAID", "ICP"];

/// The score for the node at the beginning of a line of `haresources`.
const PREFERENCE: u32 = 200;

/// Larger than [`PREFERENCE`], so that VIPs stay.
const STICKINESS: u32 = 1000;

/// Directives of `ha.cf` that lvsd does not have, with an alternative.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("ping_group", "not supported: name single hosts with --ping ADDRESS"),
    ("hbaping", "not supported: name hosts with --ping ADDRESS"),
    ("autojoin", "not supported: name all nodes with --node NAME=ADDRESS"),
    ("watchdog", "not needed: the kernel drops the traffic of a VIP when its lease has ended"),
    ("stonith", "not needed: the kernel drops the traffic of a VIP when its lease has ended"),
    ("stonith_host", "not needed: the kernel drops the traffic of a VIP when its lease has ended"),
    ("serial", "not supported: add a second address to each --node, separated by a comma"),
    ("respawn", "not supported: use a unit of systemd (lvsd itself replaces pingd and ipfail)"),
    ("compression", "not needed: heartbeats of lvsd are small"),
];

/// Directives that describe Heartbeat's timing. lvsd is faster with its defaults.
const TIMES: [&str; 4] = ["keepalive", "warntime", "deadtime", "initdead"];

pub(super) fn read(sources: &[Source], hosts: &Hosts, draft: &mut Draft) -> Result<(), Error> {
    let of_kind = |kind| sources.iter().filter(move |source| FileKind::of(source) == kind);
    let mut stays = false;
    for source in of_kind(FileKind::HaCf) {
        stays |= ha_cf(source, hosts, draft)?;
    }
    for source in of_kind(FileKind::Authkeys) {
        authkeys(source, draft);
    }
    let has_ldirectord = of_kind(FileKind::Ldirectord).next().is_some();
    for source in of_kind(FileKind::Haresources) {
        haresources(source, has_ldirectord, stays, draft)?;
    }
    let services: Vec<Source> = of_kind(FileKind::Ldirectord).cloned().collect();
    ldirectord::read(&services, hosts, draft);
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileKind {
    HaCf,
    Haresources,
    Authkeys,
    Ldirectord,
}

impl FileKind {
    /// Recognises a file by its name, or a differently named ldirectord.cf by its content.
    fn of(source: &Source) -> Self {
        let has = |name| source.file_name().contains(name);
        let is_virtual = |line: &str| line.starts_with("virtual") && line.contains('=');
        if has("haresources") {
            Self::Haresources
        } else if has("authkeys") {
            Self::Authkeys
        } else if has("ldirectord") || source.text.lines().any(is_virtual) {
            Self::Ldirectord
        } else {
            Self::HaCf
        }
    }
}

/// Reads the nodes and ping hosts. Returns whether VIPs stay where they are.
fn ha_cf(source: &Source, hosts: &Hosts, draft: &mut Draft) -> Result<bool, Error> {
    let mut stays = false;
    let mut peers = Vec::new();
    let mut unknown: Vec<(Location, String)> = Vec::new();
    let mut times: Vec<String> = Vec::new();
    for (at, line) in source.lines() {
        let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        let Some((&directive, arguments)) = words.split_first() else { continue };
        match directive {
            "node" => {
                for name in arguments.iter().map(|name| name.to_lowercase()) {
                    if draft.nodes.iter().any(|node| node.name.eq_ignore_ascii_case(&name)) {
                        continue;
                    }
                    // Debian maps the host's own name to a loopback address.
                    match hosts.address(&name).filter(|address| !address.is_loopback()) {
                        Some(address) => {
                            draft.nodes.push(Node { name, links: vec![address], is_witness: false })
                        }
                        None => unknown.push((at.clone(), name)),
                    }
                }
            }
            "ucast" => peers.extend(arguments.get(1).copied()),
            "ping" => {
                for host in arguments {
                    match hosts.address(host) {
                        Some(address) if !draft.ping_hosts.contains(&address) => {
                            draft.ping_hosts.push(address)
                        }
                        Some(_) => {}
                        None => draft.note(&at, format!("ping {host}"), "unknown host: add --ping ADDRESS"),
                    }
                }
            }
            "udpport" => {
                let port =
                    arguments.first().and_then(|port| port.parse::<u32>().ok()).filter(|port| *port != 694);
                draft.cluster.set_if_some("port", port);
            }
            "auto_failback" => {
                stays = arguments.first().is_some_and(|it| ["off", "false", "no", "n", "0"].contains(it));
            }
            "respawn" if line.contains("pingd") || line.contains("ipfail") => {}
            time if TIMES.contains(&time) => times.push(words.join(" ")),
            other => {
                draft.note_unsupported(&UNSUPPORTED, &at, other, words.join(" "));
            }
        }
    }
    if let Some((at, name)) = unknown.first() {
        let peers =
            if peers.is_empty() { String::new() } else { format!(" (`ucast` has {})", peers.join(", ")) };
        return Err(Error {
            at: at.clone(),
            what: format!("the address of the node {name} is unknown{peers}"),
            help: "add --node NAME=ADDRESS for each node, or its name to /etc/hosts",
        });
    }
    if !times.is_empty() {
        let times = times.join(", ");
        let comment =
            format!("ha.cf has {times}. They are left out: lvsd detects a dead node after one second.");
        draft.cluster_comments.push(comment);
    }
    Ok(stays)
}

fn authkeys(source: &Source, draft: &mut Draft) {
    for (at, line) in source.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let method = words.nth(1).unwrap_or_default();
        if ["crc", "md5"].contains(&method) {
            draft.note(&at, method, "lvsd refuses it: write a key with sha256");
        }
    }
}

/// Adds a VIP for the addresses of each line.
fn haresources(source: &Source, has_ldirectord: bool, stays: bool, draft: &mut Draft) -> Result<(), Error> {
    for (at, line) in continued_lines(source) {
        let mut words = line.split_whitespace();
        let Some(node) = words.next().map(str::to_lowercase) else { continue };
        if !draft.nodes.iter().any(|known| known.name.eq_ignore_ascii_case(&node)) {
            return Err(Error {
                at,
                what: format!("the node {node} is unknown"),
                help: "import ha.cf as well, or add --node NAME=ADDRESS for each node",
            });
        }
        let first = draft.vips.len();
        let mut scripts = Vec::new();
        for resource in words {
            let (agent, arguments) = resource.split_once("::").unwrap_or((resource, ""));
            let advice = match agent {
                "IPaddr" | "IPaddr2" | "IPv6addr" => add_address(draft, first, &node, stays, arguments),
                _ if starts_with_address(agent) => add_address(draft, first, &node, stays, agent),
                "LVSSyncDaemonSwap" => Ok(()),
                "ldirectord" if has_ldirectord => Ok(()),
                "ldirectord" => Err("add ldirectord.cf to the files that you import".to_owned()),
                "MailTo" => {
                    let recipients = arguments.split("::").next().unwrap_or_default();
                    draft.add_mail_alert(&at, recipients.split([' ', ',']), MailSettings::default());
                    Ok(())
                }
                _ => {
                    scripts.push(resource);
                    Ok(())
                }
            };
            if let Err(advice) = advice {
                draft.note(&at, resource, advice);
            }
        }
        add_scripts(draft, first, &at, &scripts);
    }
    Ok(())
}

/// Adds a resource of a line to the first VIP of that line. It starts and stops a program.
fn add_scripts(draft: &mut Draft, first: usize, at: &Location, scripts: &[&str]) {
    let is_storage = |script: &&&str| STORAGE.iter().any(|agent| script.starts_with(agent));
    for script in scripts.iter().filter(is_storage) {
        draft.note(
            at,
            *script,
            "not supported: a director starts programs without waiting for the other one to stop them",
        );
    }
    let mut others = scripts.iter().filter(|script| !is_storage(script));
    let Some(script) = others.next() else { return };
    if draft.vips.len() <= first {
        draft.note(at, *script, "lvsd starts programs only together with a VIP: use a unit of systemd");
        return;
    }
    for other in others {
        draft.note(at, *other, "a VIP has one program: call both from a script");
    }
    for (key, action) in [("on_acquire", "start"), ("on_release", "stop")] {
        let command = match script.split_once("::") {
            None => vec!["/usr/bin/systemctl".to_owned(), action.to_owned(), (*script).to_owned()],
            Some((agent, arguments)) => {
                let program = format!("/etc/ha.d/resource.d/{agent}");
                let arguments = arguments.split("::").chain([action]).map(str::to_owned);
                std::iter::once(program).chain(arguments).collect()
            }
        };
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let program = draft.program(at, key, &command, "root");
        if let Some(vip) = draft.vips.get_mut(first) {
            vip.keys.set_if_some(key, program);
        }
    }
}

/// Lines without comments. One that ends with a backslash continues in the next one.
fn continued_lines(source: &Source) -> Vec<(Location, String)> {
    let mut lines: Vec<(Location, String)> = Vec::new();
    let mut continues = false;
    for (at, line) in source.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        let text = line.trim_end_matches('\\');
        match lines.last_mut().filter(|_| continues) {
            Some((_, last)) => last.extend([" ", text]),
            None => lines.push((at, text.to_owned())),
        }
        continues = line.ends_with('\\');
    }
    lines
}

fn starts_with_address(text: &str) -> bool {
    text.split('/').next().is_some_and(|text| text.parse::<IpAddr>().is_ok())
}

/// Adds an address to a VIP of the same line, the first of which has the index `first`, or to a new one.
fn add_address(draft: &mut Draft, first: usize, node: &str, stays: bool, text: &str) -> Result<(), String> {
    let (address, interface) = service_address(text)?;
    let group = draft.vips.iter_mut().skip(first).find(|vip| vip.interface == interface);
    if let Some(vip) = group {
        vip.addresses.push(address);
        return Ok(());
    }
    let mut keys = Keys::default();
    if draft.nodes.len() > 1 {
        let mut prefer = Keys::default();
        prefer.set(node, PREFERENCE);
        keys.set("prefer", Value::Table(prefer));
        keys.set_if_some("stickiness", stays.then_some(STICKINESS));
    }
    let name = format!("vip{}", draft.vips.len() + 1);
    draft.vips.push(Vip { name, comments: Vec::new(), addresses: vec![address], interface, keys });
    Ok(())
}

/// Reads `ADDRESS[/PREFIX[/INTERFACE[:LABEL]][/BROADCAST]]`. What is missing comes from the interfaces of this machine, as in Heartbeat.
fn service_address(text: &str) -> Result<(IpNet, String), String> {
    let mut parts = text.split('/');
    let address: IpAddr = parts.next().and_then(|it| it.parse().ok()).ok_or("this is not an address")?;
    let prefix =
        parts.next().map(|it| it.parse::<u8>().map_err(|_| format!("{it:?} is not a prefix length")));
    let interface = parts.next().filter(|part| part.parse::<IpAddr>().is_err());
    let interface = interface.and_then(|name| name.split(':').next()).map(str::to_owned);
    let (prefix, interface) = match (prefix.transpose()?, interface) {
        (Some(prefix), Some(interface)) => (prefix, interface),
        (prefix, interface) => {
            let (found, length) = local_network(address).ok_or(
                "the prefix length or the interface is missing, and no interface here has this network: write \
                 ADDRESS/PREFIX/INTERFACE",
            )?;
            (prefix.unwrap_or(length), interface.unwrap_or(found))
        }
    };
    let address = IpNet::new(address, prefix).map_err(|_| format!("/{prefix} is too long"))?;
    Ok((address, interface))
}

/// Finds the interface of this machine whose network contains an address, and the prefix length.
fn local_network(address: IpAddr) -> Option<(String, u8)> {
    let networks = getifaddrs().ok()?.filter_map(|interface| {
        let ip = |storage: Option<nix::sys::socket::SockaddrStorage>| -> Option<IpAddr> {
            let storage = storage?;
            let v4 = storage.as_sockaddr_in().map(|it| it.ip().into());
            v4.or_else(|| storage.as_sockaddr_in6().map(|it| it.ip().into()))
        };
        let network = IpNet::with_netmask(ip(interface.address)?, ip(interface.netmask)?).ok()?;
        network.contains(&address).then(|| (interface.interface_name, network.prefix_len()))
    });
    networks.max_by_key(|(_, length)| *length)
}
