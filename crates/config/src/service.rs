//! `[[service]]`: virtual services.

use std::borrow::Cow;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use healthcheck::{Check, MinServing, Monitor, OnFailure, Policy, Tls, Trust, Via};
use ipvs::{Destination, Endpoint, Family, Flags, Protocol, Service, ServiceId};
use toml::de::DeValue;

use crate::forwarding::{Forwarding, Method};
use crate::monitor;
use crate::name::Name;
use crate::nat;
use crate::policy::{self, Dependencies, Dependency};
use crate::pool::{self, Pools, RealserverList, RealserverReader};
use crate::realservers::{self, Fallback, Realserver, ServiceContext};
use crate::report::{Reported, Span, quoted};
use crate::routed_vip::RoutedVip;
use crate::scheduling::scheduling;
use crate::section::{At, Schema, Section, Unique, collect_all};
use crate::value::{self, Fault, wrong_type};
use crate::{Diagnostic, Place};

const SERVICE: Schema = Schema {
    title: "[[service]]",
    help: "write [[service]], with its keys on the lines below",
    keys: &[
        "name",
        "vip",
        "address",
        "fwmark",
        "family",
        "port",
        "protocol",
        "scheduler",
        "flags",
        "forward",
        "tunnel",
        "pool",
        "realservers",
        "persistent",
        "netmask",
        "engine",
        "one_packet",
        "drain_timeout",
        "monitor",
        "on_failure",
        "expire_after",
        "expire_quiesced_after",
        "min_serving",
        "slow_start",
        "fallback",
        "depends",
        "source_nat",
        "source_addresses",
    ],
};

const FAMILIES: [(&str, Family); 2] = [("ipv4", Family::V4), ("ipv6", Family::V6)];

const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// A virtual service, which becomes one IPVS service for each address of its VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualService {
    /// The service's name, unique in the file.
    pub name: Name,
    /// The hostgroup in mon's terms: the name of the pool or, without a pool, of the service.
    pub group: Name,
    /// The IPVS services: one per address of the VIP, or one for `address` or `fwmark`. No id belongs to two virtual services. Empty if
    /// lvsd only checks the realservers.
    pub ids: Vec<ServiceId>,
    pub definition: Service,
    /// The service's realservers of both address families; see [`VirtualService::realservers_of`].
    pub realservers: Vec<Realserver>,
    /// Whether any realservers are discovered in DNS or in files, so that the list can change without a reload.
    pub is_discovered: bool,
    /// How long the connections to a removed realserver may continue; zero closes them at once.
    pub drain_timeout: Duration,
    /// The monitors for realservers that have no monitors of their own. All must pass. Without monitors, realservers count as up.
    pub monitors: Vec<Arc<Monitor>>,
    /// What happens to realservers when their checks fail or pass.
    pub policy: Policy,
    pub fallback: Option<Fallback>,
    pub depends: Vec<Dependency>,
    /// The NAT realserver or fallback that makes lvsd ignore `one_packet`. One-packet scheduling keeps no connection entry, so IPVS would
    /// not translate the reply.
    pub one_packet_obstacle: Option<Endpoint>,
    /// Whether realservers see an address of the VIP or of this director instead of the client's. Requires NAT forwarding throughout.
    pub source_nat: bool,
    /// The VIP addresses over which source NAT spreads the clients. For a family without any, lvsd chooses one address.
    pub source_addresses: Vec<IpAddr>,
}

impl VirtualService {
    /// Returns the realservers of the IPVS service `id`: those of its address family, and all that are reached by a tunnel. There is at
    /// least one, unless realservers are found by host name or in files.
    pub fn realservers_of(&self, id: ServiceId) -> impl Iterator<Item = &Realserver> {
        self.realservers.iter().filter(move |realserver| realserver.serves(id))
    }

    /// The IPVS destinations of the service: its realservers and its fallback server.
    pub fn servers(&self) -> impl Iterator<Item = (Endpoint, Destination)> {
        realservers::destinations(&self.realservers, self.fallback)
    }

    /// The addresses and ports that clients use.
    pub fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.ids.iter().filter_map(|id| id.endpoint())
    }

    /// Whether clients reach the service at `address`.
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        has_address(&self.ids, address)
    }

    /// Whether any monitor of the service or its realservers has the type `exec`.
    #[must_use]
    pub fn runs_programs(&self) -> bool {
        self.all_monitors().any(|monitor| matches!(monitor.check, Check::Exec(_)))
    }

    /// Whether a monitor has `via = "vip"`.
    #[must_use]
    pub fn checks_via_vip(&self) -> bool {
        self.all_monitors().any(|monitor| monitor.origin.via == Some(Via::Vip))
    }

    /// The monitors of the service, followed by the monitors of individual realservers.
    pub fn all_monitors(&self) -> impl Iterator<Item = &Monitor> {
        let own = self.realservers.iter().filter_map(|realserver| realserver.monitors.as_ref()).flatten();
        self.monitors.iter().chain(own).map(AsRef::as_ref)
    }

    pub(crate) fn warning(&self, what: impl Into<String>, help: impl Into<Cow<'static, str>>) -> Diagnostic {
        Diagnostic::warning(Place::Named(format!("service {}", self.name)), what, help)
    }

    /// Returns warnings about settings of the service that are valid but may be unintended.
    pub(crate) fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        if self.all_monitors().any(accepts_any_certificate) {
            warnings.push(self.warning("verify = false: whoever answers for a realserver is believed", ""));
        }
        let only_agents = |monitors: &[Arc<Monitor>]| {
            !monitors.is_empty() && monitors.iter().all(|monitor| matches!(monitor.check, Check::Agent(_)))
        };
        if self.realservers.iter().any(|it| only_agents(it.monitors.as_ref().unwrap_or(&self.monitors))) {
            let what = "a realserver whose agent does not answer counts as up";
            warnings.push(self.warning(what, "add another monitor, such as \"tcp\""));
        }
        // A backup realserver is quiesced after it has served. That is harmless with `mh`, which omits the backup from its lookup table.
        let has_backups = self.realservers.iter().any(|it| it.priority > 0) && !self.definition.uses_maglev();
        if (self.policy.on_failure == OnFailure::Quiesce || has_backups)
            && policy::HASH_SCHEDULERS.contains(&self.definition.scheduler.as_str())
            && !self.definition.flags.contains(Flags::FALLBACK)
        {
            let help =
                format!("add the flag \"{}-fallback\" to give them another", self.definition.scheduler);
            warnings.push(self.warning("new clients of a quiesced realserver are refused", help));
        }
        let count = self.realservers.len();
        if let MinServing::Count(minimum) = self.policy.min_serving
            && minimum as usize >= count.max(2)
            && !self.is_discovered
        {
            let help = if minimum <= 100 { format!("did you mean \"{minimum}%\"?") } else { String::new() };
            let what = format!(
                "min_serving = {minimum} is not below the number of its realservers, {count}, so checks can remove none of them"
            );
            warnings.push(self.warning(what, help));
        }
        if let Some(endpoint) = self.one_packet_obstacle {
            let what = format!(
                "`one_packet` is ignored, because {endpoint} is reached by NAT: IPVS would not translate its answers"
            );
            warnings.push(self.warning(what, "use forward = \"dr\" or \"tun\", or take `one_packet` out"));
        }
        warnings
            .extend(self.ids.iter().filter_map(|&id| Some(self.warning(self.fallback?.warning(id)?, ""))));
        warnings
    }
}

impl RoutedVip {
    /// Whether the service has an address of this VIP.
    #[must_use]
    pub fn has_service(&self, service: &VirtualService) -> bool {
        self.addresses.iter().any(|address| service.has_address(*address))
    }

    /// Warns about services for which directors may select different realservers.
    pub(crate) fn warnings(&self, services: &[VirtualService]) -> Vec<Diagnostic> {
        let services = services.iter().filter(|service| self.has_service(service));
        let warning = |service: &VirtualService| {
            let (scheduler, routed) = (&service.definition.scheduler, format!("vip {} is routed", self.name));
            if scheduler.as_str() != "mh" {
                let what = format!(
                    "{routed}: connections break when routers choose another director, since only scheduler = \"mh\" selects \
                     the same realserver on all of them, and this is {scheduler}"
                );
                return Some(service.warning(what, ""));
            }
            let what = format!("{routed}: each director remembers persistent clients for itself");
            let help = "take `persistent` out, and write flags = [\"mh-fallback\"] to give all connections of a client the same \
                        realserver";
            service.definition.persistence.is_some().then(|| service.warning(what, help))
        };
        services.filter_map(warning).collect()
    }
}

/// Whether clients use one of these services at this address.
#[must_use]
pub fn has_address(ids: &[ServiceId], address: IpAddr) -> bool {
    ids.iter().filter_map(|id| id.endpoint()).any(|endpoint| endpoint.address() == address)
}

fn accepts_any_certificate(monitor: &Monitor) -> bool {
    matches!(monitor.check.tls(), Some(Tls { trust: Trust::Anybody, .. }))
}

/// Reads every `[[service]]`.
pub(crate) fn services(
    root: &Section<'_>,
    shared: &RealserverReader<'_>,
) -> Result<Vec<VirtualService>, Reported> {
    let pools = pool::pools(root, shared);
    let sections = root.tables("service", &SERVICE);
    let mut reader = ServiceReader {
        shared,
        pools,
        names: Unique::new(),
        ids: Unique::new(),
        dependencies: Dependencies::new(&sections),
    };
    let services = collect_all(sections.iter().map(|section| reader.service(section)));
    reader.dependencies.check_cycles(root.problems)?;
    services
}

/// State shared while reading all `[[service]]` tables, for resolving references and detecting duplicates.
struct ServiceReader<'a, 'v> {
    shared: &'v RealserverReader<'v>,
    pools: Pools<'a>,
    names: Unique<Name>,
    ids: Unique<ServiceId>,
    dependencies: Dependencies<'a>,
}

/// The realservers and fallback of a service, with the settings that are validated against them.
struct Servers {
    realservers: Vec<Realserver>,
    is_discovered: bool,
    monitors: Vec<Arc<Monitor>>,
    fallback: Option<Fallback>,
    source_nat: bool,
}

impl ServiceReader<'_, '_> {
    fn service(&mut self, section: &Section<'_>) -> Result<VirtualService, Reported> {
        let name = self.names.name(section, "add name = \"http\"");
        let protocol = protocol(section);
        let ids = self.ids(section, protocol);
        let is_routed = ids.iter().flatten().any(|id| self.is_routed(*id));
        let definition = scheduling(section, &ids, protocol, is_routed);
        let scheduler = definition.as_ref().map(|definition| &definition.scheduler);
        let policy = policy::policy(section, protocol, scheduler, is_routed);
        let depends = self.dependencies.read(section);
        let servers = self.servers(section, &ids);
        let drain_timeout = section.optional("drain_timeout", value::duration);
        let Servers { realservers, is_discovered, monitors, fallback, source_nat } = servers?;
        let own = realservers.iter().filter_map(|realserver| realserver.monitors.as_ref()).flatten();
        let first_check_grace = policy::first_check_grace(monitors.iter().chain(own).map(AsRef::as_ref));
        let name = name?;
        let (ids, mut definition) = (ids?, definition?);
        let one_packet_obstacle =
            realservers::by_nat(&realservers, fallback).filter(|_| definition.one_packet && !ids.is_empty());
        definition.one_packet &= one_packet_obstacle.is_none();
        Ok(VirtualService {
            source_addresses: nat::source_addresses(section, source_nat, &ids)?,
            group: section.raw_text("pool").and_then(Name::new).unwrap_or_else(|| name.clone()),
            name,
            definition,
            realservers,
            is_discovered,
            ids,
            drain_timeout: drain_timeout?.unwrap_or(DEFAULT_DRAIN_TIMEOUT),
            monitors,
            policy: Policy { first_check_grace, has_fallback: fallback.is_some(), ..policy? },
            fallback,
            depends: depends?,
            one_packet_obstacle,
            source_nat,
        })
    }

    /// Whether the service address belongs to a routed VIP.
    fn is_routed(&self, id: ServiceId) -> bool {
        id.endpoint().is_some_and(|endpoint| self.shared.vips.is_routed(endpoint.address()))
    }

    /// Reads the IPVS service identifiers of a `[[service]]`, and checks that no other service has them.
    fn ids(
        &mut self,
        section: &Section<'_>,
        protocol: Result<Protocol, Reported>,
    ) -> Result<Vec<ServiceId>, Reported> {
        let target = self.target(section);
        let port = port(section);
        let At { value: target, span } = target?;
        let ids: Vec<ServiceId> = match target {
            Target::Mark { mark, family } => vec![ServiceId::Mark { mark, family }],
            Target::Addresses(addresses) => {
                let (port, protocol) = (port?, protocol?);
                let id = |address| {
                    let endpoint = Endpoint::new(address, port);
                    endpoint.map(|endpoint| ServiceId::Address { protocol, endpoint }).map_err(|invalid| {
                        section.problems.add(span, invalid.to_string(), "use the IPv4 address")
                    })
                };
                addresses.into_iter().map(id).collect::<Result<_, _>>()?
            }
        };
        collect_all(ids.into_iter().map(|id| {
            self.ids.claim(id, span).map_err(|earlier| {
                let help = "use another address, port, protocol or mark, or make the two services one";
                let what = format!("there is already a service for {id}");
                section.problems.add_collision(span, earlier, what, help)
            })?;
            Ok(id)
        }))
    }

    fn target(&self, section: &Section<'_>) -> Result<At<Target>, Reported> {
        let mut given: Vec<Span> =
            ["vip", "address", "fwmark"].into_iter().filter_map(|key| section.key_span(key)).collect();
        given.sort_unstable();
        match *given.as_slice() {
            [] => {
                let what = "[[service]] has no address";
                let help = "add vip = \"NAME\" with the name of a [[vip]], or `address`, or `fwmark`";
                return Err(section.missing_one_of(&["vip", "address", "fwmark"], what, help));
            }
            [_] => {}
            [first, .., last] => {
                let what = "`vip`, `address` and `fwmark` exclude each other";
                return Err(section.problems.add_collision(last, first, what, "keep one of them"));
            }
        }
        let mark = section.optional_at("fwmark", mark);
        let family = section.optional_at("family", value::word(&FAMILIES));
        if let Some(At { value: mark, span }) = mark? {
            let family = family?.map_or(Family::V4, |at| at.value);
            let value = Target::Mark { mark, family };
            return Ok(At { value, span });
        }
        if let Some(family) = family? {
            let what = "only a service with `fwmark` needs a family";
            return Err(section.problems.add(family.span, what, "take it out: the address has one"));
        }
        let address = |value: &DeValue<'_>| match value.as_str() {
            Some(NO_ADDRESS) => Ok(Target::Addresses(Vec::new())),
            _ => value::address(value).map(|address| Target::Addresses(vec![address])),
        };
        if let Some(target) = section.optional_at("address", address)? {
            return Ok(target);
        }
        let vip =
            section.required_at("vip", "", |value| value::text(value, "write the name of a [[vip]]"))?;
        let addresses = self.shared.vips.addresses_of(section, vip)?;
        Ok(At { value: Target::Addresses(addresses), span: vip.span })
    }

    fn servers(
        &self,
        section: &Section<'_>,
        ids: &Result<Vec<ServiceId>, Reported>,
    ) -> Result<Servers, Reported> {
        let forwarding = forwarding(section);
        let monitors = monitor::required_monitors(section, self.shared.monitors);
        let fallback = pool::fallback(section, self.shared.vips);
        let list = self.realserver_list(section)?;
        let label = match section.raw_text("name") {
            Some(name) => format!("service {}", quoted(name)),
            None => "the service".to_owned(),
        };
        let context = ServiceContext {
            section,
            label,
            ids: ids.as_ref()?,
            forwarding: forwarding?,
            monitors: self.shared.monitors,
        };
        let realservers = context.realservers(&list)?;
        let without_own = realservers.iter().filter(|realserver| realserver.monitors.is_none());
        let monitors = context.monitors(&monitors?, &without_own.map(|realserver| realserver.endpoint));
        let fallback = fallback?.map(|spec| context.fallback(&spec, &realservers)).transpose();
        let (monitors, fallback) = (monitors?, fallback?);
        let source_nat = context.source_nat(&realservers, fallback)?;
        if context.ids.iter().any(|id| self.is_routed(*id)) {
            context.check_answers_bypass_directors(&realservers, fallback)?;
        }
        Ok(Servers { realservers, is_discovered: list.is_discovered, monitors, fallback, source_nat })
    }

    fn realserver_list(&self, section: &Section<'_>) -> Result<Cow<'_, RealserverList>, Reported> {
        section.exclusive("pool", "realservers")?;
        if section.get("realservers").is_some() {
            return pool::realservers(section, self.shared).map(Cow::Owned);
        }
        let name = |value| value::text(value, "write the name of a [[pool]]");
        let Some(pool) = section.optional_at("pool", name)? else {
            let what = "[[service]] has no realservers";
            let help = "add pool = \"NAME\" with the name of a [[pool]], or realservers = [\"192.0.2.10\"]";
            return Err(section.missing_one_of(&["pool", "realservers"], what, help));
        };
        self.pools.get(section, pool).map(Cow::Borrowed)
    }
}

/// The value of `address` if lvsd only checks the realservers.
const NO_ADDRESS: &str = "none";

/// What a service matches: destination addresses or a firewall mark.
enum Target {
    /// The service's addresses; empty if lvsd only checks the realservers.
    Addresses(Vec<IpAddr>),
    Mark {
        mark: NonZeroU32,
        family: Family,
    },
}

fn mark(value: &DeValue<'_>) -> Result<NonZeroU32, Fault> {
    const HELP: &str = "use a number from 1 to 4294967295, or one like 0x10";
    let number = match value {
        DeValue::Integer(number) => u32::from_str_radix(number.as_str(), number.radix()),
        DeValue::String(text) => match text.strip_prefix("0x") {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => text.parse(),
        },
        other => return Err(Fault::new(wrong_type("an integer", other), HELP)),
    };
    let mark = number.ok().and_then(NonZeroU32::new);
    mark.ok_or_else(|| Fault::new("this is not a firewall mark", HELP))
}

fn protocol(section: &Section<'_>) -> Result<Protocol, Reported> {
    let words = Protocol::ALL.map(|protocol| (protocol.name(), protocol));
    let protocol = section.optional_at("protocol", value::word(&words))?;
    match (protocol, section.key_span("fwmark")) {
        (Some(protocol), Some(_)) => {
            let what = "a service with `fwmark` takes every protocol";
            Err(section.problems.add(protocol.span, what, "take `protocol` out"))
        }
        (protocol, _) => Ok(protocol.map_or(Protocol::Tcp, |at| at.value)),
    }
}

/// Reads a service's port. Port 0 matches all ports: it is allowed for persistent services, and implied by a firewall mark.
fn port(section: &Section<'_>) -> Result<u16, Reported> {
    let port = section.optional_at("port", value::port_or_zero)?;
    let by_mark = section.key_span("fwmark").is_some();
    let persistent = section.get("persistent").is_some();
    if section.raw_text("address") == Some(NO_ADDRESS) {
        return port.map_or(Ok(0), |port| {
            let what = "a service without address has no port";
            Err(section.problems.add(port.span, what, "write it in `monitor`, or in each realserver"))
        });
    }
    match port {
        Some(port) if by_mark && port.value != 0 => {
            let what = "a service with `fwmark` takes every port";
            Err(section.problems.add(port.span, what, "take `port` out"))
        }
        Some(port) if port.value != 0 => Ok(port.value),
        _ if by_mark || persistent => Ok(0),
        Some(port) => {
            let what = "only a persistent service can take every port";
            Err(section.problems.add(port.span, what, "name the port, or add persistent = \"300s\""))
        }
        None => Err(section.missing("port", "add port = 80; only a persistent service can take every port")),
    }
}

fn forwarding(section: &Section<'_>) -> Result<Forwarding, Reported> {
    let mut forwarding = Forwarding::read(section)?;
    if section.raw_text("address") == Some(NO_ADDRESS) {
        // A check-only service forwards no packets. Default to NAT, which lets realservers have any port.
        forwarding.method = forwarding.method.or(Some(Method::Nat));
    }
    match (forwarding.method, forwarding.tunnel) {
        (Some(Method::Nat | Method::Dr) | None, Some(tunnel)) => {
            let what = "`tunnel` means nothing without forward = \"tun\"";
            Err(section.problems.add(tunnel.span, what, "add forward = \"tun\", or take `tunnel` out"))
        }
        _ => Ok(forwarding),
    }
}
