//! Remote procedure calls between directors. Each call opens its own stream, on a link that currently works.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use failover::keys::{KeyRing, Mac};
use failover::{ClusterId, NodeId};
use tokio::sync::{mpsc, oneshot, watch};

use super::message::Message;
use super::stream::{self, Reader, Text, Writer};
use super::{Peer, PeerError, Settings};

/// How long a calling director may pause while it sends its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many calls from other directors may be being read or queued. Further calls fail.
const MAX_WAITING: usize = 64;

/// What a call is about. Each topic has a queue and a handler of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Alert,
    Usage,
}

impl Topic {
    /// The topic that the first message of a stream announces.
    pub(in crate::cluster) fn of(first: &Message) -> Option<Self> {
        [Self::Alert, Self::Usage].into_iter().find(|it| it.message() == *first)
    }

    const fn message(self) -> Message {
        match self {
            Self::Alert => Message::Call,
            Self::Usage => Message::UsageCall,
        }
    }
}

/// A request from another director, with the channel for the response.
pub struct Call {
    /// The authenticated name of the calling director.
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

/// Makes and accepts remote procedure calls between directors. Clones share their state. The default value has no peers.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    settings: watch::Sender<Option<Arc<Settings>>>,
    callees: watch::Sender<BTreeMap<Topic, mpsc::Sender<Call>>>,
}

impl Calls {
    pub(in crate::cluster) fn configure(&self, settings: Option<Arc<Settings>>) {
        self.settings.send_replace(settings);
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
        self.settings.borrow().as_ref().map(|it| Pseudonyms::new(&it.keys, &it.cluster, it.me))
    }

    /// Sends a request to another director and returns the answer, unless that director cannot be reached, has an earlier release, or is
    /// silent for longer than `patience`.
    pub async fn call(
        &self,
        peer: &Peer,
        topic: Topic,
        request: &[u8],
        patience: Duration,
    ) -> Option<Vec<u8>> {
        let settings = self.settings.borrow().clone()?;
        let answer = async {
            let (mut reader, mut writer) = stream::connect(0, &settings, peer).await?;
            writer.send(&topic.message()).await?;
            writer.send_parts(Text::Plain, request).await?;
            reader.receive_parts(patience).await.map(|(_, answer)| answer)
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
        self.callees.send_modify(|all| drop(all.insert(topic, callee)));
        calls
    }

    /// Serves a request from another director. Closes the stream without a response if no handler is registered or its queue is full.
    pub(in crate::cluster) async fn answer(
        &self,
        peer: NodeId,
        topic: Topic,
        mut reader: Reader,
        mut writer: Writer,
    ) -> Result<(), PeerError> {
        let Some(settings) = self.settings.borrow().clone() else { return Ok(()) };
        let Some(caller) = settings.peers.iter().find(|it| it.id == peer) else { return Ok(()) };
        let Some(Ok(place)) = self.callees.borrow().get(&topic).cloned().map(mpsc::Sender::try_reserve_owned)
        else {
            return Ok(());
        };
        let (_, request) = reader.receive_parts(REQUEST_TIMEOUT).await?;
        let (reply, answer) = oneshot::channel();
        let pseudonyms = Pseudonyms::new(&settings.keys, &settings.cluster, peer);
        place.send(Call { caller: caller.name.clone(), pseudonyms, request, reply });
        match answer.await {
            Ok(answer) => writer.send_parts(Text::Plain, &answer).await,
            Err(_) => Ok(()),
        }
    }
}
