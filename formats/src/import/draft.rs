//! An imported configuration in the terms of lvsd, and how it becomes `lvsd.toml`.

mod vip_services;

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::net::IpAddr;
use std::path::Path;

use config::{Name, check_program};
use ipnet::IpNet;
use ipvs::{Destination, Endpoint, Family, Forward, Protocol, ServiceId, Thresholds, Weight};

use super::monitor::Monitor;
use super::source::{Location, Note, Source};
use crate::document::ipvs_keys::{forwarding, scheduling};
use crate::document::{Comment, Keys, Section, Value};

/// What the readers of all formats produce.
#[derive(Clone, Debug, Default)]
pub(super) struct Draft {
    /// Lines at the beginning of the file.
    pub(super) comments: Vec<String>,
    /// The nodes of the cluster; fewer than two mean that there is none.
    pub(super) nodes: Vec<Node>,
    pub(super) ping_hosts: Vec<IpAddr>,
    /// The keys of `[cluster]` besides `nodes` and `ping`.
    pub(super) cluster: Keys,
    pub(super) cluster_comments: Vec<String>,
    pub(super) vips: Vec<Vip>,
    pub(super) services: Vec<Service>,
    /// Other tables, which are written at the end.
    pub(super) sections: Vec<Section>,
    pub(super) notes: Vec<Note>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) name: String,
    pub(super) links: Vec<IpAddr>,
    pub(super) is_witness: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Vip {
    pub(super) name: String,
    pub(super) comments: Vec<String>,
    pub(super) addresses: Vec<IpNet>,
    pub(super) interface: String,
    /// The keys besides name, addresses and interface.
    pub(super) keys: Keys,
}

#[derive(Clone, Debug)]
pub(super) struct Service {
    /// The name in the source; otherwise it is derived from the port.
    pub(super) name: Option<String>,
    pub(super) comments: Vec<String>,
    /// `None` if realservers are only checked.
    pub(super) id: Option<ServiceId>,
    pub(super) settings: ipvs::Service,
    pub(super) realservers: Vec<Realserver>,
    /// Services with the same pool have the same realservers.
    pub(super) pool: Option<String>,
    pub(super) fallback: Option<(Endpoint, Forward)>,
    /// Whether failed realservers get the weight 0.
    pub(super) quiesces: bool,
    /// Other keys.
    pub(super) keys: Keys,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Realserver {
    pub(super) name: Option<String>,
    pub(super) endpoint: Endpoint,
    pub(super) destination: Destination,
    /// None means that there are no checks.
    pub(super) monitors: Vec<Monitor>,
}

impl Service {
    pub(super) fn new(id: Option<ServiceId>, settings: ipvs::Service) -> Self {
        Self {
            name: None,
            comments: Vec::new(),
            id,
            settings,
            realservers: Vec::new(),
            pool: None,
            fallback: None,
            quiesces: false,
            keys: Keys::default(),
        }
    }

    /// The port to which packets of a realserver or fallback go. Only NAT translates ports.
    pub(super) fn destination_port(&self, forward: Forward, port: Option<u16>) -> u16 {
        let own = self.port();
        let takes_all_ports = matches!(self.id, Some(ServiceId::Address { .. })) && own == 0;
        if takes_all_ports || forward != Forward::Masquerade { own } else { port.unwrap_or(own) }
    }

    pub(super) fn port(&self) -> u16 {
        match self.id {
            Some(ServiceId::Address { endpoint, .. }) => endpoint.port(),
            Some(ServiceId::Mark { .. }) | None => 0,
        }
    }

    /// The address and the protocol in names: `tcp-8080`, or `http` for well-known ports.
    pub(super) fn derived_name(&self) -> String {
        match self.id {
            None => "checks".to_owned(),
            Some(ServiceId::Mark { mark, .. }) => format!("fwmark-{mark}"),
            Some(ServiceId::Address { protocol, endpoint }) => {
                let known = PORT_NAMES.iter().find(|(port, _)| *port == endpoint.port());
                known
                    .map_or_else(|| format!("{protocol}-{}", endpoint.port()), |(_, name)| (*name).to_owned())
            }
        }
    }

    fn address_name(&self) -> String {
        match self.id {
            Some(ServiceId::Mark { family: Family::V6, .. }) => "ipv6".to_owned(),
            Some(ServiceId::Mark { .. }) | None => "ipv4".to_owned(),
            Some(ServiceId::Address { endpoint, .. }) => endpoint.address().to_string(),
        }
    }
}

/// Names of services that are often balanced. Those of `/etc/services` would depend on this machine.
const PORT_NAMES: [(u16, &str); 17] = [
    (0, "all-ports"),
    (21, "ftp"),
    (22, "ssh"),
    (25, "smtp"),
    (53, "dns"),
    (80, "http"),
    (110, "pop3"),
    (143, "imap"),
    (389, "ldap"),
    (443, "https"),
    (636, "ldaps"),
    (993, "imaps"),
    (995, "pop3s"),
    (1812, "radius"),
    (3306, "mysql"),
    (5060, "sip"),
    (5432, "postgresql"),
];

/// Makes a valid name that is not in `used`, and adds it.
fn unique_name(wanted: &str, used: &mut HashSet<String>) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    // A number at the end must fit as well.
    let plain: String =
        wanted.chars().map(|it| if is_plain(it) { it } else { '-' }).take(Name::MAX_LENGTH - 6).collect();
    let base = if plain.is_empty() { "unnamed" } else { &plain };
    let numbered = (2..).map(|number| format!("{base}-{number}"));
    let name = std::iter::once(base.to_owned()).chain(numbered).find(|name| !used.contains(name));
    let name = name.unwrap_or_default();
    used.insert(name.clone());
    name
}

impl Draft {
    pub(super) fn note(&mut self, at: &Location, setting: impl Into<String>, advice: impl Into<String>) {
        self.notes.push(Note { at: at.clone(), setting: setting.into(), advice: advice.into() });
    }

    /// Notes the alternative to a setting if the list has it. Returns whether it does.
    pub(super) fn note_unsupported(
        &mut self,
        unsupported: &[(&str, &str)],
        at: &Location,
        name: &str,
        setting: impl Into<String>,
    ) -> bool {
        let found = unsupported.iter().find(|(known, _)| *known == name);
        if let Some((_, advice)) = found {
            self.note(at, setting, *advice);
        }
        found.is_some()
    }

    /// Adds a service, unless there is one with the same address.
    pub(super) fn add_service(&mut self, at: &Location, mut service: Service) {
        let is_realserver = |(endpoint, _): &(Endpoint, Forward)| {
            service.realservers.iter().any(|it| it.endpoint == *endpoint)
        };
        if let Some((fallback, _)) = service.fallback.take_if(|fallback| is_realserver(fallback)) {
            let advice =
                "a fallback cannot be a realserver; `min_serving = 1` keeps a failed realserver in service";
            self.note(at, format!("fallback {fallback}"), advice);
        }
        let name = service.id.map_or_else(String::new, |id| id.to_string());
        if service.realservers.is_empty() {
            self.note(at, name, "it has no realserver, and is left out");
        } else if service.id.is_some() && self.services.iter().any(|other| other.id == service.id) {
            self.note(at, name, "this service is there a second time, and is left out");
        } else {
            self.services.push(service);
        }
    }

    /// A monitor that runs a program. `lvsd check` refuses programs that this machine cannot run, so there is a simpler monitor instead.
    pub(super) fn exec_monitor(&mut self, at: &Location, command: &[&str], port: u16) -> Monitor {
        let program = command.first().copied().unwrap_or_default();
        match check_program(Path::new(program), None) {
            Ok(()) => Monitor::new("exec").with("command", command.iter().copied().collect::<Value>()),
            Err(reason) => {
                let simple = Monitor::new(if port == 0 { "ping" } else { "tcp" });
                let advice = format!(
                    "{reason}; the monitor is {:?} until you write {{ type = \"exec\", command = {} }}",
                    simple.kind(),
                    command.iter().copied().collect::<Value>()
                );
                self.note(at, program, advice);
                simple
            }
        }
    }

    /// A program as `run`, `args` and `user`. If this machine cannot run it, notes how to add it later as `key`.
    pub(super) fn program(
        &mut self,
        at: &Location,
        key: &str,
        command: &[&str],
        user: &str,
    ) -> Option<Value> {
        let (program, arguments) = command.split_first()?;
        let mut keys = Keys::default();
        keys.set("run", *program);
        if !arguments.is_empty() {
            keys.set("args", arguments.iter().copied().collect::<Value>());
        }
        keys.set("user", user);
        match check_program(Path::new(program), Some(user)) {
            Ok(()) => Some(Value::Table(keys)),
            Err(reason) => {
                let advice = format!("{reason}; later, add {key} = {}", Value::Table(keys));
                self.note(at, command.join(" "), advice);
                None
            }
        }
    }

    /// Checks what is common to all formats.
    pub(super) fn finish(&mut self, first: &Source) {
        let voters = self.nodes.len();
        if voters == 2 && self.ping_hosts.is_empty() {
            let advice = "if one of them fails, the other one has no majority and releases its VIPs: add --witness \
                          NAME=ADDRESS, or --ping ADDRESS of the router";
            self.note(&first.at(0), "two nodes", advice);
        }
        if voters > 1 {
            let keys = "The file `authkeys` next to this one has the keys that sign heartbeats. All nodes need the same.";
            self.cluster_comments.push(keys.to_owned());
        }
        let is_used = |address: &IpAddr| {
            self.nodes.iter().any(|node| node.links.contains(address))
                || self.vips.iter().flat_map(|vip| &vip.addresses).any(|vip| vip.addr() == *address)
        };
        let (used, free): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.ping_hosts).into_iter().partition(is_used);
        self.ping_hosts = free;
        for address in used {
            self.note(
                &first.at(0),
                format!("ping {address}"),
                "it belongs to the cluster itself: choose the router",
            );
        }
    }

    /// Writes the file.
    pub(super) fn render(mut self, title: &str) -> String {
        self.nodes.sort_by_key(|node| node.is_witness);
        self.name_services();
        self.split_pools();
        let vips = vip_services::merge(&mut self.services, &self.vips);
        let mut sections = Vec::new();
        sections.extend(self.cluster_section());
        sections.extend(self.vips.iter().map(vip_section));
        let mut pools: Vec<&str> = Vec::new();
        for service in &self.services {
            if let Some(pool) = service.pool.as_deref().filter(|pool| !pools.contains(pool)) {
                pools.push(pool);
                sections.push(self.pool_section(pool));
            }
        }
        sections.extend(
            self.services
                .iter()
                .map(|service| Self::service_section(service, service.id.and_then(|id| vips.get(&id)))),
        );
        sections.append(&mut self.sections);
        let mut text = String::new();
        for comment in std::iter::once(title).chain(self.comments.iter().map(String::as_str)) {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{}", Comment(comment));
        }
        for section in sections {
            let _ = write!(text, "\n{section}");
        }
        text
    }

    /// Gives each service a unique name. Services with the same port are named after their addresses.
    fn name_services(&mut self) {
        let mut used = HashSet::new();
        let mut derived: HashMap<String, usize> = HashMap::new();
        for service in &mut self.services {
            match &service.name {
                Some(name) => service.name = Some(unique_name(name, &mut used)),
                None => *derived.entry(service.derived_name()).or_default() += 1,
            }
        }
        for service in self.services.iter_mut().filter(|service| service.name.is_none()) {
            let name = service.derived_name();
            let is_unique = derived.get(&name) == Some(&1);
            let name = if is_unique { name } else { format!("{name}-{}", service.address_name()) };
            service.name = Some(unique_name(&name, &mut used));
        }
    }

    /// Takes services out of their pools whose realservers differ, for example because a firewall mark has no port.
    fn split_pools(&mut self) {
        let mut firsts: HashMap<String, Vec<Realserver>> = HashMap::new();
        for service in &mut self.services {
            let Some(pool) = &service.pool else { continue };
            let first = firsts.entry(pool.clone()).or_insert_with(|| service.realservers.clone());
            let is_same = |(a, b): (&Realserver, &Realserver)| {
                (&a.name, a.endpoint, a.destination) == (&b.name, b.endpoint, b.destination)
            };
            let is_uniform = |all: &[Realserver]| {
                all.windows(2).all(|pair| matches!(pair, [a, b] if a.monitors == b.monitors))
            };
            let is_shared =
                *first == service.realservers || is_uniform(first) && is_uniform(&service.realservers);
            if !is_shared
                || first.len() != service.realservers.len()
                || !first.iter().zip(&service.realservers).all(is_same)
            {
                service.pool = None;
            }
        }
    }

    fn cluster_section(&self) -> Option<Section> {
        if self.nodes.len() < 2 {
            return None;
        }
        let mut section = Section::new("[cluster]", &self.cluster_comments);
        section.keys.set("name", "lvs");
        let nodes = self.nodes.iter().map(|node| {
            let mut keys = Keys::default();
            keys.set("name", node.name.as_str());
            keys.set("links", node.links.iter().map(ToString::to_string).collect::<Value>());
            keys.set_if_some("role", node.is_witness.then_some("witness"));
            Value::Table(keys)
        });
        section.keys.set("nodes", nodes.collect::<Value>());
        section.keys.extend(&self.cluster);
        if !self.ping_hosts.is_empty() {
            let mut ping = Keys::default();
            ping.set("hosts", self.ping_hosts.iter().map(ToString::to_string).collect::<Value>());
            section.keys.set("ping", Value::Table(ping));
            if self.nodes.len() == 2 {
                section.keys.set("tie_break", "ping");
            }
        }
        Some(section)
    }

    fn pool_section(&self, pool: &str) -> Section {
        let mut section = Section::new("[[pool]]", &[]);
        section.keys.set("name", pool);
        let services: Vec<_> =
            self.services.iter().filter(|service| service.pool.as_deref() == Some(pool)).collect();
        let realservers = services.first().map_or(&[][..], |service| &service.realservers);
        // The port can be left out if it is that of each service.
        let port = services.first().map(|service| service.port());
        let port = port.filter(|port| services.iter().all(|service| service.port() == *port));
        let common = Common::of(realservers);
        section.keys.set(
            "realservers",
            realservers.iter().map(|it| realserver(it, port, &common)).collect::<Value>(),
        );
        section
    }

    fn service_section(service: &Service, vip: Option<&String>) -> Section {
        let mut section = Section::new("[[service]]", &service.comments);
        let keys = &mut section.keys;
        keys.set("name", service.name.clone().unwrap_or_default());
        match (service.id, vip) {
            (None, _) => keys.set("address", "none"),
            (Some(ServiceId::Mark { mark, family }), _) => {
                keys.set("fwmark", mark.get());
                keys.set_if_some("family", (family == Family::V6).then_some("ipv6"));
            }
            (Some(ServiceId::Address { protocol, endpoint }), vip) => {
                match vip {
                    Some(vip) => keys.set("vip", vip.as_str()),
                    None => keys.set("address", endpoint.address().to_string()),
                }
                keys.set("port", u32::from(endpoint.port()));
                keys.set_if_some("protocol", (protocol != Protocol::Tcp).then_some(protocol.name()));
            }
        }
        let common = Common::of(&service.realservers);
        if service.id.is_some() {
            scheduling(keys, &service.settings);
            forwarding(keys, common.forward);
        }
        keys.set_if_some("on_failure", service.quiesces.then_some("quiesce"));
        if let Some((endpoint, forward)) = service.fallback {
            keys.set("fallback", fallback(endpoint, forward, service, &common));
        }
        keys.set("monitor", monitors(common.monitors));
        keys.extend(&service.keys);
        if let Some(pool) = &service.pool {
            keys.set("pool", pool.as_str())
        } else {
            let port = Some(service.port());
            let realservers = service.realservers.iter().map(|it| realserver(it, port, &common));
            keys.set("realservers", realservers.collect::<Value>());
        }
        section
    }
}

fn vip_section(vip: &Vip) -> Section {
    let mut section = Section::new("[[vip]]", &vip.comments);
    section.keys.set("name", vip.name.as_str());
    section.keys.set("addresses", vip.addresses.iter().map(ToString::to_string).collect::<Value>());
    section.keys.set("interface", vip.interface.as_str());
    section.keys.extend(&vip.keys);
    section
}

/// The settings that most realservers of a service share. The others have their own.
struct Common<'a> {
    forward: Forward,
    monitors: &'a [Monitor],
}

impl<'a> Common<'a> {
    fn of(realservers: &'a [Realserver]) -> Self {
        Self {
            forward: most_frequent(realservers.iter().map(|it| it.destination.forward))
                .unwrap_or(Forward::Masquerade),
            monitors: most_frequent(realservers.iter().map(|it| it.monitors.as_slice())).unwrap_or_default(),
        }
    }
}

/// The first one of several equally frequent values.
fn most_frequent<T: PartialEq>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut counts: Vec<(T, usize)> = Vec::new();
    for value in values {
        match counts.iter_mut().find(|(counted, _)| *counted == value) {
            Some((_, count)) => *count += 1,
            None => counts.push((value, 1)),
        }
    }
    counts.into_iter().rev().max_by_key(|(_, count)| *count).map(|(value, _)| value)
}

/// Writes a realserver. `port` is the one that can be left out.
fn realserver(realserver: &Realserver, port: Option<u16>, common: &Common<'_>) -> Value {
    let Realserver { name, endpoint, destination, monitors: own } = realserver;
    let Destination { forward, weight, thresholds } = *destination;
    let port = Some(endpoint.port()).filter(|own| Some(*own) != port && *own != 0);
    let mut keys = Keys::default();
    keys.set_if_some("name", name.as_deref());
    let mut others = Keys::default();
    others.set_unless_default("weight", weight.get(), &Weight::ONE.get());
    if forward != common.forward {
        forwarding(&mut others, forward);
    }
    others.set_unless_default("upper_threshold", thresholds.upper(), &Thresholds::NONE.upper());
    others.set_unless_default("lower_threshold", thresholds.lower(), &Thresholds::NONE.lower());
    if own.as_slice() != common.monitors {
        others.set("monitor", monitors(own));
    }
    if keys.is_empty() && others.is_empty() {
        return match port {
            Some(_) => endpoint.to_string().into(),
            None => endpoint.address().to_string().into(),
        };
    }
    keys.set("address", endpoint.address().to_string());
    keys.set_if_some("port", port.map(u32::from));
    keys.extend(&others);
    Value::Table(keys)
}

fn fallback(endpoint: Endpoint, forward: Forward, service: &Service, common: &Common<'_>) -> Value {
    let port = Some(endpoint.port()).filter(|port| *port != service.port());
    // The default for a loopback address is delivery to this machine, which `Route` is there, too.
    if forward == common.forward || endpoint.address().is_loopback() {
        return match port {
            Some(_) => endpoint.to_string().into(),
            None => endpoint.address().to_string().into(),
        };
    }
    let mut keys = Keys::default();
    keys.set("address", endpoint.address().to_string());
    keys.set_if_some("port", port.map(u32::from));
    forwarding(&mut keys, forward);
    Value::Table(keys)
}

fn monitors(monitors: &[Monitor]) -> Value {
    match monitors {
        [] => "none".into(),
        [monitor] => monitor.into(),
        several => several.iter().collect(),
    }
}
