//! Finds and tests the third host of `lvsd cluster join --tie-break`. Both directors run the test before the cluster changes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context as _, bail, ensure};
use healthcheck::measure::answers_ping;
use ipnet::IpNet;
use tokio::task::spawn_blocking;

use crate::config::edit::TieBreakHost;
use crate::config::{Config, Interface, Vip};
use crate::kernel::KernelState;
use crate::kernel::address::Addresses;
use crate::kernel::host::{REMOTE, next_hop};
use crate::kernel::neighbour::gateway::{GatewayPath, Networks};

const WITHOUT_GATEWAY: &str = "name a ping host after --tie-break, or let a witness join";

/// Fails unless `host` is another machine, and answers. `machine` names this machine in errors.
pub async fn check(host: TieBreakHost, config: &Config, machine: &str) -> anyhow::Result<()> {
    match host {
        TieBreakHost::Ping(host) => check_ping_host(host, machine).await,
        TieBreakHost::Gateway(gateway) => {
            let vips = config.vips.clone();
            let machine = machine.to_owned();
            spawn_blocking(move || check_gateway(gateway, &vips, &machine)).await?
        }
    }
}

async fn check_ping_host(host: IpAddr, machine: &str) -> anyhow::Result<()> {
    const REMEDY: &str = "give --tie-break a third host that both directors reach, such as their router";
    // A director would reach its own address in each partition, and take the ping host along when it dies.
    let is_own = spawn_blocking(move || is_own_address(host)).await??;
    ensure!(!is_own, "{host} is an address of {machine}; {REMEDY}");
    let answers = answers_ping(host, 0).await;
    ensure!(answers, "{host} answers no ping from {machine}; {REMEDY}");
    Ok(())
}

fn is_own_address(host: IpAddr) -> anyhow::Result<bool> {
    let kernel = Addresses::open()?.read()?;
    Ok(host.is_loopback() || kernel.own_addresses().contains(&host))
}

fn check_gateway(gateway: IpAddr, vips: &[Vip], machine: &str) -> anyhow::Result<()> {
    let Some(path) = Surroundings::read(vips)?.path_to(gateway) else {
        bail!(
            "{machine} has no Ethernet interface with its own address in the network of the gateway {gateway}; add such an address, \
             {WITHOUT_GATEWAY}"
        );
    };
    ensure!(
        path.is_answered()?,
        "the gateway {gateway} does not answer {machine} on {}; repair that network, {WITHOUT_GATEWAY}",
        path.interface
    );
    Ok(())
}

/// Like [`gateway_of_routes`], for a join.
pub fn find_gateway(config: &Config) -> anyhow::Result<IpAddr> {
    gateway_of_routes(config)?.with_context(|| {
        format!(
            "--tie-break needs a gateway as the witness, but neither this machine nor a VIP has a route \
             through one; add a default route, {WITHOUT_GATEWAY}"
        )
    })
}

/// Finds the gateway of this machine or of a VIP, if possible one in the network of the VIPs, and of IPv4.
pub fn gateway_of_routes(config: &Config) -> anyhow::Result<Option<IpAddr>> {
    let surroundings = Surroundings::read(&config.vips)?;
    let is_member = |address: &IpAddr| {
        let nodes = config.cluster.iter().flat_map(|cluster| &cluster.nodes);
        surroundings.vips.contains(address) || nodes.flat_map(|node| &node.links).any(|link| link == address)
    };
    let gateways = surroundings.gateways.iter().filter(|(_, gateway)| !is_member(gateway));
    let best = gateways.min_by_key(|(interface, gateway)| {
        let has_path = surroundings.path_to(*gateway).is_some();
        (!has_path, !surroundings.vip_interfaces.contains(interface), gateway.is_ipv6())
    });
    Ok(best.map(|(_, gateway)| *gateway))
}

/// The values of [`Networks`].
struct Surroundings {
    kernel: KernelState,
    vips: BTreeSet<IpAddr>,
    vip_interfaces: BTreeSet<Interface>,
    gateways: Vec<(Interface, IpAddr)>,
}

impl Surroundings {
    fn read(vips: &[Vip]) -> anyhow::Result<Self> {
        let kernel = Addresses::open()?.read()?;
        let mut gateways = Vec::new();
        for hop in REMOTE.into_iter().filter_map(|to| next_hop(to, None)) {
            let link = kernel.links.iter().find(|(_, link)| link.index == hop.interface);
            gateways.extend(link.map(|(name, _)| name.clone()).zip(hop.gateway));
        }
        let routes = vips.iter().flat_map(|vip| &vip.routes);
        gateways.extend(routes.filter_map(|route| Some((route.interface.clone(), route.via?))));
        Ok(Self {
            kernel,
            vips: vips.iter().flat_map(|vip| &vip.addresses).map(IpNet::addr).collect(),
            vip_interfaces: vips.iter().map(|vip| vip.interface.clone()).collect(),
            gateways,
        })
    }

    fn path_to(&self, gateway: IpAddr) -> Option<GatewayPath> {
        let Self { kernel, vips, vip_interfaces, gateways } = self;
        Networks { links: &kernel.links, own_addresses: &kernel.addresses, vips, vip_interfaces, gateways }
            .path_to(gateway)
    }
}
