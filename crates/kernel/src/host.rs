//! Settings and tables of the kernel that matter to clients, although lvsd does not manage them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use config::Interface;
use nix::libc;

use super::ftp_modules::FtpModules;
use super::netlink::NetlinkClient;
use super::rtnetlink::{self, Route};
use super::tables::{self, Usage};

/// The sysctls to read, as paths below `/proc/sys/net`.
const SYSCTLS: [&str; 6] = [
    "ipv4/ip_forward",
    "ipv6/conf/all/forwarding",
    "ipv4/vs/backup_only",
    "ipv4/vs/conn_reuse_mode",
    "ipv4/vs/conntrack",
    "netfilter/nf_conntrack_count",
];
const OF_INTERFACES: [&str; 2] = ["rp_filter", "arp_ignore"];

/// A snapshot of the host's sysctls and table sizes. Values that cannot be read are omitted.
#[derive(Clone, Debug, Default)]
pub struct Host {
    sysctls: BTreeMap<String, u32>,
    /// The interfaces whose sysctls were read.
    pub interfaces: Vec<Interface>,
    pub tables: Vec<Usage>,
    pub ftp_modules: FtpModules,
    /// The size of the hash table in which IPVS finds connections. `None` while it has none.
    pub ipvs_buckets: Option<u32>,
}

impl Host {
    pub(super) fn read(interfaces: &BTreeSet<&Interface>, has_connections: bool) -> Self {
        let names = interfaces.iter().map(|interface| interface.as_str()).chain(["all"]);
        let of_interfaces =
            names.flat_map(|name| OF_INTERFACES.map(|sysctl| format!("ipv4/conf/{name}/{sysctl}")));
        let sysctls = of_interfaces.chain(SYSCTLS.map(str::to_owned)).filter_map(|name| {
            let value = read_sysctl(&name)?;
            Some((name, value))
        });
        let interfaces = interfaces.iter().copied().cloned().collect();
        Self {
            sysctls: sysctls.collect(),
            interfaces,
            tables: tables::read(),
            ftp_modules: FtpModules::read(),
            ipvs_buckets: if has_connections { ipvs_buckets() } else { None },
        }
    }

    /// The value of the sysctl whose path below `/proc/sys/net` is `name`.
    #[must_use]
    pub fn sysctl(&self, name: &str) -> Option<u32> {
        self.sysctls.get(name).copied()
    }

    /// The effective value of a per-interface IPv4 sysctl: the maximum of the values for the interface and for `all`.
    #[must_use]
    pub fn of_interface(&self, interface: &Interface, name: &str) -> Option<u32> {
        [interface.as_str(), "all"]
            .iter()
            .filter_map(|directory| self.sysctl(&format!("ipv4/conf/{directory}/{name}")))
            .max()
    }
}

fn ipvs_buckets() -> Option<u32> {
    Some(ipvs::Connection::open().ok()?.info().ok()?.connection_table_size)
}

/// Reads the numeric sysctl whose path below `/proc/sys/net` is `name`.
pub(super) fn read_sysctl(name: &str) -> Option<u32> {
    fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
}

/// How many packets `rp_filter` has dropped since the start of this machine.
#[must_use]
pub fn reverse_path_drops() -> Option<u64> {
    let text = fs::read_to_string("/proc/thread-self/net/netstat").ok()?;
    let mut lines = text.lines().filter(|line| line.starts_with("TcpExt:")).map(str::split_whitespace);
    let (_, count) = lines.next()?.zip(lines.next()?).find(|(name, _)| *name == "IPReversePathFilter")?;
    count.parse().ok()
}

/// Unassigned addresses, which only a default route covers: the former prefix of 6to4 relays (RFC 7526), and the start of `2000::/3`.
pub const REMOTE: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 88, 99, 1)), IpAddr::V6(Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 1))];

/// The next hop and MTU of a route.
#[derive(Clone, Copy, Debug)]
pub struct NextHop {
    /// The index of the egress interface.
    pub interface: u32,
    pub gateway: Option<IpAddr>,
    /// The source address that the kernel selects.
    pub source: Option<IpAddr>,
    /// The route's MTU. `None` if the interface's MTU applies.
    pub mtu: Option<u32>,
}

/// Looks up the next hop towards `to`. `None` if the address is local or unreachable, or if the lookup fails.
#[must_use]
pub fn next_hop(to: IpAddr, from: Option<IpAddr>) -> Option<NextHop> {
    let body = from.map_or_else(|| rtnetlink::route_body(to), |from| rtnetlink::route_from_body(to, from));
    let answer =
        NetlinkClient::open(libc::NETLINK_ROUTE).ok()?.request(libc::RTM_GETROUTE, 0, &body).ok()?.pop()?;
    let Route::Egress { interface, gateway, source } = rtnetlink::parse_route(&answer).ok()? else {
        return None;
    };
    Some(NextHop { interface, gateway, source, mtu: rtnetlink::parse_mtu(&answer) })
}

/// Whether the kernel has no route for a packet of another host that arrives on the interface with this index.
#[must_use]
pub fn lacks_transit_route(to: IpAddr, from: IpAddr, interface: u32) -> bool {
    let body = rtnetlink::transit_route_body(to, from, interface);
    let answer = NetlinkClient::open(libc::NETLINK_ROUTE)
        .and_then(|mut netlink| netlink.request(libc::RTM_GETROUTE, 0, &body));
    answer.is_err_and(|error| error.raw_os_error() == Some(libc::ENETUNREACH))
}
