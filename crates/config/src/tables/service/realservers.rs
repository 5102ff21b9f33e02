//! The realservers of a service, their monitors, and the fallback.

use std::cell::LazyCell;
use std::iter;
use std::sync::Arc;

use healthcheck::{Check, Exec, Hosts, Monitor, Via};
use ipvs::{Destination, Endpoint, Family, Forward, ServiceId};

use super::forwarding::{Forwarding, Method, forward};
use super::pool::{RealserverList, RealserverSpec};
use crate::reading::name::Name;
use crate::reading::section::{At, Section, Unique, collect_all};
use crate::reading::value;
use crate::report::{Problems, Reported};
use crate::tables::monitor::{MonitorContext, MonitorSpec, warn_of_unfinished_logins};

/// A realserver of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Realserver {
    /// The realserver's name, unique within its service.
    pub name: Name,
    /// The realserver's address and port, unique within its service. The port is 0 if the service takes every port.
    pub endpoint: Endpoint,
    pub destination: Destination,
    /// A realserver with a priority above 0 is a backup for the realservers with lower values.
    pub priority: u16,
    /// The realserver's own monitors, which replace the service's monitors.
    pub monitors: Option<Vec<Arc<Monitor>>>,
}

impl Realserver {
    /// Whether this realserver can receive the packets of the IPVS service `id`.
    #[must_use]
    pub fn serves(&self, id: ServiceId) -> bool {
        can_serve(self.endpoint, self.destination, id)
    }
}

/// The server that is used while no realserver is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fallback {
    pub endpoint: Endpoint,
    pub destination: Destination,
}

impl Fallback {
    /// Whether the fallback server can receive the packets of the IPVS service `id`.
    #[must_use]
    pub fn serves(&self, id: ServiceId) -> bool {
        can_serve(self.endpoint, self.destination, id)
    }

    /// Warns if the fallback server does not get the packets of the IPVS service `id`, or gets them at another address.
    pub(crate) fn warning(&self, id: ServiceId) -> Option<String> {
        let endpoint = self.endpoint;
        if !self.serves(id) {
            return Some(format!("the fallback {endpoint} cannot serve {id}"));
        }
        let is_misplaced =
            self.destination.forward == Forward::Local && endpoint.port() != port_of(id).unwrap_or(0);
        is_misplaced.then(|| {
            format!(
                "the kernel delivers packets to this machine unchanged, so the fallback must listen at \
                 {id}, not at {endpoint}"
            )
        })
    }
}

/// Whether a server can receive the packets of the IPVS service `id`. Only tunnelling can forward between IPv4 and IPv6.
fn can_serve(endpoint: Endpoint, destination: Destination, id: ServiceId) -> bool {
    matches!(destination.forward, Forward::Tunnel(_)) || endpoint.family() == id.family()
}

/// Returns the port of a service. A firewall mark has none.
fn port_of(id: ServiceId) -> Option<u16> {
    id.endpoint().map(Endpoint::port)
}

/// The settings of a virtual service that are needed to validate its realservers.
pub(crate) struct ServiceContext<'a> {
    pub(crate) section: &'a Section<'a>,
    /// How error messages refer to the service.
    pub(crate) label: String,
    /// Each address of the service with its first port, or its `fwmark`.
    pub(crate) ids: &'a [ServiceId],
    pub(crate) keeps_ports: bool,
    pub(crate) forwarding: Forwarding,
    pub(crate) monitors: &'a MonitorContext,
}

impl ServiceContext<'_> {
    fn problems(&self) -> &Problems {
        self.section.problems
    }

    pub(crate) fn realservers(&self, list: &RealserverList) -> Result<Vec<Realserver>, Reported> {
        // The error is reported once, when the first realserver lacks a method.
        let missing_method = LazyCell::new(|| self.missing_method());
        let mut endpoints = Unique::with_capacity(list.valid.len());
        let mut realservers = Vec::with_capacity(list.valid.len());
        let mut complete = list.complete;
        for spec in &list.valid {
            let method = spec.forwarding.method.or(self.forwarding.method).ok_or_else(|| *missing_method);
            // A host name can resolve to both IPv4 and IPv6 addresses. Skip addresses that the service cannot use instead of failing.
            if spec.is_discovered
                && method.is_ok_and(|method| !self.accepts(Family::from(spec.address), method))
            {
                continue;
            }
            match method.and_then(|method| self.realserver(spec, method, &mut endpoints)) {
                Ok(realserver) => realservers.push(realserver),
                Err(reported) => complete = Err(reported),
            }
        }
        complete?;
        if !list.is_discovered {
            self.check_every_id_is_served(&realservers)?;
        }
        Ok(realservers)
    }

    fn missing_method(&self) -> Reported {
        let what = format!("{} has no forwarding method", self.label);
        self.problems().add(self.section.span, what, "add forward = \"nat\", \"dr\" or \"tun\"")
    }

    fn check_every_id_is_served(&self, realservers: &[Realserver]) -> Result<(), Reported> {
        let is_served = |id| realservers.iter().any(|realserver| realserver.serves(id));
        let Some(id) = self.ids.iter().find(|&&id| !is_served(id)) else {
            return Ok(());
        };
        let what = format!("{} has no realserver for {id}", self.label);
        let family = if id.family() == Family::V4 { "IPv4" } else { "IPv6" };
        let help = format!("add an {family} realserver, or use `address` instead of `vip`");
        Err(self.problems().add(self.section.span, what, help))
    }

    fn realserver(
        &self,
        spec: &RealserverSpec,
        method: Method,
        endpoints: &mut Unique<Endpoint>,
    ) -> Result<Realserver, Reported> {
        if let Some(tunnel) = spec.forwarding.tunnel
            && method != Method::Tun
        {
            let what = format!("{} forwards to this realserver by {method}, not by tunnel", self.label);
            let help = "remove `tunnel`, or add forward = \"tun\"";
            return Err(self.problems().add(tunnel.span, what, help));
        }
        let tunnel = spec.forwarding.tunnel.or(self.forwarding.tunnel);

        self.check_family(spec, method)?;
        let port = self.port(spec, method)?;
        let endpoint = Endpoint::new(spec.address, port)
            .map_err(|invalid| self.problems().add(spec.span, invalid.to_string(), "use the IPv4 address"))?;
        endpoints.claim(endpoint, spec.span).map_err(|earlier| {
            let what = spec.located(format!("{} has the realserver {endpoint} twice", self.label));
            self.problems().add_collision(spec.span, earlier, what, "remove one")
        })?;

        let monitors = spec.monitors.as_ref().map(|monitors| self.monitors(monitors, &iter::once(endpoint)));
        Ok(Realserver {
            name: spec.name.clone(),
            endpoint,
            destination: Destination {
                forward: forward(method, tunnel),
                weight: spec.weight,
                thresholds: spec.thresholds,
            },
            priority: spec.priority,
            monitors: monitors.transpose()?,
        })
    }

    fn accepts(&self, family: Family, method: Method) -> bool {
        method == Method::Tun || self.ids.is_empty() || self.ids.iter().any(|id| id.family() == family)
    }

    fn check_family(&self, spec: &RealserverSpec, method: Method) -> Result<(), Reported> {
        let family = Family::from(spec.address);
        if self.accepts(family, method) {
            return Ok(());
        }
        let (server_family, service_family) = match family {
            Family::V4 => ("ipv4", "IPv6"),
            Family::V6 => ("ipv6", "IPv4"),
        };
        let what = format!(
            "{} is {service_family} only, and {method} cannot reach another address family ({})",
            self.label, spec.address
        );
        let help = if self.ids.iter().any(|id| matches!(id, ServiceId::Mark { .. })) {
            format!("add family = \"{server_family}\" to the service, or use an {service_family} address")
        } else {
            format!("use an {service_family} address, or forward = \"tun\"")
        };
        Err(self.problems().add(spec.span, what, help))
    }

    fn port(&self, spec: &RealserverSpec, method: Method) -> Result<u16, Reported> {
        // `None` for a firewall mark, and for a service without address.
        let service_port = self.ids.first().and_then(|&id| port_of(id));
        let default_port = service_port.unwrap_or(0);
        let Some(At { value: port, span }) = spec.port else {
            return Ok(default_port);
        };

        let service = &self.label;
        let refuse = |what: String, help| {
            let what = if spec.has_listed_port() { spec.located(what) } else { what };
            Err(self.problems().add(span, what, help))
        };
        if self.keeps_ports {
            let what = format!("{service} has several ports or protocols, so IPVS cannot translate the port");
            return refuse(what, "remove the port; to translate ports, write a [[service]] for each");
        }
        if port == default_port {
            return Ok(port);
        }
        if service_port == Some(0) {
            return refuse(
                format!("{service} matches every port, so IPVS cannot translate the port"),
                "remove the port",
            );
        }

        match method {
            Method::Nat if port == 0 => {
                let what = "a realserver cannot have port 0".to_owned();
                refuse(what, "name the port, or omit it to use the service's port")
            }
            Method::Nat | Method::Local => Ok(port),
            Method::Dr | Method::Tun => {
                let mismatch = match service_port {
                    Some(service_port) => {
                        format!("{service} has port {service_port} and this realserver has {port}")
                    }
                    None => format!("{service} matches all ports of its firewall mark"),
                };
                let what = format!("{method} does not translate ports, but {mismatch}");
                refuse(what, "remove the port, or use forward = \"nat\"")
            }
        }
    }

    /// Checks that the fallback is not one of `realservers`.
    pub(crate) fn fallback(
        &self,
        spec: &RealserverSpec,
        realservers: &[Realserver],
    ) -> Result<Fallback, Reported> {
        let local = spec.address.is_loopback().then_some(Method::Local);
        let method = spec.forwarding.method.or(local).or(self.forwarding.method);
        let method = method.ok_or_else(|| self.missing_method())?;
        let Realserver { endpoint, destination, .. } = self.realserver(spec, method, &mut Unique::new())?;
        if realservers.iter().any(|realserver| realserver.endpoint == endpoint) {
            let what = format!("{endpoint} is already a realserver of {}", self.label);
            return Err(self.problems().add(spec.span, what, "use another one, or remove it"));
        }
        Ok(Fallback { endpoint, destination })
    }

    /// Checks that each monitor can check all `realservers`.
    pub(crate) fn monitors(
        &self,
        specs: &[MonitorSpec],
        realservers: &(impl Iterator<Item = Endpoint> + Clone),
    ) -> Result<Vec<Arc<Monitor>>, Reported> {
        collect_all(specs.iter().map(|spec| self.monitor(spec, realservers.clone())))
    }

    fn monitor(
        &self,
        spec: &MonitorSpec,
        mut realservers: impl Iterator<Item = Endpoint> + Clone,
    ) -> Result<Arc<Monitor>, Reported> {
        let label = &self.label;
        let monitor = &spec.monitor;
        if monitor.check.is_local() {
            let what =
                format!("a monitor of type {:?} checks the director, not a realserver", monitor.check.name());
            let help =
                "move it to `monitor` of a [[vip]] or of [cluster], and use a type such as \"tcp\" here";
            return Err(self.problems().add(spec.span, what, help));
        }
        warn_of_unfinished_logins(
            self.problems(),
            spec.span,
            monitor,
            realservers.clone().map(Endpoint::port),
        );
        if monitor.origin.via == Some(Via::Vip) {
            self.check_path(spec)?;
            return Ok(self.monitors.share(monitor));
        }

        for &At { value: address, span } in &spec.addresses {
            let other = realservers.clone().find(|other| other.address().is_ipv4() != address.is_ipv4());
            if let Some(other) = other {
                let other = other.address();
                let what = format!("{address} has another address family than {label}'s realserver {other}");
                let help = "give realservers of each family a monitor of their own";
                return Err(self.problems().add(span, what, help));
            }
        }
        let needs_port = monitor.port.is_none() && !matches!(monitor.check, Check::Ping | Check::Exec(_));
        if needs_port && realservers.any(|realserver| realserver.port() == 0) {
            let kind = monitor.check.name();
            let what = format!("a monitor of type {kind:?} needs a port, and {label} does not have one");
            let help = format!("write monitor = {{ type = \"{kind}\", port = 80 }}");
            return Err(self.problems().add(spec.span, what, help));
        }

        let Check::Exec(exec) = &monitor.check else {
            return Ok(self.monitors.share(monitor));
        };
        let exec = self.complete_exec(exec.clone(), monitor, realservers);
        Ok(self.monitors.share(&Monitor { check: Check::Exec(exec), ..monitor.clone() }))
    }

    /// Gives the program of `monitor` the hosts for `append_host = "all"`, and mon's variables.
    fn complete_exec(
        &self,
        mut exec: Exec,
        monitor: &Monitor,
        realservers: impl Iterator<Item = Endpoint>,
    ) -> Exec {
        if let Hosts::All(hosts) = &mut exec.hosts {
            *hosts = match monitor.address {
                Some(address) => [address].into(),
                None => realservers.map(Endpoint::address).collect(),
            };
        }

        let service = self.section.raw_text("name").unwrap_or_default();
        let group = self.section.raw_text("pool").unwrap_or(service);
        let variables = [("MON_GROUP", group), ("MON_SERVICE", service)];
        // The configured `environment` comes last, so that it overrides mon's variables.
        exec.environment.splice(0..0, variables.map(|(name, value)| (name.to_owned(), value.into())));
        exec
    }

    /// Checks that a monitor through the VIP has an address and a port to connect to.
    fn check_path(&self, spec: &MonitorSpec) -> Result<(), Reported> {
        let label = &self.label;
        let Monitor { address, port, origin, .. } = &spec.monitor;
        let refuse = |what: String, help| Err(self.problems().add(spec.span, what, help));

        let Some(&id) = self.ids.first() else {
            return refuse(format!("{label} has no address that a check could use"), "remove `via`");
        };
        let is_mark = id.endpoint().is_none();
        if is_mark && (address.is_none() || port.is_none()) {
            let help = "add the `address` and the `port` that clients connect to";
            return refuse(format!("{label} has only a firewall mark"), help);
        }
        for &monitor_address in address.iter().chain(&origin.address) {
            if !self.ids.iter().any(|id| id.family() == Family::from(monitor_address)) {
                let what = format!("{monitor_address} has another address family than {label}");
                return refuse(what, "use an address of the other family");
            }
        }
        if !is_mark && address.is_some() {
            let what = format!("a check through the VIP uses each address of {label}");
            return refuse(what, "remove `address`, or `via`");
        }
        if port_of(id) == Some(0) && port.is_none() {
            return refuse(
                format!("{label} matches every port, so the check does not know which one to use"),
                "add the `port` that the check connects to",
            );
        }
        Ok(())
    }

    /// Reads `source_nat`, which requires NAT forwarding: with direct routing or tunnels, replies bypass the director.
    pub(crate) fn source_nat(
        &self,
        realservers: &[Realserver],
        fallback: Option<Fallback>,
    ) -> Result<bool, Reported> {
        let Some(at) = self.section.optional_at("source_nat", value::boolean)?.filter(|at| at.value) else {
            return Ok(false);
        };
        let is_direct =
            |destination: &Destination| matches!(destination.forward, Forward::Route | Forward::Tunnel(_));
        match destinations(realservers, fallback).find(|(_, destination)| is_direct(destination)) {
            None => Ok(true),
            Some((endpoint, _)) => {
                let what =
                    format!("`source_nat` works only with NAT, but {endpoint} has another forwarding method");
                let help = "use forward = \"nat\", or remove `source_nat`";
                Err(self.problems().add(at.span, what, help))
            }
        }
    }

    /// Refuses NAT on a routed VIP.
    pub(crate) fn check_answers_bypass_directors(
        &self,
        realservers: &[Realserver],
        fallback: Option<Fallback>,
    ) -> Result<(), Reported> {
        let Some(endpoint) = by_nat(realservers, fallback) else { return Ok(()) };
        let what = format!(
            "{} is on a routed VIP, so {endpoint} cannot use NAT; its answers would pass one director, \
             while the client's packets can pass any",
            self.label
        );
        let span = self.section.key_or_table_span("forward");
        Err(self.problems().add(span, what, "use forward = \"dr\" or \"tun\", or a VIP that is not routed"))
    }
}

/// The first server that is reached by NAT.
pub(crate) fn by_nat(realservers: &[Realserver], fallback: Option<Fallback>) -> Option<Endpoint> {
    let mut all = destinations(realservers, fallback);
    all.find(|(_, destination)| destination.forward == Forward::Masquerade).map(|(endpoint, _)| endpoint)
}

pub(crate) fn destinations(
    realservers: &[Realserver],
    fallback: Option<Fallback>,
) -> impl Iterator<Item = (Endpoint, Destination)> {
    let realservers = realservers.iter().map(|realserver| (realserver.endpoint, realserver.destination));
    realservers.chain(fallback.map(|fallback| (fallback.endpoint, fallback.destination)))
}
