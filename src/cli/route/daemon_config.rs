//! Configuration files of BIRD and FRR. Both send the same attributes, so that routers distribute packets over all
//! directors, whichever daemon these run.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use askama::Template;
use clap::ValueEnum;

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum RoutingDaemon {
    /// BIRD 2 or later.
    Bird,
    /// FRR 8 or later.
    Frr,
}

pub(super) struct DaemonConfig<'a> {
    pub(super) router_id: Ipv4Addr,
    pub(super) local_as: u32,
    pub(super) neighbors: &'a [Neighbor],
    /// The BFD interval in milliseconds.
    pub(super) bfd_interval: u16,
}

/// A BGP neighbour to which the routed VIPs are advertised.
#[derive(Clone, Copy)]
pub(super) struct Neighbor {
    pub(super) address: IpAddr,
    remote_as: u32,
}

impl Neighbor {
    /// The prefix length of a host route in the neighbour's address family.
    const fn host_length(&self) -> u8 {
        if self.address.is_ipv4() { 32 } else { 128 }
    }

    const fn family(&self) -> &'static str {
        if self.address.is_ipv4() { "ipv4" } else { "ipv6" }
    }
}

impl FromStr for Neighbor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (address, remote_as) =
            text.split_once('=').ok_or("write ADDRESS=AS, for example 10.0.1.1=65000")?;
        let address = address.parse().map_err(|_| "this is not an IP address")?;
        if matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()) {
            return Err("link-local addresses need an interface; use another address of the router");
        }
        match remote_as.parse() {
            Ok(0) | Err(_) => Err("an AS is a number from 1 to 4294967295"),
            Ok(remote_as) => Ok(Self { address, remote_as }),
        }
    }
}

#[derive(Template)]
#[template(path = "cli/route/bird.conf", escape = "none")]
struct Bird<'a>(&'a DaemonConfig<'a>);

#[derive(Template)]
#[template(path = "cli/route/frr.conf", escape = "none")]
struct Frr<'a>(&'a DaemonConfig<'a>);

impl RoutingDaemon {
    pub(super) fn render(self, config: &DaemonConfig<'_>) -> askama::Result<String> {
        match self {
            Self::Bird => Bird(config).render(),
            Self::Frr => Frr(config).render(),
        }
    }
}
