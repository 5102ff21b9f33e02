//! Collects and pins the public keys of all nodes, for `lvsd allow-apply`.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use failover::Role;
use tokio::sync::watch;

use super::{CallError, Calls, open};
use crate::cluster::peers::key_store::{DISK_TIMEOUT, KEY_FILE};
use crate::cluster::peers::message::Message;
use crate::cluster::peers::stream::{Text, Writer};
use crate::cluster::peers::trust::{Pin, Pins, PublicKey, Trust};
use crate::cluster::peers::{Peer, PeerError, Settings};
use crate::config::text::operand;

/// The JSON answer to a `KeyCall`: the key, or why the node has none.
type KeyAnswer = Result<PublicKey, String>;

impl Calls {
    /// The pinned keys, or `None` while `lvsd apply` is turned off.
    #[must_use]
    pub fn trust(&self) -> watch::Receiver<Option<Arc<Trust>>> {
        self.keys.trust.subscribe()
    }

    /// Asks all nodes except those in `without` for their public keys. Only the cluster's shared keys authenticate the answers.
    pub async fn collect_keys(&self, without: &[&str]) -> anyhow::Result<Pins> {
        let settings = self.settings()?;
        let mut nodes = BTreeMap::<String, Pin>::new();
        for (node, role) in &settings.nodes {
            if without.iter().any(|name| name.eq_ignore_ascii_case(&node.name)) {
                continue;
            }
            let key = self.key_of(&settings, node, *role).await.with_context(|| node.name.clone())?;
            if node.key.is_some_and(|listed| listed != key.0) {
                bail!(
                    "{0} has another key than in [cluster] nodes; run `lvsd cluster remove {operand}`, and let that machine join again",
                    node.name,
                    operand = operand(&node.name)
                );
            }
            if let Some((other, _)) = nodes.iter().find(|(_, pin)| pin.key == key) {
                bail!(
                    "{other} and {} have the same key; remove {KEY_FILE} from both state directories",
                    node.name
                );
            }
            nodes.insert(node.name.to_ascii_lowercase(), Pin::new(*role, key.0));
        }
        Ok(Pins { cluster: settings.cluster.clone(), nodes })
    }

    /// Stores the pins in place of any earlier ones, which turns `lvsd apply` on. A node that was left out keeps its pin, since it may have
    /// signed the current version.
    pub async fn pin(&self, mut pins: Pins) -> anyhow::Result<()> {
        let earlier = self.keys.trust.borrow().clone();
        for (name, pin) in earlier.iter().flat_map(|trust| &trust.pins.nodes) {
            pins.nodes.entry(name.clone()).or_insert(*pin);
        }
        self.keys.pin(pins, self.settings()?).await
    }

    /// Removes the pins. This node keeps its key, so that the pins of the other nodes stay valid.
    pub async fn unpin(&self) -> anyhow::Result<()> {
        self.keys.unpin().await
    }

    async fn key_of(&self, settings: &Settings, node: &Peer, role: Role) -> anyhow::Result<PublicKey> {
        if node.id == settings.me {
            return self.keys.public_key().await;
        }
        let (answer, ..) = match open(settings, node, Message::KeyCall, 3 * DISK_TIMEOUT).await {
            Err(error @ CallError::Unreachable { .. }) if role == Role::Witness => {
                bail!("{error} (a witness of an earlier release does not listen there)")
            }
            result => result?,
        };
        let answer: KeyAnswer = serde_json::from_slice(&answer).map_err(|_| PeerError::Malformed)?;
        answer.map_err(|cause| anyhow!("{}", cause.escape_debug()))
    }

    pub(super) async fn answer_key(&self, mut writer: Writer) -> Result<(), PeerError> {
        let answer: KeyAnswer = self.keys.public_key().await.map_err(|error| format!("{error:#}"));
        writer.send_parts(Text::Plain, &serde_json::to_vec(&answer).unwrap_or_default()).await
    }
}
