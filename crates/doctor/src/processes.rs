//! The processes of this machine, and where the monitored programs among them listen. lvsd's unit hides them from the daemon.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ipvs::Protocol;
use status::{Status, Vip, VipMonitor};
use support::format::listed;

use super::listeners::listeners;

/// The kernel cuts the name of a process to this many bytes.
const MAX_NAME: usize = 15;
/// How many addresses a note names.
const MAX_LISTED: usize = 4;

/// Notes the monitored programs that wait for clients, but not at their VIP. That is no finding, since a VIP can also be a gateway.
#[must_use]
pub fn notes(status: &Status) -> Vec<String> {
    let has_services = |vip: &Vip| status.services.iter().any(|service| service.has_vip(&vip.name));
    let mut notes = Vec::new();
    for vip in status.vips.iter().filter(|vip| vip.mine && !has_services(vip)) {
        notes.extend(vip.monitors.iter().filter_map(|monitor| note(vip, monitor)));
    }
    notes
}

fn note(vip: &Vip, monitor: &VipMonitor) -> Option<String> {
    let program = monitor.unit.as_ref().or(monitor.process.as_ref())?;
    let sockets: BTreeSet<_> = all()
        .filter(|process| is_watched(process, monitor))
        .flat_map(|process| socket_inodes(&process))
        .collect();
    let mut all_listeners = listeners(Protocol::Tcp);
    // A program with TCP ports often has further UDP sockets only for sending, such as that of HAProxy's log.
    if !all_listeners.iter().any(|listener| sockets.contains(&listener.inode)) {
        all_listeners = listeners(Protocol::Udp);
    }
    let own = all_listeners.into_iter().filter(|listener| sockets.contains(&listener.inode));
    let addresses: BTreeSet<_> = own.map(|listener| listener.address).collect();
    if addresses.is_empty() {
        return None;
    }

    let mut of_vip = vip.addresses.iter().map(ipnet::IpNet::addr);
    let missed = of_vip.find(|vip| {
        // A socket for all IPv6 addresses usually accepts IPv4 too.
        let accepts = |address: &SocketAddr| {
            address.ip() == *vip || (address.ip().is_unspecified() && (address.is_ipv6() || vip.is_ipv4()))
        };
        !addresses.iter().any(accepts)
    })?;
    let addresses = listed(&Vec::from_iter(addresses), MAX_LISTED);
    Some(format!("vip {}: {program} does not listen at {missed}, but only at {addresses}", vip.name))
}

fn is_watched(process: &Path, monitor: &VipMonitor) -> bool {
    if let Some(unit) = &monitor.unit {
        let groups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        let is_unit = |part: &str| part == unit || part.strip_suffix(".service") == Some(unit);
        return groups.split(['/', '\n']).any(is_unit);
    }
    let Some((wanted, name)) = monitor.process.as_ref().zip(name(process)) else { return false };
    *wanted == name || (name.len() == MAX_NAME && wanted.starts_with(&name))
}

fn socket_inodes(process: &Path) -> Vec<u64> {
    let inode = |file: PathBuf| {
        let target = fs::read_link(file).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    directory_entries(process.join("fd")).filter_map(inode).collect()
}

/// The directories of the processes in this network namespace.
pub(crate) fn all() -> impl Iterator<Item = PathBuf> {
    let own_namespace = fs::read_link("/proc/thread-self/ns/net").ok();
    directory_entries("/proc")
        .filter(move |process| fs::read_link(process.join("ns/net")).ok() == own_namespace)
}

pub(crate) fn name(process: &Path) -> Option<String> {
    let comm = fs::read_to_string(process.join("comm")).ok()?;
    comm.strip_suffix('\n').map(str::to_owned)
}

/// The paths in a directory, as far as it can be read.
pub(crate) fn directory_entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.filter_map(Result::ok).map(|entry| entry.path())
}
