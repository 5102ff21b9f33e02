//! Settings of IPVS outside its table: timeouts and synchronisation daemons.

use std::fmt;
use std::net::IpAddr;

use crate::Invalid;

/// Timeouts of idle connections, in seconds. 0 does not change a timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// The idle timeout of established TCP connections.
    pub tcp: u32,
    /// The timeout of TCP connections after a FIN.
    pub tcp_fin: u32,
    pub udp: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Info {
    /// The version of IPVS: major, minor, patch.
    pub version: (u8, u8, u8),
    /// The number of buckets in the connection hash table.
    pub connection_table_size: u32,
}

/// The role of a synchronisation daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// The master sync daemon, which sends the connections of this director.
    Master,
    /// The backup sync daemon, which receives the connections of other directors.
    Backup,
}

/// The name of a network interface.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Interface(Box<str>);

impl Interface {
    /// The longest interface name in bytes, without the final NUL (`IFNAMSIZ`).
    const MAX_LENGTH: usize = 15;

    pub fn new(name: &str) -> Result<Self, Invalid> {
        let fits = (1..=Self::MAX_LENGTH).contains(&name.len()) && name != "." && name != "..";
        if fits && !name.contains(|c: char| c == '/' || c == ':' || c == '\0' || c.is_whitespace()) {
            Ok(Self(name.into()))
        } else {
            Err(Invalid::Interface(name.to_owned()))
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The multicast group of a synchronisation daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Group(IpAddr);

impl Group {
    pub fn new(address: IpAddr) -> Result<Self, Invalid> {
        if address.is_multicast() { Ok(Self(address)) } else { Err(Invalid::Group(address)) }
    }

    #[must_use]
    pub fn address(self) -> IpAddr {
        self.0
    }
}

/// A synchronisation daemon: a kernel thread that shares connections with other directors.
///
/// While a daemon runs, the kernel refuses destinations of another address family than their service. While such a destination exists,
/// the kernel refuses to start a daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncDaemon {
    pub role: Role,
    pub interface: Interface,
    /// The sync ID identifies a group of directors. A backup daemon with ID 0 accepts the messages of all groups.
    pub sync_id: u8,
    /// The largest sync datagram in bytes. The default depends on the MTU of the interface.
    pub max_length: Option<u16>,
    /// The multicast group of sync messages, 224.0.0.81 by default.
    pub group: Option<Group>,
    /// The UDP port of sync messages, 8848 by default.
    pub port: Option<u16>,
    /// The TTL of sync messages, 1 by default.
    pub ttl: Option<u8>,
}

#[cfg(test)]
mod tests {
    use super::{Group, Interface};

    #[test]
    fn invalid_interface_names_are_refused() {
        for name in ["eth0", "a", "br-0123456789ab", "eth0.100", "wg_0"] {
            assert_eq!(Interface::new(name).unwrap().as_str(), name);
        }
        for name in ["", ".", "..", "eth0/1", "eth0:1", "eth 0", "eth0\n", "eth\0", "sixteen-letters-"] {
            assert!(Interface::new(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn groups_are_multicast_addresses() {
        for (address, fits) in [
            ("224.0.0.81", true),
            ("239.255.255.255", true),
            ("ff02::1", true),
            ("192.0.2.1", false),
            ("255.255.255.255", false),
            ("fe80::1", false),
        ] {
            assert_eq!(Group::new(address.parse().unwrap()).is_ok(), fits, "{address}");
        }
    }
}
