//! Realservers that are found in DNS or in files.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Where realservers come from that the configuration does not list itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// All addresses of a host name.
    Host(String),
    /// The lines of a file.
    File(PathBuf),
    /// The SRV records of a name.
    Srv(String),
}

impl Source {
    /// The name of SRV records has the form `_service._protocol.domain` (RFC 2782).
    pub(crate) fn of_name(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let is_srv = name.split('.').take(2).filter(|label| label.starts_with('_')).count() == 2;
        if is_srv { Self::Srv(name) } else { Self::Host(name) }
    }
}

/// A realserver that was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct Server {
    pub address: IpAddr,
    pub port: Option<u16>,
    /// Only SRV records have it.
    pub preference: Option<Preference>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Preference {
    /// The lowest is the best.
    pub priority: u16,
    pub weight: u16,
}

impl Server {
    #[must_use]
    pub const fn new(address: IpAddr, port: Option<u16>) -> Self {
        Self { address, port, preference: None }
    }
}

/// Earlier releases read only the first form.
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
            Saved::Srv(address, port, preference) => Self { address, port, preference: Some(preference) },
        }
    }
}

impl From<Server> for Saved {
    fn from(Server { address, port, preference }: Server) -> Self {
        preference.map_or(Self::Plain(address, port), |preference| Self::Srv(address, port, preference))
    }
}

/// The sorted realservers of each source. There are none before the first answer.
pub type Discovered = BTreeMap<Source, Vec<Server>>;

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(name) | Self::Srv(name) => f.write_str(name),
            Self::File(path) => path.display().fmt(f),
        }
    }
}
