//! Tests the path from the VIP to each realserver.

pub(super) mod change;
mod handshakes;
mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use balancer::realservers::health::{Key, monitors};
use balancer::reconcile::paths::RoutingProblemKind;
use config::text::operands;
use config::{Interface, Realserver, SeparateGateway, VirtualService};
use healthcheck::{Monitor, Via};
use ipvs::{Encapsulation, Forward, GreChecksum, GueChecksum, Protocol, ServiceId};
use kernel::host::next_hop;
use kernel::nat::foreign_rules::ForeignRules;
use status::{Code, Diagnosis, Finding, RealserverState};
use support::object::Object;
use tokio::task::JoinSet;

use super::DoctorRun;
use crate::findings::host::rp_filter;
use crate::findings::{edit, enable_host_key, file};
use probe::{Probe, Shared, Verdict};

/// The MTU assumed for clients: Ethernet's, since larger packets are rare.
const CLIENT_MTU: u32 = 1500;

/// One address of a service, and a realserver behind it.
struct Path<'a> {
    service: &'a VirtualService,
    realserver: &'a Realserver,
    vip: SocketAddr,
    interface: &'a Interface,
    mtu: u32,
}

impl Path<'_> {
    fn object(&self) -> Object {
        Object::realserver(&self.service.name, &self.realserver.name)
    }

    fn address(&self) -> IpAddr {
        self.realserver.endpoint.address()
    }

    /// The encapsulation overhead per packet in bytes, or `None` if the path has no tunnel.
    fn overhead(&self) -> Option<u32> {
        let Forward::Tunnel(encapsulation) = self.realserver.destination.forward else { return None };
        let header = match encapsulation {
            Encapsulation::Ipip => 0,
            Encapsulation::Gre { checksum: GreChecksum::None } => 4,
            Encapsulation::Gre { .. } => 8,
            Encapsulation::Gue { checksum: GueChecksum::Remote, .. } => 20,
            Encapsulation::Gue { .. } => 12,
        };
        let ip_header = if self.address().is_ipv4() { 20 } else { 40 };
        Some(header + ip_header)
    }

    /// Reports a realserver whose announced MSS is too large for its tunnel.
    fn mss_finding(&self, mss: u32) -> Option<Finding> {
        let ip_and_tcp_headers = if self.vip.is_ipv4() { 40 } else { 60 };
        let tunnel_mtu = self.mtu.saturating_sub(self.overhead()?);
        let largest_packet = mss.saturating_add(ip_and_tcp_headers).min(CLIENT_MTU);
        if largest_packet <= tunnel_mtu {
            return None;
        }

        let max_mss = tunnel_mtu.saturating_sub(ip_and_tcp_headers);
        let what = format!(
            "the realserver asks clients for larger TCP segments than the {max_mss} bytes that fit into \
             its tunnel"
        );
        let family = if self.vip.is_ipv4() { "ip" } else { "ip6" };
        let rules = format!(
            "add table inet mss; add chain inet mss output {{ type filter hook output priority mangle; }}; \
             add rule inet mss output {family} saddr {} tcp flags & syn == syn tcp option maxseg size set {max_mss}",
            self.vip.ip()
        );
        let command = format!("echo '{rules}' | ssh root@{} nft -f -", self.address());
        Some(Code::TunnelMss.finding(self.object(), what, command))
    }
}

impl DoctorRun {
    pub(super) async fn examine_paths(&self, diagnosis: &mut Diagnosis) {
        let results = self.probe_paths(diagnosis).await;
        self.report_paths(&results, diagnosis);
    }

    /// Probes all paths concurrently. Notes in `diagnosis` which services have a realserver that cannot be probed.
    async fn probe_paths(&self, diagnosis: &mut Diagnosis) -> Vec<(Path<'_>, Verdict)> {
        let shared = Arc::new(Shared::new());
        let mut probes = JoinSet::new();
        let mut paths = Vec::new();
        let mut states = BTreeMap::new();
        for service in &self.status.services {
            for realserver in &service.realservers {
                states.insert((service.name.as_str(), realserver.name.as_str()), realserver.state);
            }
        }

        for service in self.services().filter(|service| !service.ids.is_empty()) {
            let mut first_skipped = None;
            for realserver in &service.realservers {
                let state = states.get(&(service.name.as_str(), realserver.name.as_str()));
                if matches!(state, Some(RealserverState::Draining | RealserverState::Disabled)) {
                    continue;
                }
                let probes_by_vip = self.probes_by_vip(service, realserver);
                if probes_by_vip.is_empty() && first_skipped.is_none() {
                    first_skipped = Some(realserver);
                }
                for (path, probe) in probes_by_vip.into_values() {
                    let index = paths.len();
                    let shared = Arc::clone(&shared);
                    probes.spawn(async move { (index, probe.run(&shared).await) });
                    paths.push(path);
                }
            }
            if let Some(realserver) = first_skipped {
                let why = self.why_skipped(service, realserver);
                diagnosis.skipped.push(format!(
                    "the realservers of service {} were not tested through the VIP, because {why}",
                    service.name
                ));
            }
        }

        // The probes finish in any order. The map sorts their verdicts into the order of `paths`.
        let verdicts: BTreeMap<usize, Verdict> = probes.join_all().await.into_iter().collect();
        paths.into_iter().zip(verdicts.into_values()).collect()
    }

    fn report_paths(&self, results: &[(Path<'_>, Verdict)], diagnosis: &mut Diagnosis) {
        // Each interface at which this director drops answers gets one finding.
        let mut dropping_interfaces = BTreeMap::new();
        for (path, verdict) in results {
            if *verdict == Verdict::Dropped {
                dropping_interfaces.insert(path.interface, path);
            }
        }
        diagnosis.findings.extend(dropping_interfaces.values().map(|path| self.dropped(path)));

        let mut absent_gateways = BTreeMap::new();
        for separate in self.config.separate_gateways() {
            if !separate.gateway.addresses.iter().any(|address| self.is_own(address.addr())) {
                absent_gateways.insert(&separate.service.name, separate);
            }
        }

        // Report each kind of problem once, not for every address of a service.
        let mut seen = BTreeSet::new();
        for (path, verdict) in results {
            let may_be_dropped_here =
                *verdict == Verdict::Silent && dropping_interfaces.contains_key(path.interface);
            if *verdict == Verdict::Unknown || may_be_dropped_here {
                let why = format!("{} gave no answer that tells whether clients reach it", path.object());
                diagnosis.skipped.push(why);
                continue;
            }
            let absent_gateway = absent_gateways.get(&path.service.name);
            let Some(finding) = self.finding(path, *verdict, absent_gateway) else { continue };
            let is_new = seen.insert((finding.code.clone(), finding.object.clone(), finding.command.clone()));
            if is_new {
                diagnosis.findings.push(finding);
            }
        }
    }

    /// One probe for each address through which monitors reach a realserver.
    fn probes_by_vip<'a>(
        &'a self,
        service: &'a VirtualService,
        realserver: &'a Realserver,
    ) -> BTreeMap<SocketAddr, (Path<'a>, Probe)> {
        let key = Key::Realserver(service.name.clone(), realserver.name.clone());
        let mut probes = BTreeMap::new();
        for monitor in self.monitors.get(&key).into_iter().flatten() {
            if let Some((path, probe)) = self.probe(service, realserver, monitor) {
                probes.insert(path.vip, (path, probe));
            }
        }
        probes
    }

    /// Prepares a probe without sending it. `None` if the monitor does not pass a VIP, or the way to the realserver is unknown.
    fn probe<'a>(
        &'a self,
        service: &'a VirtualService,
        realserver: &'a Realserver,
        monitor: &Monitor,
    ) -> Option<(Path<'a>, Probe)> {
        let (vip, _) = monitor.origin.through()?;
        let (interface, _) = self.hops.get(&realserver.endpoint.address())?;
        let link = self.kernel.links.get(interface)?;
        let is_tunnel = matches!(realserver.destination.forward, Forward::Tunnel(_));
        let hop = if is_tunnel { next_hop(realserver.endpoint.address(), None) } else { None };
        let mtu = hop.and_then(|hop| hop.mtu).unwrap_or(link.mtu);
        let path = Path { service, realserver, vip, interface, mtu };

        let has_tcp = matches!(
            service.first_ids.first()?,
            ServiceId::Mark { .. } | ServiceId::Address { protocol: Protocol::Tcp, .. }
        );
        let probe = Probe {
            address: monitor.address_for(realserver.endpoint.into()),
            monitor: monitor.clone(),
            has_protocol: has_tcp || monitor.check.uses_udp(),
            answers_from: if realserver.destination.forward == Forward::Masquerade {
                path.address()
            } else {
                vip.ip()
            },
            interface: link.index,
            largest_packet: path.overhead().map(|overhead| mtu.min(CLIENT_MTU + overhead)),
        };
        Some((path, probe))
    }

    fn why_skipped(&self, service: &VirtualService, realserver: &Realserver) -> &'static str {
        let monitors = monitors(service, realserver);
        if monitors.iter().any(|monitor| monitor.origin.via == Some(Via::Realserver)) {
            return "a monitor has via = \"realserver\", which turns tests through the VIP off";
        }
        match service.first_ids.first() {
            Some(ServiceId::Address { endpoint, .. }) if endpoint.port() != 0 => {
                let address = realserver.endpoint.address();
                if self.is_own(address) {
                    "this director is the realserver"
                } else if !self.hops.contains_key(&address) {
                    "this director has no route to a realserver"
                } else if self.kernel.owns(&self.config, endpoint.address()) {
                    "this director has no address of its own on the route to a realserver, or no free \
                     firewall mark"
                } else if realserver.destination.forward == Forward::Masquerade {
                    "only the director that has the service's address can test NAT"
                } else {
                    "a director is a realserver, or this one has no source address or firewall mark for \
                     the test; ask the owner of the VIP"
                }
            }
            _ => "its address or port is unknown; add a monitor with via = \"vip\"",
        }
    }

    /// The finding for a realserver whose replies reach the director's interface but not the probe's socket.
    fn dropped(&self, path: &Path<'_>) -> Finding {
        let Path { interface, vip, .. } = path;
        let has_vip = self
            .kernel
            .addresses
            .iter()
            .any(|address| address.interface == **interface && address.net.addr() == vip.ip());
        if path.realserver.destination.forward == Forward::Masquerade {
            // Without `net.ipv4.vs.conntrack`, a stateful firewall does not know the connections of IPVS.
            let is_tracked = self.host.sysctl("ipv4/vs/conntrack") != Some(0);
            let command = if is_tracked || self.drops_untracked(ForeignRules::read().ok().as_ref()) {
                "nft list ruleset".to_owned()
            } else {
                enable_host_key(&self.config, "conntrack")
            };
            let what = format!(
                "answers of {} arrive, but the firewall of this director drops them at input, and probably at forward",
                path.address()
            );
            return Code::NatAnswersDropped.finding(Object::Interface(interface.to_string()), what, command);
        }

        let is_strict = vip.is_ipv4() && self.host.of_interface(interface, "rp_filter") == Some(1);
        if is_strict && !has_vip && self.kernel.is_local(vip.ip()) {
            return rp_filter(interface, &format!("answers from {} arrive there", vip.ip()));
        }
        let what = format!(
            "answers to checks through {vip} arrive, but this director drops them; accept them in its firewall, or write \
             via = \"realserver\" in the monitors"
        );
        Code::AnswersDropped.finding(Object::Interface(interface.to_string()), what, edit(&self.config))
    }

    /// `None` if the path has no fault, and for `Dropped` and `Unknown`, which `report_paths` reports itself.
    fn finding(
        &self,
        path: &Path<'_>,
        verdict: Verdict,
        absent_gateway: Option<&SeparateGateway<'_>>,
    ) -> Option<Finding> {
        let Path { service, realserver, vip, .. } = path;
        let address = path.address();
        let is_behind_router = self.routing_problems.iter().any(|problem| {
            problem.address == address && matches!(problem.why, RoutingProblemKind::Router(_))
        });

        let (code, what, command) = match (verdict, realserver.destination.forward) {
            (Verdict::Works { mss }, _) => return path.mss_finding(mss?),
            (Verdict::Dropped | Verdict::Unknown, _) => return None,
            (Verdict::LosesLargePackets(hole), _) => (
                Code::TunnelMtu,
                "the network silently drops large packets to the realserver".to_owned(),
                self.limit_packets(hole),
            ),
            (Verdict::Down, _) => (
                Code::RealserverDown,
                format!("the realserver answers neither via {vip} nor at its own address"),
                format!("ssh root@{address} ss -ltunp"),
            ),
            (Verdict::Refused, _) => (
                Code::RealserverRefusesVip,
                format!("the server listens at the realserver's own address, but not at {vip}"),
                format!("ssh root@{address} ss -ltunp"),
            ),
            (Verdict::Silent, Forward::Route) if is_behind_router => (
                Code::RealserverBehindRouter,
                "direct routing does not cross routers; write forward = \"tun\" or \"nat\"".to_owned(),
                edit(&self.config),
            ),
            (Verdict::Silent, Forward::Masquerade) => match absent_gateway {
                Some(separate) => (
                    Code::NatBypass,
                    format!(
                        "the realserver's gateway, vip {}, is not on this director; {}",
                        separate.gateway.name,
                        separate.remedy()
                    ),
                    edit(&self.config),
                ),
                None => (
                    Code::NatBypass,
                    format!(
                        "the realserver's answers to remote clients of {vip} do not return through this \
                         director"
                    ),
                    self.setup(service, realserver, self.gateway(address)),
                ),
            },
            (Verdict::Silent, _) => {
                let what = format!(
                    "the realserver does not answer via {vip}, because it lacks this address or its \
                     tunnel, or filters the packets"
                );
                let vip_option =
                    if service.has_address(vip.ip()) { None } else { Some(format!("--vip {}", vip.ip())) };
                (Code::RealserverLacksVip, what, self.setup(service, realserver, vip_option))
            }
        };
        Some(code.finding(path.object(), what, command))
    }

    /// The `--gateway` option for `lvsd realserver setup`, with this director's address. `None` if a VIP is in the realserver's subnet.
    fn gateway(&self, realserver: IpAddr) -> Option<String> {
        let mut networks = self.config.vips.iter().flat_map(|vip| &vip.addresses);
        if networks.any(|net| net.contains(&realserver)) {
            return None;
        }
        let (_, source) = self.hops.get(&realserver)?;
        source.map(|source| format!("--gateway {source}"))
    }

    /// The command that configures a realserver for its service until its next boot.
    pub(super) fn setup(
        &self,
        service: &VirtualService,
        realserver: &Realserver,
        option: Option<String>,
    ) -> String {
        let option = option.map_or_default(|option| format!(" {option}"));
        let names = operands(&[&service.name, &realserver.name]);
        let options = format!("-c {}{option}", file(&self.config));
        // No option can follow `--`.
        let arguments = if names.starts_with("--") { [options, names] } else { [names, options] };
        format!(
            "lvsd realserver setup {} | ssh root@{} sh",
            arguments.join(" "),
            realserver.endpoint.address()
        )
    }
}
