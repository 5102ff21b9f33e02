//! The hosts that test an interface, and the addresses from which they are asked.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The gateways and ping hosts, which are expected to run.
    pub(crate) routers: BTreeSet<IpAddr>,
    /// Whether one of the `routers` is known to be in this network, and can be asked from an address of the interface.
    pub(crate) expects_router: bool,
    /// The other nodes, some realservers, and the fallbacks of routed VIPs.
    pub(crate) others: BTreeSet<IpAddr>,
    /// The interface's addresses, without those of VIPs.
    pub(crate) sources: Vec<IpNet>,
    /// Whether a failover VIP uses the interface. Otherwise the interface only leads to a fallback.
    pub(crate) has_vip: bool,
}

impl Segment {
    pub(super) fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.routers.union(&self.others).copied().filter(|host| self.source(*host).is_some())
    }

    pub(super) fn link_local(&self) -> Option<IpAddr> {
        let mut sources = self.sources.iter().map(IpNet::addr);
        sources.find(|source| matches!(source, IpAddr::V6(source) if source.is_unicast_link_local()))
    }

    pub(super) fn has_ipv4_source(&self) -> bool {
        self.sources.iter().any(|net| net.addr().is_ipv4())
    }

    /// The source address of requests to `host`. `None` for an IPv6 host if the interface has no link-local address.
    pub(super) fn source(&self, host: IpAddr) -> Option<IpAddr> {
        if host.is_ipv6() {
            return self.link_local();
        }

        let mut ipv4_sources = self.sources.iter().filter(|net| net.addr().is_ipv4());
        let in_same_network = ipv4_sources.clone().find(|net| net.contains(&host));
        let best = in_same_network.or_else(|| ipv4_sources.next());
        // The unspecified source is the last resort: a host that is just starting takes such a probe for an address conflict.
        Some(best.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpNet::addr))
    }
}
