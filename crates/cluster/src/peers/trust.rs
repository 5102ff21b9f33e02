//! The pinned public keys of all nodes, and the signatures of directors.
//!
//! Unlike certificates, pins need no authority, and never expire.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use failover::Role;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use support::format::hex;

use super::Settings;

/// Begins each signed text. What TLS 1.3 signs with the same key begins with 64 spaces (RFC 8446 section 4.4.3).
const SIGNATURE_LABEL: &[u8] = b"lvsd node signature 1\0";

/// The public part of a [`NodeKey`]. In JSON it is base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct PublicKey(pub(super) [u8; 32]);

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        BASE64_STANDARD.encode(key.0)
    }
}

impl TryFrom<String> for PublicKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_STANDARD.decode(text).unwrap_or_default();
        bytes.try_into().map(Self).map_err(|_| "a public key is malformed")
    }
}

/// Names a public key in a token. Half of a SHA-256 suffices, because an impostor needs a second preimage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash(pub [u8; 16]);

impl KeyHash {
    #[must_use]
    pub fn of(key: [u8; 32]) -> Self {
        let hash = Sha256::new_with_prefix(b"lvsd token 1\0").chain_update(key).finalize();
        Self(hash.first_chunk().copied().unwrap_or_default())
    }
}

/// The Ed25519 key that only this node has. `Debug` shows only its public part.
#[derive(Debug)]
pub(super) struct NodeKey {
    pair: Ed25519KeyPair,
    pub(super) public: PublicKey,
    pub(super) tls: Arc<CertifiedKey>,
}

impl NodeKey {
    /// Parses a key in PKCS #8 version 2. That format includes the public key, so damage is noticed.
    pub(super) fn parse(pkcs8: &[u8]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_pkcs8(pkcs8).ok()?;
        let public = PublicKey(pair.public_key().as_ref().try_into().ok()?);
        let signer = rustls::crypto::ring::sign::any_eddsa_type(&pkcs8.into()).ok()?;
        let raw_key = signer.public_key()?.to_vec();
        Some(Self { pair, public, tls: Arc::new(CertifiedKey::new(vec![raw_key.into()], signer)) })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pin {
    pub(super) is_director: bool,
    pub(super) key: PublicKey,
}

impl Pin {
    pub(super) fn new(role: Role, key: [u8; 32]) -> Self {
        Self { is_director: role == Role::Director, key: PublicKey(key) }
    }
}

/// The roles and public keys of all nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pins {
    pub(super) cluster: String,
    /// The pin of each node, by its name in lower case.
    pub(super) nodes: BTreeMap<String, Pin>,
}

impl Pins {
    /// The hash by which operators compare the pins of two nodes. It is not shortened, because an attacker who forges keys for both nodes
    /// needs only a collision.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let mut hash = Sha256::new_with_prefix(format!("lvsd node keys 1\0{}\0", self.cluster));
        for (name, pin) in &self.nodes {
            hash.update([name.as_bytes(), &[0, pin.is_director.into()], &pin.key.0].concat());
        }
        hex(&hash.finalize())
    }
}

/// This node's key, and the pins of the nodes in its configuration. It exists while `lvsd apply` is turned on.
#[derive(Debug)]
pub struct Trust {
    pub(super) own: Arc<NodeKey>,
    pub(super) pins: Pins,
}

impl Trust {
    /// A `key` in the configuration overrides the stored pin. Returns `None` if the pins are of another cluster, or have another key for
    /// this node.
    pub(super) fn new(own: Arc<NodeKey>, mut pins: Pins, settings: &Settings) -> Option<Self> {
        pins.nodes.retain(|name, _| settings.node_named(name).is_some());
        for (name, pin) in &mut pins.nodes {
            pin.is_director &= matches!(settings.node_named(name), Some((_, Role::Director)));
        }
        for (node, role) in &settings.nodes {
            if let Some(key) = node.key {
                pins.nodes.insert(node.name.to_ascii_lowercase(), Pin::new(*role, key));
            }
        }

        let trust = Self { own, pins };
        let me = settings.node(settings.me)?;
        let pinned_key = trust.pin(&me.name)?.key;
        let is_valid = trust.pins.cluster == settings.cluster && pinned_key == trust.own.public;
        is_valid.then_some(trust)
    }

    pub(super) fn pin(&self, node: &str) -> Option<&Pin> {
        self.pins.nodes.get(&node.to_ascii_lowercase())
    }

    #[must_use]
    pub fn own_hash(&self) -> KeyHash {
        KeyHash::of(self.own.public.0)
    }

    /// The public key that this node accepts from a node.
    #[must_use]
    pub fn key_of(&self, node: &str) -> Option<[u8; 32]> {
        self.pin(node).map(|pin| pin.key.0)
    }

    /// Whether a node is a director according to both its pin and the configuration.
    #[must_use]
    pub fn is_director(&self, node: &str) -> bool {
        self.pin(node).is_some_and(|pin| pin.is_director)
    }

    /// Signs a message with this node's key. The signature has 64 bytes, and is valid only in this cluster.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.own.pair.sign(&self.signed_text(message)).as_ref().to_vec()
    }

    #[must_use]
    pub fn is_signed_by_director(&self, node: &str, message: &[u8], signature: &[u8]) -> bool {
        self.pin(node).filter(|pin| pin.is_director).is_some_and(|pin| {
            UnparsedPublicKey::new(&ED25519, pin.key.0).verify(&self.signed_text(message), signature).is_ok()
        })
    }

    fn signed_text(&self, message: &[u8]) -> Vec<u8> {
        [SIGNATURE_LABEL, self.pins.cluster.as_bytes(), &[0], message].concat()
    }
}
