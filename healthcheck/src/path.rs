//! Checks on the path of the clients: through a VIP and this machine's IPVS to one realserver.
//!
//! The daemon gives each `Path` a `ProbeMark`, which is a firewall mark with its own source ports, and creates an IPVS service for the mark
//! with only that realserver. `dialer` connects to the VIP from a socket with this mark, and the checker reports a `PathHealth`.
//!
//! The daemon keeps a realserver that fails only through the VIP in service unless another realserver has passed since, because the fault
//! may be on this director.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The source addresses of checks through a VIP with NAT forwarding. They are outside the realservers' network, so that replies are routed
/// like replies to clients. Both are reserved for benchmarking, so no real network uses them (RFC 2544, RFC 5180).
pub const NAT_SOURCES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(198, 18, 0, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, 1))];

/// How a monitor is configured to reach a realserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Via {
    /// The check goes directly to the realserver's own address.
    Realserver,
    /// The check goes through the VIP and decides the health. Without this setting, the result of a check through a [`Path`] is only
    /// reported.
    Vip,
}

/// The path that client traffic takes from a VIP to one realserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Path {
    /// The address and port to which clients connect.
    pub vip: SocketAddr,
    /// The address and port that the realserver has in its service.
    pub realserver: SocketAddr,
    /// The firewall mark and source ports for the path. `None` if this machine cannot test the path: the check then goes to the
    /// realserver's own address.
    pub slot: Option<ProbeMark>,
}

/// Whether a realserver is reachable through the VIP, as clients reach it, according to the health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathHealth {
    /// The checks through the VIP are up, and so are the checked host's direct checks.
    Works,
    /// A check through the VIP is down, while no direct check is.
    Broken {
        /// The VIP that the failing check connects to.
        vip: SocketAddr,
        /// Whether another realserver has answered since the failing check last passed. Otherwise the cause may be on this machine.
        is_confirmed: bool,
    },
}

/// A firewall mark with its source ports, which steers health checks through IPVS to one realserver.
///
/// IPVS finds a connection by addresses and ports before it looks at the mark. So two marks never share a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeMark(u16);

impl ProbeMark {
    /// The number of source ports per firewall mark of health checks, which limits the mark's concurrent connections to one address and
    /// port of a VIP.
    const PORTS: u16 = 8;
    /// The number of firewall marks for health checks through a VIP. Together they use all source ports from 1024 up.
    pub const COUNT: u16 = (u16::MAX - 1023) / Self::PORTS;
    /// The first firewall mark for health checks; 0x6c76 is "lv" in ASCII. No mark has the bits 0x4000 and 0x8000, which kube-proxy uses.
    const FIRST_MARK: u32 = 0x6c76_0000;
    /// The TTL or hop limit of checks through the VIP. A director that is also the realserver uses it to tell checks from client traffic
    /// (RFC 5082).
    pub const HOP_LIMIT: u8 = u8::MAX;
    /// The range of firewall marks that is reserved for health checks through a VIP.
    pub const MARKS: RangeInclusive<u32> = Self::FIRST_MARK..=Self::FIRST_MARK + Self::COUNT as u32 - 1;

    /// Returns the health checks' firewall mark with this index, or `None` unless the index is below [`Self::COUNT`].
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        (number < Self::COUNT).then_some(Self(number))
    }

    /// The firewall mark as the value that a health check's socket sets with `SO_MARK`.
    #[must_use]
    pub fn mark(self) -> NonZeroU32 {
        NonZeroU32::MIN.saturating_add(Self::FIRST_MARK - 1 + u32::from(self.0))
    }

    /// The range of source ports that health checks with this firewall mark use.
    #[must_use]
    pub const fn range(self) -> RangeInclusive<u16> {
        let last = u16::MAX - self.0 * Self::PORTS;
        last - (Self::PORTS - 1)..=last
    }

    /// All source ports for health checks with this firewall mark, in an order that `random` determines. The first marks have the highest
    /// ports.
    pub fn ports(self, random: u16) -> impl Iterator<Item = u16> {
        let last = *self.range().end();
        (0..Self::PORTS).map(move |index| last - index.wrapping_add(random) % Self::PORTS)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn slots_share_neither_marks_nor_ports() {
        let slots = || (0..=u16::MAX).filter_map(ProbeMark::new);
        assert!(slots().map(|slot| slot.mark().get()).eq(ProbeMark::MARKS));
        let ports: Vec<u16> = slots().zip(60_000..=u16::MAX).flat_map(|(slot, it)| slot.ports(it)).collect();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), ports.len());
        assert_eq!(slots().flat_map(|slot| slot.ports(0)).min(), Some(1024));
    }
}
