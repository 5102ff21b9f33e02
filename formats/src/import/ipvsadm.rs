//! Rules of ipvsadm: the output of `ipvsadm -Sn`, or a shell script.

use std::collections::HashMap;

use ipvs::{Op, ServiceId};

use super::draft::{Draft, Realserver, Service};
use super::hosts::Hosts;
use super::source::{Location, Source};
use crate::ipvsadm::{self, Command};

/// Commands in scripts that have no effect on the table.
const IGNORED: [&str; 8] = ["echo", "cat", "exit", "set", "sysctl", "sleep", "touch", "modprobe"];

pub(super) fn read(sources: &[Source], hosts: &Hosts, draft: &mut Draft) {
    for (at, service) in services(sources, hosts, draft) {
        draft.add_service(&at, service);
    }
    draft.comments.push("ipvsadm does not check realservers. Write monitor = \"tcp\", or a better one, to remove failed ones.".to_owned());
}

/// Returns the services after all commands, with their places.
pub(super) fn services(sources: &[Source], hosts: &Hosts, draft: &mut Draft) -> Vec<(Location, Service)> {
    let mut table = Table { services: Vec::new() };
    for source in sources {
        let mut variables = HashMap::new();
        for (at, line) in source.lines() {
            let line = substitute(line, &variables);
            let line = line.trim();
            let line = line.strip_prefix("export ").unwrap_or(line);
            if line.starts_with('#') || line.is_empty() {
                continue;
            }
            if let Some((name, value)) = assignment(line) {
                variables.insert(name.to_owned(), value.to_owned());
                continue;
            }
            let words: Vec<&str> =
                line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            let program = words.first().and_then(|word| word.rsplit('/').next()).unwrap_or_default();
            let arguments = match program {
                "ipvsadm" => words.get(1..).unwrap_or_default(),
                option if option.starts_with('-') => &words,
                other if IGNORED.contains(&other) => continue,
                _ => {
                    draft.note(&at, line, "this is not a command of ipvsadm");
                    continue;
                }
            };
            if let Err(reason) = table.run(&at, arguments, hosts) {
                draft.note(&at, line, reason);
            }
        }
    }
    table.services
}

/// The services so far. Commands can change earlier ones.
struct Table {
    services: Vec<(Location, Service)>,
}

impl Table {
    fn find(&mut self, id: ServiceId) -> Result<&mut Service, String> {
        let found = self.services.iter_mut().find(|(_, service)| service.id == Some(id));
        found
            .map(|(_, service)| service)
            .ok_or_else(|| "there is no such service before this line".to_owned())
    }

    fn run(&mut self, at: &Location, arguments: &[&str], hosts: &Hosts) -> Result<(), String> {
        let command = ipvsadm::parse("ipvsadm", arguments, hosts).map_err(|error| error.to_string())?;
        match command {
            Command::Change(op) => self.change(at, op),
            Command::Clear => {
                self.services.clear();
                Ok(())
            }
            Command::SetTimeouts(_) => {
                Err("write `tcp_timeout`, `tcp_fin_timeout` and `udp_timeout` in [host]".to_owned())
            }
            Command::StartDaemon(_) | Command::StopDaemon(_) => {
                Err("not needed: the directors of a cluster synchronise connections by themselves".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn change(&mut self, at: &Location, op: Op) -> Result<(), String> {
        match op {
            Op::AddService(id, settings) => {
                if self.find(id).is_ok() {
                    return Err("this service exists already".to_owned());
                }
                self.services.push((at.clone(), Service::new(Some(id), settings)));
            }
            Op::EditService(id, settings) => self.find(id)?.settings = settings,
            Op::DeleteService(id) => self.services.retain(|(_, service)| service.id != Some(id)),
            Op::AddDestination { service, endpoint, destination }
            | Op::EditDestination { service, endpoint, destination } => {
                let service = self.find(service)?;
                service.realservers.retain(|realserver| realserver.endpoint != endpoint);
                service.realservers.push(Realserver {
                    name: None,
                    endpoint,
                    destination,
                    monitors: Vec::new(),
                });
            }
            Op::DeleteDestination { service, endpoint } => {
                self.find(service)?.realservers.retain(|realserver| realserver.endpoint != endpoint);
            }
        }
        Ok(())
    }
}

/// Splits `NAME=VALUE`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    (is_name && !name.is_empty()).then(|| (name, value.trim().trim_matches(['"', '\''])))
}

/// Replaces `$NAME` and `${NAME}`. Unknown variables stay.
fn substitute(line: &str, variables: &HashMap<String, String>) -> String {
    let mut result = String::new();
    let mut parts = line.split('$');
    result.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let (name, rest) = if let Some(braced) = part.strip_prefix('{').and_then(|part| part.split_once('}'))
        {
            braced
        } else {
            let end = part.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(part.len());
            part.split_at(end)
        };
        match variables.get(name) {
            Some(value) => result.extend([value, rest]),
            None => result.extend(["$", part]),
        }
    }
    result
}
