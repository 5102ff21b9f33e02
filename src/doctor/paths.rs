//! Tests the path from the VIP to each realserver.

mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use healthcheck::{Monitor, Via};
use ipvs::{Encapsulation, Forward, GreChecksum, GueChecksum, Protocol, ServiceId};
use tokio::task::JoinSet;

use super::DoctorRun;
use crate::config::text::operands;
use crate::config::{Interface, Realserver, SeparateGateway, VirtualService};
use crate::kernel::host::next_hop;
use crate::kernel::nat::foreign_rules::ForeignRules;
use crate::realservers::health::{Key, monitors};
use crate::reconcile::paths::RoutingProblemKind;
use crate::status::findings::host::rp_filter;
use crate::status::findings::{Code, edit, enable_host_key, file};
use crate::status::{Diagnosis, Finding, RealserverState};
use crate::support::object::Object;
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
        Some(header + if self.address().is_ipv4() { 20 } else { 40 })
    }

    /// Reports a realserver whose announced MSS, `segment`, is too large for its tunnel.
    fn segment_finding(&self, segment: u32) -> Option<Finding> {
        let (family, headers) = if self.vip.is_ipv4() { ("ip", 40) } else { ("ip6", 60) };
        let room = self.mtu.saturating_sub(self.overhead()?);
        (segment.saturating_add(headers).min(CLIENT_MTU) > room).then(|| {
            let fitting = room.saturating_sub(headers);
            let what = format!("it asks clients for larger TCP segments than the {fitting} bytes that fit into its tunnel");
            let rules = format!(
                "add table inet mss; add chain inet mss output {{ type filter hook output priority mangle; }}; \
                 add rule inet mss output {family} saddr {} tcp flags & syn == syn tcp option maxseg size set {fitting}",
                self.vip.ip()
            );
            Code::TunnelMss.finding(self.object(), what, format!("echo '{rules}' | ssh root@{} nft -f -", self.address()))
        })
    }
}

impl DoctorRun {
    pub(super) async fn examine_paths(&self, diagnosis: &mut Diagnosis) {
        let (shared, mut probes, mut paths) = (Arc::new(Shared::new()), JoinSet::new(), Vec::new());
        let states = self.status.services.iter().flat_map(|service| {
            service.realservers.iter().map(move |it| ((service.name.as_str(), it.name.as_str()), it.state))
        });
        let states: BTreeMap<_, _> = states.collect();
        for service in self.services().filter(|service| !service.ids.is_empty()) {
            let mut skipped = None;
            for realserver in &service.realservers {
                let state = states.get(&(service.name.as_str(), realserver.name.as_str()));
                if matches!(state, Some(RealserverState::Draining | RealserverState::Disabled)) {
                    continue;
                }
                let monitors =
                    self.monitors.get(&Key::Realserver(service.name.clone(), realserver.name.clone()));
                let tests =
                    monitors.into_iter().flatten().filter_map(|it| self.probe(service, realserver, it));
                let tests: BTreeMap<_, _> = tests.map(|test| (test.0.vip, test)).collect();
                if tests.is_empty() {
                    skipped.get_or_insert(realserver);
                }
                for (path, probe) in tests.into_values() {
                    let (index, shared) = (paths.len(), Arc::clone(&shared));
                    probes.spawn(async move { (index, probe.run(&shared).await) });
                    paths.push(path);
                }
            }
            let why = skipped.map(|it| self.why_skipped(service, it));
            diagnosis.skipped.extend(why.map(|why| format!("paths of service {}: {why}", service.name)));
        }
        let verdicts: BTreeMap<usize, Verdict> = probes.join_all().await.into_iter().collect();
        let results = || paths.iter().zip(verdicts.values());
        let dropping = results().filter(|(_, verdict)| **verdict == Verdict::Dropped);
        let dropping: BTreeMap<_, _> = dropping.map(|(path, _)| (path.interface, path)).collect();
        diagnosis.findings.extend(dropping.values().map(|path| self.dropped(path)));
        let mut absent_gateways = BTreeMap::new();
        for separate in self.config.separate_gateways() {
            if !separate.gateway.addresses.iter().any(|address| self.is_own(address.addr())) {
                absent_gateways.insert(&separate.service.name, separate);
            }
        }
        // Report each kind of problem once, not for every address of a service.
        let mut seen = BTreeSet::new();
        for (path, verdict) in results() {
            if *verdict == Verdict::Unknown
                || *verdict == Verdict::Silent && dropping.contains_key(path.interface)
            {
                diagnosis
                    .skipped
                    .push(format!("{}: no answer that tells whether clients reach it", path.object()));
            } else if let Some(finding) =
                self.finding(path, *verdict, absent_gateways.get(&path.service.name))
                && seen.insert((finding.code.clone(), finding.object.clone(), finding.command.clone()))
            {
                diagnosis.findings.push(finding);
            }
        }
    }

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
        let hop = is_tunnel.then(|| next_hop(realserver.endpoint.address(), None)).flatten();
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
        match service.first_ids.first() {
            _ if monitors.iter().any(|it| it.origin.via == Some(Via::Realserver)) => {
                "a monitor has via = \"realserver\""
            }
            Some(ServiceId::Address { endpoint, .. }) if endpoint.port() != 0 => {
                let address = realserver.endpoint.address();
                if self.is_own(address) {
                    "this director is the realserver"
                } else if !self.hops.contains_key(&address) {
                    "this director has no route to a realserver"
                } else if self.kernel.owns(&self.config, endpoint.address()) {
                    "this director has no address of its own on the way to a realserver, or no free mark"
                } else if realserver.destination.forward == Forward::Masquerade {
                    "only the director that has its address can test NAT"
                } else {
                    "a director is a realserver, or this one has no source or mark for the test; ask the owner of the vip"
                }
            }
            _ => "its address or port is unknown; add a monitor with via = \"vip\"",
        }
    }

    /// The finding for a realserver whose replies reach the director's interface but not the probe's socket.
    fn dropped(&self, path: &Path<'_>) -> Finding {
        let Path { interface, vip, .. } = path;
        let is_there =
            self.kernel.addresses.iter().any(|it| it.interface == **interface && it.net.addr() == vip.ip());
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
        if is_strict && !is_there && self.kernel.is_local(vip.ip()) {
            return rp_filter(interface, &format!("answers from {} arrive there", vip.ip()));
        }
        let what = format!(
            "answers to checks through {vip} arrive, but this director drops them; accept them in its firewall, or write \
             via = \"realserver\" in the monitors"
        );
        Code::AnswersDropped.finding(Object::Interface(interface.to_string()), what, edit(&self.config))
    }

    fn finding(
        &self,
        path: &Path<'_>,
        verdict: Verdict,
        absent_gateway: Option<&SeparateGateway<'_>>,
    ) -> Option<Finding> {
        let (Path { service, realserver, vip, .. }, address) = (path, path.address());
        let is_behind_router = self
            .routing_problems
            .iter()
            .any(|it| it.address == address && matches!(it.why, RoutingProblemKind::Router(_)));
        let (code, what, command) = match (verdict, realserver.destination.forward) {
            (Verdict::Works { segment }, _) => return path.segment_finding(segment?),
            (Verdict::Dropped | Verdict::Unknown, _) => return None,
            (Verdict::LosesLargePackets(hole), _) => (
                Code::TunnelMtu,
                "the network loses large packets to it silently".to_owned(),
                self.limit_packets(hole),
            ),
            (Verdict::Down, _) => (
                Code::RealserverDown,
                format!("it answers neither via {vip} nor at its own address"),
                format!("ssh root@{address} ss -ltunp"),
            ),
            (Verdict::Refused, _) => (
                Code::RealserverRefusesVip,
                format!("its server listens at its own address, but not at {vip}"),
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
                        "its gateway, vip {}, is not on this director; {}",
                        separate.gateway.name,
                        separate.remedy()
                    ),
                    edit(&self.config),
                ),
                None => (
                    Code::NatBypass,
                    format!("its answers to remote clients of {vip} do not return through this director"),
                    self.setup(service, realserver, self.gateway(address)),
                ),
            },
            (Verdict::Silent, _) => (
                Code::RealserverLacksVip,
                format!(
                    "it does not answer via {vip}: it lacks this address or its tunnel, or filters the packets"
                ),
                self.setup(
                    service,
                    realserver,
                    (!service.has_address(vip.ip())).then(|| format!("--vip {}", vip.ip())),
                ),
            ),
        };
        Some(code.finding(path.object(), what, command))
    }

    /// The `--gateway` option for `lvsd realserver setup`, with this director's address. `None` if a VIP is in the realserver's subnet.
    fn gateway(&self, realserver: IpAddr) -> Option<String> {
        let mut networks = self.config.vips.iter().flat_map(|vip| &vip.addresses);
        let (_, source) =
            self.hops.get(&realserver).filter(|_| !networks.any(|net| net.contains(&realserver)))?;
        Some(format!("--gateway {}", (*source)?))
    }

    /// The command that configures a realserver for its service until its next boot.
    pub(super) fn setup(
        &self,
        service: &VirtualService,
        realserver: &Realserver,
        option: Option<String>,
    ) -> String {
        let option = option.map(|option| format!(" {option}")).unwrap_or_default();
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
