//! `[[service]]`: virtual services.
//!
//! - `address` and `ports` read where clients reach a service, and `scheduling` how IPVS distributes them.
//! - `pool` reads lists of realservers, from a `[[pool]]` or from the service, and expands them with those in `discovered`. `realservers`
//!   validates such a list against the service and its `forwarding`.
//! - `policy` reads how the service reacts to failed checks.
//! - `ftp`, `one_packet` and `source_addresses` handle the keys that depend on the rest of the service.

mod address;
pub(crate) mod discovered;
mod forwarding;
mod ftp;
mod one_packet;
pub(crate) mod policy;
pub(crate) mod pool;
pub(crate) mod ports;
pub(crate) mod realservers;
mod scheduling;
mod source_addresses;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use healthcheck::{Check, MinServing, Monitor, OnFailure, Policy, Tls, Trust, Via};
use ipvs::{Destination, Endpoint, Family, Flags, Protocol, Service, ServiceId};

use super::monitor;
use super::vip::Vip;
use super::vip::routed::RoutedVip;
use crate::diagnostic::{Diagnostic, Place};
use crate::reading::name::Name;
use crate::reading::section::{Schema, Section, Unique, collect_all};
use crate::reading::value;
use crate::report::{Reported, quoted};
use address::{AddressReader, Addresses, NO_ADDRESS};
use forwarding::{Forwarding, Method};
use policy::{Dependencies, Dependency};
use pool::{Pools, RealserverList, RealserverReader};
use ports::{Marks, PortGroup, Ports};
use realservers::{Fallback, Realserver, ServiceContext};
use scheduling::scheduling;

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
        "ftp",
    ],
};

const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// A virtual service, which becomes one or more IPVS services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualService {
    /// The service's name, unique in the file.
    pub name: Name,
    /// The hostgroup in mon's terms: the name of the pool or, without a pool, of the service.
    pub group: Name,
    /// The IPVS services: one for each address, port and protocol, or one for each mark. No id belongs to two virtual services. Empty if
    /// lvsd only checks the realservers.
    pub ids: Vec<ServiceId>,
    /// Each address with the first port and protocol, or the `fwmark`. Equal to `ids` for a service with one port and protocol.
    pub first_ids: Vec<ServiceId>,
    pub ports: Ports,
    /// The members of `ids` whose marks lvsd sets: one for each address, if the ports need marks.
    pub marks: Marks,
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
    /// Whether the kernel follows the commands of FTP, and translates its data connections.
    pub ftp: bool,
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

    /// Whether packets keep their destination port. The endpoints of realservers and of the fallback then have the first port.
    #[must_use]
    pub fn keeps_ports(&self) -> bool {
        keeps_ports(&self.ports, &self.marks)
    }

    /// The endpoint that a realserver or the fallback has in the IPVS service `id`. With `port = [80, 443]`, the server 10.0.0.1:80 is
    /// 10.0.0.1:443 in the second IPVS service, or 10.0.0.1:0 in that of a mark.
    #[must_use]
    pub fn destination(&self, id: ServiceId, server: Endpoint) -> Endpoint {
        if self.keeps_ports() && server.port() == self.ports.first() {
            server.with_port(id.endpoint().map_or(0, Endpoint::port))
        } else {
            server
        }
    }

    /// The [destination](Self::destination) of a server in each IPVS service.
    pub fn destinations(&self, server: Endpoint) -> impl Iterator<Item = (ServiceId, Endpoint)> + Clone {
        self.ids.iter().map(move |&id| (id, self.destination(id, server)))
    }

    /// The reverse of [`Self::destination`].
    #[must_use]
    pub fn server(&self, id: ServiceId, destination: Endpoint) -> Endpoint {
        let server = destination.with_port(self.ports.first());
        if self.destination(id, server) == destination { server } else { destination }
    }

    /// The settings of the IPVS service `id`. Only UDP can have `one_packet`.
    #[must_use]
    pub fn definition_of(&self, id: ServiceId) -> Service {
        let mut definition = self.definition.clone();
        if matches!(id, ServiceId::Address { protocol: Protocol::Tcp | Protocol::Sctp, .. }) {
            definition.one_packet = false;
        }
        definition
    }

    /// Where clients reach the IPVS service `id`: at `id` itself or, if lvsd sets its mark, at the first port of each range.
    pub fn entry_points(&self, id: ServiceId) -> impl Iterator<Item = ServiceId> {
        let group = self.marks.get(&id);
        let unmarked_id = if group.is_none() { Some(id) } else { None };
        group.into_iter().flat_map(PortGroup::starts).chain(unmarked_id)
    }

    /// The addresses that clients use, with the first port.
    pub fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.first_ids.iter().filter_map(|id| id.endpoint())
    }

    /// Whether clients reach the service at `address`.
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        has_address(&self.first_ids, address)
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
        let realserver_monitors =
            self.realservers.iter().filter_map(|realserver| realserver.monitors.as_ref()).flatten();
        self.monitors.iter().chain(realserver_monitors).map(AsRef::as_ref)
    }

    pub(crate) fn warning(&self, what: impl Into<String>, help: impl Into<Cow<'static, str>>) -> Diagnostic {
        Diagnostic::warning(Place::Named(format!("service {}", self.name)), what, help)
    }

    /// Returns warnings about settings of the service that are valid but may be unintended.
    pub(crate) fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        if self.all_monitors().any(accepts_any_certificate) {
            let what = "with verify = false, the monitor trusts any host that answers for a realserver";
            warnings.push(self.warning(what, "").into_advice());
        }
        if self.realservers.iter().any(|realserver| self.has_only_agents(realserver)) {
            let what = "a realserver whose agent does not answer counts as up";
            warnings.push(self.warning(what, "add another monitor, such as \"tcp\""));
        }
        if self.refuses_clients_of_quiesced_servers() {
            let help =
                format!("add the flag \"{}-fallback\" to give them another", self.definition.scheduler);
            warnings
                .push(self.warning("new clients of a quiesced realserver are refused", help).into_advice());
        }

        let count = self.realservers.len();
        if let MinServing::Count(minimum) = self.policy.min_serving
            && minimum as usize >= count.max(2)
            && !self.is_discovered
        {
            let help = if minimum <= 100 { format!("did you mean \"{minimum}%\"?") } else { String::new() };
            let what = format!(
                "min_serving = {minimum} is not below the number of realservers ({count}), so failed \
                 checks can never remove one"
            );
            warnings.push(self.warning(what, help));
        }

        if let Some(endpoint) = self.one_packet_obstacle {
            let what = format!(
                "`one_packet` is ignored, because {endpoint} uses NAT and IPVS would not translate its \
                 answers"
            );
            warnings.push(self.warning(what, "use forward = \"dr\" or \"tun\", or write one_packet = \"always\" if realservers do not answer"));
        }
        if let Some(fallback) = self.fallback {
            for what in self.first_ids.iter().filter_map(|&id| fallback.warning(id)) {
                warnings.push(self.warning(what, ""));
            }
        }
        warnings
    }

    fn has_only_agents(&self, realserver: &Realserver) -> bool {
        let monitors = realserver.monitors.as_ref().unwrap_or(&self.monitors);
        !monitors.is_empty() && monitors.iter().all(|monitor| matches!(monitor.check, Check::Agent(_)))
    }

    fn refuses_clients_of_quiesced_servers(&self) -> bool {
        // A backup realserver is quiesced after it has served. That is harmless with `mh`, which omits the backup from its lookup table.
        let has_backups = self.realservers.iter().any(|realserver| realserver.priority > 0);
        let quiesces_backups = has_backups && !self.definition.uses_maglev();
        let quiesces = self.policy.on_failure == OnFailure::Quiesce || quiesces_backups;
        let hashes = policy::HASH_SCHEDULERS.contains(&self.definition.scheduler.as_str());
        quiesces && hashes && !self.definition.flags.contains(Flags::FALLBACK)
    }
}

impl Vip {
    /// Whether clients can reach a service at this VIP. A firewall mark can stand for any address of its family.
    #[must_use]
    pub fn has_service(&self, service: &VirtualService) -> bool {
        let is_at = |id: &ServiceId, address| match id.endpoint() {
            Some(endpoint) => endpoint.address() == address,
            None => id.family() == Family::from(address),
        };
        service.first_ids.iter().any(|id| self.addresses.iter().any(|net| is_at(id, net.addr())))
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
            let scheduler = &service.definition.scheduler;
            let routed = format!("vip {} is routed", self.name);
            if scheduler.as_str() != "mh" {
                let what = format!(
                    "{routed} and uses the scheduler {scheduler}, so connections break when routers \
                     choose another director; only scheduler = \"mh\" selects the same realserver on all \
                     directors"
                );
                return Some(service.warning(what, ""));
            }
            let what = format!("{routed}, so each director remembers persistent clients separately");
            let help = "remove `persistent`, and write flags = [\"mh-fallback\"] to give all connections of a \
                        client the same realserver";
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

fn keeps_ports(ports: &Ports, marks: &Marks) -> bool {
    ports.has_several() || !marks.is_empty()
}

fn accepts_any_certificate(monitor: &Monitor) -> bool {
    matches!(monitor.check.tls(), Some(Tls { trust: Trust::Anybody, .. }))
}

/// Reads every `[[service]]`.
pub(crate) fn services(
    root: &Section<'_>,
    realserver_reader: &RealserverReader<'_>,
) -> Result<Vec<VirtualService>, Reported> {
    let pools = pool::pools(root, realserver_reader);
    let sections = root.tables("service", &SERVICE);
    let mut reader = ServiceReader {
        realserver_reader,
        pools,
        names: Unique::new(),
        addresses: AddressReader::new(),
        dependencies: Dependencies::new(&sections),
    };
    let services = collect_all(sections.iter().map(|section| reader.service(section)));
    reader.dependencies.check_cycles(root.problems)?;
    let mut services: Vec<_> = services?;
    one_packet::ignore_where_answers_are_lost(&mut services, &sections);
    Ok(services)
}

/// State shared while reading all `[[service]]` tables, for resolving references and detecting duplicates.
struct ServiceReader<'a, 'v> {
    realserver_reader: &'v RealserverReader<'v>,
    pools: Pools<'a>,
    names: Unique<Name>,
    addresses: AddressReader,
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
        let protocols = ports::protocols(section);
        // The rules for UDP are the stricter ones, and apply to the whole service.
        let strictest_protocol = match &protocols {
            Ok(protocols) if protocols.contains(&Protocol::Udp) => Ok(Protocol::Udp),
            Ok(_) => Ok(Protocol::Tcp),
            Err(reported) => Err(*reported),
        };
        let addresses = self.addresses.read(section, self.realserver_reader.vips, protocols);
        let first_ids =
            addresses.as_ref().map(|addresses| addresses.first_ids.clone()).map_err(|reported| *reported);
        let is_routed = first_ids.as_ref().is_ok_and(|ids| ids.iter().any(|id| self.is_routed(*id)));
        let definition = scheduling(section, &first_ids, strictest_protocol, is_routed);
        let scheduler = definition.as_ref().map(|definition| &definition.scheduler);
        let policy = policy::policy(section, strictest_protocol, scheduler, is_routed);
        let depends = self.dependencies.read(section);
        let servers = self.servers(section, &addresses);
        let drain_timeout = section.optional("drain_timeout", value::duration);

        let Servers { realservers, is_discovered, monitors, fallback, source_nat } = servers?;
        let realserver_monitors =
            realservers.iter().filter_map(|realserver| realserver.monitors.as_ref()).flatten();
        let first_check_grace =
            policy::first_check_grace(monitors.iter().chain(realserver_monitors).map(AsRef::as_ref));
        let name = name?;
        let Addresses { ids, first_ids, ports, marks } = addresses?;
        let definition = definition?;
        let has_engine =
            definition.persistence.as_ref().is_some_and(|persistence| persistence.engine.is_some());
        if has_engine && ports.protocols.len() > 1 {
            let what = "the engine `sip` works only with UDP";
            let help = "give the other protocols a [[service]] of their own";
            return Err(section.problems.add(section.key_or_table_span("protocol"), what, help));
        }

        let mut service = VirtualService {
            source_addresses: source_addresses::read(
                section,
                source_nat,
                &first_ids,
                self.realserver_reader.vips,
            )?,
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
            one_packet_obstacle: None,
            source_nat,
            first_ids,
            ports,
            marks,
            ftp: false,
        };
        service.ftp = ftp::read(section, &service)?;
        Ok(service)
    }

    /// Whether the service address belongs to a routed VIP.
    fn is_routed(&self, id: ServiceId) -> bool {
        id.endpoint().is_some_and(|endpoint| self.realserver_reader.vips.is_routed(endpoint.address()))
    }

    fn servers(
        &self,
        section: &Section<'_>,
        addresses: &Result<Addresses, Reported>,
    ) -> Result<Servers, Reported> {
        let forwarding = forwarding(section);
        let monitors = monitor::required_monitors(section, self.realserver_reader.monitors);
        let fallback = pool::fallback(section, self.realserver_reader.vips);
        let list = self.realserver_list(section)?;

        let label = match section.raw_text("name") {
            Some(name) => format!("service {}", quoted(name)),
            None => "the service".to_owned(),
        };
        let addresses = addresses.as_ref()?;
        let context = ServiceContext {
            section,
            label,
            ids: &addresses.first_ids,
            keeps_ports: keeps_ports(&addresses.ports, &addresses.marks),
            forwarding: forwarding?,
            monitors: self.realserver_reader.monitors,
        };

        let realservers = context.realservers(&list)?;
        let inheriting_servers = realservers.iter().filter(|realserver| realserver.monitors.is_none());
        let monitors =
            context.monitors(&monitors?, &inheriting_servers.map(|realserver| realserver.endpoint));
        let fallback = fallback?.map(|spec| context.fallback(&spec, &realservers)).transpose();
        let monitors = monitors?;
        let fallback = fallback?;
        let source_nat = context.source_nat(&realservers, fallback)?;
        if context.ids.iter().any(|id| self.is_routed(*id)) {
            context.check_answers_bypass_directors(&realservers, fallback)?;
        }
        Ok(Servers { realservers, is_discovered: list.is_discovered, monitors, fallback, source_nat })
    }

    fn realserver_list(&self, section: &Section<'_>) -> Result<Cow<'_, RealserverList>, Reported> {
        section.exclusive("pool", "realservers")?;
        if section.get("realservers").is_some() {
            return pool::realservers(section, self.realserver_reader).map(Cow::Owned);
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

fn forwarding(section: &Section<'_>) -> Result<Forwarding, Reported> {
    let mut forwarding = Forwarding::read(section)?;
    if section.raw_text("address") == Some(NO_ADDRESS) {
        // A check-only service forwards no packets. Default to NAT, which lets realservers have any port.
        forwarding.method = forwarding.method.or(Some(Method::Nat));
    }
    match (forwarding.method, forwarding.tunnel) {
        (Some(Method::Nat | Method::Dr) | None, Some(tunnel)) => {
            let what = "`tunnel` has no effect without forward = \"tun\"";
            Err(section.problems.add(tunnel.span, what, "add forward = \"tun\", or remove `tunnel`"))
        }
        _ => Ok(forwarding),
    }
}
