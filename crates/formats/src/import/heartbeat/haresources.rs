//! `haresources`. Each line has the preferred node, and resources that move together.

use std::net::IpAddr;
use std::path::Path;

use failover::Score;
use ipnet::IpNet;

use crate::document::Value;
use crate::import::directive::{Block, Directive};
use crate::import::draft::{Address, Draft, Group, NO_LABEL, STICKINESS};
use crate::import::machine::Machine;
use crate::import::mail::{self, MailSettings};
use crate::import::programs::Command;
use crate::import::source::{Error, Source};
use crate::import::unread::Vocabulary;
use crate::import::words::continued;
use crate::xml::prefix_length;

/// Name prefixes of storage resource agents, whose resources only one node may use at a time.
const STORAGE: [&str; 6] = ["drbd", "Filesystem", "LVM", "Raid1", "ServeRAID", "ICP"];

/// The `prefer` score of the preferred node, which begins a line of `haresources`.
const PREFERENCE: i32 = 200;

/// The directory in which Heartbeat looks for a resource agent before it tries the system's services.
const AGENTS: &str = "/etc/ha.d/resource.d";

/// What the import of `haresources` needs to know about the other imported files.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    /// Whether `ha.cf` turns failback off.
    pub(super) stays: bool,
    pub(super) has_ha_cf: bool,
    pub(super) has_ldirectord: bool,
}

pub(super) fn read(source: &Source, setup: Setup, machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let mut groups = Vec::new();
    let mut all_resources = Vec::new();
    let uncommented_lines = source.lines().map(|(at, line)| (at, line.split('#').next().unwrap_or_default()));
    for (at, parts) in continued(uncommented_lines) {
        let mut words = parts.iter().flat_map(|part| part.split_whitespace());
        let Some(node) = words.next().map(str::to_lowercase) else { continue };
        if !draft.has_node(&node) {
            let known = draft.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
            return Err(if setup.has_ha_cf {
                Error::new(
                    &at,
                    format!("the node {node} is unknown: ha.cf and the options have only {known}"),
                    "correct the name in one of the files",
                )
            } else {
                Error::new(
                    &at,
                    format!("the node {node} is unknown"),
                    "import ha.cf as well, or add --node NAME=ADDRESS for each node",
                )
            });
        }

        // A bare address is short for `IPaddr::ADDRESS`. The `::` of an IPv6 address must not be taken for a separator.
        let split = |word: &str| {
            let is_address = word.split('/').next().is_some_and(|text| text.parse::<IpAddr>().is_ok());
            if is_address {
                vec!["IPaddr".to_owned(), word.to_owned()]
            } else {
                word.splitn(2, "::").map(str::to_owned).collect()
            }
        };
        let resources: Vec<Directive> =
            words.map(|word| Directive::new(at.clone(), split(word), "::")).collect();
        let (addresses, scripts) = sort(&resources, setup, machine, draft);

        let mut group = Group::new(&at, &format!("vip{}", draft.groups.len() + groups.len() + 1), addresses);
        group.prefer.push((node, Score::new(PREFERENCE)));
        if setup.stays {
            group.keys.set("stickiness", STICKINESS);
        }
        for (index, script) in scripts.into_iter().enumerate() {
            if group.addresses.is_empty() {
                script.leave_out("lvsd starts programs only together with a VIP: use a unit of systemd");
            } else if index == 0 {
                add_hooks(&mut group, script, machine);
            } else {
                script.leave_out("the programs of a VIP have no order: call both from a script");
            }
        }
        if !group.addresses.is_empty() {
            groups.push(group);
        }
        all_resources.extend(resources);
    }
    draft.add_groups(&source.at(0).to_string(), groups);
    Vocabulary::NONE.report(&all_resources.into_iter().collect::<Block>(), draft);
    Ok(())
}

/// Splits a line of `haresources` into VIP addresses and the resources that a program must start.
fn sort<'a>(
    resources: &'a [Directive],
    setup: Setup,
    machine: &Machine,
    draft: &mut Draft,
) -> (Vec<Address>, Vec<&'a Directive>) {
    let mut addresses = Vec::new();
    let mut scripts = Vec::new();
    for resource in resources {
        let arguments = resource.word(1);
        match resource.name().rsplit('/').next().unwrap_or_default() {
            "IPaddr" | "IPaddr2" | "IPv6addr" => match address(resource, machine) {
                Ok(address) => addresses.push(address),
                Err(reason) => resource.leave_out(reason),
            },
            "LVSSyncDaemonSwap" | "SendArp" => resource.excuse("lvsd does this by itself"),
            "ldirectord" if setup.has_ldirectord => {}
            "ldirectord" => {
                resource.leave_out("its services are missing: add ldirectord.cf to the files that you import")
            }
            "mon" | "ipvsadm" | "lvs" | "keepalived" => {
                resource.leave_out("lvsd replaces it: import its files, and add the services to this result")
            }
            "IPsrcaddr" => resource
                .leave_out("packets of the director keep their source; `snat` of the [[vip]] changes it"),
            "MailTo" => {
                let (recipients, subject) = arguments.split_once("::").unwrap_or((arguments, ""));
                if !subject.is_empty() {
                    resource.note("the subject is left out: that of lvsd names the event");
                }
                if let Some(keys) = mail::alert([(resource, recipients)], MailSettings::default()) {
                    draft.alerts.push((resource.at.clone(), keys.with("on", Value::texts(mail::VIPS))));
                }
            }
            name if STORAGE.iter().any(|agent| name.starts_with(agent)) => {
                resource.leave_out("a director starts programs without waiting for the other one to stop them: keep storage in Pacemaker");
            }
            _ => scripts.push(resource),
        }
    }
    (addresses, scripts)
}

fn add_hooks(group: &mut Group, script: &Directive, machine: &Machine) {
    let name = script.name();
    let arguments = script.word(1);
    let agent = Path::new(AGENTS).join(name);
    let is_unit = arguments.is_empty() && !agent.exists() && !name.contains('/');
    let service_files = [
        format!("/etc/init.d/{name}"),
        format!("/etc/systemd/system/{name}.service"),
        format!("/lib/systemd/system/{name}.service"),
    ];
    if is_unit && !service_files.iter().any(|path| Path::new(path).exists()) {
        script.note(format!("there is no such service here; `on_acquire` and `on_release` expect a unit {name} on each director"));
    }

    for (key, action) in [("on_acquire", "start"), ("on_release", "stop")] {
        let program = agent.display().to_string();
        let arguments = arguments.split("::").filter(|argument| !argument.is_empty());
        let words: Vec<&str> = if is_unit {
            vec!["/usr/bin/systemctl", action, name]
        } else {
            [program.as_str()].into_iter().chain(arguments).chain([action]).collect()
        };
        let command = Command::new(words.into_iter().map(str::to_owned).collect(), Some("root"));
        let command = if is_unit { command } else { command.without_sandbox() };
        machine.programs.add_hook(&mut group.hooks, key, script, &command);
    }
}

/// Reads an IP address resource of `haresources`: `ADDRESS[/PREFIX][/INTERFACE[:LABEL]][/BROADCAST]`.
fn address(resource: &Directive, machine: &Machine) -> Result<Address, String> {
    let mut parts = resource.word(1).split('/').peekable();
    let address = machine.resolve(parts.next().unwrap_or_default())?;
    let prefix = parts.next_if(|part| prefix_length(part).is_some()).and_then(prefix_length);
    if let Some(prefix) = prefix.filter(|prefix| IpNet::new(address, *prefix).is_err()) {
        return Err(format!("/{prefix} is too long"));
    }

    let interface = parts
        .next_if(|part| part.parse::<IpAddr>().is_err())
        .map(|part| part.split_once(':').unwrap_or((part, "")));
    let (net, name, advice) = machine.locate(address, prefix, interface.map(|(name, _)| name));
    let has_label = interface.is_some_and(|(_, label)| !label.is_empty());
    let has_other_broadcast = parts.any(|part| part.parse() != Ok(net.broadcast()));
    if has_label {
        resource.inform(NO_LABEL);
    }
    if has_other_broadcast {
        resource.note("lvsd adds the address with the broadcast address of its network");
    }
    if let Some(advice) = advice {
        resource.note(advice);
    }
    Ok(Address { at: resource.at.clone(), net, interface: name })
}
