//! Imports `ldirectord.cf`, following `read_config` of ldirectord 4.12.
//!
//! `syntax` parses the file into global directives and `virtual` blocks. A `Reader` converts one block to a service, with the global
//! directives as defaults. `real` parses the realserver lines, `check` converts `checktype` and its settings to monitors, and `vocabulary`
//! has the advice for the directives that are not converted.
//!
//! The Heartbeat and CIB importers also use this module, for an `ldirectord.cf` among their files.

mod check;
mod real;
mod syntax;
mod vocabulary;

use std::time::Duration;

use ipvs::{
    Destination, Endpoint, Family, Flags, Forward, Netmask, Persistence, PersistenceTimeout, Protocol,
    Scheduler, ServiceId, Weight,
};

use super::directive::{Block, Directive};
use super::draft::{Alert, Draft, Realserver, Service};
use super::machine::{Machine, is_host_name};
use super::mail::{self, MailSettings};
use super::size;
use super::source::{Error, Source};
use crate::document::Value;
use real::Real;
use syntax::{number, text, word, yes};

pub(super) use syntax::is_ldirectord;

const REAL: [&str; 2] = ["real", "real6"];
const MAIL: [&str; 3] = ["emailalert", "emailalertfreq", "smtp"];

pub(super) fn read<'a>(
    sources: impl IntoIterator<Item = &'a Source>,
    machine: &Machine,
    draft: &mut Draft,
) -> Result<(), Error> {
    for source in sources {
        let globals = syntax::parse(source);
        let blocks: Vec<_> =
            globals.iter().filter(|line| ["virtual", "virtual6"].contains(&line.name())).collect();
        let lines =
            blocks.iter().flat_map(|server| server.block.iter()).filter(|line| REAL.contains(&line.name()));
        size::check(lines.filter_map(|line| {
            let addresses = Real::parse(line).ok()?.addresses(machine).ok()?;
            Some((&line.at, addresses.len()))
        }))?;

        // If any service has its own mail settings, alerts are created per service instead of globally.
        let has_own_mail =
            blocks.iter().any(|block| MAIL.iter().any(|name| block.block.peek(name).is_some()));
        let mut services = Vec::new();
        for server in blocks {
            let reader = Reader { globals: &globals, server, machine };
            match reader.service() {
                Ok(service) if has_own_mail => {
                    services.push(Service { alerts: reader.alert().into_iter().collect(), ..service })
                }
                Ok(service) => {
                    // All services share the global mail settings, so only the first service adds the alert.
                    if services.is_empty() {
                        draft.alerts.extend(reader.alert());
                    }
                    services.push(service);
                }
                Err(reason) => server.leave_out(reason),
            }
        }
        draft.add_services(&source.at(0).to_string(), services);
        vocabulary::VOCABULARY.report(&globals, draft);
    }
    Ok(())
}

/// Reads a block that begins with `virtual`.
struct Reader<'a> {
    globals: &'a Block,
    server: &'a Directive,
    machine: &'a Machine,
}

impl<'a> Reader<'a> {
    fn directive(&self, name: &str) -> Option<&'a Directive> {
        self.server.block.find(name)
    }

    /// Reads a setting of the virtual service, falling back to the global setting.
    fn setting<T>(&self, name: &str, read: impl Fn(&'a Directive) -> Option<T>) -> Option<T> {
        // Both are read, so that an overridden global setting is not reported as left out.
        let service_value = self.directive(name).and_then(&read);
        let global_value = self.globals.find(name).and_then(&read);
        service_value.or(global_value)
    }

    fn family(&self) -> Family {
        if self.server.name() == "virtual6" { Family::V6 } else { Family::V4 }
    }

    fn alert(&self) -> Option<Alert> {
        let (list, recipients) = self.setting("emailalert", |line| Some((line, text(line))))?;
        let from = self.globals.find("emailalertfrom").map(|line| {
            // The sender can have the form `"Name" <address>`, whose quotes must stay.
            let sender = if line.word(1).ends_with('>') { line.word(1) } else { text(line) };
            (line, sender)
        });
        let server = self.setting("smtp", |line| Some(text(line)));
        let seconds = self.setting("emailalertfreq", number).filter(|seconds| *seconds > 0);

        let settings = MailSettings {
            from,
            server: server.map(|server| server.split_once(':').unwrap_or((server, ""))),
            every: seconds.map(Duration::from_secs),
        };
        let keys = mail::alert([(list, recipients)], settings)?.with("on", Value::texts(mail::REALSERVERS));
        Some((list.at.clone(), keys))
    }

    fn service(&self) -> Result<Service, String> {
        let id = self.id()?;
        let mut service = Service::new(&self.server.at, Some(id), self.settings(id)?);
        service.name = self.directive("servicename").map(|line| text(line).to_owned());
        service.comments.extend(self.directive("comment").map(|line| text(line).to_owned()));
        service.quiesces = self.setting("quiescent", yes).unwrap_or_default();
        for line in REAL.into_iter().flat_map(|name| self.server.block.all(name)) {
            match self.realservers(&service, line) {
                Ok(realservers) => service.realservers.extend(realservers),
                Err(reason) => line.leave_out(reason),
            }
        }
        let name = if id.family() == Family::V6 { "fallback6" } else { "fallback" };
        service.fallback = self.setting(name, |line| {
            self.fallback(&service, line).map_err(|reason| line.leave_out(reason)).ok()
        });
        Ok(service)
    }

    fn id(&self) -> Result<ServiceId, String> {
        let address = word(self.server);
        let protocol = self.directive("protocol");
        if let Ok(mark) = address.parse() {
            if let Some(line) = protocol {
                // Parsed only to report any other value.
                line.parse("fwm", |_| (word(line) == "fwm").then_some(()));
            }
            return Ok(ServiceId::Mark { mark, family: self.family() });
        }

        let (host, port) = real::split_port(address);
        let port = port.ok_or("this is not an address with a port")?;
        let parse_protocol = |line: &'a Directive| {
            line.parse("tcp or udp", |_| {
                [Protocol::Tcp, Protocol::Udp].into_iter().find(|protocol| protocol.name() == word(line))
            })
        };
        let default = if ["53", "domain"].contains(&port) { Protocol::Udp } else { Protocol::Tcp };
        let protocol = protocol.and_then(parse_protocol).unwrap_or(default);
        let endpoint = Endpoint::new(real::address(host, self.machine)?, self.port(Some(port))?)
            .map_err(|error| error.to_string())?;
        Ok(ServiceId::Address { protocol, endpoint })
    }

    /// Parses a port number or name. A missing port is 0.
    fn port(&self, text: Option<&str>) -> Result<u16, String> {
        let Some(text) = text else { return Ok(0) };
        let port = Protocol::ALL.into_iter().find_map(|protocol| self.machine.port(text, protocol));
        port.ok_or_else(|| format!("{text:?} is not a port"))
    }

    fn settings(&self, id: ServiceId) -> Result<ipvs::Service, String> {
        let parse_scheduler = |line: &'a Directive| {
            line.parse("a scheduler", |_| Scheduler::KNOWN.into_iter().find(|name| *name == word(line)))
        };
        let scheduler =
            Scheduler::new(self.directive("scheduler").and_then(parse_scheduler).unwrap_or("wrr"));
        let mut settings = ipvs::Service::new(scheduler.map_err(|error| error.to_string())?);

        if let Some(seconds) = self.directive("persistent").and_then(number).filter(|seconds| *seconds > 0) {
            let timeout = PersistenceTimeout::from_seconds(seconds).map_err(|error| error.to_string())?;
            settings.persistence = Some(Persistence { timeout, engine: None });
            let netmask = self.directive("netmask").and_then(|line| {
                line.parse("a netmask", |_| match id.family() {
                    Family::V4 => word(line).parse().ok().map(Netmask::v4),
                    Family::V6 => Netmask::v6(word(line).parse().ok()?).ok(),
                })
            });
            settings.netmask = netmask.unwrap_or(Netmask::Host);
        }

        if matches!(id, ServiceId::Address { protocol: Protocol::Udp, .. }) {
            settings.one_packet = self.directive("ops").and_then(yes).unwrap_or_default();
        }
        let flags = self.directive("schedflags").and_then(|line| {
            line.parse("a list of flags", |_| {
                word(line).split(',').try_fold(Flags::default(), |all, name| Some(all | Flags::named(name)?))
            })
        });
        settings.flags = flags.unwrap_or_default();
        Ok(settings)
    }

    fn realservers(&self, service: &Service, line: &'a Directive) -> Result<Vec<Realserver>, String> {
        let real = Real::parse(line)?;
        let port = self.port(real.port)?;
        let is_off = self.directive("checktype").is_some_and(|setting| word(setting) == "off");
        let weight = if is_off { Weight::QUIESCED } else { real.destination.weight };
        let realserver = |address| {
            let endpoint = service.endpoint(address, port, real.destination.forward)?;
            let target = check::Target { service, line, endpoint, port, own_exchange: real.check };
            Ok(Realserver {
                at: line.at.clone(),
                name: (real.last.is_none() && is_host_name(real.first)).then(|| real.first.to_owned()),
                endpoint,
                destination: Destination { weight, ..real.destination },
                monitors: self.monitor(&target).into_iter().collect(),
            })
        };
        real.addresses(self.machine)?.map(realserver).collect()
    }

    /// Reads `HOST[:PORT] [METHOD]`.
    fn fallback(&self, service: &Service, line: &Directive) -> Result<(Endpoint, Forward), String> {
        let mut words = text(line).split_whitespace();
        let (host, port) = real::split_port(words.next().unwrap_or_default());
        let forward = real::method(words.next().unwrap_or("gate"))?;
        if let Some(word) = words.next() {
            line.note(format!("{word:?} is left out: a fallback has only an address and a method"));
        }
        Ok((service.endpoint(real::address(host, self.machine)?, self.port(port)?, forward)?, forward))
    }
}
