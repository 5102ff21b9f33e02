//! Reads and writes the sysctls that a director needs. The timeouts of IPVS count as sysctls, although only netlink has them.

mod side_effects;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::str::FromStr;

use config::Interface;
use ipvs::Timeouts;
use serde::{Deserialize, Serialize};
use strum::{EnumIter, IntoEnumIterator};

use super::watched_file::WatchedFile;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EnumIter)]
pub enum Sysctl {
    /// Whether the kernel forwards IPv4 packets. NAT needs it.
    Ipv4Forward,
    /// Whether the kernel forwards IPv6 packets. If so, it ignores router advertisements unless `accept_ra` is 2.
    Ipv6Forward,
    /// Whether the kernel sends ICMP redirects on an interface. If clients and realservers are in the same network, they would then
    /// bypass the director.
    ///
    /// The kernel sends redirects if this *or* [`SendRedirectsAll`](Self::SendRedirectsAll) is on (`IN_DEV_TX_REDIRECTS` in its
    /// `include/linux/inetdevice.h`), and both are on by default.
    #[strum(disabled)]
    SendRedirects(Interface),
    /// Whether the kernel sends ICMP redirects on all interfaces.
    SendRedirectsAll,
    /// Whether the kernel promotes a secondary address when the primary is removed, instead of removing the secondaries too.
    #[strum(disabled)]
    PromoteSecondaries(Interface),
    /// The range of group IDs whose processes may ping without capabilities.
    PingGroupRange,
    /// Whether netfilter tracks the connections of IPVS. SNAT rules for them need it.
    IpvsConntrack,
    /// After how many packets, and then how often, the kernel synchronises a connection with other directors. `0 0` does it from the
    /// first packet on, and then according to `SyncRefreshPeriod` and `SyncRetries`.
    SyncThreshold,
    /// The period, in seconds, that limits how often IPVS synchronises a connection whose state stays the same.
    SyncRefreshPeriod,
    /// How often IPVS repeats each synchronisation message.
    SyncRetries,
    /// The version of the IPVS synchronisation protocol.
    SyncVersion,
    /// The number of master and of backup threads for IPVS connection synchronisation.
    SyncPorts,
    /// Whether IPVS synchronises only the templates of persistent services, and omits their connections.
    SyncPersistMode,
    /// Whether IPVS accepts TCP connections whose beginning it has not seen.
    SloppyTcp,
    /// Whether IPVS accepts SCTP associations whose beginning it has not seen.
    SloppySctp,
    /// Whether IPVS selects a realserver for ICMP errors that belong to no connection it knows.
    ScheduleIcmp,
    /// Whether IPVS ignores all packets while a backup daemon runs.
    BackupOnly,
    /// Whether the kernel ends the connections of all deleted destinations whenever one is deleted.
    ExpireNodestConn,
    /// In which states a connection gets another realserver if its client uses the port again.
    ConnReuseMode,
    /// For how many seconds IPVS keeps an established TCP connection without packets.
    TcpTimeout,
    /// For how many seconds IPVS keeps a TCP connection after a FIN.
    TcpFinTimeout,
    /// For how many seconds IPVS keeps a UDP flow without packets.
    UdpTimeout,
    /// Whether the kernel accepts packets from an interface whose source is an address of this machine. The owner of a VIP gets such
    /// packets when a realserver answers a check through it.
    #[strum(disabled)]
    AcceptLocal(Interface),
    /// Whether all interfaces answer ARP only for their own addresses.
    ArpIgnoreAll,
    /// Which addresses the ARP requests of all interfaces have as their sender.
    ArpAnnounceAll,
    /// The mode of reverse path filtering on an interface.
    #[strum(disabled)]
    RpFilter(Interface),
    /// Whether a host that does not forward accepts ICMP redirects on all interfaces.
    AcceptRedirectsAll,
    /// Whether the kernel forwards the IPv4 packets from an interface.
    #[strum(disabled)]
    Ipv4Forwarding(Interface),
    /// Whether the kernel acts as an IPv6 router on an interface.
    #[strum(disabled)]
    Ipv6Forwarding(Interface),
    /// Whether an interface accepts router advertisements: with 1 unless it forwards packets, with 2 always.
    #[strum(disabled)]
    AcceptRa(Interface),
}

/// The value of a sysctl.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    /// A boolean sysctl: any number other than 0 is `true`.
    Switch(bool),
    /// One or more numbers, separated by spaces.
    Numbers(String),
}

impl From<bool> for Value {
    fn from(is_on: bool) -> Self {
        Self::Switch(is_on)
    }
}

impl From<&str> for Value {
    fn from(numbers: &str) -> Self {
        Self::Numbers(numbers.to_owned())
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Numbers(number.to_string())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switch(is_on) => u8::from(*is_on).fmt(f),
            Self::Numbers(numbers) => numbers.fmt(f),
        }
    }
}

/// The type of a sysctl's value.
enum Type {
    Switch,
    Numbers,
}

impl Sysctl {
    /// The sysctl's path below `/proc/sys`, with `*` for the interface, and the type of its value.
    const fn definition(&self) -> (&'static str, Type) {
        use Type::{Numbers, Switch};
        match self {
            Self::Ipv4Forward => ("net/ipv4/ip_forward", Switch),
            Self::Ipv6Forward => ("net/ipv6/conf/all/forwarding", Switch),
            Self::SendRedirects(_) => ("net/ipv4/conf/*/send_redirects", Switch),
            Self::SendRedirectsAll => ("net/ipv4/conf/all/send_redirects", Switch),
            Self::PromoteSecondaries(_) => ("net/ipv4/conf/*/promote_secondaries", Switch),
            Self::AcceptLocal(_) => ("net/ipv4/conf/*/accept_local", Switch),
            Self::ArpIgnoreAll => ("net/ipv4/conf/all/arp_ignore", Switch),
            Self::ArpAnnounceAll => ("net/ipv4/conf/all/arp_announce", Numbers),
            Self::RpFilter(_) => ("net/ipv4/conf/*/rp_filter", Numbers),
            Self::AcceptRedirectsAll => ("net/ipv4/conf/all/accept_redirects", Switch),
            Self::Ipv4Forwarding(_) => ("net/ipv4/conf/*/forwarding", Switch),
            Self::Ipv6Forwarding(_) => ("net/ipv6/conf/*/forwarding", Switch),
            Self::AcceptRa(_) => ("net/ipv6/conf/*/accept_ra", Numbers),
            Self::PingGroupRange => ("net/ipv4/ping_group_range", Numbers),
            Self::IpvsConntrack => ("net/ipv4/vs/conntrack", Switch),
            Self::SyncThreshold => ("net/ipv4/vs/sync_threshold", Numbers),
            Self::SyncRefreshPeriod => ("net/ipv4/vs/sync_refresh_period", Numbers),
            Self::SyncRetries => ("net/ipv4/vs/sync_retries", Numbers),
            Self::SyncVersion => ("net/ipv4/vs/sync_version", Numbers),
            Self::SyncPorts => ("net/ipv4/vs/sync_ports", Numbers),
            Self::SyncPersistMode => ("net/ipv4/vs/sync_persist_mode", Numbers),
            Self::BackupOnly => ("net/ipv4/vs/backup_only", Switch),
            Self::SloppyTcp => ("net/ipv4/vs/sloppy_tcp", Switch),
            Self::SloppySctp => ("net/ipv4/vs/sloppy_sctp", Switch),
            Self::ScheduleIcmp => ("net/ipv4/vs/schedule_icmp", Switch),
            Self::ExpireNodestConn => ("net/ipv4/vs/expire_nodest_conn", Switch),
            Self::ConnReuseMode => ("net/ipv4/vs/conn_reuse_mode", Numbers),
            Self::TcpTimeout => ("tcp_timeout", Numbers),
            Self::TcpFinTimeout => ("tcp_fin_timeout", Numbers),
            Self::UdpTimeout => ("udp_timeout", Numbers),
        }
    }

    /// The field of `timeouts` for this sysctl, if it is an IPVS timeout.
    pub(crate) const fn field_of<'a>(&self, timeouts: &'a mut Timeouts) -> Option<&'a mut u32> {
        match self {
            Self::TcpTimeout => Some(&mut timeouts.tcp),
            Self::TcpFinTimeout => Some(&mut timeouts.tcp_fin),
            Self::UdpTimeout => Some(&mut timeouts.udp),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_timeout(&self) -> bool {
        self.field_of(&mut Timeouts::default()).is_some()
    }

    /// The sysctl whose change also sets this one: `inet_forward_change` and `addrconf_forward_change` in the kernel.
    #[must_use]
    pub const fn overwritten_by(&self) -> Option<Self> {
        match self {
            Self::AcceptRedirectsAll | Self::Ipv4Forwarding(_) => Some(Self::Ipv4Forward),
            Self::Ipv6Forwarding(_) => Some(Self::Ipv6Forward),
            _ => None,
        }
    }

    const fn interface(&self) -> Option<&Interface> {
        match self {
            Self::SendRedirects(interface)
            | Self::PromoteSecondaries(interface)
            | Self::AcceptLocal(interface)
            | Self::Ipv4Forwarding(interface)
            | Self::Ipv6Forwarding(interface)
            | Self::AcceptRa(interface)
            | Self::RpFilter(interface) => Some(interface),
            _ => None,
        }
    }

    fn path(&self) -> String {
        let (path, _) = self.definition();
        path.replace('*', self.interface().map_or("", Interface::as_str))
    }
}

/// Formats the name as sysctl(8) does: a dot in the name of an interface becomes a slash.
impl fmt::Display for Sysctl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.path().split('/').map(|part| part.replace('.', "/")).collect();
        f.write_str(&parts.join("."))
    }
}

impl FromStr for Sysctl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let name = text.split_once(".conf.").and_then(|(_, rest)| rest.split('.').next());
        let interface = name.and_then(|name| Interface::new(&name.replace('/', ".")));
        let mut candidates: Vec<Self> = Self::iter().collect();
        if let Some(interface) = interface {
            let variants = [
                Self::SendRedirects,
                Self::AcceptLocal,
                Self::RpFilter,
                Self::AcceptRa,
                Self::Ipv4Forwarding,
                Self::Ipv6Forwarding,
            ];
            candidates.extend(variants.map(|variant| variant(interface.clone())));
        }
        candidates
            .into_iter()
            .find(|sysctl| sysctl.to_string() == text)
            .ok_or_else(|| Error::Unknown(text.to_owned()))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0:?} is not a sysctl that lvsd knows")]
    Unknown(String),
    #[error("read {0}")]
    Read(Sysctl, #[source] io::Error),
    #[error("{0} is {1:?}, not a number")]
    NotANumber(Sysctl, String),
    #[error("{0} does not exist: {remedy}", remedy = remedy(.0))]
    Absent(Sysctl),
    #[error(
        "cannot write {0}: this needs CAP_NET_ADMIN and a writable /proc/sys/net (systemd: \
         ReadWritePaths=/proc/sys/net)"
    )]
    NotPermitted(Sysctl, #[source] io::Error),
    #[error("write {0}")]
    Write(Sysctl, #[source] io::Error),
    #[error("{0} is still {1} after writing it")]
    NotKept(Sysctl, Value),
}

fn remedy(sysctl: &Sysctl) -> String {
    if let Some(interface) = sysctl.interface() {
        return format!("there is no interface {interface}, or it has no IPv4");
    }
    match sysctl {
        Sysctl::Ipv6Forward => "this kernel has no IPv6, or it is disabled".into(),
        Sysctl::IpvsConntrack => "this kernel's IPVS was built without netfilter's conntrack".into(),
        _ if sysctl.path().starts_with("net/ipv4/vs/") => "is the module ip_vs loaded?".into(),
        _ => "is /proc mounted?".into(),
    }
}

/// The sysctls of the calling thread's network namespace.
#[derive(Clone, Debug)]
pub struct Sysctls {
    root: PathBuf,
}

impl Default for Sysctls {
    fn default() -> Self {
        Self::under("/proc/sys")
    }
}

impl Sysctls {
    /// Uses another directory instead of `/proc/sys`.
    #[must_use]
    pub(crate) fn under(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Reads a sysctl. Returns `None` if the sysctl does not exist, for example on a machine without IPv6.
    pub fn read(&self, sysctl: &Sysctl) -> Result<Option<Value>, Error> {
        let bytes = match fs::read(self.root.join(sysctl.path())) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::Read(sysctl.clone(), error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        let not_a_number = |_| Error::NotANumber(sysctl.clone(), text.trim().into());
        if let (_, Type::Switch) = sysctl.definition() {
            return text.trim().parse::<i32>().map(|value| Some((value != 0).into())).map_err(not_a_number);
        }
        let numbers = text.split_whitespace().map(|number| number.parse::<i64>().map(|_| number));
        let numbers: Vec<&str> = numbers.collect::<Result<_, _>>().map_err(not_a_number)?;
        Ok(Some(Value::Numbers(numbers.join(" "))))
    }

    pub(super) fn watch(&self, sysctl: &Sysctl) -> Option<WatchedFile> {
        WatchedFile::open(self.root.join(sysctl.path()))
    }

    /// Writes a sysctl unless it already has this value. Returns its previous value.
    pub fn write(&self, sysctl: &Sysctl, value: &Value) -> Result<Value, Error> {
        let before = self.read_existing(sysctl)?;
        if before == *value {
            return Ok(before);
        }
        self.put(sysctl, value).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Error::NotPermitted(sysctl.clone(), error)
            }
            _ => Error::Write(sysctl.clone(), error),
        })?;
        match self.read_existing(sysctl)? {
            after if after == *value => Ok(before),
            after => Err(Error::NotKept(sysctl.clone(), after)),
        }
    }

    fn read_existing(&self, sysctl: &Sysctl) -> Result<Value, Error> {
        self.read(sysctl)?.ok_or_else(|| Error::Absent(sysctl.clone()))
    }

    fn put(&self, sysctl: &Sysctl, value: &Value) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).open(self.root.join(sysctl.path()))?;
        file.write_all(format!("{value}\n").as_bytes())
    }
}
