//! Derives what the kernel should hold from the configuration and the health of realservers.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, Name, Realserver, VirtualService};
use healthcheck::{Decision, OnFailure, Reason, Status, Substitute, TableEntry};
use ipvs::{Destination, Endpoint, Family, Forward, ServiceEntry, ServiceId, Table, Timeouts, Weight};
use kernel::sysctl::{Sysctl, Value};
use kernel::{InterfaceAddress, Routes};
use sha2::{Digest, Sha256};

use super::path_checks;
use super::paths::Paths;
use super::state::{HashWeights, PathSlots};
use super::vip_routing::{self, VipRouting};
use crate::realservers::health::Decisions;

/// The `sync_refresh_period` in seconds. A synchronised copy of a connection expires at most this much earlier than the original.
const SYNC_REFRESH_PERIOD: &str = "10";

/// The `conn_reuse_mode` for connections whose replies bypass the director. IPVS sees only the client's FIN, and would send the next
/// connection from this port to the same realserver for two minutes, even to one that is gone.
const REUSE_AFTER_FIN: u32 = 3;

/// The `arp_announce` value with which no ARP request has a VIP as its sender.
const ANNOUNCE_BEST_ADDRESS: u32 = 2;
/// The `rp_filter` value for loose mode, which accepts a source that is reachable through any interface.
const LOOSE_FILTER: u32 = 2;

/// The `accept_ra` value with which an interface accepts router advertisements although it forwards packets.
const ACCEPT_RA_AS_ROUTER: u32 = 2;

/// The `ping_group_range` that lets all groups ping. This is also systemd's default.
const PING_GROUP_RANGE: &str = "0 2147483647";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Desired {
    pub table: Table,
    pub services: BTreeMap<ServiceId, ServiceInfo>,
    pub addresses: BTreeSet<InterfaceAddress>,
    /// The addresses of the cluster's VIPs, which only the cluster thread adds.
    pub cluster_addresses: BTreeSet<InterfaceAddress>,
    /// The addresses of the VIPs with `arp_probe = false`.
    pub(super) unprobed: BTreeSet<IpAddr>,
    pub(super) vip_routing: Vec<VipRouting>,
    /// The services of which this director is a realserver.
    pub(super) own_services: BTreeSet<ServiceId>,
    pub sysctls: BTreeMap<Sysctl, Value>,
    /// Whether only the source NAT of draining services needs `net.ipv4.vs.conntrack`.
    pub(super) tracks_for_drains: bool,
    pub hash_weights: HashWeights,
    /// The realservers that are down and do not serve, by service.
    pub(super) failed: BTreeMap<ServiceId, BTreeMap<Endpoint, Failed>>,
    /// The services with too few serving realservers, in which retiring realservers continue to serve.
    pub(super) understaffed: BTreeSet<ServiceId>,
    /// For each service with the scheduler `mh`, a digest of what determines the realserver of a client.
    pub(super) assignments: BTreeMap<ServiceId, [u8; 32]>,
    /// The routes of routed VIPs.
    pub routes: Routes,
    /// The source addresses of health checks that need a local route.
    pub(super) check_sources: BTreeSet<IpAddr>,
}

/// What happens to the connections of a realserver that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    /// The realserver is removed from IPVS. Its connections resume if it is added again with this destination.
    Suspended(Destination),
    Expired,
}

/// What lvsd knows about a service in addition to the IPVS table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceInfo {
    pub name: Name,
    /// How long connections may continue after their realserver or the service was removed.
    pub drain_timeout: Duration,
    /// Whether `expire_after` is 0.
    pub expires_at_once: bool,
    /// All realservers and the fallback, whether they serve or not.
    pub members: Arc<BTreeSet<Endpoint>>,
}

impl ServiceInfo {
    /// The `ServiceInfo` of an IPVS service for checks through a VIP.
    #[must_use]
    pub(crate) fn of_path_check(members: impl Iterator<Item = Endpoint>) -> Self {
        let name = Name::new("path-check").expect("a valid name");
        Self {
            name,
            drain_timeout: Duration::ZERO,
            expires_at_once: false,
            members: Arc::new(members.collect()),
        }
    }
}

#[must_use]
pub fn desired(
    config: &Config,
    paths: &Paths,
    slots: &PathSlots,
    decisions: &Decisions,
    routes: Routes,
) -> Desired {
    let (table, check_sources) = path_checks::requirements(config, &paths.examined, slots);
    let services =
        table.iter().map(|(id, entry)| (*id, ServiceInfo::of_path_check(entry.destinations.keys().copied())));
    let mut desired =
        Desired { services: services.collect(), table, routes, check_sources, ..Desired::default() };

    for service in &config.services {
        desired.update_table(service, decisions.get(&service.name));
        for &id in &service.ids {
            let info = ServiceInfo {
                name: service.name.clone(),
                drain_timeout: service.drain_timeout,
                expires_at_once: service.policy.expiry.removed == Some(Duration::ZERO),
                members: Arc::new(members(service, id)),
            };
            desired.services.insert(id, info);
        }
    }

    if !config.is_witness {
        let addresses =
            if config.cluster.is_some() { &mut desired.cluster_addresses } else { &mut desired.addresses };
        for vip in &config.vips {
            for &net in &vip.addresses {
                addresses.insert(InterfaceAddress { interface: vip.interface.clone(), net });
            }
        }
        desired.vip_routing = vip_routing::of_config(config);
    }
    desired.unprobed = config.unprobed_addresses();
    desired.addresses.extend(paths.local_node.addresses.iter().cloned());
    desired.own_services.clone_from(&paths.local_node.services);
    desired.sysctls = sysctls(config, paths);
    desired
}

/// All realservers of a service and its fallback, whether they serve or not.
pub(super) fn members(service: &VirtualService, id: ServiceId) -> BTreeSet<Endpoint> {
    let realservers = service.realservers_of(id).map(|realserver| realserver.endpoint);
    let fallback = service.fallback.filter(|fallback| fallback.serves(id));
    realservers
        .chain(fallback.map(|fallback| fallback.endpoint))
        .map(|server| service.destination(id, server))
        .collect()
}

impl Desired {
    /// Makes an IPVS service equal to that of another configuration, which may lack the service.
    pub(super) fn copy_service(&mut self, id: ServiceId, from: &Self) {
        self.table.remove(&id);
        self.services.remove(&id);
        self.hash_weights.remove(&id);
        self.table.extend(from.table.get(&id).map(|entry| (id, entry.clone())));
        self.services.extend(from.services.get(&id).map(|info| (id, info.clone())));
        self.hash_weights.extend(from.hash_weights.get(&id).map(|weights| (id, weights.clone())));
    }

    /// A digest of the realservers that new clients of these services get. Directors with the same digest assign clients in the same
    /// way. Services without the scheduler `mh` do not matter. It is the same for all releases and machines.
    #[must_use]
    pub(crate) fn selection<'a>(&self, ids: impl IntoIterator<Item = &'a ServiceId>) -> u32 {
        let ids: BTreeSet<_> = ids.into_iter().collect();
        let mut digest = Sha256::new();
        for assignment in ids.into_iter().filter_map(|id| self.assignments.get(id)) {
            digest.update(assignment);
        }
        let [a, b, c, d, ..]: [u8; 32] = digest.finalize().into();
        u32::from_be_bytes([a, b, c, d])
    }

    /// Whether `address` is the local node's copy of a cluster's VIP: the same IP address on another interface.
    pub(super) fn is_for_local_node(&self, address: &InterfaceAddress) -> bool {
        let mut vips = self.cluster_addresses.iter();
        vips.any(|vip| vip.net.addr() == address.net.addr() && vip.interface != address.interface)
    }

    /// All routes that lvsd needs.
    pub(super) fn all_routes(&self) -> Routes {
        Routes { accepted: &self.routes.accepted | &self.check_sources, ..self.routes.clone() }
    }

    /// Whether new connections to a service get a server of the configuration.
    #[must_use]
    pub(crate) fn serves(&self, id: ServiceId) -> bool {
        self.table.get(&id).is_some_and(has_server)
    }

    /// Updates a service's entries in the desired IPVS table from `decision`. Without a decision, all its realservers serve.
    pub(crate) fn update_table(&mut self, service: &VirtualService, decision: Option<&Decision<Name>>) {
        for &id in &service.ids {
            let endpoint_of = |server| service.destination(id, server);
            let mut entry = ServiceEntry::new(service.definition_of(id));
            entry.destinations = service
                .realservers_of(id)
                .filter_map(|realserver| {
                    Some((endpoint_of(realserver.endpoint), destination(realserver, decision)?))
                })
                .collect();
            let weights =
                service.definition.uses_maglev().then(|| hash_weights(service, id, decision, &entry));
            if decision.is_some_and(|decision| decision.substitute == Some(Substitute::Fallback))
                && let Some(fallback) = service.fallback.filter(|fallback| fallback.serves(id))
            {
                entry.destinations.insert(endpoint_of(fallback.endpoint), fallback.destination);
            }

            if decision.is_some_and(|decision| is_understaffed(service, id, decision, &entry)) {
                self.understaffed.insert(id);
            } else {
                self.understaffed.remove(&id);
            }
            if let Some(weights) = weights {
                self.assignments.insert(id, assignment_digest(id, &entry, &weights));
                if weights.is_empty() {
                    self.hash_weights.remove(&id);
                } else {
                    self.hash_weights.insert(id, weights);
                }
            }

            let failed: BTreeMap<_, _> = service
                .realservers_of(id)
                .filter_map(|realserver| {
                    Some((endpoint_of(realserver.endpoint), failed(realserver, decision?)?))
                })
                .collect();
            if failed.is_empty() {
                self.failed.remove(&id);
            } else {
                self.failed.insert(id, failed);
            }
            self.table.insert(id, entry);
        }
    }
}

fn failed(realserver: &Realserver, decision: &Decision<Name>) -> Option<Failed> {
    let member = decision.members.get(&realserver.name)?;
    if member.is_expired {
        return Some(Failed::Expired);
    }
    let is_suspended = member.entry == TableEntry::Absent && member.status == Status::Down;
    is_suspended.then_some(Failed::Suspended(realserver.destination))
}

/// Whether an IPVS service has a destination that is not quiesced.
fn has_server(entry: &ServiceEntry) -> bool {
    entry.destinations.values().any(|destination| destination.weight != Weight::QUIESCED)
}

/// Whether the IPVS service `id` needs realservers that have left the configuration. The health decision covers all addresses of a service,
/// but some addresses may lack a realserver of their family.
fn is_understaffed(
    service: &VirtualService,
    id: ServiceId,
    decision: &Decision<Name>,
    entry: &ServiceEntry,
) -> bool {
    let will_serve = |realserver: &Realserver| {
        let member = decision.members.get(&realserver.name);
        member.is_some_and(|member| {
            member.full_weight > 0 && matches!(member.status, Status::Probing | Status::Down)
        })
    };
    decision.substitute == Some(Substitute::Retiring)
        || (!has_server(entry) && service.realservers_of(id).any(will_serve))
}

/// A digest of all that determines the assignment of clients to the realservers of a service.
fn assignment_digest(
    id: ServiceId,
    entry: &ServiceEntry,
    hash_weights: &BTreeMap<Endpoint, u32>,
) -> [u8; 32] {
    let mut text = format!("{id} {}\n", entry.service.flags.bits());
    for (endpoint, destination) in &entry.destinations {
        let hash_weight = hash_weights.get(endpoint).unwrap_or(&0);
        let _ = writeln!(text, "{endpoint} {} {hash_weight}", destination.weight);
    }
    Sha256::digest(text).into()
}

/// The full weights of a service's quiesced realservers, by which they keep their share of the `mh` lookup table.
fn hash_weights(
    service: &VirtualService,
    id: ServiceId,
    decision: Option<&Decision<Name>>,
    entry: &ServiceEntry,
) -> BTreeMap<Endpoint, u32> {
    let mut weights = BTreeMap::new();
    let Some(decision) = decision else { return weights };
    for realserver in service.realservers_of(id) {
        let Some(member) = decision.members.get(&realserver.name) else { continue };
        // Waiting realservers get no share of the `mh` lookup table: IPVS refuses the clients that it assigns to a quiesced realserver.
        let is_waiting = match member.reason {
            Reason::AwaitingFirstChecks => service.policy.on_failure == OnFailure::Remove,
            Reason::Backup => true,
            _ => false,
        };
        if is_waiting || member.full_weight == 0 {
            continue;
        }
        let endpoint = service.destination(id, realserver.endpoint);
        if entry.destinations.get(&endpoint).is_some_and(|destination| destination.weight == Weight::QUIESCED)
        {
            weights.insert(endpoint, member.full_weight);
        }
    }
    weights
}

/// A realserver's IPVS destination according to `decision`. `None` if the realserver should be absent from the table.
fn destination(realserver: &Realserver, decision: Option<&Decision<Name>>) -> Option<Destination> {
    let mut destination = realserver.destination;
    let Some(decision) = decision else { return Some(destination) };
    destination.weight = match decision.members.get(&realserver.name)?.entry {
        TableEntry::Serving { weight } => Weight::new(weight).unwrap_or(destination.weight),
        TableEntry::Quiesced => Weight::QUIESCED,
        TableEntry::Absent => return None,
    };
    Some(destination)
}

/// The sysctls that a configuration needs, with their values.
#[must_use]
pub(crate) fn sysctls(config: &Config, paths: &Paths) -> BTreeMap<Sysctl, Value> {
    let mut sysctls = forwarding_sysctls(config, paths);
    sysctls.extend(ipvs_sysctls(config, paths));

    sysctls.extend(
        paths.accept_local.iter().map(|interface| (Sysctl::AcceptLocal(interface.clone()), true.into())),
    );
    if paths.local_node.has_ipv4() {
        sysctls.insert(Sysctl::ArpIgnoreAll, true.into());
        sysctls.insert(Sysctl::ArpAnnounceAll, ANNOUNCE_BEST_ADDRESS.into());
        // The route to the VIP leads to `lo`, so a strict `rp_filter` would drop the answers to checks through it.
        let loose = paths.accept_local.union(&paths.local_node.other_interfaces);
        sysctls.extend(loose.map(|interface| (Sysctl::RpFilter(interface.clone()), LOOSE_FILTER.into())));
    }

    // Monitors that are programs have no capabilities, and may use ping.
    if config.services.iter().any(VirtualService::runs_programs) {
        sysctls.insert(Sysctl::PingGroupRange, PING_GROUP_RANGE.into());
    }
    sysctls
}

/// NAT needs forwarding. If realservers and clients are on the same network, the kernel must not send ICMP redirects, since replies would
/// bypass the director.
fn forwarding_sysctls(config: &Config, paths: &Paths) -> BTreeMap<Sysctl, Value> {
    let forwards_by_nat = |family| {
        config
            .services
            .iter()
            .filter(|service| service.ids.iter().any(|id| id.family() == family))
            .flat_map(|service| &service.realservers)
            .any(|realserver| realserver.destination.forward == Forward::Masquerade)
    };
    let nat4 = forwards_by_nat(Family::V4);
    let nat6 = forwards_by_nat(Family::V6);
    let masquerades = |family| {
        let mut sources = config.host.masquerade.iter().filter_map(|traffic| traffic.source);
        sources.any(|net| Family::from(net.addr()) == family)
    };

    let mut sysctls = BTreeMap::new();
    if config.host.ip_forward.unwrap_or_else(|| nat4 || masquerades(Family::V4)) {
        sysctls.insert(Sysctl::Ipv4Forward, true.into());
    }
    if (nat6 || masquerades(Family::V6)) && config.host.ip_forward != Some(false) {
        sysctls.insert(Sysctl::Ipv6Forward, true.into());
        sysctls.extend(paths.accept_ra.iter().map(|sysctl| (sysctl.clone(), ACCEPT_RA_AS_ROUTER.into())));
    }
    let sends_redirects = config.host.send_redirects.unwrap_or(!nat4);
    if !sends_redirects {
        let interfaces = paths.egress.iter().chain(config.vips.iter().map(|vip| &vip.interface));
        sysctls.extend(interfaces.map(|interface| (Sysctl::SendRedirects(interface.clone()), false.into())));
        sysctls.insert(Sysctl::SendRedirectsAll, false.into());
    }
    sysctls
}

/// The settings of IPVS itself.
fn ipvs_sysctls(config: &Config, paths: &Paths) -> BTreeMap<Sysctl, Value> {
    let mut sysctls = BTreeMap::new();
    if config.tracks_connections() {
        sysctls.insert(Sysctl::IpvsConntrack, true.into());
    }

    let forwarding = || config.services.iter().filter(|service| !service.ids.is_empty());
    if forwarding().next().is_some() {
        // With `expire_nodest_conn=1`, each deletion would end the connections of realservers that may return, and of realservers that are
        // only added again to keep the order for `mh`.
        sysctls.insert(Sysctl::ExpireNodestConn, config.host.expire_nodest_conn.unwrap_or(false).into());
    }
    let mut realservers = forwarding().flat_map(|service| &service.realservers);
    let is_direct = realservers
        .any(|realserver| matches!(realserver.destination.forward, Forward::Route | Forward::Tunnel(_)));
    let reuse_mode = config.host.conn_reuse_mode.or_else(|| is_direct.then_some(REUSE_AFTER_FIN));
    if let Some(mode) = reuse_mode {
        sysctls.insert(Sysctl::ConnReuseMode, mode.into());
    }

    let Timeouts { tcp, tcp_fin, udp } = config.host.timeouts;
    let timeouts = [(Sysctl::TcpTimeout, tcp), (Sysctl::TcpFinTimeout, tcp_fin), (Sysctl::UdpTimeout, udp)];
    for (sysctl, seconds) in timeouts {
        let is_configured = seconds > 0;
        if is_configured {
            sysctls.insert(sysctl, seconds.into());
        }
    }

    if !config.routed_vips.is_empty() {
        // Routers can send packets of a connection to a director that has not seen its beginning, and ICMP errors, too.
        sysctls.insert(Sysctl::SloppyTcp, true.into());
        sysctls.insert(Sysctl::SloppySctp, true.into());
        sysctls.insert(Sysctl::ScheduleIcmp, true.into());
    }
    if config.syncs_connections() && paths.has_services(config) {
        sysctls.insert(Sysctl::SyncThreshold, "0 0".into());
        sysctls.insert(Sysctl::SyncRefreshPeriod, SYNC_REFRESH_PERIOD.into());
        sysctls.insert(Sysctl::SyncRetries, "1".into());
        // These IPVS synchronisation settings are the kernel's defaults, but another program may have changed them.
        sysctls.insert(Sysctl::SyncVersion, "1".into());
        sysctls.insert(Sysctl::SyncPorts, "1".into());
        sysctls.insert(Sysctl::SyncPersistMode, "0".into());
        sysctls.insert(Sysctl::BackupOnly, false.into());
    }
    sysctls
}
