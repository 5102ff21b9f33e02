//! What sysctls change beyond the service for which lvsd sets them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};

use config::Interface;
use nix::libc;

use super::{Sysctl, Sysctls, Value};

impl Sysctl {
    /// The effect on the host and on other services when lvsd sets this sysctl to `value`, as a note for `lvsd plan` and `lvsd doctor`.
    #[must_use]
    pub fn side_effect(&self, value: &Value) -> Option<String> {
        let effect = match self {
            Self::Ipv4Forward => {
                "this machine routes between all its networks and ignores ICMP redirects; without a firewall, neighbours can reach every \
                 port of the hosts behind it"
            }
            Self::Ipv6Forward => {
                "this machine routes between all its networks, and ignores router advertisements unless accept_ra is 2; without a \
                 firewall, neighbours can reach every port of the hosts behind it"
            }
            Self::IpvsConntrack if *value == false.into() => {
                "a stateful firewall drops plain NAT unless [host] has conntrack = true; without notrack = true, a masquerade rule of the \
                 host can break open connections by direct routing"
            }
            Self::IpvsConntrack => {
                "each NAT connection of any service takes a conntrack entry; direct routing and tunnels do too, where they cannot bypass \
                 conntrack, and a client that reuses its port then waits a second"
            }
            Self::SendRedirects(_) => "other routed traffic gets no ICMP redirects there either",
            Self::AcceptLocal(_) => {
                "the interface accepts all packets whose source is an address of this machine"
            }
            Self::RpFilter(_) => "the interface accepts every source to which this machine has any route",
            Self::ArpIgnoreAll => "each interface answers ARP only for its own addresses",
            Self::ArpAnnounceAll => "all ARP requests use an address of the outgoing interface",
            Self::PingGroupRange => "all users may send pings",
            Self::SloppyTcp | Self::SloppySctp | Self::ScheduleIcmp => {
                "all IPVS services forward packets of connections that they do not know"
            }
            Self::ConnReuseMode
            | Self::TcpTimeout
            | Self::TcpFinTimeout
            | Self::UdpTimeout
            | Self::SyncThreshold => "applies to all IPVS services of this machine",
            Self::ExpireNodestConn if *value == true.into() => {
                "deleting a realserver of any IPVS service ends its connections"
            }
            Self::AcceptRa(_) => {
                "routers at this interface can still set the default route, although this machine forwards"
            }
            // The other sysctls restore former values, have the kernel's default, or only accompany a sysctl above.
            Self::PromoteSecondaries(_)
            | Self::AcceptRedirectsAll
            | Self::Ipv4Forwarding(_)
            | Self::Ipv6Forwarding(_)
            | Self::ExpireNodestConn
            | Self::BackupOnly
            | Self::SyncVersion
            | Self::SyncPorts
            | Self::SyncPersistMode
            | Self::SendRedirectsAll
            | Self::SyncRefreshPeriod
            | Self::SyncRetries => return None,
        };
        Some(format!("{self} = {value}: {effect}"))
    }
}

impl Sysctls {
    /// The sysctl values that would be lost, or lose their effect, if IP forwarding, which is off, were switched on.
    pub(crate) fn lost_by(&self, forward: &Sysctl) -> Vec<(Sysctl, Value)> {
        let mut lost = Vec::new();
        match forward {
            Sysctl::Ipv4Forward => {
                lost.extend(self.interfaces("ipv4").map(|name| (Sysctl::Ipv4Forwarding(name), true.into())));
                lost.push((Sysctl::AcceptRedirectsAll, false.into()));
            }
            Sysctl::Ipv6Forward => {
                lost.extend(self.interfaces("ipv6").map(|name| (Sysctl::Ipv6Forwarding(name), true.into())));
                let hosts = self
                    .autoconfigured()
                    .into_iter()
                    .filter(|name| self.has(&Sysctl::Ipv6Forwarding(name.clone()), &false.into()));
                lost.extend(hosts.map(|name| (Sysctl::AcceptRa(name), 1.into())));
            }
            _ => {}
        }
        lost.retain(|(sysctl, value)| self.has(sysctl, value));
        lost
    }

    fn has(&self, sysctl: &Sysctl, value: &Value) -> bool {
        self.read(sysctl).is_ok_and(|present| present.as_ref() == Some(value))
    }

    /// The interfaces with sysctls of a family. The directories `all` and `default` count as interfaces.
    fn interfaces(&self, family: &str) -> impl Iterator<Item = Interface> + use<> {
        let entries =
            fs::read_dir(self.root.join(format!("net/{family}/conf"))).into_iter().flatten().flatten();
        entries.filter_map(|entry| Interface::new(entry.file_name().to_str()?))
    }

    /// The interfaces whose default route came from a router advertisement. Without any default route, these are all interfaces: at boot,
    /// lvsd can start before the first advertisement.
    fn autoconfigured(&self) -> BTreeSet<Interface> {
        let Ok(routes) = File::open(self.root.with_file_name("thread-self/net/ipv6_route")) else {
            return BTreeSet::new();
        };
        let routes = BufReader::new(routes).split(b'\n').map_while(Result::ok);
        let defaults: Vec<_> = routes.filter_map(|line| default_route(str::from_utf8(&line).ok()?)).collect();
        if defaults.is_empty() {
            return self
                .interfaces("ipv6")
                .filter(|name| !["all", "default", "lo"].contains(&name.as_str()))
                .collect();
        }
        defaults
            .into_iter()
            .filter(|(_, flags)| flags & libc::RTF_ADDRCONF != 0)
            .map(|(interface, _)| interface)
            .collect()
    }
}

/// Parses a line of `/proc/net/ipv6_route` into its interface and flags, if it is a usable default route.
fn default_route(line: &str) -> Option<(Interface, u32)> {
    let [_, "00", .., flags, interface] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let flags =
        u32::from_str_radix(flags, 16).ok().filter(|flags| flags & u32::from(libc::RTF_REJECT) == 0)?;
    Some((Interface::new(interface)?, flags))
}
