//! Warnings about services that are valid, but cannot work as intended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use healthcheck::{Check, DatabaseRole, Exec, MinServing, Monitor, OnFailure};
use ipvs::{Forward, Protocol};
use regex::Regex;

use crate::diagnostic::Diagnostic;
use crate::tables::service::VirtualService;

/// Programs that expand the variables in their arguments.
const INTERPRETERS: [&str; 9] = ["sh", "bash", "dash", "ksh", "zsh", "ssh", "awk", "perl", "php"];

impl VirtualService {
    pub(crate) fn mistakes(&self) -> impl Iterator<Item = Diagnostic> {
        let mut misfits = BTreeSet::new();
        for realserver in &self.realservers {
            let monitors = realserver.monitors.as_ref().unwrap_or(&self.monitors);
            let port = match realserver.endpoint.port() {
                0 => self.ports.first(),
                port => port,
            };
            misfits.extend(monitors.iter().filter_map(|monitor| misfit(monitor, port)));
        }
        if self
            .all_monitors()
            .any(|monitor| matches!(&monitor.check, Check::Exec(exec) if expects_expansion(exec)))
        {
            misfits.insert((
                "lvsd does not expand variables such as $HOST in `command`",
                "remove the variable; lvsd adds the realserver's address as the last argument",
            ));
        }
        if !self.ids.is_empty() && self.all_monitors().any(demands_primary) {
            if self.policy.on_failure == OnFailure::Quiesce {
                misfits.insert((
                    "a former primary is only quiesced, so writers stay connected to it although it is \
                     now a replica",
                    "write on_failure = \"remove\"",
                ));
            }
            if !matches!(self.policy.min_serving, MinServing::Count(0) | MinServing::Percent(0)) {
                misfits.insert(("`min_serving` can send writers to a replica", "remove it"));
            }
        }
        self.loopback_warning()
            .into_iter()
            .chain(misfits.into_iter().map(|(what, help)| self.warning(what, help)))
            .chain(self.transport_warnings())
    }

    fn loopback_warning(&self) -> Option<Diagnostic> {
        if self.ids.is_empty() {
            return None;
        }
        let mut by_nat = self
            .realservers
            .iter()
            .filter(|realserver| realserver.destination.forward == Forward::Masquerade);
        let endpoint = by_nat.find(|realserver| realserver.endpoint.address().is_loopback())?.endpoint;
        let what = format!(
            "NAT cannot forward to the loopback address {endpoint}, so checks pass but clients get no \
             answer"
        );
        Some(self.warning(what, "write the director's own address, and let the server listen there"))
    }

    /// Warns about each type of monitor that uses a transport protocol which the service does not have.
    fn transport_warnings(&self) -> impl Iterator<Item = Diagnostic> {
        let protocols = &self.ports.protocols;
        let mut misfits = BTreeMap::new();
        for monitor in self.all_monitors().filter(|monitor| !has_own_target(monitor)) {
            // The protocols behind an operator's firewall mark are unknown.
            if let Some(transport) = transport(&monitor.check)
                && !protocols.is_empty()
                && !protocols.contains(&transport)
            {
                misfits.insert(monitor.check.name(), transport);
            }
        }
        misfits.into_iter().map(move |(kind, transport)| {
            let names: Vec<_> = protocols.iter().map(|protocol| protocol.name().to_uppercase()).collect();
            let action = if transport == Protocol::Udp { "sends UDP" } else { "connects by TCP" };
            let what = format!("the service uses {}, but its monitor {kind:?} {action}", names.join(" and "));
            let types = match protocols.as_slice() {
                [Protocol::Tcp, ..] => "\"tcp\"",
                [Protocol::Sctp] => "\"ping\" or a program",
                _ => "\"udp\", \"dns\" or \"ping\"",
            };
            let help = format!("add \"{transport}\" to `protocol` of the service, or check with {types}; if this is intended, give the monitor a `port`");
            self.warning(what, help)
        })
    }
}

/// A monitor with its own port or address shows that the operator has chosen the target.
const fn has_own_target(monitor: &Monitor) -> bool {
    monitor.port.is_some() || monitor.address.is_some()
}

const fn transport(check: &Check) -> Option<Protocol> {
    match check {
        Check::Ping | Check::Exec(_) | Check::Process(_) | Check::Systemd(_) | Check::Link(_) => None,
        _ if check.uses_udp() => Some(Protocol::Udp),
        _ => Some(Protocol::Tcp),
    }
}

/// The problem and the remedy if a monitor speaks the wrong protocol to a realserver's `port`.
fn misfit(monitor: &Monitor, port: u16) -> Option<(&'static str, &'static str)> {
    if has_own_target(monitor) {
        return None;
    }
    match (monitor.check.name(), port) {
        ("http", 443) => Some((
            "the monitor sends plain HTTP to port 443, which usually expects TLS",
            "did you mean \"https\"? If not, add port = 443 to the monitor",
        )),
        ("https" | "tls", 80) => Some((
            "the monitor uses TLS at port 80, which usually expects plain HTTP",
            "did you mean \"http\"? If not, add port = 80 to the monitor",
        )),
        _ => None,
    }
}

fn demands_primary(monitor: &Monitor) -> bool {
    matches!(&monitor.check, Check::Mysql(login) | Check::Postgresql(login) | Check::Redis(login)
        if login.role == Some(DatabaseRole::Primary))
}

/// Whether an argument has a variable, although no interpreter gets it.
fn expects_expansion(exec: &Exec) -> bool {
    static VARIABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(^|[=/@: ])\$\{?[A-Za-z_]{2}").expect("a valid pattern"));
    let Some(index) = exec.arguments.iter().position(|argument| VARIABLE.is_match(argument)) else {
        return false;
    };
    let before = exec.arguments.iter().take(index).map(String::as_str).chain(exec.program.to_str());
    !before.filter_map(|path| path.rsplit('/').next()).any(|name| INTERPRETERS.contains(&name))
}
