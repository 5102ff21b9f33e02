//! The source addresses that the realservers of a service with `source_nat` see.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Family, Forward, ServiceId};

use super::Config;
use crate::tables::service::VirtualService;
use crate::tables::vip::Vip;

/// The number of ports that source NAT can use for each pair of a source address and a realserver: all from 1024 up.
pub const SOURCE_PORTS: u32 = 64_512;

/// For each virtual address, the servers that have the address themselves, for direct routing or a tunnel.
#[derive(Debug, Default)]
pub struct DirectServers(BTreeMap<IpAddr, BTreeSet<IpAddr>>);

impl DirectServers {
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let mut holders = BTreeMap::<_, BTreeSet<_>>::new();
        if !config.services.iter().any(|service| service.source_nat) {
            return Self(holders);
        }
        for service in &config.services {
            let direct = service.servers().filter(|(_, destination)| {
                matches!(destination.forward, Forward::Route | Forward::Tunnel(_))
            });
            for (server, _) in direct {
                for vip in service.endpoints() {
                    holders.entry(vip.address()).or_default().insert(server.address());
                }
            }
        }
        Self(holders)
    }

    /// The servers of a service that cannot answer packets from `source`, because they have that address.
    pub(crate) fn with_address(&self, service: &VirtualService, source: IpAddr) -> BTreeSet<IpAddr> {
        let Some(holders) = self.0.get(&source) else { return BTreeSet::new() };
        let servers = service.servers().map(|(server, _)| server.address());
        servers.filter(|server| server.is_ipv4() == source.is_ipv4() && holders.contains(server)).collect()
    }

    /// The servers that see an address of the director instead of the default source. `sources` is the result of [`Config::nat_sources`].
    #[must_use]
    pub fn masqueraded(&self, service: &VirtualService, sources: &[IpAddr]) -> BTreeSet<IpAddr> {
        match sources {
            [source] if !service.source_addresses.contains(source) => self.with_address(service, *source),
            _ => BTreeSet::new(),
        }
    }
}

impl Config {
    /// The sources for the IPVS service `id`. Without any, the service is masqueraded.
    ///
    /// The default in a cluster is an address of the VIP whose network has all realservers, so that replies also reach the next owner.
    #[must_use]
    pub fn nat_sources(&self, service: &VirtualService, id: ServiceId) -> Vec<IpAddr> {
        let mut addresses = service.source_addresses.clone();
        addresses.retain(|address| Family::from(*address) == id.family());
        if addresses.is_empty() && self.cluster.is_some() {
            addresses.extend(self.failover_vip_of(service).and_then(|vip| vip.address_beside(service, id)));
        }
        addresses
    }

    pub(crate) fn failover_vip_of(&self, service: &VirtualService) -> Option<&Vip> {
        let address = service.endpoints().next()?.address();
        self.vips.iter().find(|vip| vip.addresses.iter().any(|net| net.addr() == address))
    }
}

impl Vip {
    /// The first address whose network has all servers of the IPVS service `id`.
    pub(crate) fn address_beside(&self, service: &VirtualService, id: ServiceId) -> Option<IpAddr> {
        let fallback =
            service.fallback.filter(|fallback| fallback.serves(id)).map(|fallback| fallback.endpoint);
        let servers = || service.realservers_of(id).map(|server| server.endpoint).chain(fallback);
        let mut networks = self.addresses.iter().filter(|net| Family::from(net.addr()) == id.family());
        networks.find(|net| servers().all(|server| net.contains(&server.address()))).map(IpNet::addr)
    }
}

impl VirtualService {
    /// Whether `source_addresses` has an address at which the service has no clients. Releases up to 0.3.0 refuse that.
    #[must_use]
    pub fn has_separate_source(&self) -> bool {
        self.source_addresses.iter().any(|address| !self.has_address(*address))
    }
}
