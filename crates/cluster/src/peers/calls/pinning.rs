//! Collects and pins the public keys of all nodes, for `lvsd allow-apply`, and compares them with the keys in the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use failover::{MemberId, Role};
use tokio::sync::watch;

use super::{CallError, Calls, open};
use crate::peers::key_store::{DISK_TIMEOUT, KEY_FILE};
use crate::peers::message::Message;
use crate::peers::stream::{Text, Writer};
use crate::peers::trust::{Pin, Pins, PublicKey, Trust};
use crate::peers::{Peer, PeerError, Settings};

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
                bail!("{}: {}", node.name, CallError::LostKey(node.name.clone()));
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

    /// Asks a member, which can be this node, whether it has the key of its entry in the file. An entry without a key always passes.
    pub(crate) async fn check_key(&self, member: MemberId) -> Result<(), CallError> {
        let settings = self.settings()?;
        let entry = settings.nodes.iter().find(|(node, _)| node.member == member);
        let (node, role) = entry.ok_or(CallError::Starting)?;
        let Some(listed) = node.key else { return Ok(()) };
        let answer = self.key_of(&settings, node, *role).await;
        let key = answer.map_err(|error| CallError::NoAnswer(format!("{error:#}")))?;
        if key.0 == listed {
            self.lost_keys.send_if_modified(|lost| lost.remove(&member));
            return Ok(());
        }
        self.lost_keys.send_if_modified(|lost| lost.insert(member));
        Err(CallError::LostKey(node.name.clone()))
    }

    /// Whether a node answers with another key than its entry in the file has.
    pub async fn has_lost_key(&self, name: &str) -> bool {
        let Ok(settings) = self.settings() else { return false };
        let Some((node, _)) = settings.node_named(name) else { return false };
        matches!(self.check_key(node.member).await, Err(CallError::LostKey(_)))
    }

    /// Whether the answer to a `KeyCall` has another key than the node's entry in the file.
    pub(crate) fn is_other_key(node: &Peer, answer: &[u8]) -> bool {
        let Ok(Ok(key)) = serde_json::from_slice::<KeyAnswer>(answer) else { return false };
        node.key.is_some_and(|listed| listed != key.0)
    }

    pub(crate) fn lost_keys(&self) -> BTreeSet<MemberId> {
        self.lost_keys.borrow().clone()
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
