//! Names of VIPs, services, realservers and interfaces.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A name: 1 to 64 of the characters `A-Za-z0-9._-`, or the address of a realserver. Cheap to clone.
///
/// A realserver without a name is named after its address and port in canonical form: `192.0.2.10`,
/// `192.0.2.10:8080`, `2001:db8::10` or `[2001:db8::10]:8080`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

impl Name {
    /// The maximum length of a name in bytes.
    pub const MAX_LENGTH: usize = 64;

    /// Validates the name of a configuration object; `None` if it is invalid.
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        let fits = (1..=Self::MAX_LENGTH).contains(&name.len());
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        (fits && name.bytes().all(plain)).then(|| Self(name.into()))
    }

    /// Names a realserver after its address and port. `text` is the address as written in the file.
    pub(crate) fn of_realserver(text: &str, address: IpAddr, port: Option<u16>) -> Self {
        Self(match (address, port) {
            // Rust parses IPv4 addresses only in canonical form, so `text` needs no reformatting.
            (IpAddr::V4(_), None) => text.into(),
            (IpAddr::V6(address), None) => address.to_string().into(),
            (address, Some(port)) => SocketAddr::new(address, port).to_string().into(),
        })
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&Name> for Arc<str> {
    fn from(name: &Name) -> Self {
        Self::clone(&name.0)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The name of a network interface: 1 to 15 bytes without `/`, `:` and white space, and neither `.` nor `..`, as the
/// kernel requires. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Interface(Arc<str>);

impl Interface {
    /// The maximum length of an interface name in bytes: `IFNAMSIZ` without the terminating NUL.
    pub const MAX_LENGTH: usize = 15;

    /// Whether this is the value of a VIP's `interface` that stands for the interface in the VIP's network.
    #[must_use]
    pub fn is_auto(&self) -> bool {
        self.as_str() == "auto"
    }

    /// Validates an interface name; `None` if it is invalid.
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        let fits = (1..=Self::MAX_LENGTH).contains(&name.len());
        let refused = |c: char| matches!(c, '/' | ':') || c.is_whitespace() || c.is_control();
        let valid = fits && name != "." && name != ".." && !name.contains(refused);
        valid.then(|| Self(name.into()))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
