//! What a realserver needs for each forwarding method, as plain data.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipvs::{Encapsulation, GreChecksum};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The settings that a realserver requires, in the order in which they must be applied. Above all, ARP sysctls come before the VIP.
pub(super) type Needs = BTreeSet<Need>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Need {
    Module(String),
    /// A tunnel device. `kind` and `options` are arguments of `ip link add`.
    Device {
        name: String,
        kind: String,
        options: Option<String>,
    },
    /// `arp_ignore=1`: do not answer ARP requests for addresses of other interfaces.
    ArpIgnore,
    /// `arp_announce=2`: avoid addresses of other interfaces, such as the VIP, as the sender of ARP requests.
    ArpAnnounce,
    /// `rp_filter=2` (loose mode) on the device. The kernel uses the maximum of `all` and the device, so `all` can stay strict.
    LooseFilter {
        device: String,
    },
    Up {
        device: String,
    },
    GuePort {
        port: u16,
        is_ipv6: bool,
    },
    Vip {
        device: String,
        address: IpAddr,
    },
    /// A default route through this gateway, for a NAT realserver.
    Gateway(IpAddr),
}

pub(super) const LOOPBACK: &str = "lo";

impl Need {
    /// Returns why two realserver settings cannot coexist on one machine.
    pub(super) fn conflict(&self, other: &Self) -> Option<String> {
        match (self, other) {
            (Self::Gateway(one), Self::Gateway(other)) if one != other && one.is_ipv4() == other.is_ipv4() => {
                Some(format!(
                    "a machine has one default route, but both {one} and {other} would be its gateway; choose one with --gateway"
                ))
            }
            (Self::Gateway(gateway), Self::Vip { address, .. })
            | (Self::Vip { address, .. }, Self::Gateway(gateway))
                if gateway == address =>
            {
                Some(format!("{gateway} cannot be both the gateway of a machine and its VIP; use one forwarding method for it"))
            }
            // The kernel ignores the checksum flag when it selects a GRE device, and the device drops packets whose flag does not match.
            // A GRE device has `options` if and only if it expects checksums; see `tunnel`.
            (Self::Device { kind, options, .. }, Self::Device { kind: other_kind, options: other_options, .. })
                if kind == other_kind && kind.ends_with("gre") && options.is_some() != other_options.is_some() =>
            {
                Some("a machine receives GRE either with or without checksums; use the same `checksum` in all its tunnels".to_owned())
            }
            _ => None,
        }
    }
}

/// Returns the first conflict between one of `needs` and one of `others`.
pub(super) fn first_conflict(needs: &Needs, others: &Needs) -> Option<String> {
    needs.iter().find_map(|need| others.iter().find_map(|other| need.conflict(other)))
}

pub(super) fn direct_routing(vip: IpAddr) -> Vec<Need> {
    silent_vip(LOOPBACK, vip)
}

/// The settings required by the realserver at `address`, which receives packets for `vip` through a tunnel.
pub(super) fn tunnel(encapsulation: Encapsulation, address: IpAddr, vip: IpAddr) -> Vec<Need> {
    use Encapsulation::{Gre, Gue, Ipip};
    use IpAddr::{V4, V6};

    let (module, kind, default_device) = match (encapsulation, address, vip) {
        (Gre { .. }, V4(_), _) => ("ip_gre", "gre", "gre0"),
        (Gre { .. }, V6(_), _) => ("ip6_gre", "ip6gre", "ip6gre0"),
        (Ipip | Gue { .. }, V4(_), V4(_)) => ("ipip", "ipip", "tunl0"),
        (Ipip | Gue { .. }, V4(_), V6(_)) => ("sit", "sit", "sit0"),
        (Ipip | Gue { .. }, V6(_), _) => ("ip6_tunnel", "ip6tnl", "ip6tnl0"),
    };
    // The module's fallback device drops GRE with checksums and IPv4 in IPv6. A second device must differ from it in an address.
    let options = match (encapsulation, address, vip) {
        (Gre { checksum: GreChecksum::Full }, ..) => Some(format!("local {address} icsum")),
        (Ipip | Gue { .. }, V6(_), V4(_)) => Some(format!("local {address} mode any")),
        _ => None,
    };
    let device = options.as_deref().map_or_else(|| default_device.to_owned(), device_name);

    let mut needs = silent_vip(&device, vip);
    if vip.is_ipv4() {
        needs.push(Need::LooseFilter { device: device.clone() });
    }
    if let Gue { port, .. } = encapsulation {
        needs.push(Need::Module("fou".to_owned()));
        needs.push(Need::GuePort { port: port.get(), is_ipv6: address.is_ipv6() });
    }
    needs.push(Need::Module(module.to_owned()));
    needs.push(Need::Device { name: device.clone(), kind: kind.to_owned(), options });
    needs.push(Need::Up { device });
    needs
}

/// The settings for holding a VIP without answering ARP for it. IPv6 needs no sysctls, since Linux answers neighbour solicitations only for
/// addresses of the receiving interface.
fn silent_vip(device: &str, address: IpAddr) -> Vec<Need> {
    let vip = Need::Vip { device: device.to_owned(), address };
    if address.is_ipv4() { vec![Need::ArpIgnore, Need::ArpAnnounce, vip] } else { vec![vip] }
}

/// Names a device after a hash of its settings, so that services with equal settings share the device. A name has at most 15 bytes.
pub(super) fn device_name(settings: &str) -> String {
    let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(settings).into();
    format!("lvsd-{:08x}", u32::from_be_bytes([a, b, c, d]))
}
