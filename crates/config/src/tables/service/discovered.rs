//! Realservers that are found in DNS or in files.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A DNS name or file from which realservers are discovered at run time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// All addresses of a host name.
    Host(String),
    /// A file that lists one realserver per line.
    File(PathBuf),
    /// The SRV records of a name.
    Srv(String),
}

impl Source {
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        if let Self::File(path) = self { Some(path) } else { None }
    }

    /// Classifies a DNS name: `_service._protocol.domain` names SRV records (RFC 2782), anything else a host.
    pub(crate) fn of_name(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let is_srv = name.split('.').take(2).filter(|label| label.starts_with('_')).count() == 2;
        if is_srv { Self::Srv(name) } else { Self::Host(name) }
    }
}

/// A realserver discovered in DNS or in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct Server {
    pub address: IpAddr,
    pub port: Option<u16>,
    /// The priority and weight of the SRV record; `None` for other sources.
    pub preference: Option<Preference>,
    pub line: ListLine,
}

/// The line of a file that lists a realserver, counted from 1; 0 for a saved realserver or one from DNS.
///
/// Only messages use the line. All lines compare equal, so that a new comment in the file changes no realserver.
#[derive(Clone, Copy, Debug, Eq)]
pub struct ListLine(pub usize);

impl PartialEq for ListLine {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Ord for ListLine {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for ListLine {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Preference {
    /// The SRV priority; lower values are preferred.
    pub priority: u16,
    pub weight: u16,
}

impl Server {
    #[must_use]
    pub const fn new(address: IpAddr, port: Option<u16>) -> Self {
        Self { address, port, preference: None, line: ListLine(0) }
    }
}

/// The serialised form of a `Server`. Servers without SRV data use `Plain`, the only form that older lvsd versions can read.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Saved {
    Plain(IpAddr, Option<u16>),
    Srv(IpAddr, Option<u16>, Preference),
}

impl From<Saved> for Server {
    fn from(saved: Saved) -> Self {
        match saved {
            Saved::Plain(address, port) => Self::new(address, port),
            Saved::Srv(address, port, preference) => {
                Self { preference: Some(preference), ..Self::new(address, port) }
            }
        }
    }
}

impl From<Server> for Saved {
    fn from(Server { address, port, preference, .. }: Server) -> Self {
        preference.map_or(Self::Plain(address, port), |preference| Self::Srv(address, port, preference))
    }
}

/// The sorted realservers of each discovery source. A source has no realservers until its first lookup has answered.
pub type Discovered = BTreeMap<Source, Vec<Server>>;

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(name) | Self::Srv(name) => f.write_str(name),
            Self::File(path) => path.display().fmt(f),
        }
    }
}
