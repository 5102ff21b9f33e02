//! The source addresses that the realservers of a service with `source_nat` see.

use std::net::IpAddr;

use ipnet::IpNet;
use ipvs::{Family, ServiceId};

use crate::{Config, Vip, VirtualService};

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
