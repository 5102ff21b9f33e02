//! The cluster, VIPs, services and realservers that a seed chooses. They refer to each other by their indices.

use fixtures::random::Random;
use harness::shared_host::Way;
use harness::three_directors::NAMES;

/// The first hosts are the nodes of the cluster. The others only run servers.
pub(super) const NODES: usize = NAMES.len();
pub(super) const SCHEDULERS: [&str; 8] = ["rr", "wrr", "lc", "wlc", "sed", "nq", "sh", "mh"];

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
pub(super) struct Scenario {
    /// With two directors, the third node is a witness, unless the gateway is.
    pub(super) directors: usize,
    /// The gateway of a pair without a third node.
    pub(super) gateway: Option<String>,
    pub(super) hosts: usize,
    pub(super) has_two_links: bool,
    pub(super) has_ping_host: bool,
    pub(super) has_firewall: bool,
    pub(super) has_masquerade: bool,
    /// Whether the file has the service of [`filler`](super::filler).
    pub(super) has_filler: bool,
    /// The monitor that all VIPs have. It checks one program of the director.
    pub(super) monitor: Option<Monitor>,
    pub(super) has_tcx: bool,
    pub(super) vips: Vec<Vip>,
    pub(super) services: Vec<Service>,
    pub(super) realservers: Vec<Realserver>,
}

#[derive(Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
pub(super) struct Vip {
    pub(super) is_routed: bool,
    pub(super) preferred: Option<usize>,
    pub(super) is_sticky: bool,
    pub(super) with: Option<usize>,
    /// Whether the owner needs an assignment at the [`provider`](super::provider).
    pub(super) has_provider: bool,
    /// Whether the directors record their [occasions](super::hooks).
    pub(super) has_hooks: bool,
    pub(super) skips_arp_probe: bool,
    pub(super) has_redundancy_timeout: bool,
    pub(super) has_auto_interface: bool,
    /// This monitor watches `lo`, and so always passes.
    pub(super) has_link_monitor: bool,
    /// This monitor checks the VIP itself. It fails while the VIP has no owner, and that must move nothing.
    pub(super) has_owner_monitor: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Monitor {
    Preferred,
    Required,
    /// A required monitor that does not keep the VIP on its owner.
    Stateless,
}

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) is_in_file: bool,
    pub(super) vip: usize,
    pub(super) port: u16,
    pub(super) form: Form,
    pub(super) health_port: Option<u16>,
    pub(super) way: Way,
    pub(super) scheduler: &'static str,
    pub(super) is_ipv6: bool,
    pub(super) is_udp: bool,
    pub(super) is_persistent: bool,
    pub(super) is_checked_via_vip: bool,
    pub(super) quiesces: bool,
    /// Whether deleted realservers drain for longer than a run lasts. Otherwise `drain_timeout` is 0.
    pub(super) drains: bool,
}

/// What a service takes besides the port and the protocol of its clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    Single,
    List,
    Range,
    /// TCP beside UDP, or FTP for TCP with source NAT.
    Protocols,
}

#[derive(Clone)]
pub(super) struct Realserver {
    pub(super) name: String,
    pub(super) is_in_file: bool,
    pub(super) service: usize,
    pub(super) host: usize,
    pub(super) weight: usize,
    pub(super) is_fallback: bool,
}

impl Scenario {
    pub(super) fn choose(is_pair: bool, random: &mut Random) -> Self {
        let mut scenario = Self {
            directors: if is_pair { 2 } else { 2 + random.below(2) },
            gateway: is_pair.then(|| address(1, random.once_in(3))),
            hosts: NODES,
            has_two_links: random.once_in(2),
            has_ping_host: random.once_in(2),
            has_firewall: random.once_in(3),
            has_masquerade: random.once_in(3),
            has_filler: false,
            monitor: None,
            has_tcx: false,
            vips: Vec::new(),
            services: Vec::new(),
            realservers: Vec::new(),
        };
        let vips = random.pick(&[1, 2, 2, 3]);
        for vip in 0..vips {
            scenario.vips.push(Vip {
                is_routed: vip > 0 && random.once_in(3),
                preferred: (!random.once_in(4)).then(|| random.below(scenario.directors)),
                is_sticky: random.once_in(4),
                ..Vip::default()
            });
            scenario.add_service(vip, random);
        }
        for _ in vips..(3 + random.below(2)).max(vips + 1) {
            scenario.add_service(random.below(vips), random);
        }
        scenario
    }

    /// Gives some scenarios without routed VIPs a monitor of the VIPs, and some a group.
    pub(super) fn choose_monitor_and_group(&mut self, random: &mut Random) {
        if self.vips.iter().any(|it| it.is_routed) {
            return;
        }
        // In a pair, a stateful VIP has no failover, and no step may leave clients without a director.
        let kinds: &[Monitor] =
            if self.is_pair() { &[Monitor::Preferred] } else { &[Monitor::Preferred, Monitor::Required] };
        self.monitor = random.once_in(4).then(|| random.pick(kinds));
        if self.vips.len() > 1 && random.once_in(if self.monitor.is_some() { 2 } else { 6 }) {
            self.vips[1] = Vip { with: Some(0), ..Vip::default() };
        }
    }

    /// Chooses keys that the latest release does not know.
    pub(super) fn choose_new_keys(&mut self, random: &mut Random) {
        self.has_tcx = random.once_in(2);
        self.vips[0].has_redundancy_timeout = true;
        for vip in self.vips.iter_mut().filter(|vip| !vip.is_routed) {
            vip.has_provider = random.once_in(3);
            vip.skips_arp_probe = random.once_in(3);
            vip.has_auto_interface = random.once_in(3);
            vip.has_link_monitor = random.once_in(3) && vip.with.is_none();
        }
        for vip in self.vips.iter_mut().filter(|vip| !vip.is_routed && vip.with.is_none()) {
            vip.has_owner_monitor = random.once_in(2);
        }
        if self.monitor == Some(Monitor::Preferred) && random.once_in(2) {
            self.monitor = Some(Monitor::Stateless);
        }
        for vip in self.vips.iter_mut().filter(|vip| !vip.is_routed && !vip.has_provider) {
            vip.has_hooks = !random.once_in(4);
        }
    }

    pub(super) const fn is_pair(&self) -> bool {
        self.gateway.is_some()
    }

    /// The number of hosts that run lvsd.
    pub(super) const fn nodes(&self) -> usize {
        if self.is_pair() { self.directors } else { NODES }
    }

    pub(super) const fn next_director(&self, director: usize) -> usize {
        (director + 1) % self.directors
    }

    pub(super) fn leader(&self, vip: usize) -> usize {
        self.vips[vip].with.unwrap_or(vip)
    }

    fn add_service(&mut self, vip: usize, random: &mut Random) {
        let (index, is_routed) = (self.services.len(), self.vips[vip].is_routed);
        let ways = [Way::Dr, Way::Tunnel, Way::Dr, Way::Nat, Way::SourceNat];
        let way = ways[random.below(if is_routed { 2 } else { ways.len() })];
        let port = 8000 + u16::try_from(index).unwrap();
        let (is_ipv6, is_udp) = (random.once_in(3), random.once_in(4));
        let is_on_directors = way == Way::Dr && !is_routed && random.once_in(3);
        // A host is prepared for one address and one way of forwarding.
        let similar = self.services.iter().position(|it| (it.vip, it.way, it.is_ipv6) == (vip, way, is_ipv6));
        let hosts: Vec<usize> = match similar {
            _ if is_on_directors => (0..2).chain(self.add_hosts(random.below(2))).collect(),
            Some(other) if random.once_in(2) => {
                self.pool(other).map(|it| self.realservers[it].host).collect()
            }
            _ => self.add_hosts(random.pick(&[1, 2, 2, 3])).collect(),
        };
        self.services.push(Service {
            name: format!("service{index}"),
            is_in_file: true,
            vip,
            port,
            form: [Form::Single, Form::List, Form::Range, Form::Protocols][(index + self.hosts) % 4],
            health_port: (random.once_in(3)).then_some(port + 1000),
            way,
            scheduler: if is_routed { "mh" } else { random.pick(&SCHEDULERS) },
            is_ipv6,
            is_udp,
            is_persistent: !is_routed && random.once_in(4),
            // docs/recipes/directors-as-realservers.md asks for this monitor.
            is_checked_via_vip: hosts[0] < NODES || random.once_in(4),
            quiesces: !is_udp && (is_routed || random.once_in(4)),
            drains: !random.once_in(4),
        });
        let fallback = self.add_hosts(usize::from(random.once_in(3)));
        for host in hosts.into_iter().chain(fallback.clone()) {
            self.realservers.push(Realserver {
                name: format!("rs{}", self.realservers.len()),
                is_in_file: true,
                service: index,
                host,
                weight: 1 + random.below(2),
                is_fallback: fallback.contains(&host),
            });
        }
    }

    fn add_hosts(&mut self, count: usize) -> std::ops::Range<usize> {
        self.hosts += count;
        self.hosts - count..self.hosts
    }

    /// The realservers of a service, with its fallback and those that have left the file.
    pub(super) fn servers(&self, service: usize) -> impl Iterator<Item = usize> {
        (0..self.realservers.len()).filter(move |it| self.realservers[*it].service == service)
    }

    /// The realservers of a service, without its fallback.
    pub(super) fn pool(&self, service: usize) -> impl Iterator<Item = usize> {
        self.servers(service).filter(|it| !self.realservers[*it].is_fallback)
    }

    pub(super) fn fallback(&self, service: usize) -> Option<usize> {
        self.servers(service).find(|it| self.realservers[*it].is_fallback)
    }

    pub(super) fn service_of(&self, realserver: usize) -> &Service {
        &self.services[self.realservers[realserver].service]
    }

    pub(super) fn realserver_address(&self, realserver: usize) -> String {
        address(host_number(self.realservers[realserver].host), self.service_of(realserver).is_ipv6)
    }

    pub(super) fn service_address(&self, service: &Service) -> String {
        match (self.vips[service.vip].is_routed, service.is_ipv6) {
            (false, is_ipv6) => address(205 + service.vip, is_ipv6),
            (true, false) => format!("192.0.2.{}", service.vip),
            (true, true) => format!("2001:db8::{}", service.vip),
        }
    }

    /// A VIP has an address of each family that its services use.
    pub(super) fn vip_addresses(&self, vip: usize) -> Vec<String> {
        let first = |is_ipv6| self.services.iter().find(|it| it.vip == vip && it.is_ipv6 == is_ipv6);
        [false, true].into_iter().filter_map(first).map(|it| self.service_address(it)).collect()
    }
}

pub(super) fn host_name(host: usize) -> String {
    NAMES.get(host).map_or_else(|| format!("host{host}"), |name| (*name).to_owned())
}

/// The last part of a host's addresses.
pub(super) const fn host_number(host: usize) -> usize {
    host + if host < NODES { 21 } else { 100 }
}

/// An address in the service network.
pub(super) fn address(number: usize, is_ipv6: bool) -> String {
    if is_ipv6 { format!("fd00:71::{number}") } else { format!("192.168.71.{number}") }
}

/// A node's address in the network that carries only heartbeats.
pub(super) fn second_link(node: usize) -> String {
    format!("192.168.68.{}", 201 + node)
}
