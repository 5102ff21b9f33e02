//! Lets a director ask another one to do something, and wait for the result. Each call has a stream of its own, on a link that works at
//! this moment.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::message::Message;
use super::stream::{self, Reader, Writer};
use super::{Peer, PeerError, Settings};

/// How long a caller may pause while it sends its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many calls of other directors may wait. Further ones fail.
const MAX_WAITING: usize = 64;

/// A request of another director, and the way for the answer.
pub type Call = (Vec<u8>, oneshot::Sender<Vec<u8>>);

/// Clones are the same. The default has no other directors.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    settings: watch::Sender<Option<Arc<Settings>>>,
    callee: watch::Sender<Option<mpsc::Sender<Call>>>,
}

impl Calls {
    pub(super) fn configure(&self, settings: Option<Arc<Settings>>) {
        self.settings.send_replace(settings);
    }

    /// The other directors, beginning with the one after this one in the file.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let Some(settings) = self.settings.borrow().clone() else { return Vec::new() };
        let mut peers = settings.peers.clone();
        peers.sort_by_key(|peer| (peer.id < settings.me, peer.id));
        peers
    }

    /// Returns the answer, unless the director cannot be reached, has an earlier release, or needs longer than `patience`.
    pub async fn call(&self, peer: &Peer, request: &[u8], patience: Duration) -> Option<Vec<u8>> {
        let settings = self.settings.borrow().clone()?;
        let answer = async {
            let (mut reader, mut writer) = stream::connect(0, &settings, peer).await?;
            writer.send(&Message::Call).await?;
            writer.send_parts(request).await?;
            reader.receive_parts(patience).await
        };
        answer
            .await
            .inspect_err(|error| tracing::debug!(%error, peer = peer.name, "no answer to a call"))
            .ok()
    }

    /// Returns the calls of other directors from now on.
    #[must_use]
    pub fn incoming(&self) -> mpsc::Receiver<Call> {
        let (callee, calls) = mpsc::channel(MAX_WAITING);
        self.callee.send_replace(Some(callee));
        calls
    }

    /// Ends the stream without an answer if nobody here takes the call.
    pub(super) async fn answer(&self, mut reader: Reader, mut writer: Writer) -> Result<(), PeerError> {
        let request = reader.receive_parts(REQUEST_TIMEOUT).await?;
        let (reply, answer) = oneshot::channel();
        let Some(callee) = self.callee.borrow().clone() else { return Ok(()) };
        drop(callee.try_send((request, reply)));
        match answer.await {
            Ok(answer) => writer.send_parts(&answer).await,
            Err(_) => Ok(()),
        }
    }
}
