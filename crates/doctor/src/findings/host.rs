//! Sysctls and tables of this machine's kernel.

use std::collections::BTreeMap;

use config::text::shell_word;
use config::{Config, Interface};
use ipvs::{Family, Forward, Protocol, ServiceId};
use kernel::host::Host;
use kernel::tables::{ConntrackSize, Table, Usage};
use status::{Code, Finding};
use support::object::Object;

use super::edit;

const BUCKETS: &str = "net.netfilter.nf_conntrack_buckets";

pub(crate) fn findings(config: &Config, host: &Host) -> Vec<Finding> {
    if config.is_witness {
        return Vec::new();
    }
    let mut findings = arp_ignore(config, host);
    let ids = || config.services.iter().flat_map(|service| &service.first_ids);
    let has_services = ids().next().is_some();
    // lvsd resets `backup_only` itself if it synchronises connections.
    if host.sysctl("ipv4/vs/backup_only") == Some(1) && has_services && !config.syncs_connections() {
        let command = "sysctl -w net.ipv4.vs.backup_only=0";
        findings.push(Code::BackupOnly.finding("host", "net.ipv4.vs.backup_only is 1", command));
    }

    let has_tcp = ids().any(|id| !matches!(id, ServiceId::Address { protocol: Protocol::Udp, .. }));
    if host.sysctl("ipv4/vs/conn_reuse_mode") == Some(0) && has_tcp {
        let (what, command) = match config.host.conn_reuse_mode {
            Some(_) => ("[host] has conn_reuse_mode = 0; remove that line", edit(config)),
            None => {
                ("net.ipv4.vs.conn_reuse_mode is 0", "sysctl -w net.ipv4.vs.conn_reuse_mode=1".to_owned())
            }
        };
        findings.push(Code::ConnReuseMode.finding("host", what, command));
    }

    let forwarding = [(Family::V4, "ipv4/ip_forward"), (Family::V6, "ipv6/conf/all/forwarding")];
    if forwarding.iter().any(|(family, name)| host.sysctl(name) == Some(0) && uses_nat(config, *family)) {
        let what = "NAT needs forwarding, but [host] has ip_forward = false; remove that line";
        findings.push(Code::ForwardingOff.finding("host", what, edit(config)));
    }

    for usage in host.tables.iter().filter(|usage| usage.is_nearly_full()) {
        let what = format!("the {} table has {} of {} entries", usage.table, usage.entries, usage.limit);
        findings.push(full_table(usage, &host.tables, what));
    }
    if let Some(size) = ConntrackSize::of(&host.tables)
        && size.lacks_buckets()
    {
        let what = format!(
            "the conntrack table has only {} buckets for up to {} entries",
            size.buckets, size.entries
        );
        findings.push(Code::ConntrackBuckets.finding(
            "host",
            what,
            format!("sysctl -w {BUCKETS}={}", size.entries),
        ));
    }
    findings
}

/// Whether IPVS forwards to any realserver of this family by NAT.
fn uses_nat(config: &Config, family: Family) -> bool {
    config.realservers().any(|(service, realserver)| {
        realserver.destination.forward == Forward::Masquerade
            && realserver.endpoint.family() == family
            && !service.ids.is_empty()
    })
}

/// The finding for a kernel table that is full or nearly full, with the command that enlarges the table.
#[must_use]
pub fn full_table(usage: &Usage, tables: &[Usage], what: String) -> Finding {
    let new_limit = 4 * u64::from(usage.limit.max(usage.entries));
    let conntrack = ConntrackSize::of(tables);
    let (code, settings) = match usage.table {
        Table::Conntrack => {
            let mut settings = format!("net.netfilter.nf_conntrack_max={new_limit}");
            // The kernel's default is one bucket for each entry.
            if conntrack.is_some_and(|size| u64::from(size.buckets) < new_limit) {
                settings = format!("{BUCKETS}={new_limit} {settings}");
            }
            (Code::ConntrackFull, settings)
        }
        Table::ConntrackBuckets => {
            let entries = conntrack.map_or(usage.entries, |size| size.entries);
            let buckets = entries.max(usage.limit.saturating_mul(4));
            (Code::ConntrackFull, format!("{BUCKETS}={buckets}"))
        }
        Table::Arp => (Code::NeighboursFull, format!("net.ipv4.neigh.default.gc_thresh3={new_limit}")),
        Table::NeighbourDiscovery => {
            (Code::NeighboursFull, format!("net.ipv6.neigh.default.gc_thresh3={new_limit}"))
        }
    };
    code.finding("host", what, format!("sysctl -w {settings}"))
}

/// Finds interfaces whose `arp_ignore` silences a VIP: 8 answers nobody, and 2 only hosts in the address's subnet (`ip-sysctl.rst`).
fn arp_ignore(config: &Config, host: &Host) -> Vec<Finding> {
    let mut silent_interfaces = BTreeMap::new();
    for vip in &config.vips {
        let Some(value) = host.of_interface(&vip.interface, "arp_ignore") else { continue };
        let mut addresses = vip.addresses.iter().filter(|net| net.addr().is_ipv4());
        let is_silenced = addresses.any(|net| value == 8 || (value == 2 && net.prefix_len() == 32));
        if is_silenced {
            silent_interfaces.insert(&vip.interface, value);
        }
    }

    let finding = |(interface, value): (&Interface, u32)| {
        let what = format!(
            "arp_ignore is {value}, so this machine does not answer ARP for the VIPs on the interface"
        );
        let command =
            format!("sysctl -w net.ipv4.conf.all.arp_ignore=1 {}", setting(interface, "arp_ignore=1"));
        Code::ArpIgnore.finding(Object::Interface(interface.to_string()), what, command)
    };
    silent_interfaces.into_iter().map(finding).collect()
}

/// Formats a per-interface IPv4 setting as an argument of sysctl(8).
fn setting(interface: &Interface, assignment: &str) -> String {
    format!("net.ipv4.conf.{}.{assignment}", shell_word(&interface.as_str().replace('.', "/")))
}

/// The finding for a strict `rp_filter`. `packets` describes the traffic that the filter drops.
pub(crate) fn rp_filter(interface: &Interface, packets: &str) -> Finding {
    let what = format!("rp_filter is strict, and {packets}");
    Code::RpFilter.finding(
        Object::Interface(interface.to_string()),
        what,
        format!("sysctl -w {}", setting(interface, "rp_filter=2")),
    )
}
