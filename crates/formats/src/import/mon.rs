//! Imports `mon.cf`, following `read_cf` of mon 1.3, optionally together with ipvsadm rules.
//!
//! `syntax` parses the file. Each `service` of a `watch` becomes a check-only service whose realservers are the hosts of the hostgroup.
//! `monitors` replaces mon's standard monitor programs with built-in checks where possible, and `alerts` converts the `period` blocks.
//!
//! `mon.cf` does not describe the IPVS table. If ipvsadm rules are imported too, `rules` moves the monitors of hosts that are realservers
//! to their virtual services. `vocabulary` has the advice for the directives that are not converted.

mod alerts;
mod monitors;
mod rules;
mod syntax;
mod vocabulary;

use std::collections::{HashMap, HashSet};
use std::net::Ipv4Addr;
use std::path::Path;

use ipvs::{Destination, Endpoint, Forward, Scheduler};

use super::directive::{Block, Directive};
use super::draft::{Draft, Realserver, Service};
use super::ipvsadm;
use super::machine::{Machine, is_host_name};
use super::size;
use super::source::{Error, Source};

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let (rules, files): (Vec<&Source>, Vec<&Source>) =
        sources.iter().partition(|source| ipvsadm::is_rules(source));
    for source in rules {
        let services = ipvsadm::services(source, machine, draft)?;
        draft.add_services(&source.at(0).to_string(), services);
    }
    for source in files {
        let file = File { top: syntax::parse(source), machine };
        let mut watched = file.watched()?;
        rules::attach(&mut watched, &mut draft.services, &mut draft.notes);
        watched.retain(|service| !service.realservers.is_empty());
        draft.add_services(&source.at(0).to_string(), watched);
        file.downtime_log(draft);
        vocabulary::VOCABULARY.report(&file.top, draft);
    }

    if draft.services.iter().any(|service| service.id.is_some()) {
        draft.comments.insert("lvsd removes a realserver after `fall` failures. If `alertafter` delayed that until now, raise `fall`.");
    }
    if draft.monitors().any(|monitor| monitor.has("command")) {
        draft.comments.insert(
            "The program of a monitor runs once for each host, and gets its address instead of its name.",
        );
    }
    let is_unchecked = |service: &&Service| {
        service.id.is_some() && service.realservers.iter().any(|realserver| realserver.monitors.is_empty())
    };
    for service in draft.services.iter().filter(is_unchecked) {
        let advice =
            "mon does not watch all its realservers, so lvsd does not check those: write a `monitor`";
        draft.notes.add(&service.at, format!("service {}", service.derived_name()), advice);
    }
    Ok(())
}

struct File<'a> {
    top: Block,
    machine: &'a Machine,
}

/// A member of a mon `hostgroup`, with the line that lists it.
type Member<'a> = (&'a Directive, &'a str);

impl File<'_> {
    /// Converts each `service` of each `watch` in `mon.cf` to a service that is only health-checked.
    fn watched(&self) -> Result<Vec<Service>, Error> {
        let groups = self.top.iter().filter(|line| line.name() == "hostgroup");
        let groups: HashMap<&str, &Directive> = groups.map(|group| (group.peek(1), group)).collect();
        size::check(self.top.all("watch").map(|watch| {
            let hosts = groups.get(watch.word(1)).map_or(1, |group| members(group).len());
            (&watch.at, hosts.saturating_mul(watch.block.all("service").count().max(1)))
        }))?;

        let mut services = Vec::new();
        for watch in self.top.all("watch") {
            let name = watch.word(1);
            // If no hostgroup has the name of the `watch`, the name is a single host.
            let members = groups.get(name).map_or_else(|| vec![(watch, name)], |group| members(group));
            services.extend(
                watch.block.all("service").filter_map(|service| self.service(name, service, &members)),
            );
        }
        Ok(services)
    }

    fn service(&self, group: &str, watched: &Directive, members: &[Member<'_>]) -> Option<Service> {
        let excluded: HashSet<&str> =
            watched.block.value("exclude_hosts").unwrap_or_default().split_whitespace().collect();
        let members: Vec<Member<'_>> =
            members.iter().filter(|(_, word)| !excluded.contains(word)).copied().collect();
        let are_hosts = !members.is_empty() && members.iter().all(|(_, word)| !word.contains('/'));
        let realserver = |address, name: Option<&str>, arguments: Option<&[Member<'_>]>| {
            Some(Realserver {
                at: watched.at.clone(),
                name: name.map(str::to_owned),
                endpoint: Endpoint::new(address, 0).ok()?,
                destination: Destination::new(Forward::Masquerade),
                monitors: vec![self.monitor(watched, name, arguments)?],
            })
        };
        if watched.block.find("monitor").is_none() {
            watched.leave_out("it has no `monitor`, and lvsd receives no traps");
            return None;
        }
        if watched.block.peek("interval").is_none() {
            watched
                .leave_out("without `interval`, mon never ran its monitor: add one if you want this check");
            return None;
        }

        let mut service = Service::new(&watched.at, None, ipvs::Service::new(Scheduler::none()));
        if are_hosts {
            for &(line, host) in &members {
                match self.machine.resolve(host) {
                    Ok(address) => {
                        let name = is_host_name(host).then_some(host);
                        service.realservers.extend(realserver(address, name, None));
                    }
                    Err(reason) => line.note(format!("a host is left out: {reason}")),
                }
            }
            service.pool = Some(group.to_owned());
        } else {
            // Members of a hostgroup need not be hosts: mon passes any words, such as paths, to the monitor program.
            service.realservers.extend(realserver(Ipv4Addr::LOCALHOST.into(), None, Some(&members)));
        }
        if service.realservers.is_empty() {
            watched.leave_out("it has no host with an address");
        }

        service.name = Some(format!("{group}-{}", watched.word(1)));
        service.provides.push(format!("{group}:{}", watched.word(1)));
        service.comments.extend(watched.block.value("description").map(str::to_owned));
        service.depends = ["depend", "alertdepend"]
            .iter()
            .filter_map(|name| watched.block.find(name))
            .flat_map(|line| depends(line, group))
            .collect();
        service.alerts = self.alerts(watched);
        Some(service)
    }

    /// The path of a program in the first directory that has it.
    fn find_program(&self, directories: &str, default: &str, program: &str) -> String {
        let base = Path::new(self.top.value("basedir").unwrap_or("/usr/lib/mon"));
        let directories = self.top.value(directories).unwrap_or(default);
        let mut paths = directories.split(':').map(|directory| base.join(directory.trim()).join(program));
        let first = paths.clone().next().unwrap_or_default();
        paths.find(|path| path.exists()).unwrap_or(first).display().to_string()
    }

    fn downtime_log(&self, draft: &mut Draft) {
        if self.top.flag("dtlogging") == Some(true) {
            let directory = Path::new(self.top.value("logdir").unwrap_or("/var/log/mon"));
            draft
                .downtime
                .set("log", &*directory.join(self.top.value("dtlogfile").unwrap_or("downtime.log")));
        }
    }
}

fn members(group: &Directive) -> Vec<Member<'_>> {
    let lines = std::iter::once((group, group.words_from(2)))
        .chain(group.block.iter().map(|line| (line, line.words_from(0))));
    let mut members: Vec<Member<'_>> =
        lines.flat_map(|(line, words)| words.iter().map(move |word| (line, word.as_str()))).collect();
    members.retain(|(line, word)| {
        if word.starts_with('*') {
            line.note(format!("{word} is left out, since it is disabled: add it when it is to be checked"));
        }
        !word.starts_with('*')
    });
    members
}

/// Reads dependencies such as `routers:ping && SELF:ping`.
fn depends(directive: &Directive, group: &str) -> Vec<String> {
    let words = directive
        .word(1)
        .split(|character: char| character.is_whitespace() || "&()".contains(character))
        .filter(|word| !["", "and"].contains(word));
    let names: Vec<String> = words
        .map(|word| {
            word.strip_prefix("SELF:").map_or_else(|| word.to_owned(), |name| format!("{group}:{name}"))
        })
        .collect();

    let is_plain_name = |name: &String| {
        name.split_once(':').is_some_and(|(group, _)| !group.contains(['!', '|'])) && !name.contains('|')
    };
    if names.iter().all(is_plain_name) {
        return names;
    }
    directive.leave_out(
        "no alerts are suppressed: `depends` is a list of services that must all work, not an expression",
    );
    Vec::new()
}
