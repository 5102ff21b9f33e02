//! Converts ldirectord's `checktype`, intervals and timeouts to monitors.

mod negotiate;

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use ipvs::{Endpoint, Protocol, ServiceId};

use super::Reader;
use super::syntax::{number, text, word, yes};
use crate::import::directive::Directive;
use crate::import::draft::Service;
use crate::import::monitor::{COUNTS, INTERVALS, Monitor, Pace, TIMEOUTS, at_port, limited, simple};
use crate::import::programs::Command;
use crate::import::words::{Syntax, split};

/// The default check timing of ldirectord (`set_defaults`).
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const NEGOTIATE_TIMEOUT: Duration = Duration::from_secs(30);

const TYPES: [&str; 7] = ["negotiate", "connect", "ping", "external", "external-perl", "on", "off"];

/// The `service` that ldirectord assumes for each well-known port.
const PORT_SERVICES: [(u16, &str); 19] = [
    (21, "ftp"),
    (25, "smtp"),
    (53, "dns"),
    (80, "http"),
    (110, "pop"),
    (119, "nntp"),
    (143, "imap"),
    (389, "ldap"),
    (443, "https"),
    (587, "submission"),
    (636, "ldaps"),
    (993, "imaps"),
    (995, "pops"),
    (1521, "oracle"),
    (1812, "radius"),
    (3128, "http_proxy"),
    (3306, "mysql"),
    (5060, "sip"),
    (5432, "pgsql"),
];

/// The realserver whose ldirectord check is being converted.
pub(super) struct Target<'a> {
    pub(super) service: &'a Service,
    /// The realserver's `real` line.
    pub(super) line: &'a Directive,
    pub(super) endpoint: Endpoint,
    /// The port in the `real` line, or 0.
    pub(super) port: u16,
    /// The request and the expected response in the `real` line, if any.
    pub(super) own_exchange: Option<(&'a str, &'a str)>,
}

impl Target<'_> {
    /// The equivalent of `checktype=connect`: a TCP connect check, or a ping for UDP services.
    fn connect(&self) -> Monitor {
        simple(!self.service.is(Protocol::Udp))
    }
}

impl<'a> Reader<'a> {
    /// Returns the monitor of a realserver; `None` if ldirectord does not check the realserver.
    pub(super) fn monitor(&self, target: &Target<'a>) -> Option<Monitor> {
        let checked = self.checked_service(target.service);
        let kind = self.check_type(checked);
        if ["on", "off"].contains(&kind) || kind == "negotiate" && checked == "none" {
            return None;
        }

        let mut pace = self.pace(kind);
        let monitor = match kind {
            "negotiate" => self.negotiate(checked, target),
            "connect" if !target.service.is(Protocol::Udp) => target.connect(),
            "connect" | "ping" => {
                // An ldirectord ping check fails only after `checkcount` attempts, so multiply `fall` by that count.
                if let Some((line, count)) =
                    self.setting("checkcount", |line| Some((line, number::<u32>(line)?)))
                {
                    pace.fall = limited(line, pace.fall.saturating_mul(count), &COUNTS);
                }
                return Some(pace.apply(simple(false)));
            }
            _ => return Some(self.external(kind, target, pace)),
        };
        // A request with a full URL has already set both the address and the port.
        if monitor.has("address") {
            return Some(pace.apply(monitor));
        }

        // ldirectord checks the port in the `real` line, even if forwarded packets keep the service's port.
        let default_port = PORT_SERVICES.iter().find(|(_, name)| *name == checked).map(|(port, _)| *port);
        let real_port = Some(target.port).filter(|port| *port != 0);
        let port = self.directive("checkport").and_then(number).or(real_port).or(default_port);
        Some(pace.apply(at_port(monitor, target.line, port.unwrap_or(0), target.endpoint.port())))
    }

    /// Reads `checktype`. A number N means N connect checks between two negotiate checks of the `checked` protocol.
    fn check_type(&self, checked: &str) -> &'static str {
        let known = |line: &'a Directive| {
            if word(line).parse::<u32>().is_ok() {
                if checked == "none" {
                    return Some("connect");
                }
                line.note("lvsd negotiates in each check, not only after so many connections; a longer `interval` lessens the load");
                return None;
            }
            line.parse("a type of check", |_| TYPES.into_iter().find(|kind| *kind == word(line)))
        };
        self.directive("checktype").and_then(known).unwrap_or("negotiate")
    }

    /// The protocol that negotiate checks speak: the value of `service`, or the default for the port.
    fn checked_service(&self, service: &Service) -> &'static str {
        let mut known = PORT_SERVICES.iter().map(|(_, name)| *name).chain(["simpletcp", "none"]);
        let named = self.directive("service").and_then(|line| {
            line.parse("a service of ldirectord", |_| known.find(|name| *name == word(line)))
        });
        named
            .or_else(|| PORT_SERVICES.iter().find(|(port, _)| *port == service.port()).map(|(_, name)| *name))
            .unwrap_or("none")
    }

    fn pace(&self, kind: &str) -> Pace {
        let time = |directive: &Directive, range| {
            Some(limited(directive, Duration::from_secs(number(directive)?), range))
        };
        // `checktimeout` and `negotiatetimeout` default to each other.
        let (names, default) = match kind {
            "negotiate" => (["negotiatetimeout", "checktimeout"], NEGOTIATE_TIMEOUT),
            _ => (["checktimeout", "negotiatetimeout"], CHECK_TIMEOUT),
        };
        let timeouts = [&self.server.block, self.globals]
            .map(|block| names.map(|name| time(block.find(name)?, &TIMEOUTS)));
        let timeout = timeouts.into_iter().flatten().flatten().next().unwrap_or(default);

        let service_interval = match self.directive("checkinterval") {
            Some(line) if self.globals.find("fork").and_then(yes) == Some(true) => time(line, &INTERVALS),
            Some(line) => {
                line.excuse("Without fork=yes, ldirectord uses only the global interval");
                None
            }
            None => None,
        };
        let global_interval = self.globals.find("checkinterval").and_then(|line| time(line, &INTERVALS));
        let interval = service_interval.or(global_interval);

        let fall = self.setting("failurecount", |line| Some(limited(line, number(line)?, &COUNTS)));
        Pace { fall: fall.unwrap_or(1), ..Pace::new(interval.unwrap_or(CHECK_INTERVAL), timeout) }
    }

    fn external(&self, kind: &str, target: &Target<'_>, pace: Pace) -> Monitor {
        let substitute = pace.substitute(target.service.is(Protocol::Tcp) && target.endpoint.port() != 0);
        let line = self.directive("checkcommand");
        let program = line.map_or("/bin/true", text);
        let line = line.unwrap_or(self.server);
        if kind == "external-perl" {
            line.note("lvsd cannot run code within ldirectord, so the monitor is a simple one: make it a program, for type = \"exec\"");
            return substitute;
        }
        let host =
            |address: IpAddr| if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        let server = match target.service.id {
            Some(ServiceId::Mark { mark, .. }) => mark.to_string(),
            _ => target.service.address().map_or_default(host),
        };
        let mut words = if Path::new(program).is_file() {
            vec![program.to_owned()]
        } else {
            split(program, Syntax::Perl)
        };
        words.extend([
            server,
            target.service.port().to_string(),
            host(target.endpoint.address()),
            target.port.to_string(),
        ]);
        // ldirectord needs root for ipvsadm, and passes these privileges on.
        let command = Command::new(words, Some("root"));
        let wanted = pace.apply(command.monitor().with("append_host", false));
        self.machine.programs.monitor(line, &command, wanted, substitute)
    }
}
