//! What this machine knows about the names and addresses in imported files.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use config::names::{self, SERVICES};
use ipnet::IpNet;
use ipvs::Protocol;
use nix::ifaddrs::getifaddrs;

use super::programs::Programs;
use crate::ipvsadm::Names;

/// The usual name of the first interface.
const GUESSED_INTERFACE: &str = "eth0";

/// Looks up names, ports, interfaces and programs on this machine.
pub(super) struct Machine {
    /// The cache of host addresses. The resolver is asked only once for each name, since an answer can take seconds.
    addresses: RefCell<HashMap<String, Option<IpAddr>>>,
    offline: bool,
    pub(super) programs: Programs,
}

impl Machine {
    pub(super) fn new(known: HashMap<String, IpAddr>, offline: bool) -> Self {
        let known = known.into_iter().map(|(name, address)| (name, Some(address)));
        Self { addresses: RefCell::new(known.collect()), offline, programs: Programs::default() }
    }

    /// Reads an address or the name of a host. An IPv4 address is preferred.
    pub(super) fn address(&self, host: &str) -> Option<IpAddr> {
        if let Ok(address) = host.parse() {
            return Some(address);
        }
        *self.addresses.borrow_mut().entry(host.to_owned()).or_insert_with(|| {
            if self.offline {
                return None;
            }
            let addresses = names::addresses(host).ok()?;
            addresses.iter().find(|address| address.is_ipv4()).or_else(|| addresses.first()).copied()
        })
    }

    /// Like [`address`](Self::address), but returns advice for the user if the host cannot be resolved.
    pub(super) fn resolve(&self, host: &str) -> Result<IpAddr, String> {
        self.address(host).ok_or_else(|| {
            if is_host_name(host) {
                format!("{host:?} has no address here; add --host {host}=ADDRESS, or an entry in /etc/hosts")
            } else {
                format!("{host:?} is not an address")
            }
        })
    }

    /// Completes the prefix length and interface of an address from the local networks, as Heartbeat and Pacemaker do from the routes. Also
    /// returns advice if the values had to be guessed.
    pub(super) fn locate(
        &self,
        address: IpAddr,
        prefix: Option<u8>,
        interface: Option<&str>,
    ) -> (IpNet, String, Option<String>) {
        let is_complete = prefix.is_some() && interface.is_some();
        let local = if is_complete || self.offline { None } else { local_network(address) };
        let prefix = prefix.or_else(|| local.as_ref().map(|(_, prefix)| *prefix));
        let net =
            prefix.and_then(|prefix| IpNet::new(address, prefix).ok()).unwrap_or_else(|| address.into());
        let interface =
            interface.or_else(|| local.as_ref().map(|(name, _)| name.as_str())).unwrap_or(GUESSED_INTERFACE);

        let is_guess = !is_complete && local.is_none();
        let advice = is_guess.then(|| {
            format!(
                "{net} on {interface} is a guess, since no interface here has this network: correct `addresses` and `interface` of the \
                 [[vip]], or import on a director"
            )
        });
        (net, interface.to_owned(), advice)
    }

    /// Reads a port or the name of a service.
    pub(super) fn port(&self, port: &str, protocol: Protocol) -> Option<u16> {
        port.parse().ok().or_else(|| Names::port(self, port, protocol))
    }
}

/// Whether a text can be a host name. Excludes numeric forms such as `192.0.2.020`, although resolvers accept them.
pub(super) fn is_host_name(text: &str) -> bool {
    text.contains(|character: char| character.is_ascii_alphabetic())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character))
}

impl Names for Machine {
    fn address(&self, host: &str) -> Option<Ipv4Addr> {
        match self.address(host)? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }

    fn port(&self, service: &str, protocol: Protocol) -> Option<u16> {
        SERVICES.port(service, protocol)
    }
}

/// Finds the interface of this machine whose network contains an address, and the prefix length.
fn local_network(address: IpAddr) -> Option<(String, u8)> {
    let networks = getifaddrs().ok()?.filter_map(|interface| {
        let ip = |storage: Option<nix::sys::socket::SockaddrStorage>| -> Option<IpAddr> {
            let storage = storage?;
            let v4 = storage.as_sockaddr_in().map(|socket| socket.ip().into());
            v4.or_else(|| storage.as_sockaddr_in6().map(|socket| socket.ip().into()))
        };
        let network = IpNet::with_netmask(ip(interface.address)?, ip(interface.netmask)?).ok()?;
        network.contains(&address).then(|| (interface.interface_name, network.prefix_len()))
    });
    networks.max_by_key(|(_, length)| *length)
}
