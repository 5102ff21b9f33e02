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

use crate::{Path, Payload, ProbeMark, Secret, Via};

/// How a realserver is monitored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Monitor {
    /// The type of check, with its settings.
    pub check: Check,
    /// The address to check instead of the realserver's own.
    pub address: Option<IpAddr>,
    /// The port to check instead of the realserver's own.
    pub port: Option<u16>,
    /// The source address, interface and path of the check.
    pub origin: Origin,
    /// How long a whole check may take, from its start to the last byte of the response.
    pub timeout: Duration,
    /// How often to check, and how many equal results change the health.
    pub pace: CheckTiming,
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

/// The source of a check's packets, and whether they go directly to the realserver or through the VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The source address, unless the kernel chooses it.
    pub address: Option<IpAddr>,
    /// The interface to which the check's socket is bound (`SO_BINDTODEVICE`).
    pub interface: Option<String>,
    /// The monitor's `via` setting: directly to the realserver, or through the VIP.
    pub via: Option<Via>,
    /// The path from a VIP to a realserver that the check is meant to test.
    pub path: Option<Box<Path>>,
}

impl Origin {
    /// The VIP and the firewall mark with its source ports, if the check goes through the VIP.
    #[must_use]
    pub fn through(&self) -> Option<(SocketAddr, ProbeMark)> {
        let path = self.path.as_ref()?;
        Some((path.vip, path.slot?))
    }
}

/// How often to check, and how many equal results change the health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CheckTiming {
    /// The time from the start of a check to the start of the next one while the realserver is up.
    pub interval: Duration,
    /// The check interval while the health is unknown, or the latest result contradicts it.
    pub fast_interval: Duration,
    /// The check interval while the realserver is down.
    pub down_interval: Duration,
    /// How many passes in a row change the health to up.
    pub rise: NonZeroU32,
    /// How many failures in a row change the health to down.
    pub fall: NonZeroU32,
}

/// The type of a check, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[non_exhaustive]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Check {
    /// A health check that opens a TCP connection.
    Tcp,
    /// A health check that completes a TLS handshake.
    Tls(Tls),
    /// A health check that sends bytes over TCP or TLS, and expects an answer.
    Exchange(Box<Exchange>),
    /// A health check that sends an HTTP or HTTPS request.
    Http(Box<Http>),
    /// A health check that sends a UDP datagram. An ICMP error is a failure; so is a missing reply if one is expected.
    Udp(Udp),
    /// A health check that sends an ICMP echo request.
    Ping,
    /// A health check that sends a DNS query.
    Dns(Dns),
    /// A health check that exchanges greetings with an SMTP server.
    Smtp(Smtp),
    /// A health check that runs an external monitor program.
    Exec(Exec),
    /// A health check that holds a TCP connection and notices at once when it is lost.
    Idle,
    /// Asks an agent on the realserver for its weight and state. The realserver fails only if the agent reports it down.
    Agent(Agent),
    /// A health check that logs in to MySQL or MariaDB.
    Mysql(Box<Database>),
    /// A health check that logs in to PostgreSQL.
    Postgresql(Box<Database>),
    /// A health check that sends `PING` to Redis.
    Redis(Box<Database>),
    /// A health check that calls the health service of a gRPC server.
    Grpc(Box<Grpc>),
    /// A health check that looks for a process with this name on this machine.
    Process(String),
    /// A health check that asks this machine's systemd whether this unit is active.
    Systemd(String),
    /// A health check that passes while this interface of this machine has a carrier.
    Link(String),
}

impl Check {
    /// Whether the check passes only a primary, or only a replica.
    #[must_use]
    pub fn demands_role(&self) -> bool {
        matches!(self, Self::Mysql(login) | Self::Postgresql(login) | Self::Redis(login) if login.role.is_some())
    }

    /// The name of this type of check in the configuration file.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Exchange(exchange) if exchange.tls.is_some() => "tls",
            Self::Exchange(_) => "tcp",
            Self::Http(http) if http.tls.is_some() => "https",
            _ => self.into_str(),
        }
    }

    /// Whether this type of check can test the path through the VIP, which takes an answer from the service's port.
    #[must_use]
    pub const fn can_test_path(&self) -> bool {
        !self.is_local()
            && !matches!(
                self,
                Self::Udp(Udp { reply: None, .. }) | Self::Ping | Self::Exec(_) | Self::Idle | Self::Agent(_)
            )
    }

    /// Whether the check examines this machine, and so has neither an address nor a port.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Process(_) | Self::Systemd(_) | Self::Link(_))
    }

    /// Whether the check uses UDP.
    #[must_use]
    pub const fn uses_udp(&self) -> bool {
        matches!(self, Self::Udp(_) | Self::Dns(_))
    }

    /// Whether the realserver can set its own weight through this check.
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
            Self::Mysql(database) | Self::Postgresql(database) | Self::Redis(database) => {
                database.tls.as_ref()
            }
            Self::Grpc(grpc) => grpc.tls.as_ref(),
            _ => None,
        }
    }

    /// The name of the site, if only one of the TLS handshake and the request has it.
    #[must_use]
    pub fn unpaired_name(&self) -> Option<UnpairedName<'_>> {
        let host = match self {
            Self::Http(http) => &http.host,
            Self::Grpc(grpc) => &grpc.host,
            _ => return None,
        };
        match (host, &self.tls()?.server_name) {
            (None, Some(name)) => Some(UnpairedName::Sni(name)),
            (Some(host), None) => {
                let name = host.split(':').next()?;
                // Clients send no server name for an address either (RFC 6066, section 3).
                let is_address = name.starts_with('[') || name.parse::<IpAddr>().is_ok();
                (!is_address).then_some(UnpairedName::Host(name))
            }
            _ => None,
        }
    }
}

/// A name that a check sends in only one place. Clients send it in both, so the server may give the check another site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnpairedName<'a> {
    /// The host of the request, without its port.
    Host(&'a str),
    /// The server name of the TLS handshake.
    Sni(&'a str),
}

impl UnpairedName<'_> {
    #[must_use]
    pub const fn cause(self) -> &'static str {
        match self {
            Self::Host(_) => "`host` is set, but `sni` is not",
            Self::Sni(_) => "`sni` is set, but `host` is not",
        }
    }
}

/// How the certificate of a realserver is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tls {
    /// The name that is requested (server name indication, RFC 6066) and that the certificate must have. `None`: the
    /// realserver's address.
    pub server_name: Option<String>,
    /// The certificate authorities that a TLS check trusts.
    pub trust: Trust,
}

/// Which certificate authorities are trusted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Trust {
    /// Trusts the certificate authorities in this machine's trust store.
    System,
    /// Trusts the certificate authorities in this PEM file.
    Authorities(PathBuf),
    /// Trusts the certificate authorities in this PEM file, whichever name a certificate has.
    AnyNameFrom(PathBuf),
    /// Any certificate is accepted: neither its issuer nor its name nor its validity period is verified.
    Anybody,
}

impl Trust {
    /// The PEM file with the trusted certificates.
    #[must_use]
    pub const fn file(&self) -> Option<&PathBuf> {
        match self {
            Self::Authorities(file) | Self::AnyNameFrom(file) => Some(file),
            Self::System | Self::Anybody => None,
        }
    }
}

/// Bytes that are sent over a connection, and the expected answer. Many servers send a greeting without being asked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Exchange {
    /// The TLS settings of a send/expect check; `None` for plain TCP.
    pub tls: Option<Tls>,
    /// The bytes that the health check sends after connecting.
    pub payload: Payload,
    /// The content that a health check expects in the first 4096 bytes of the server's answer.
    pub answer: Expected,
}

/// An HTTP request and the expected response (RFC 9110, RFC 9112).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Http {
    /// The TLS settings for HTTPS; `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// The HTTP version of the request.
    pub version: HttpVersion,
    /// The request method, such as `GET`.
    pub method: String,
    /// The path and the query of the HTTP request, starting with a slash. It is sent as it is.
    pub path: String,
    /// The Host header. `None`: the realserver's address, with its port unless that is the scheme's default.
    pub host: Option<String>,
    /// Additional headers of the HTTP request, in the order in which they are sent.
    pub headers: Vec<(String, Secret)>,
    /// The credentials for Basic authentication (RFC 7617).
    pub credentials: Option<Credentials>,
    /// The status codes with which the check passes.
    pub statuses: Statuses,
    /// The content expected in the response body. `None`: any body passes.
    pub body: Option<Expected>,
    /// How many bytes of the HTTP response body are read. The expected text must be among them.
    pub max_body: usize,
    /// How many redirections are followed. All requests go to the realserver, whichever host they name.
    pub redirects: u32,
}

/// The HTTP version of a health check's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HttpVersion {
    Http10,
    /// The health check sends an HTTP/1.1 request with `Connection: close`.
    Http11,
}

/// The user name and password for HTTP Basic authentication.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Credentials {
    pub user: String,
    pub password: Secret,
}

/// The ranges of HTTP status codes with which a health check passes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Statuses(pub Vec<RangeInclusive<u16>>);

impl Statuses {
    /// Whether an HTTP status code is in one of the accepted ranges.
    #[must_use]
    pub fn contain(&self, status: u16) -> bool {
        self.0.iter().any(|range| range.contains(&status))
    }
}

impl Default for Statuses {
    /// By default, the HTTP status codes 200 to 399 pass: a redirection may be what the server is set up to send.
    fn default() -> Self {
        Self(vec![200..=399])
    }
}

/// The content that a response needs for the check to pass.
#[derive(Clone, Debug)]
pub enum Expected {
    /// The response contains these bytes, at any position.
    Contains(Vec<u8>),
    /// The response matches this regular expression, at any position.
    Matches(Arc<regex::bytes::Regex>),
    /// The MD5 digest of the whole response.
    Digest([u8; 16]),
}

impl Expected {
    /// Whether a response has the expected content.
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

    /// The key for `PartialEq` and `Hash`, which a compiled regular expression does not implement.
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

/// The settings of a UDP check: the datagram to send and the expected reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Udp {
    /// The payload of the datagram to send.
    pub payload: Payload,
    /// The content expected in the reply. `None`: silence until the timeout passes as well, and the check fails on an ICMP error or if the
    /// next hop does not answer ARP or neighbour discovery.
    pub reply: Option<Expected>,
}

/// The settings of an agent check, as in HAProxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agent {
    /// The bytes to send to the agent after connecting. Most agents need none.
    pub payload: Payload,
}

/// A DNS query (RFC 1035).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Dns {
    /// The domain name that a DNS check looks up.
    pub name: String,
    /// The DNS record type to query: its number and its name.
    pub record: (u16, &'static str),
    /// The data that a record of the DNS response must have. `None`: any response without an error passes.
    pub expect: Option<Rdata>,
}

/// The data of a DNS record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, strum::Display)]
pub enum Rdata {
    /// The address in an A or AAAA record.
    #[strum(transparent)]
    Address(IpAddr),
    /// The name in a PTR record. Case and a final dot do not matter.
    #[strum(transparent)]
    Name(String),
}

/// An SMTP greeting (RFC 5321).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Smtp {
    /// The name that is sent with EHLO or HELO.
    pub hello: String,
}

/// A login to a database server, and the role that the server must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Database {
    /// The TLS settings; `None` for plain TCP.
    pub tls: Option<Tls>,
    /// The account. Only Redis has a default one.
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// The database that the login selects. Not for Redis.
    pub name: Option<String>,
    /// `None`: both roles pass.
    pub role: Option<DatabaseRole>,
    /// Whether the check sends no query. Only for PostgreSQL.
    pub login_only: bool,
    /// How many replicas a primary must have. Only for Redis.
    pub min_replicas: u32,
    /// Whether a Galera node must have the state `Synced`. Only for MySQL.
    pub synced_only: bool,
}

/// The part that a database server has in replication.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::IntoStaticStr, strum::VariantArray,
)]
#[strum(serialize_all = "lowercase")]
pub enum DatabaseRole {
    Primary,
    Replica,
}

/// A call of `grpc.health.v1.Health/Check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grpc {
    /// The TLS settings; `None` for HTTP/2 over plain TCP.
    pub tls: Option<Tls>,
    /// The gRPC service to ask about. An empty name means the whole server.
    pub service: String,
    /// The `:authority` of the request. `None`: the realserver's address and port.
    pub host: Option<String>,
}

/// A program that is called like a monitor of mon: with arguments and then the host. It passes with exit status 0, and
/// the first line of its output is the summary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Exec {
    /// The absolute path of the program.
    pub program: PathBuf,
    /// The monitor program's arguments, which precede the addresses of the hosts to check.
    pub arguments: Vec<String>,
    /// Which host addresses are appended to the monitor program's arguments.
    pub hosts: Hosts,
    /// Additional environment variables, such as `MON_GROUP` and `MON_SERVICE`.
    pub environment: Vec<(String, Secret)>,
    /// The user to run the program as; `None` keeps the user of this process.
    pub user: Option<User>,
    /// Whether the program has the restrictions of the daemon. Only a monitor of a VIP can do without them.
    pub sandbox: bool,
    /// How the program reports the realserver's weight, if it does.
    pub weight: Option<WeightSource>,
}

impl Exec {
    /// The service that the program checks. Empty for a monitor of the director itself.
    #[must_use]
    pub fn service(&self) -> &str {
        let variable = self.environment.iter().find(|(name, _)| name == "MON_SERVICE");
        variable.map_or("", |(_, service)| service.expose())
    }
}

/// How a monitor program reports a realserver's weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WeightSource {
    /// The first line of the program's output is a weight, or a reply in the agent protocol.
    Output,
    /// As with keepalived's `misc_dynamic`: an exit status from 2 on passes, and is 2 more than the weight.
    ExitStatus,
}

/// The host addresses that a monitor program gets as its last arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Hosts {
    /// The monitor program gets no host address as an argument, like `;;` in mon.
    None,
    /// The monitor program gets the address of the realserver being checked.
    Own,
    /// The addresses of all realservers. The program runs once for all of them, and its first line of output names the failed hosts.
    All(BTreeSet<IpAddr>),
}

/// The Unix account under which monitor or alert programs run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "io", derive(serde::Serialize, serde::Deserialize))]
pub struct User {
    pub name: String,
    pub uid: u32,
    /// The user's primary group.
    pub group: Group,
    /// The user's supplementary groups.
    pub other_groups: Vec<Group>,
}

/// A Unix group of the account under which a program runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "io", derive(serde::Serialize, serde::Deserialize))]
pub struct Group {
    pub gid: u32,
    /// The group's name, if the group is in `/etc/group` and setpriv accepts a name for it.
    pub name: Option<String>,
}

impl From<u32> for Group {
    fn from(gid: u32) -> Self {
        Self { gid, name: None }
    }
}
