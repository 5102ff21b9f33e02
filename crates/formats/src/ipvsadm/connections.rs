//! The listing of connections.

use std::fmt::{self, Display, Formatter};

use ipvs::{ConnectionEntry, Protocol};

use super::address::listed;
use super::names::Names;

/// The header of `ipvsadm -L -c`. `engines` adds the columns of `--persistent-conn`.
#[must_use]
pub fn connections_header(engines: bool) -> &'static str {
    if engines {
        concat!(
            "IPVS connection entries\n",
            "pro expire state       source             virtual            destination        pe name          pe_data\n",
        )
    } else {
        concat!(
            "IPVS connection entries\n",
            "pro expire state       source             virtual            destination\n",
        )
    }
}

/// A connection in the format of `-L -c`.
#[derive(Clone, Copy)]
pub struct ConnectionText<'a> {
    pub entry: ConnectionEntry<'a>,
    /// Adds the columns of `--persistent-conn`.
    pub engines: bool,
    pub names: &'a dyn Names,
}

impl Display for ConnectionText<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ConnectionEntry { kind, source, virtual_, destination, state, expires, engine } = self.entry;
        let protocol = match kind {
            "TCP" => Some(Protocol::Tcp),
            "UDP" => Some(Protocol::Udp),
            "SCTP" => Some(Protocol::Sctp),
            _ => None,
        };
        let [source, virtual_, destination] =
            [source, virtual_, destination].map(|endpoint| listed(endpoint, protocol, self.names));
        let expire = format!("{:02}:{:02}", expires / 60, expires % 60);
        write!(f, "{kind:<3} {expire:<6} {state:<11} {source:<18} {virtual_:<18} ")?;
        match engine {
            Some((name, data)) if self.engines => {
                writeln!(f, "{destination:<16} {name:<18} {}", String::from_utf8_lossy(data))
            }
            _ => writeln!(f, "{destination}"),
        }
    }
}
