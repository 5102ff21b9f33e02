//! Signed TCP streams between the nodes of a cluster.
//!
//! The streams are authenticated but not encrypted. `listener` accepts them on the `sync` thread, `stream` sends and receives, and
//! `message` defines the wire format. `Settings` has the addresses and keys. The first message of a stream selects its purpose:
//!
//! - `Subscribe` requests the director's IPVS connections (see `cluster::sync`).
//! - `SubscribeSummaries` requests summaries of its status, and then also its `PeerReport` (see `Summaries`).
//! - `Call`, `UsageCall` and `EndedCall` start one request with one response: an alert to relay, a question about a realserver, or the
//!   connections that a former owner has ended (see `Calls`).
//! - `KeyCall` requests the public part of the node's own key. `key_store` keeps that key and the pinned keys of all nodes (see `Trust`).
//! - `EncryptedCall` continues with `tls`, for a call that the shared keys can neither read nor forge.
//!
//! A witness takes part only in the last two. Machines that are not members use the same port (see `strangers` and `joining`).

pub(super) mod calls;
mod joining;
mod key_store;
pub(super) mod listener;
pub(super) mod live;
pub(super) mod message;
mod strangers;
pub(super) mod stream;
pub(super) mod summaries;
mod tls;
mod trust;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use failover::keys::KeyRing;
use failover::{MemberId, NodeId, Role, VipId};
use support::format::error_text;

pub use calls::{CallError, Calls, Topic};
pub use joining::{Identity, JoinStream};
pub use key_store::{KEY_FILE, PINS_FILE, node_key, pin_keys_of};
pub use strangers::{Purpose, Strangers};
pub use summaries::Summaries;
pub use trust::{KeyHash, Pins, Trust};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub cluster: String,
    pub me: NodeId,
    pub keys: KeyRing,
    /// The TCP port on which nodes accept each other's streams.
    pub port: u16,
    /// The address of this node on each heartbeat link.
    pub own: Vec<IpAddr>,
    /// The other directors of the cluster. Empty on a witness.
    pub peers: Vec<Peer>,
    /// All nodes of the cluster, including this one.
    pub nodes: Vec<(Peer, Role)>,
    pub vips: Vec<Vip>,
    /// Whether connections are synchronised. Otherwise the directors exchange only summaries of their status.
    pub connections: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The slot of `member`. A later member can have the same slot.
    pub id: NodeId,
    pub member: MemberId,
    /// The peer's public key, if the configuration has it.
    pub key: Option<[u8; 32]>,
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

impl Peer {
    /// Whether a stream to this peer also reaches `other`. Only encrypted calls depend on the key. A stream ends by itself when
    /// its address is no link any more.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.member == other.member
    }
}

impl Settings {
    fn node(&self, id: NodeId) -> Option<&Peer> {
        self.nodes.iter().map(|(node, _)| node).find(|node| node.id == id)
    }

    /// The present entry of a peer, whose links can have changed.
    pub(super) fn current<'a>(&'a self, peer: &'a Peer) -> &'a Peer {
        self.peers.iter().find(|other| other.is_same(peer)).unwrap_or(peer)
    }

    /// Whether a node answers the greeting of a stream on the link with this index.
    pub async fn connects(&self, node: &Peer, link: usize) -> bool {
        let Some((local, remote)) = self.own.iter().zip(&node.links).nth(link) else { return false };
        stream::connect_on(self, node.id, *local, *remote).await.is_ok()
    }

    fn node_named(&self, name: &str) -> Option<&(Peer, Role)> {
        self.nodes.iter().find(|(node, _)| node.name.eq_ignore_ascii_case(name))
    }

    pub fn other_nodes(&self) -> impl Iterator<Item = &Peer> {
        self.nodes.iter().map(|(node, _)| node).filter(|node| node.id != self.me)
    }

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
    #[error("a key or a link address was removed")]
    Revoked,
    #[error("the node sent a malformed message")]
    Malformed,
    #[error("the kernel's sync daemon cannot receive connections ({0})")]
    Backup(io::Error),
    #[error("the node was silent for {} s", .0.as_secs())]
    Silent(Duration),
}
