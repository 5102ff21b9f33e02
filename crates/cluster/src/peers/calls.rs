//! Remote procedure calls between nodes. Each call opens its own stream, on a link that currently works.

pub(super) mod encrypted;
mod error;
mod pinning;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use failover::keys::KeyRing;
use failover::{MemberId, NodeId};
use model::{Call, Pseudonyms};
use tokio::sync::{mpsc, oneshot, watch};

use super::key_store::KeyStore;
use super::message::Message;
use super::strangers::{Handlers, Purpose, Strangers};
use super::stream::{self, Reader, Text, Writer};
use super::{Peer, PeerError, Settings};

pub use error::CallError;

/// How long a calling director may pause while it sends its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many calls from other directors may be being read or queued. Further calls fail.
const MAX_WAITING: usize = 64;

/// What a call is about. Each topic has a queue and a handler of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Alert,
    Usage,
    /// The connections that the former owner of a VIP has ended.
    Ended,
    /// Changes of the configuration. Only [`Calls::call_encrypted`] reaches this topic, and the caller can be a witness.
    Rollout,
}

impl Topic {
    /// The message that announces a call without encryption, if the topic allows that.
    const fn message(self) -> Option<Message> {
        match self {
            Self::Alert => Some(Message::Call),
            Self::Usage => Some(Message::UsageCall),
            Self::Ended => Some(Message::EndedCall),
            Self::Rollout => None,
        }
    }
}

/// Makes and accepts remote procedure calls between nodes. Clones share their state. The default value has no peers.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    settings: watch::Sender<Option<Arc<Settings>>>,
    callees: watch::Sender<BTreeMap<Topic, mpsc::Sender<Call>>>,
    keys: KeyStore,
    /// The members that have last answered with another node key than the file has.
    lost_keys: watch::Sender<BTreeSet<MemberId>>,
    pub(super) handlers: Handlers,
}

impl Calls {
    /// Reads the pinned keys from the state directory.
    pub(crate) fn load(directory: &Path, settings: &Settings) -> Self {
        Self { keys: KeyStore::open(directory, settings), ..Self::default() }
    }

    pub(crate) fn configure(&self, settings: Option<Arc<Settings>>) {
        if let Some(settings) = &settings {
            self.keys.configure(Arc::clone(settings));
        }
        self.settings.send_replace(settings);
    }

    /// The keys of the heartbeats; `None` without a cluster.
    #[must_use]
    pub fn keys(&self) -> Option<KeyRing> {
        self.settings.borrow().as_ref().map(|settings| settings.keys.clone())
    }

    /// Returns all future connections with this purpose from the addresses that `admits` accepts. `admits` runs on the `sync` thread for each
    /// connection, and must be quick.
    #[must_use]
    pub fn strangers(
        &self,
        purpose: Purpose,
        admits: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Strangers {
        self.handlers.register(purpose, Box::new(admits))
    }

    /// The other directors, beginning with the one after this one in the configuration file.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let Some(settings) = self.settings.borrow().clone() else { return Vec::new() };
        let mut peers = settings.peers.clone();
        peers.sort_by_key(|peer| (peer.id < settings.me, peer.id));
        peers
    }

    /// The keys with which this director hashes the secrets that it names in calls to peers; `None` without a cluster.
    #[must_use]
    pub fn pseudonyms(&self) -> Option<Pseudonyms> {
        self.settings
            .borrow()
            .as_ref()
            .map(|settings| Pseudonyms::new(&settings.keys, &settings.cluster, settings.me))
    }

    /// Sends a request to another director and returns the answer, unless that director cannot be reached, has an earlier release, or is
    /// silent for longer than `timeout`.
    pub async fn call(
        &self,
        peer: &Peer,
        topic: Topic,
        request: &[u8],
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        let settings = self.settings.borrow().clone()?;
        let first = topic.message()?;
        let answer = async {
            let (mut reader, mut writer) = stream::connect(0, &settings, peer).await?;
            writer.send(&first).await?;
            writer.send_parts(Text::Plain, request).await?;
            reader.receive_parts(timeout).await.map(|(_, answer)| answer)
        };
        answer
            .await
            .inspect_err(|error| tracing::debug!(%error, peer = peer.name, "no answer to a call"))
            .ok()
    }

    /// Returns a channel that receives all future requests with this topic from other directors.
    #[must_use]
    pub fn incoming(&self, topic: Topic) -> mpsc::Receiver<Call> {
        let (callee, calls) = mpsc::channel(MAX_WAITING);
        self.callees.send_modify(|callees| {
            callees.insert(topic, callee);
        });
        calls
    }

    /// Serves the call that the first message of a stream announces. Closes the stream without a response if no handler is registered or
    /// its queue is full.
    pub(crate) async fn answer(self, node: NodeId, first: Message, reader: Reader, writer: Writer) {
        let result = match first {
            Message::Call => self.answer_plain(node, Topic::Alert, reader, writer).await,
            Message::UsageCall => self.answer_plain(node, Topic::Usage, reader, writer).await,
            Message::EndedCall => self.answer_plain(node, Topic::Ended, reader, writer).await,
            Message::KeyCall => self.answer_key(writer).await,
            Message::EncryptedCall => {
                // New settings end the listener's tasks. This call gets its own task, since it can be the cause of those settings.
                let task = tokio::spawn(async move { self.answer_encrypted(node, reader, writer).await });
                task.await.unwrap_or(Ok(()))
            }
            _ => {
                tracing::debug!(%node, "a director requested what this one does not send");
                return;
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, %node, "a node gets no answer to its call");
        }
    }

    async fn answer_plain(
        &self,
        peer: NodeId,
        topic: Topic,
        mut reader: Reader,
        mut writer: Writer,
    ) -> Result<(), PeerError> {
        let Ok(settings) = self.settings() else { return Ok(()) };
        let Some(caller) = settings.peers.iter().find(|director| director.id == peer) else { return Ok(()) };
        let Some(permit) = self.reserve(topic) else { return Ok(()) };
        let (_, request) = reader.receive_parts(REQUEST_TIMEOUT).await?;
        match ask(permit, &settings, caller, request).await {
            Some(answer) => writer.send_parts(Text::Plain, &answer).await,
            None => Ok(()),
        }
    }

    pub fn settings(&self) -> Result<Arc<Settings>, CallError> {
        self.settings.borrow().clone().ok_or(CallError::Starting)
    }

    /// Reserves a place in the queue of a topic's handler.
    fn reserve(&self, topic: Topic) -> Option<mpsc::OwnedPermit<Call>> {
        self.callees.borrow().get(&topic)?.clone().try_reserve_owned().ok()
    }
}

/// Passes a request to its handler, and waits for the answer.
async fn ask(
    permit: mpsc::OwnedPermit<Call>,
    settings: &Settings,
    caller: &Peer,
    request: Vec<u8>,
) -> Option<Vec<u8>> {
    let (reply, answer) = oneshot::channel();
    let pseudonyms = Pseudonyms::new(&settings.keys, &settings.cluster, caller.id);
    permit.send(Call { caller: caller.name.clone(), pseudonyms, request, reply });
    answer.await.ok()
}

/// Opens a stream to a node, and returns it with the answer to its first message. That answer is a single `Part`.
async fn open(
    settings: &Settings,
    node: &Peer,
    first: Message,
    timeout: Duration,
) -> Result<(Vec<u8>, Reader, Writer), CallError> {
    let opened = async {
        let (mut reader, mut writer) = stream::connect(0, settings, node).await?;
        writer.send(&first).await?;
        match reader.receive_within(timeout).await? {
            Message::Part { is_last: true, part } => Ok((part, reader, writer)),
            _ => Err(PeerError::Malformed),
        }
    };
    opened.await.map_err(|error| CallError::of_opening(error, settings.port))
}
