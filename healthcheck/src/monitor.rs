//! The settings of monitors: what to check, and which results pass.
//!
//! Each variant of [`Check`] is implemented by the module of that name in `probe`.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use md5::{Digest as _, Md5};

use crate::{Path, Payload, Secret, Slot, Via};

/// How a realserver is monitored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Monitor {
    /// The type of check, with its settings.
    pub check: Check,
    /// The address to check instead of the realserver's own.
    pub address: Option<IpAddr>,
    /// The port to check instead of the realserver's own.
    pub port: Option<u16>,
    /// Where the check comes from.
    pub origin: Origin,
    /// How long a whole check may take, from its start to the last byte of the response.
    pub timeout: Duration,
    /// How often to check, and how many equal results change the health.
    pub pace: Pace,
}

impl Monitor {
    /// The address to check for a realserver.
    #[must_use]
    pub fn address_for(&self, realserver: SocketAddr) -> SocketAddr {
        SocketAddr::new(
            self.address.unwrap_or_else(|| realserver.ip()),
            self.port.unwrap_or_else(|| realserver.port()),
        )
    }
}

/// Where a check comes from, and which way it takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The source address, unless the kernel chooses it.
    pub address: Option<IpAddr>,
    /// The interface (`SO_BINDTODEVICE`).
    pub interface: Option<String>,
    /// The way that was asked for.
    pub via: Option<Via>,
    /// The way of clients that the check is about.
    pub path: Option<Box<Path>>,
}

impl Origin {
    /// The VIP and the slot, if the check takes the way of the clients.
    #[must_use]
    pub fn through(&self) -> Option<(SocketAddr, Slot)> {
        let path = self.path.as_ref()?;
        Some((path.vip, path.slot?))
    }
}

/// How often to check, and how many equal results change the health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pace {
    /// The time from the start of a check to the start of the next one while the realserver is up.
    pub interval: Duration,
    /// The same while the health is unknown, or the latest result contradicts it.
    pub fast_interval: Duration,
    /// The same while the realserver is down.
    pub down_interval: Duration,
    /// How many passes in a row change the health to up.
    pub rise: NonZeroU32,
    /// How many failures in a row change the health to down.
    pub fall: NonZeroU32,
}

/// The type of a check, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Check {
    /// Opens a TCP connection.
    Tcp,
    /// Completes a TLS handshake.
    Tls(Tls),
    /// Sends bytes over TCP or TLS, and expects an answer.
    Exchange(Box<Exchange>),
    /// Sends an HTTP or HTTPS request.
    Http(Box<Http>),
    /// Sends a datagram. An ICMP error is a failure; so is a missing reply if one is expected.
    Udp(Udp),
    /// Sends an ICMP echo request.
    Ping,
    /// Sends a DNS query.
    Dns(Dns),
    /// Exchanges greetings with an SMTP server.
    Smtp(Smtp),
    /// Runs a program.
    Exec(Exec),
    /// Holds a TCP connection and notices at once when it is lost.
    Idle,
    /// Asks the realserver for [`Advice`](crate::Advice). It fails only if the answer says so.
    Agent(Agent),
}

impl Check {
    /// The name in the configuration file.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Exchange(exchange) if exchange.tls.is_some() => "tls",
            Self::Tcp | Self::Exchange(_) => "tcp",
            Self::Tls(_) => "tls",
            Self::Http(http) if http.tls.is_some() => "https",
            Self::Http(_) => "http",
            Self::Udp(_) => "udp",
            Self::Ping => "ping",
            Self::Dns(_) => "dns",
            Self::Smtp(_) => "smtp",
            Self::Exec(_) => "exec",
            Self::Idle => "idle",
            Self::Agent(_) => "agent",
        }
    }

    /// Whether it can test the way of the clients: it needs an answer from the port of the service.
    #[must_use]
    pub const fn can_test_path(&self) -> bool {
        !matches!(
            self,
            Self::Udp(Udp { reply: None, .. }) | Self::Ping | Self::Exec(_) | Self::Idle | Self::Agent(_)
        )
    }

    /// Whether it uses UDP.
    #[must_use]
    pub const fn uses_udp(&self) -> bool {
        matches!(self, Self::Udp(_) | Self::Dns(_))
    }

    /// Whether the realserver can choose its weight by it.
    #[must_use]
    pub const fn gives_advice(&self) -> bool {
        matches!(self, Self::Agent(_) | Self::Exec(Exec { weight: Some(_), .. }))
    }

    /// How the certificate of the realserver is verified, if the check uses TLS.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Self::Tls(tls) => Some(tls),
            Self::Exchange(exchange) => exchange.tls.as_ref(),
            Self::Http(http) => http.tls.as_ref(),
            _ => None,
        }
    }
}

/// How the certificate of a realserver is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tls {
    /// The name that is requested (server name indication, RFC 6066) and that the certificate must have. `None`: the
    /// realserver's address.
    pub server_name: Option<String>,
    /// Which authorities are trusted.
    pub trust: Trust,
}

/// Which certificate authorities are trusted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Trust {
    /// Those that this machine trusts.
    System,
    /// Those in this PEM file.
    Authorities(PathBuf),
    /// Any. Neither the issuer nor the name nor the dates of a certificate are verified.
    Anybody,
}

/// Bytes that are sent over a connection, and the expected answer. Many servers send a greeting without being asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Exchange {
    /// Present if the connection uses TLS.
    pub tls: Option<Tls>,
    /// What is sent.
    pub payload: Payload,
    /// What the first 4096 bytes of the answer must have.
    pub answer: Expected,
}

/// An HTTP request and the expected response (RFC 9110, RFC 9112).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Http {
    /// Present for HTTPS.
    pub tls: Option<Tls>,
    /// The version of the protocol.
    pub version: HttpVersion,
    /// The method.
    pub method: String,
    /// The path and the query, starting with a slash. It is sent as it is.
    pub path: String,
    /// The Host header. `None`: the realserver's address, with its port unless that is the scheme's default.
    pub host: Option<String>,
    /// Additional headers, in this order.
    pub headers: Vec<(String, Secret)>,
    /// The credentials for Basic authentication (RFC 7617).
    pub credentials: Option<Credentials>,
    /// The statuses that pass.
    pub statuses: Statuses,
    /// What the body must have.
    pub body: Option<Expected>,
    /// How many bytes of the body are read. The expected text must be among them.
    pub max_body: usize,
    /// How many redirections are followed. All requests go to the realserver, whichever host they name.
    pub redirects: u32,
}

/// The version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HttpVersion {
    /// HTTP/1.0.
    Http10,
    /// HTTP/1.1, with `Connection: close`.
    Http11,
}

/// A user name and a password.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Credentials {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: Secret,
}

/// Ranges of HTTP statuses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Statuses(pub Vec<RangeInclusive<u16>>);

impl Statuses {
    /// Whether a status is in one of the ranges.
    #[must_use]
    pub fn contain(&self, status: u16) -> bool {
        self.0.iter().any(|range| range.contains(&status))
    }
}

impl Default for Statuses {
    /// 200 to 399: a redirection may be what the server is set up to send.
    fn default() -> Self {
        Self(vec![200..=399])
    }
}

/// What a response must have.
#[derive(Clone, Debug)]
pub enum Expected {
    /// These bytes, at any position.
    Contains(Vec<u8>),
    /// A match of this regular expression, at any position.
    Matches(Arc<regex::bytes::Regex>),
    /// The MD5 digest of the whole response.
    Digest([u8; 16]),
}

impl Expected {
    /// Whether a response has it.
    #[must_use]
    pub fn is_in(&self, response: &[u8]) -> bool {
        match self {
            Self::Contains(bytes) => {
                bytes.is_empty() || response.windows(bytes.len()).any(|window| window == bytes.as_slice())
            }
            Self::Matches(regex) => regex.is_match(response),
            Self::Digest(digest) => Md5::digest(response).as_slice() == digest,
        }
    }

    /// What identifies it, because a regular expression has neither equality nor a hash.
    fn key(&self) -> (u8, &[u8]) {
        match self {
            Self::Contains(bytes) => (0, bytes),
            Self::Matches(regex) => (1, regex.as_str().as_bytes()),
            Self::Digest(digest) => (2, digest),
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contains(bytes) => write!(f, "\"{}\"", String::from_utf8_lossy(bytes).escape_debug()),
            Self::Matches(regex) => write!(f, "match of {regex}"),
            Self::Digest(digest) => write!(f, "MD5 digest {:032x}", u128::from_be_bytes(*digest)),
        }
    }
}

impl PartialEq for Expected {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Expected {}

impl Hash for Expected {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

/// A datagram and the expected reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Udp {
    /// The datagram.
    pub payload: Payload,
    /// What the reply must have. `None`: no reply until the timeout passes as well, and only an ICMP error fails.
    pub reply: Option<Expected>,
}

/// A question for an agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agent {
    /// What is sent. Most agents need nothing.
    pub payload: Payload,
}

/// A DNS query (RFC 1035).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dns {
    /// The name to look up.
    pub name: String,
    /// The record type: its number and its name.
    pub record: (u16, &'static str),
    /// What a record of the response must have. `None`: any response without an error passes.
    pub expect: Option<Rdata>,
}

/// The data of a DNS record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Rdata {
    /// Of the types A and AAAA.
    Address(IpAddr),
    /// Of the type PTR. Case and a final dot do not matter.
    Name(String),
}

impl fmt::Display for Rdata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// An SMTP greeting (RFC 5321).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Smtp {
    /// The name that is sent with EHLO or HELO.
    pub hello: String,
}

/// A program that is called like a monitor of mon: with arguments and then the host. It passes with exit status 0, and
/// the first line of its output is the summary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Exec {
    /// The absolute path of the program.
    pub program: PathBuf,
    /// The arguments before the host.
    pub arguments: Vec<String>,
    /// The last arguments.
    pub hosts: Hosts,
    /// Additional environment variables, such as `MON_GROUP` and `MON_SERVICE`.
    pub environment: Vec<(String, Secret)>,
    /// The user that runs the program; `None` is that of this process.
    pub user: Option<User>,
    /// How it tells the weight of the realserver, if it does.
    pub weight: Option<WeightSource>,
}

/// How a program tells a weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WeightSource {
    /// By the first line of its output: a number, or the answer of an agent.
    Output,
    /// As with keepalived's `misc_dynamic`: an exit status from 2 on passes, and is 2 more than the weight.
    ExitStatus,
}

/// The addresses that a program gets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Hosts {
    /// None, like `;;` in mon.
    None,
    /// That of the realserver.
    Own,
    /// Those of all realservers. The program runs once for all of them, and the first line of its output names those that fail.
    All(BTreeSet<IpAddr>),
}

/// A user that runs programs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct User {
    /// Its name.
    pub name: String,
    /// Its number.
    pub uid: u32,
    /// Its primary group.
    pub group: Group,
    /// Its supplementary groups.
    pub other_groups: Vec<Group>,
}

/// A group of users.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Group {
    /// Its number.
    pub gid: u32,
    /// Its name, if it is in `/etc/group` and setpriv takes it.
    pub name: Option<String>,
}

impl From<u32> for Group {
    fn from(gid: u32) -> Self {
        Self { gid, name: None }
    }
}
