//! The signed answer by which a director tells a node that it is no longer a member.

use failover::MemberId;
use model::Pseudonyms;
use serde::{Deserialize, Serialize};

use super::Entry;
use crate::peers::{Peer, Settings, Trust};

/// Separates notices from the other texts that the same keys sign.
const LABEL: &[u8] = b"lvsd former member 1\0";

/// Chosen by the node that asks, so that a recorded notice is useless.
pub(super) type Nonce = [u8; 16];

#[derive(Serialize, Deserialize)]
pub(super) struct Notice {
    /// The [`Entry`] as JSON. Both signatures cover this text, and thus also the fields of later releases.
    entry: String,
    /// The signature by the director's node key. Empty while `lvsd apply` is turned off there.
    signature: Vec<u8>,
    /// The signature by the key of the heartbeats.
    code: Vec<u8>,
}

impl Notice {
    pub(super) fn new(entry: &Entry, nonce: &Nonce, settings: &Settings, trust: Option<&Trust>) -> Self {
        let entry = serde_json::to_string(entry).unwrap_or_default();
        let text = [LABEL, nonce, entry.as_bytes()].concat();
        let code = Pseudonyms::new(&settings.keys, &settings.cluster, settings.me).of(&text);
        Self { entry, signature: trust.map_or_default(|trust| trust.sign(&text)), code }
    }

    /// Returns the entry if it is about `me`, and if `director` has signed it. Only a node without pins accepts the key of the heartbeats,
    /// which witnesses and former members have, too.
    pub(super) fn verify(
        &self,
        me: MemberId,
        nonce: &Nonce,
        director: &Peer,
        settings: &Settings,
        trust: Option<&Trust>,
    ) -> Option<Entry> {
        let text = [LABEL, nonce, self.entry.as_bytes()].concat();
        let is_signed = match trust {
            Some(trust) => trust.is_signed_by_director(&director.name, &text, &self.signature),
            None => {
                Pseudonyms::new(&settings.keys, &settings.cluster, director.id).matches(&text, &self.code)
            }
        };
        if !is_signed {
            return None;
        }

        let entry: Entry = serde_json::from_str(&self.entry).ok()?;
        (entry.id == me).then_some(entry)
    }
}
