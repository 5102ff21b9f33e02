//! A remote procedure call between nodes, as its handler gets it.

use failover::keys::{KeyRing, Mac};
use failover::{ClusterId, NodeId};
use tokio::sync::oneshot;

/// A request from another node, with the channel for the response.
pub struct Call {
    /// The authenticated name of the calling node.
    pub caller: String,
    pub pseudonyms: Pseudonyms,
    pub request: Vec<u8>,
    pub reply: oneshot::Sender<Vec<u8>>,
}

/// Keyed hashes by which a caller names a secret that both directors have. With a plain hash, whoever reads the stream could test guessed
/// passwords.
pub struct Pseudonyms {
    signer: Mac,
    accepted: Vec<Mac>,
}

impl Pseudonyms {
    #[must_use]
    pub fn new(keys: &KeyRing, cluster: &str, caller: NodeId) -> Self {
        // Derive the keys with the caller as both sender and receiver. No node sends to itself, so these keys sign nothing else.
        let cluster = ClusterId::of(cluster);
        let accepted = keys.keys().iter().map(|key| key.derive(cluster, caller, caller)).collect();
        Self { signer: keys.signer().derive(cluster, caller, caller), accepted }
    }

    #[must_use]
    pub fn of(&self, secret: &[u8]) -> Vec<u8> {
        self.signer.sign(secret)
    }

    #[must_use]
    pub fn matches(&self, secret: &[u8], pseudonym: &[u8]) -> bool {
        self.accepted.iter().any(|key| key.verify(secret, pseudonym))
    }
}
