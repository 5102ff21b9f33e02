//! Drafts the file of `lvsd cluster init`, and finds out what clients and realservers would notice.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use failover::MemberId;
use failover::keys::KeyRing;

use super::{Draft, Founder, Founding};
use crate::config::{Cluster, Config, Name, Node, Role, edit};
use crate::kernel::address::Addresses;
use crate::kernel::lease_filter::{self, LeaseFilter};
use crate::kernel::nat::{ServiceSource, Source};
use crate::kernel::{InterfaceAddress, random};
use crate::reconcile::state::{self, Found, State};
use crate::support::files::write_privately;
use crate::support::format::error_text;
use crate::support::paths::backup_of;

pub(super) fn draft(
    founder: &Founder,
    config: &Config,
    name: Option<String>,
    mut links: Vec<IpAddr>,
    key: Option<[u8; 32]>,
) -> anyhow::Result<Draft> {
    check_standalone(founder, config)?;
    let Founder { node, directory, .. } = founder;
    let file = founder.file().display();
    let state = if let Found::State(state) = state::peek(directory)? { state } else { State::default() };
    ensure!(!state.standby, "{node} is in standby; run `lvsd node online` first");

    let mut interfaces = Addresses::open()?;
    let present = interfaces.list()?;
    if links.is_empty() {
        links.push(default_link(config, &present)?);
    }
    let me = Node {
        name: Name::new(node)
            .with_context(|| format!("{node:?} is not a host name; start the daemon with --node NAME"))?,
        links,
        role: Role::Director,
        id: MemberId::FIRST,
        key,
    };
    let mut vips =
        config.vips.iter().map(|vip| &vip.name).chain(config.routed_vips.iter().map(|vip| &vip.name));
    let name = name.unwrap_or_else(|| vips.next().map_or("lvsd", Name::as_str).to_owned());
    let text = edit::with_cluster(config.text.expose(), &name, &me)
        .with_context(|| format!("cannot add [cluster] to {file}"))?;

    let next = founder.parse(&text)?;
    let Cluster { port, keys, .. } = next.cluster.clone().context("the new file has no cluster")?;
    for link in me.links {
        ensure!(
            present.iter().any(|address| address.net.addr() == link),
            "{link} is not an address of this machine; name another one with --link"
        );
        let mut bound = UdpSocket::bind((link, port)).map(drop);
        if bound.is_ok() && !founder.rollout.listens_at((link, port).into()) {
            bound = TcpListener::bind((link, port)).map(drop);
        }
        bound.with_context(|| {
            format!("the cluster needs port {port} of {link}; stop the program that has it, or name another address with --link")
        })?;
    }

    let mut warnings = source_warnings(config, &next);
    let is_vip = |address: &&InterfaceAddress| {
        config.vips.iter().any(|vip| {
            vip.interface == address.interface
                && vip.addresses.iter().any(|net| net.addr() == address.net.addr())
        })
    };
    for address in present.iter().filter(is_vip) {
        if !address.is_in(&state.addresses) {
            warnings.push(format!(
                "{address} was not added by lvsd, but will move between the directors. Remove it from \
                 this machine's network configuration."
            ));
        }
    }
    if let Some(cause) = unenforced_leases(config, &mut interfaces)? {
        warnings.push(format!(
            "The kernel cannot enforce leases: {cause}. To rule out two owners, lvsd removes the VIPs \
             for a moment, now and at each start of lvsd."
        ));
    }

    let prepare =
        Box::new(move || write_keys(&keys).with_context(|| format!("cannot write {}", keys.display())));
    Ok(Draft { text, warnings, prepare })
}

/// Refuses a director that has a cluster, or whose file is about to change.
fn check_standalone(founder: &Founder, config: &Config) -> anyhow::Result<()> {
    let Founder { node, rollout, .. } = founder;
    let file = founder.file().display();
    if let Some(cluster) = &config.cluster {
        ensure!(
            cluster.nodes.len() > 1 || !founder.has_lost_key(config),
            "{node} has a cluster already, but has lost its own key or its list of trusted keys; \
             `lvsd cluster recover` repairs that"
        );
        bail!(
            "{node} is a member of the cluster {} already; `lvsd cluster token` adds a machine",
            cluster.name
        );
    }
    ensure!(
        !rollout.is_provisional(),
        "a change may still have to be undone; run `lvsd confirm` or `lvsd rollback` first"
    );
    ensure!(
        founder.edited_file(config).is_none(),
        "{file} has changes that are not active; run `lvsd reload` first"
    );
    Ok(())
}

/// Refuses to repeat the command with options that would have no effect.
pub(super) fn check_repetition(command: &Founding, cluster: &Cluster) -> anyhow::Result<()> {
    let Founding::Init { name, links } = command else { return Ok(()) };
    let has_name = name.as_ref().is_none_or(|name| name == cluster.name.as_str());
    ensure!(
        has_name && (links.is_empty() || cluster.nodes.iter().all(|node| node.links == *links)),
        "the cluster {} exists already, with another name or other links; to begin again, remove \
         [cluster] from the file and restart lvsd",
        cluster.name
    );
    Ok(())
}

/// This machine's own address on the interface of the first VIP, preferably of IPv4.
fn default_link(config: &Config, present: &BTreeSet<InterfaceAddress>) -> anyhow::Result<IpAddr> {
    let is_global = |address: &IpAddr| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    };
    let on_interface = present
        .iter()
        .filter(|address| config.vips.first().is_none_or(|vip| vip.interface == address.interface));
    let own = on_interface
        .map(|address| address.net.addr())
        .filter(is_global)
        .filter(|net| config.vip_addresses().all(|vip| vip != *net));
    let (v4, v6): (Vec<_>, Vec<_>) = own.partition(IpAddr::is_ipv4);
    let candidates = if v4.is_empty() { v6 } else { v4 };
    match &candidates[..] {
        [only] => Ok(*only),
        [] => bail!(
            "this machine has no address of its own beside its VIPs; name the address for heartbeats with --link"
        ),
        several => bail!(
            "this machine has the addresses {}; name the one for heartbeats with --link",
            listed(several)
        ),
    }
}

/// Names each service whose realservers will see another source address.
fn source_warnings(before: &Config, after: &Config) -> Vec<String> {
    let old = ServiceSource::list(before, Vec::new());
    let new = ServiceSource::list(after, Vec::new());
    let warning = |(old, new): (&ServiceSource, &ServiceSource)| {
        let Source::Translated(addresses) = &new.source else { return None };
        if old == new {
            return None;
        }
        let service = after.services.iter().find(|service| service.ids.contains(&new.id))?;
        Some(format!(
            "Service {}: with source_nat, its realservers will see new connections from {} instead of this machine's address. Their \
             firewalls and access lists must allow that. Open connections stay until the VIP first moves.",
            service.name,
            listed(addresses)
        ))
    };
    // The set removes the repeated warnings of a service with several IPVS services.
    old.iter().zip(&new).filter_map(warning).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Why the addresses of VIPs cannot pass from one daemon to the next.
fn unenforced_leases(config: &Config, interfaces: &mut Addresses) -> anyhow::Result<Option<String>> {
    let links = interfaces.links()?;
    if let Some(vip) =
        config.vips.iter().find(|vip| links.get(&vip.interface).is_some_and(|link| link.mac.is_none()))
    {
        return Ok(Some(format!("{} is not an Ethernet interface", vip.interface)));
    }
    if config.vips.is_empty() {
        return Ok(None);
    }
    let error = LeaseFilter::open().err();
    drop(lease_filter::remove_all());
    Ok(error.map(|error| error_text(&error)))
}

fn write_keys(path: &Path) -> std::io::Result<()> {
    if path.exists() {
        fs::rename(path, backup_of(path))?;
    }
    write_privately(path, KeyRing::generate(random()?).to_text().as_bytes())
}

fn listed(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
