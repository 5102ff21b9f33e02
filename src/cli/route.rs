//! `lvsd route`: the configuration of the daemon that advertises routed VIPs.

mod daemon_config;

use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use lvsd::config::{Config, Purpose, RoutedVip};
use lvsd::daemon;

use super::File;
use daemon_config::{DaemonConfig, Neighbor, RoutingDaemon};

#[derive(Subcommand)]
pub(super) enum RouteCommand {
    /// Print a complete configuration of BIRD or FRR for this director.
    ///
    /// It advertises the routed VIPs with BGP, and detects failures with BFD. It stays valid when the VIPs in the file
    /// change.
    Config(ConfigOptions),
}

#[derive(Args)]
pub(super) struct ConfigOptions {
    daemon: RoutingDaemon,
    #[command(flatten)]
    file: File,
    /// The number of the directors' autonomous system.
    #[arg(long, value_name = "AS", value_parser = clap::value_parser!(u32).range(1..))]
    local_as: u32,
    /// A router and its autonomous system, for example `10.0.1.1=65000`. It gets the routes of its address family.
    #[arg(long = "neighbor", value_name = "ADDRESS=AS", required = true)]
    neighbors: Vec<Neighbor>,
    /// The BGP identifier, which no other router has.
    ///
    /// By default, this is the first IPv4 link of this node in `[cluster]`, or else the address from which it reaches the
    /// first IPv4 neighbour.
    #[arg(long, value_name = "ADDRESS")]
    router_id: Option<Ipv4Addr>,
    /// The interval of BFD in milliseconds. A neighbour that is silent for three of them has failed.
    #[arg(long, value_name = "MS", default_value = "100", value_parser = clap::value_parser!(u16).range(10..=10_000))]
    bfd_interval: u16,
}

pub(super) fn route(command: RouteCommand, node: Option<&str>) -> anyhow::Result<ExitCode> {
    let RouteCommand::Config(options) = command;
    let config = super::load(&Purpose::Description, &options.file.path)?;
    if config.routed_vips.is_empty() {
        bail!("{} has no routed VIP; add `routed = true` to a [[vip]]", options.file.path.display());
    }
    check_neighbors(&config.routed_vips, &options.neighbors)?;
    let router_id = match options.router_id {
        Some(router_id) => router_id,
        None => router_id(&config, &options.neighbors, node)?,
    };
    let text = options.daemon.render(&DaemonConfig {
        router_id,
        local_as: options.local_as,
        neighbors: &options.neighbors,
        bfd_interval: options.bfd_interval,
    })?;
    io::stdout().lock().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Checks that each address of a routed VIP has a BGP neighbour of the same address family.
fn check_neighbors(vips: &[RoutedVip], neighbors: &[Neighbor]) -> anyhow::Result<()> {
    for vip in vips {
        for address in &vip.addresses {
            if neighbors.iter().any(|neighbor| neighbor.address.is_ipv4() == address.is_ipv4()) {
                continue;
            }
            let (family, example) =
                if address.is_ipv4() { ("IPv4", "10.0.1.1=65000") } else { ("IPv6", "fd00:1::1=65000") };
            bail!(
                "VIP {} has the address {address}, but no neighbour has {family}; add the router's {family} address, for \
                 example `--neighbor {example}`",
                vip.name
            );
        }
    }
    Ok(())
}

fn router_id(config: &Config, neighbors: &[Neighbor], node: Option<&str>) -> anyhow::Result<Ipv4Addr> {
    const HELP: &str = "add `--router-id` with an IPv4 address that no other router has as its identifier";
    let ipv4 = |address: IpAddr| match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    };
    if let Some(cluster) = &config.cluster {
        let name = daemon::node_name(node)?;
        let node = cluster.node(&name).with_context(|| {
            format!("[cluster] has no node {name}; add `--node` with the name of this director")
        })?;
        if let Some(link) = node.links.iter().copied().find_map(ipv4) {
            return Ok(link);
        }
    }
    let neighbor = neighbors.iter().find_map(|neighbor| ipv4(neighbor.address)).context(HELP)?;
    source(neighbor)
        .with_context(|| format!("cannot find the address from which {neighbor} is reached; {HELP}"))
}

/// Returns the source address that the kernel selects for `destination`. Sends no packet.
fn source(destination: Ipv4Addr) -> io::Result<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((destination, 179))?;
    match socket.local_addr()?.ip() {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(_) => Err(io::ErrorKind::AddrNotAvailable.into()),
    }
}
