//! Finds NAT services whose realservers can answer through another director than the one that has the service's VIP.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use failover::Role;
use ipnet::IpNet;
use ipvs::Forward;

use crate::config::Config;
use crate::diagnostic::Diagnostic;
use crate::reading::name::Name;
use crate::tables::service::VirtualService;
use crate::tables::vip::Vip;

/// The prefix lengths that are assumed for the network of a VIP with /32 or /128, which is keepalived's default.
const USUAL_IPV4_PREFIX: u8 = 24;
const USUAL_IPV6_PREFIX: u8 = 64;

/// Finds the positions of VIPs in a list by their addresses and networks.
#[derive(Debug, Default)]
pub struct VipNetworks {
    by_address: HashMap<IpAddr, usize>,
    by_network: HashMap<IpNet, BTreeSet<usize>>,
    prefix_lengths: BTreeSet<u8>,
}

impl VipNetworks {
    /// Indexes the addresses of each VIP.
    pub fn new(vips: impl Iterator<Item = impl Iterator<Item = IpNet>>) -> Self {
        let mut networks = Self::default();
        for (position, addresses) in vips.enumerate() {
            for address in addresses {
                let network = network_of(address);
                networks.by_address.insert(address.addr(), position);
                networks.by_network.entry(network).or_default().insert(position);
                networks.prefix_lengths.insert(network.prefix_len());
            }
        }
        networks
    }

    #[must_use]
    pub fn vip_at(&self, address: IpAddr) -> Option<usize> {
        self.by_address.get(&address).copied()
    }

    /// The VIPs that can be the gateway of a realserver, because they are in its network.
    pub fn gateways_of(&self, realserver: IpAddr) -> impl Iterator<Item = usize> {
        let lengths = self.prefix_lengths.iter().rev();
        let networks = lengths.filter_map(move |length| IpNet::new(realserver, *length).ok());
        networks.filter_map(|network| self.by_network.get(&network.trunc())).flatten().copied()
    }
}

fn network_of(address: IpNet) -> IpNet {
    if address.prefix_len() < address.max_prefix_len() {
        return address.trunc();
    }
    let length = if address.addr().is_ipv4() { USUAL_IPV4_PREFIX } else { USUAL_IPV6_PREFIX };
    IpNet::new(address.addr(), length).unwrap_or(address).trunc()
}

/// A NAT service, and a probable gateway of its realservers that no `with` keeps on the owner of the service's VIP.
#[derive(Clone, Copy, Debug)]
pub struct SeparateGateway<'a> {
    pub service: &'a VirtualService,
    pub vip: &'a Vip,
    pub gateway: &'a Vip,
    pub(super) all_vips: &'a [Vip],
}

impl SeparateGateway<'_> {
    /// The change of the file that keeps both VIPs together.
    #[must_use]
    pub fn remedy(&self) -> String {
        match &self.gateway.with {
            None => self.steps_to_follow(self.gateway, leader(self.vip)),
            Some(other) => self.steps_to_follow(self.vip, other),
        }
    }

    /// A VIP with `with` can have neither followers nor a placement of its own.
    fn steps_to_follow(&self, vip: &Vip, target: &Name) -> String {
        let mut steps = vec![format!("write with = \"{target}\" in the [[vip]] {}", vip.name)];
        let mut keys = Vec::new();
        if !vip.prefer.is_empty() {
            keys.push("`prefer`");
        }
        if vip.stickiness.get() != 0 {
            keys.push("`stickiness`");
        }
        if !vip.preempt_delay.is_zero() {
            keys.push("`preempt_delay`");
        }
        if !vip.monitors.is_empty() {
            keys.push("`monitor`");
        }
        if !keys.is_empty() {
            steps.push(format!("remove its {}, or merge that into the [[vip]] {target}", keys.join(" and ")));
        }
        if self.all_vips.iter().any(|other| other.with.as_ref() == Some(&vip.name)) {
            steps.push(format!("change each with = \"{}\" to \"{target}\"", vip.name));
        }
        steps.join("; ")
    }

    pub(crate) fn warning(&self) -> Diagnostic {
        let what = format!(
            "vip {} can be on another director than vip {}; if it is the gateway of the realservers, \
             clients then get no answer",
            self.gateway.name, self.vip.name
        );
        self.service.warning(what, self.remedy())
    }
}

pub(super) fn leader(vip: &Vip) -> &Name {
    vip.with.as_ref().unwrap_or(&vip.name)
}

impl Config {
    /// Returns the first separate gateway of each service. Colocations in the cluster document are not considered.
    #[must_use]
    pub fn separate_gateways(&self) -> Vec<SeparateGateway<'_>> {
        let nodes = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let directors = nodes.filter(|node| node.role == Role::Director).count();
        if directors < 2 || self.vips.len() < 2 {
            return Vec::new();
        }
        let networks = VipNetworks::new(self.vips.iter().map(|vip| vip.addresses.iter().copied()));
        let mut search = Search { config: self, networks, gateways: HashMap::new() };
        let services = self.services.iter().filter(|service| !service.source_nat);
        services.filter_map(|service| search.examine(service)).collect()
    }
}

struct Search<'a> {
    config: &'a Config,
    networks: VipNetworks,
    /// The gateway that an earlier service needs on each realserver. A machine has only one default route.
    gateways: HashMap<IpAddr, &'a Vip>,
}

impl<'a> Search<'a> {
    fn examine(&mut self, service: &'a VirtualService) -> Option<SeparateGateway<'a>> {
        let config = self.config;
        let by_nat = service.servers().filter(|(_, destination)| destination.forward == Forward::Masquerade);
        let addresses = by_nat.map(|(endpoint, _)| endpoint.address());
        let mut servers = addresses.filter(|address| config.director_at(*address).is_none());
        let Some(endpoint) = service.first_ids.first()?.endpoint() else {
            return self.examine_mark(service, servers.next()?);
        };
        let vip = config.vips.get(self.networks.vip_at(endpoint.address())?)?;
        let mut gateways = servers.filter_map(|server| self.gateway(server, vip));
        let gateway = gateways.find(|gateway| leader(gateway) != leader(vip))?;
        Some(SeparateGateway { service, vip, gateway, all_vips: &config.vips })
    }

    /// A firewall mark can stand for any VIP outside the network of the realservers, so one that stays with a gateway is enough.
    fn examine_mark(&self, service: &'a VirtualService, server: IpAddr) -> Option<SeparateGateway<'a>> {
        let gateways = self.candidates(server);
        let is_outside = |vip: &Vip| gateways.iter().all(|gateway| gateway.name != vip.name);
        let vips: Vec<&Vip> =
            self.config.vips.iter().filter(|vip| is_outside(vip) && vip.has_service(service)).collect();
        if vips.iter().any(|vip| gateways.iter().any(|gateway| leader(gateway) == leader(vip))) {
            return None;
        }
        let vip = vips.first().copied()?;
        let gateway = gateways.first().copied()?;
        Some(SeparateGateway { service, vip, gateway, all_vips: &self.config.vips })
    }

    /// The probable gateway of a realserver: if possible, one that stays with `vip`.
    fn gateway(&mut self, server: IpAddr, vip: &Vip) -> Option<&'a Vip> {
        let candidates = self.candidates(server);
        match candidates.iter().copied().find(|gateway| leader(gateway) == leader(vip)) {
            Some(gateway) => Some(*self.gateways.entry(server).or_insert(gateway)),
            None => candidates.first().copied(),
        }
    }

    fn candidates(&self, server: IpAddr) -> Vec<&'a Vip> {
        self.networks.gateways_of(server).filter_map(|position| self.config.vips.get(position)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
        cluster = { name = 'c', nodes = [{ name = 'a', links = ['203.0.113.1'] }, { name = 'b', links = ['203.0.113.2'] }] }
        vip = [
            { name = 'web', addresses = ['192.0.2.1/24'], interface = 'eth0' },
            { name = 'inner', addresses = ['10.0.0.1/24'], interface = 'eth1' },
        ]
        service = [{ name = 's', vip = 'web', port = 80, forward = 'nat', monitor = 'ping', realservers = ['10.0.0.31'] }]";

    fn warns(text: &str) -> bool {
        let warnings = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap().warnings();
        warnings.iter().any(|warning| warning.help == "write with = \"web\" in the [[vip]] inner")
    }

    #[test]
    fn a_gateway_that_can_be_elsewhere_causes_a_warning() {
        assert!(warns(FILE));
        assert!(warns(&FILE.replace("/24", "/32")));
        assert!(warns(&FILE.replace("vip = 'web'", "address = '192.0.2.1'")));
        assert!(warns(&FILE.replace("vip = 'web', port = 80", "fwmark = 1")));
        assert!(!warns(&FILE.replace("'eth1'", "'eth1', with = 'web'")));
        assert!(!warns(&FILE.replace("'eth0'", "'eth0', with = 'inner'")));
        assert!(!warns(&FILE.replace("'nat'", "'dr'")));
        assert!(!warns(&FILE.replace("'nat'", "'nat', source_nat = true")));
        assert!(!warns(&FILE.replace("10.0.0.31", "10.0.1.31")));
        assert!(!warns(&FILE.replace("name = 'b'", "name = 'b', role = 'witness'")));
    }

    #[test]
    fn the_remedy_names_all_that_with_forbids() {
        let rest = "'eth1', prefer = { b = 1 } },
            { name = 'third', addresses = ['10.0.9.1/24'], interface = 'eth2', with = 'inner'";
        let config = Config::parse("lvsd.toml".as_ref(), FILE.replace("'eth1'", rest).as_bytes()).unwrap();
        let remedy = config.separate_gateways()[0].remedy();
        assert!(remedy.contains("remove its `prefer`"), "{remedy}");
        assert!(remedy.ends_with("change each with = \"inner\" to \"web\""), "{remedy}");
    }

    #[test]
    fn a_realserver_has_only_one_gateway() {
        let one_network = FILE.replace("192.0.2.1", "10.0.0.2");
        assert!(!warns(&one_network));
        let first = "service = [{ name = 't', vip = 'inner', port = 80, forward = 'nat', monitor = 'ping', realservers = ['10.0.0.31'] },";
        assert!(warns(&one_network.replace("service = [", first)));
    }
}
