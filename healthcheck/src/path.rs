//! Checks on the path of the clients: through a VIP and this machine's IPVS to one realserver.
//!
//! The socket of such a check has a firewall mark. The IPVS service of this mark has only this realserver.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The sources of checks by NAT. They are outside the realservers' network, so that answers take the way to clients. No network has
/// them (RFC 2544, RFC 5180).
pub const NAT_SOURCES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(198, 18, 0, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, 1))];

/// The way to a realserver that a monitor asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Via {
    /// To its own address.
    Realserver,
    /// Through the VIP. Without this, the result of a check with a [`Path`] is only reported.
    Vip,
}

/// The way of clients to a realserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Path {
    /// Where they connect to.
    pub vip: SocketAddr,
    /// The realserver, as in its service.
    pub realserver: SocketAddr,
    /// `None` if this machine cannot test it. The check then goes to the realserver's own address.
    pub slot: Option<Slot>,
}

/// What the checks on the path of the clients have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathHealth {
    /// They pass, and so do all others.
    Works,
    /// One of them is down, and no other check is.
    Broken {
        /// The address that it uses.
        vip: IpAddr,
        /// Whether another realserver has answered since it last passed. Otherwise the cause may be on this machine.
        is_confirmed: bool,
    },
}

/// A firewall mark with its source ports.
///
/// IPVS finds a connection by addresses and ports before it looks at the mark. So two marks never share a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    /// How many sockets can use it at the same time, for one address and port of a VIP.
    const PORTS: u16 = 8;
    /// They use all ports from 1024 on.
    pub const COUNT: u16 = (u16::MAX - 1023) / Self::PORTS;
    /// "lv" in ASCII. No mark has the bits 0x4000 and 0x8000, which kube-proxy uses.
    const FIRST_MARK: u32 = 0x6c76_0000;
    /// The hop limit of its packets, by which a director that is the realserver tells them from those of clients (RFC 5082).
    pub const HOP_LIMIT: u8 = u8::MAX;
    /// The marks of all slots.
    pub const MARKS: RangeInclusive<u32> = Self::FIRST_MARK..=Self::FIRST_MARK + Self::COUNT as u32 - 1;

    /// `None` from [`Self::COUNT`] on.
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        (number < Self::COUNT).then_some(Self(number))
    }

    /// Its firewall mark.
    #[must_use]
    pub fn mark(self) -> NonZeroU32 {
        NonZeroU32::MIN.saturating_add(Self::FIRST_MARK - 1 + u32::from(self.0))
    }

    /// Its ports.
    #[must_use]
    pub const fn range(self) -> RangeInclusive<u16> {
        let last = u16::MAX - self.0 * Self::PORTS;
        last - (Self::PORTS - 1)..=last
    }

    /// All its ports, in an order that `random` determines. The first slots have the highest ones.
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
        let slots = || (0..=u16::MAX).filter_map(Slot::new);
        assert!(slots().map(|slot| slot.mark().get()).eq(Slot::MARKS));
        let ports: Vec<u16> = slots().zip(60_000..=u16::MAX).flat_map(|(slot, it)| slot.ports(it)).collect();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), ports.len());
        assert_eq!(slots().flat_map(|slot| slot.ports(0)).min(), Some(1024));
    }
}
