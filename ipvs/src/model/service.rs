//! Virtual services.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::str::FromStr;

use super::Invalid;
use super::scheduler_flags::Flags;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    V4,
    V6,
}

impl From<IpAddr> for Family {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The IANA protocol number.
    #[must_use]
    pub fn number(self) -> u16 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.number() == number)
    }
}

/// An address and a port. Port 0 means every port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    address: IpAddr,
    port: u16,
}

impl Endpoint {
    /// The same address with port 0, which stands for all ports.
    #[must_use]
    pub const fn any_port(self) -> Self {
        Self { port: 0, ..self }
    }

    #[must_use]
    pub const fn with_port(self, port: u16) -> Self {
        Self { port, ..self }
    }

    pub fn new(address: IpAddr, port: u16) -> Result<Self, Invalid> {
        match address {
            IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => Err(Invalid::MappedAddress(v6)),
            address => Ok(Self { address, port }),
        }
    }

    #[must_use]
    pub fn address(self) -> IpAddr {
        self.address
    }

    #[must_use]
    pub fn port(self) -> u16 {
        self.port
    }

    #[must_use]
    pub fn family(self) -> Family {
        self.address.into()
    }
}

impl From<Endpoint> for SocketAddr {
    fn from(endpoint: Endpoint) -> Self {
        Self::new(endpoint.address(), endpoint.port())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SocketAddr::new(self.address, self.port).fmt(f)
    }
}

impl FromStr for Endpoint {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let socket = SocketAddr::from_str(text).map_err(|_| Invalid::Endpoint(text.to_owned()))?;
        Self::new(socket.ip(), socket.port())
    }
}

/// Identifies a virtual service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceId {
    Address {
        protocol: Protocol,
        endpoint: Endpoint,
    },
    /// A service that matches packets by their firewall mark.
    Mark {
        mark: NonZeroU32,
        family: Family,
    },
}

impl ServiceId {
    #[must_use]
    pub fn family(self) -> Family {
        match self {
            Self::Address { endpoint, .. } => endpoint.family(),
            Self::Mark { family, .. } => family,
        }
    }

    /// The address and port that clients use. `None` for a firewall mark.
    #[must_use]
    pub const fn endpoint(self) -> Option<Endpoint> {
        match self {
            Self::Address { endpoint, .. } => Some(endpoint),
            Self::Mark { .. } => None,
        }
    }
}

impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { protocol, endpoint } => write!(f, "{protocol} {endpoint}"),
            Self::Mark { mark, family: Family::V4 } => write!(f, "fwmark {mark}"),
            Self::Mark { mark, family: Family::V6 } => write!(f, "fwmark {mark} ipv6"),
        }
    }
}

impl FromStr for ServiceId {
    type Err = Invalid;

    /// Parses a service ID in the format of its [`Display`](fmt::Display) implementation.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = || Invalid::ServiceId(text.to_owned());
        let (kind, rest) = text.split_once(' ').ok_or_else(invalid)?;
        if kind == "fwmark" {
            let (mark, family) = match rest.strip_suffix(" ipv6") {
                Some(mark) => (mark, Family::V6),
                None => (rest, Family::V4),
            };
            return Ok(Self::Mark { mark: mark.parse().map_err(|_| invalid())?, family });
        }
        let protocol =
            Protocol::ALL.into_iter().find(|protocol| protocol.name() == kind).ok_or_else(invalid)?;
        Ok(Self::Address { protocol, endpoint: rest.parse()? })
    }
}

/// The longest name of a scheduler or persistence engine in bytes, without the final NUL (`IP_VS_SCHEDNAME_MAXLEN`).
const MAX_LENGTH: usize = 15;

/// Checks a name that becomes part of a kernel module's name.
fn module_name(name: &str) -> Result<Box<str>, Invalid> {
    let fits = (1..=MAX_LENGTH).contains(&name.len());
    if fits && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-') {
        Ok(name.into())
    } else {
        Err(Invalid::Name(name.to_owned()))
    }
}

/// The name of a scheduler. The kernel has it in the module `ip_vs_NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scheduler(Box<str>);

impl Scheduler {
    /// The names of the IPVS schedulers that come with Linux.
    pub const KNOWN: [&'static str; 14] =
        ["rr", "wrr", "lc", "wlc", "lblc", "lblcr", "dh", "sh", "sed", "nq", "fo", "ovf", "mh", "twos"];

    /// Accepts every well-formed scheduler name, because a kernel module may provide a scheduler that is not in `KNOWN`.
    pub fn new(name: &str) -> Result<Self, Invalid> {
        module_name(name).map(Self)
    }

    /// The scheduler `none`, with which a service gets no new connections.
    #[must_use]
    pub fn none() -> Self {
        Self("none".into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The part of a client's address that identifies the client for persistence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Netmask {
    /// Persistence applies to each client address separately.
    #[default]
    Host,
    /// An IPv4 netmask, which need not be contiguous.
    V4(Ipv4Addr),
    /// An IPv6 prefix length, 1 to 127.
    V6(u8),
}

impl Netmask {
    /// Creates an IPv4 persistence netmask. 255.255.255.255 becomes [`Netmask::Host`].
    #[must_use]
    pub fn v4(mask: Ipv4Addr) -> Self {
        if mask == Ipv4Addr::BROADCAST { Self::Host } else { Self::V4(mask) }
    }

    /// Creates an IPv6 persistence netmask from a prefix length. 128 becomes [`Netmask::Host`].
    pub fn v6(prefix: u32) -> Result<Self, Invalid> {
        match u8::try_from(prefix) {
            Ok(128) => Ok(Self::Host),
            Ok(prefix @ 1..128) => Ok(Self::V6(prefix)),
            _ => Err(Invalid::PrefixLength(prefix)),
        }
    }
}

/// How long a client keeps its destination after its last connection, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistenceTimeout(NonZeroU32);

impl PersistenceTimeout {
    /// The longest persistence timeout: 31 days, as in ipvsadm(8).
    pub const MAX_SECONDS: u32 = 31 * 24 * 60 * 60;

    pub fn from_seconds(seconds: u32) -> Result<Self, Invalid> {
        match NonZeroU32::new(seconds) {
            Some(nonzero) if seconds <= Self::MAX_SECONDS => Ok(Self(nonzero)),
            _ => Err(Invalid::PersistenceTimeout(seconds)),
        }
    }

    #[must_use]
    pub fn as_seconds(self) -> u32 {
        self.0.get()
    }
}

/// The name of a persistence engine. The kernel has it in the module `ip_vs_pe_NAME`; Linux has `sip`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EngineName(Box<str>);

impl EngineName {
    pub fn new(name: &str) -> Result<Self, Invalid> {
        module_name(name).map(Self)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Sends all connections of a client to the same destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Persistence {
    pub timeout: PersistenceTimeout,
    /// The persistence engine, which identifies clients by more than their address, for example by a SIP call ID.
    pub engine: Option<EngineName>,
}

/// The settings of a virtual service, which a [`ServiceId`] identifies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Service {
    pub scheduler: Scheduler,
    pub flags: Flags,
    pub persistence: Option<Persistence>,
    /// The persistence netmask. The kernel also stores a netmask for services without persistence.
    pub netmask: Netmask,
    /// One-packet scheduling: every UDP datagram is scheduled separately, without an entry in the connection table.
    pub one_packet: bool,
}

impl Service {
    #[must_use]
    pub fn new(scheduler: Scheduler) -> Self {
        Self { scheduler, flags: Flags::NONE, persistence: None, netmask: Netmask::Host, one_packet: false }
    }

    /// The names of the service's scheduler flags, which depend on its scheduler, such as `sh-port`.
    #[must_use]
    pub fn flag_names(&self) -> Vec<&'static str> {
        self.flags.names(self.scheduler.as_str())
    }

    /// Whether the scheduler knows [`Flags::FALLBACK`].
    #[must_use]
    pub fn can_fall_back(&self) -> bool {
        matches!(self.scheduler.as_str(), "mh" | "sh")
    }

    /// Whether the scheduler is `mh`, whose choice of destination [`Maglev`](crate::Maglev) predicts.
    #[must_use]
    pub fn uses_maglev(&self) -> bool {
        self.scheduler.as_str() == "mh"
    }
}
