//! The names of realservers in the status and in commands.

use std::net::SocketAddr;

use ipvs::{Endpoint, ServiceId};

/// Whether a word of a command means this realserver: it is the name, or the address with or without the port.
#[must_use]
pub fn is_named(word: &str, name: &str, address: SocketAddr) -> bool {
    word == name || word.parse() == Ok(address.ip()) || word.parse() == Ok(address)
}

/// A realserver that has left the file, and is known only as a destination of IPVS.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deleted(Endpoint);

impl Deleted {
    /// A realserver without a port of its own is one realserver at all ports of its service.
    #[must_use]
    pub fn new(id: ServiceId, destination: Endpoint) -> Self {
        let has_default_port = id.endpoint().is_some_and(|endpoint| endpoint.port() == destination.port());
        Self(if has_default_port { destination.any_port() } else { destination })
    }

    /// The name that the configuration gives an unnamed realserver.
    #[must_use]
    pub fn name(self) -> String {
        if self.0.port() == 0 { self.0.address().to_string() } else { self.0.to_string() }
    }
}
