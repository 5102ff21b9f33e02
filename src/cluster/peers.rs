//! Signed TCP streams between the directors of a cluster.
//!
//! The streams are authenticated but not encrypted. `listener` accepts them on the `sync` thread, `stream` sends and receives, and
//! `message` defines the wire format. `Settings` has the addresses and keys. The first message of a stream selects its purpose:
//!
//! - `Subscribe` requests the director's IPVS connections (see `cluster::sync`).
//! - `SubscribeSummaries` requests summaries of its status, and then also its `PeerReport` (see `Summaries`).
//! - `Call` and `UsageCall` start one request with one response: an alert to relay, or a question about a realserver (see `Calls`).

pub(super) mod calls;
pub(super) mod listener;
pub(super) mod message;
mod report;
pub(super) mod stream;
pub(super) mod summaries;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use failover::keys::KeyRing;
use failover::{NodeId, VipId};

use crate::kernel::error_text;

pub use calls::{Call, Calls, Pseudonyms, Topic};
pub use report::PeerReport;
pub use summaries::Summaries;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub cluster: String,
    pub me: NodeId,
    pub keys: KeyRing,
    /// The TCP port on which directors accept each other's streams.
    pub port: u16,
    /// The address of this director on each heartbeat link.
    pub own: Vec<IpAddr>,
    /// The other directors of the cluster.
    pub peers: Vec<Peer>,
    pub vips: Vec<Vip>,
    /// Whether connections are synchronised. Otherwise the directors exchange only summaries of their status.
    pub connections: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    pub name: String,
    /// The peer's address on each heartbeat link.
    pub links: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vip {
    pub id: VipId,
    pub name: String,
    pub addresses: Vec<IpAddr>,
}

impl Settings {
    pub(super) fn addresses(&self, vips: &BTreeSet<VipId>) -> BTreeSet<IpAddr> {
        let vips = self.vips.iter().filter(|vip| vips.contains(&vip.id));
        vips.flat_map(|vip| vip.addresses.iter().copied()).collect()
    }
}

/// Why the stream to another director ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error("{}", error_text(.0))]
    Io(#[from] io::Error),
    #[error("{0}")]
    Stream(#[from] failover::stream::StreamError),
    #[error("it sent a malformed message")]
    Malformed,
    #[error("the kernel's daemon cannot receive connections: {0}")]
    Backup(io::Error),
    #[error("it was silent for {} s", .0.as_secs())]
    Silent(Duration),
}
