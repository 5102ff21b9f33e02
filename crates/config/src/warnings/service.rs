//! Warnings about services that are valid, but cannot work as intended.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use healthcheck::{Check, DatabaseRole, Exec, MinServing, Monitor, OnFailure};
use ipvs::{Forward, Protocol};
use regex::Regex;

use crate::{Diagnostic, VirtualService};

/// Programs that expand the variables in their arguments.
const INTERPRETERS: [&str; 9] = ["sh", "bash", "dash", "ksh", "zsh", "ssh", "awk", "perl", "php"];

impl VirtualService {
    pub(crate) fn mistakes(&self) -> impl Iterator<Item = Diagnostic> {
        let mut misfits = BTreeSet::new();
        for realserver in &self.realservers {
            let monitors = realserver.monitors.as_ref().unwrap_or(&self.monitors);
            let port = Some(realserver.endpoint.port())
                .filter(|port| *port != 0)
                .unwrap_or_else(|| self.ports.first());
            let tests_udp = monitors.iter().any(|monitor| monitor.check.uses_udp());
            misfits.extend(monitors.iter().filter_map(|monitor| self.misfit(monitor, port, tests_udp)));
        }
        if self.all_monitors().any(|it| matches!(&it.check, Check::Exec(exec) if expects_expansion(exec))) {
            misfits.insert((
                "nothing expands variables such as $HOST in `command`",
                "take it out: lvsd adds the realserver's address as the last argument",
            ));
        }
        if !self.ids.is_empty() && self.all_monitors().any(demands_primary) {
            if self.policy.on_failure == OnFailure::Quiesce {
                misfits.insert((
                    "a former primary is quiesced, so its writers stay connected to a replica",
                    "write on_failure = \"remove\"",
                ));
            }
            if !matches!(self.policy.min_serving, MinServing::Count(0) | MinServing::Percent(0)) {
                misfits.insert(("`min_serving` can send writers to a replica", "take it out"));
            }
        }
        self.loopback_warning()
            .into_iter()
            .chain(misfits.into_iter().map(|(what, help)| self.warning(what, help)))
    }

    fn loopback_warning(&self) -> Option<Diagnostic> {
        let mut by_nat = self.realservers.iter().filter(|it| it.destination.forward == Forward::Masquerade);
        let endpoint =
            by_nat.find(|it| !self.ids.is_empty() && it.endpoint.address().is_loopback())?.endpoint;
        let what = format!(
            "NAT cannot forward to the loopback address {endpoint}: checks pass, but clients get no answer"
        );
        Some(self.warning(what, "write the director's own address, and let the server listen there"))
    }

    /// The problem and the remedy if a monitor speaks the wrong protocol to a realserver's `port`.
    fn misfit(&self, monitor: &Monitor, port: u16, tests_udp: bool) -> Option<(&'static str, &'static str)> {
        // A monitor with its own port or address shows that the operator has chosen the target.
        if monitor.port.is_some() || monitor.address.is_some() {
            return None;
        }
        match (monitor.check.name(), port, self.ports.protocols.as_slice()) {
            ("http", 443, _) => Some((
                "the monitor sends plain HTTP to port 443, which usually expects TLS",
                "did you mean \"https\"? If not, add port = 443 to the monitor",
            )),
            ("https" | "tls", 80, _) => Some((
                "the monitor uses TLS at port 80, which usually expects plain HTTP",
                "did you mean \"http\"? If not, add port = 80 to the monitor",
            )),
            ("udp", _, [Protocol::Tcp]) => Some((
                "the service uses TCP, but its monitor sends UDP",
                "use \"tcp\", add protocol = \"udp\" to the service, or give the monitor a `port`",
            )),
            (_, _, [Protocol::Udp])
                if !tests_udp && !matches!(monitor.check, Check::Ping | Check::Exec(_)) =>
            {
                Some((
                    "the service uses UDP, but its monitor connects by TCP",
                    "use \"udp\", \"dns\" or \"ping\"; if the realservers also listen on TCP, give the monitor a `port`",
                ))
            }
            _ => None,
        }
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
    let Some(index) = exec.arguments.iter().position(|it| VARIABLE.is_match(it)) else { return false };
    let before = exec.arguments.iter().take(index).map(String::as_str).chain(exec.program.to_str());
    !before.filter_map(|path| path.rsplit('/').next()).any(|name| INTERPRETERS.contains(&name))
}
