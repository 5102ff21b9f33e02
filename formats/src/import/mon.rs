//! `mon.cf`, with the rules of ipvsadm if there are some.

mod syntax;

use std::fs;
use std::path::Path;

use config::check_program;
use ipvs::{Destination, Endpoint, Forward, Scheduler};

use super::draft::{Draft, Realserver, Service};
use super::hosts::Hosts;
use super::ipvsadm;
use super::monitor::{Monitor, Pace, duration};
use super::source::{Location, Source};
use crate::document::{Keys, Section, Value};

use syntax::{File, Period, Setting, Watched};

/// Where Debian's package has the programs.
const DEFAULT_MONITORS: &str = "/usr/lib/mon/mon.d";
const DEFAULT_ALERTS: &str = "/usr/lib/mon/alert.d";

/// Settings of a watched service that lvsd does not have, with an alternative.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("traptimeout", "not supported: lvsd receives no traps"),
    ("trapduration", "not supported: lvsd receives no traps"),
    ("exclude_hosts", "use `lvsd realserver disable`"),
    ("exclude_period", "use `period` of an [[alert]]"),
    ("redistribute", "use a second [[alert]]"),
    ("monitordepend", "not supported: use `depends`, which suppresses alerts"),
    ("hostdepend", "not supported: use `depends`, which suppresses alerts"),
];

pub(super) fn read(sources: &[Source], hosts: &Hosts, draft: &mut Draft) {
    let (rules, files): (Vec<Source>, Vec<Source>) = sources.iter().cloned().partition(is_rules);
    let rules = ipvsadm::services(&rules, hosts, draft);
    for source in &files {
        let file = syntax::parse(source);
        let mut reader = Reader { file: &file, hosts, draft, alerts: Vec::new() };
        if rules.is_empty() {
            reader.checks();
        } else {
            reader.virtual_services(&rules);
        }
        reader.write_alerts();
        reader.downtime_log();
    }
}

/// Whether a file has commands of ipvsadm.
fn is_rules(source: &Source) -> bool {
    source.text.lines().any(|line| {
        let mut words = line.split_whitespace();
        let program = words.next().unwrap_or_default();
        program == "-A" || program.ends_with("ipvsadm") && words.next() == Some("-A")
    })
}

struct Reader<'a> {
    file: &'a File,
    hosts: &'a Hosts,
    draft: &'a mut Draft,
    /// Equal alerts of several services become one.
    alerts: Vec<(Keys, Vec<String>)>,
}

impl Reader<'_> {
    /// Adds a service without address for each watched service.
    fn checks(&mut self) {
        for watched in &self.file.watched {
            let name = service_name(&watched.group, &watched.name);
            self.note_unsupported(watched);
            let mut service = Service::new(None, ipvs::Service::new(Scheduler::none()));
            for host in self.file.hosts_of(&watched.group) {
                let Some(address) = self.hosts.address(host) else {
                    let advice =
                        format!("unknown host: add --host {host}=ADDRESS, or an entry in /etc/hosts");
                    self.draft.note(&watched.at, host, advice);
                    continue;
                };
                let Ok(endpoint) = Endpoint::new(address, 0) else { continue };
                service.realservers.push(Realserver {
                    name: host.parse::<std::net::IpAddr>().is_err().then(|| host.to_owned()),
                    endpoint,
                    destination: Destination::new(Forward::Masquerade),
                    monitors: self.monitor(watched, 0).into_iter().collect(),
                });
            }
            service.name = Some(name.clone());
            service.pool = Some(watched.group.clone());
            service.comments.extend(watched.value("description").map(str::to_owned));
            let depends: Vec<String> =
                watched.values("depend").flat_map(|(at, value)| self.depends(at, value, watched)).collect();
            if !depends.is_empty() {
                service.keys.set("depends", depends.into_iter().collect::<Value>());
            }
            if !service.realservers.is_empty() {
                self.alerts(watched, &[name]);
            }
            self.draft.add_service(&watched.at, service);
        }
    }

    /// Adds the services of ipvsadm's rules, checked by the monitors for their realservers.
    fn virtual_services(&mut self, rules: &[(Location, Service)]) {
        for (at, rule) in rules {
            let mut service = rule.clone();
            let name = service.derived_name();
            for realserver in &mut service.realservers {
                let address = realserver.endpoint.address();
                let watched: Vec<&Watched> = self
                    .file
                    .watched
                    .iter()
                    .filter(|watched| {
                        self.file
                            .hosts_of(&watched.group)
                            .any(|host| self.hosts.address(host) == Some(address))
                    })
                    .collect();
                // A service `http` is for port 80 if there is one; otherwise each port has all monitors of the host.
                let same_name: Vec<&Watched> = watched.iter().copied().filter(|it| it.name == name).collect();
                let watched = if same_name.is_empty() { watched } else { same_name };
                realserver.monitors = watched
                    .iter()
                    .filter_map(|watched| self.monitor(watched, realserver.endpoint.port()))
                    .collect();
                for watched in watched {
                    self.alerts(watched, &[]);
                }
            }
            self.draft.add_service(at, service);
        }
        for watched in &self.file.watched {
            self.note_unsupported(watched);
        }
    }

    fn note_unsupported(&mut self, watched: &Watched) {
        for Setting { at, name, value } in &watched.settings {
            self.draft.note_unsupported(&UNSUPPORTED, at, name, format!("{name} {value}"));
        }
    }

    /// Reads dependencies such as `routers:ping SELF:ping`.
    fn depends(&mut self, at: &Location, expression: &str, watched: &Watched) -> Vec<String> {
        let words = expression.split_whitespace().filter(|word| *word != "&&");
        let names = words.map(|word| {
            let (group, service) = word.split_once(':')?;
            let group = if group == "SELF" { watched.group.as_str() } else { group };
            let exists = self.file.watched.iter().any(|other| other.group == group && other.name == service);
            exists.then(|| service_name(group, service))
        });
        if let Some(names) = names.collect::<Option<Vec<_>>>() {
            names
        } else {
            self.draft.note(at, format!("depend {expression}"), "write `depends` as a list of services");
            Vec::new()
        }
    }

    /// The monitor of a watched service for a realserver with this port.
    fn monitor(&mut self, watched: &Watched, port: u16) -> Option<Monitor> {
        let (at, command) = watched.values("monitor").last()?;
        let words: Vec<&str> = command.split_whitespace().collect();
        let (program, arguments) = words.split_first()?;
        let time = |name| watched.value(name).and_then(syntax::time);
        let pace =
            Pace { interval: time("interval"), retry_interval: time("failure_interval"), ..Pace::default() };
        let name = program.rsplit('/').next().unwrap_or_default();
        if let Some(monitor) = built_in(name, arguments, port) {
            return Some(monitor.paced(pace));
        }
        let program = self.file.find_program("mondir", DEFAULT_MONITORS, program);
        let appends_host = arguments.last() != Some(&";;");
        let arguments = arguments.iter().copied().filter(|argument| *argument != ";;");
        let command: Vec<&str> = std::iter::once(program.as_str()).chain(arguments).collect();
        let monitor = self.draft.exec_monitor(at, &command, port);
        let monitor = if monitor.kind() == "exec" && !appends_host {
            monitor.with("append_host", false)
        } else {
            monitor
        };
        Some(monitor.paced(pace))
    }

    fn alerts(&mut self, watched: &Watched, services: &[String]) {
        for period in &watched.periods {
            for keys in self.alerts_of(period) {
                match self.alerts.iter_mut().find(|(other, _)| *other == keys) {
                    Some((_, names)) => names.extend_from_slice(services),
                    None => self.alerts.push((keys, services.to_owned())),
                }
            }
        }
    }

    /// The tables for a period. Each program with its arguments has one.
    fn alerts_of(&mut self, period: &Period) -> Vec<Keys> {
        let mut programs: Vec<(&str, Vec<&str>)> = Vec::new();
        for Setting { at, name, value } in &period.settings {
            let occasion = match name.as_str() {
                "alert" => "down",
                "upalert" => "up",
                "startupalert" => "startup",
                "alertevery" | "alertafter" | "numalerts" | "upalertafter" | "no_comp_alerts" => continue,
                _ => {
                    self.draft.note(at, format!("{name} {value}"), "not supported");
                    continue;
                }
            };
            match programs.iter_mut().find(|(command, _)| command == value) {
                Some((_, occasions)) => occasions.push(occasion),
                None => programs.push((value, vec![occasion])),
            }
        }
        let mut alerts = Vec::new();
        for (command, occasions) in programs {
            let words: Vec<&str> = command.split_whitespace().collect();
            let Some((program, arguments)) = words.split_first() else { continue };
            let program = self.file.find_program("alertdir", DEFAULT_ALERTS, program);
            if let Err(reason) = check_alert(Path::new(&program)) {
                self.draft.note(&period.at, format!("alert {command}"), reason);
                continue;
            }
            let mut keys = Keys::default();
            keys.set("on", occasions.into_iter().collect::<Value>());
            keys.set("run", program);
            if !arguments.is_empty() {
                keys.set("args", arguments.iter().copied().collect::<Value>());
            }
            keys.set_if_some("period", Some(period.spec.as_str()).filter(|spec| !spec.is_empty()));
            period.limits(&mut keys);
            alerts.push(keys);
        }
        alerts
    }

    fn write_alerts(&mut self) {
        for (alert, services) in std::mem::take(&mut self.alerts) {
            let mut section = Section::new("[[alert]]", &[]);
            section.keys = alert;
            if !services.is_empty() {
                section.keys.set("services", services.into_iter().collect::<Value>());
            }
            self.draft.sections.push(section);
        }
    }

    fn downtime_log(&mut self) {
        if self.file.global("dtlogging") != Some("yes")
            || self.draft.sections.iter().any(|it| it.header == "[downtime]")
        {
            return;
        }
        let directory = self.file.global("logdir").unwrap_or("/var/log/mon");
        let log = Path::new(directory).join(self.file.global("dtlogfile").unwrap_or("downtime.log"));
        let mut section = Section::new("[downtime]", &[]);
        section.keys.set("log", log.display().to_string());
        self.draft.sections.push(section);
    }
}

fn service_name(group: &str, service: &str) -> String {
    format!("{group}-{service}")
}

/// Checks that lvsd can run the program of an alert, and should do so.
fn check_alert(program: &Path) -> Result<(), String> {
    check_program(program, None)?;
    let text = fs::read(program).unwrap_or_default();
    if String::from_utf8_lossy(&text).contains("ipvsadm") {
        return Err("this program changes the IPVS table, which lvsd does by itself".to_owned());
    }
    Ok(())
}

/// The monitor of lvsd that replaces one of mon. It needs no process.
fn built_in(program: &str, arguments: &[&str], port: u16) -> Option<Monitor> {
    let mut options = std::collections::BTreeMap::new();
    let mut rest = arguments.iter();
    while let Some(option) = rest.next() {
        options.insert(*option, *rest.next()?);
    }
    let mut take = |option: &str| options.remove(option);
    let own_port = take("-p").map(str::parse::<u16>).transpose().ok()?;
    let timeout = take("-t").map(str::parse::<u64>).transpose().ok()?;
    let (monitor, default_port) = match program {
        "fping.monitor" | "ping.monitor" => (Monitor::new("ping"), 0),
        "tcp.monitor" => (Monitor::new("tcp"), 0),
        "telnet.monitor" => (Monitor::new("tcp"), 23),
        "smtp.monitor" => (Monitor::new("smtp"), 25),
        "ftp.monitor" => (Monitor::new("tcp").expecting("^220"), 21),
        "pop3.monitor" => (Monitor::new("tcp").expecting(r"^\+OK"), 110),
        "imap.monitor" => (Monitor::new("tcp").expecting(r"^\* OK"), 143),
        "nntp.monitor" => (Monitor::new("tcp").expecting("^20[01]"), 119),
        "http.monitor" | "phttp.monitor" => {
            let path = take("-u").filter(|path| *path != "/");
            let path = path.map(|path| format!("/{}", path.trim_start_matches('/')));
            let expected = take("-m").unwrap_or_default();
            (Monitor::new("http").with_some("path", path).expecting(expected), 80)
        }
        _ => return None,
    };
    if !options.is_empty() {
        return None;
    }
    let has_port = monitor.kind() != "ping";
    let checked = own_port.unwrap_or(default_port);
    if has_port && checked == 0 && port == 0 {
        return None;
    }
    let checked = Some(u32::from(checked)).filter(|it| has_port && *it != 0 && *it != u32::from(port));
    let timeout = timeout.map(|seconds| duration(std::time::Duration::from_secs(seconds.clamp(1, 60))));
    Some(monitor.with_some("port", checked).with_some("timeout", timeout))
}
