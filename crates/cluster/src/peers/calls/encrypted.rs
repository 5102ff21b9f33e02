//! Calls that are encrypted, and authenticated by node keys.
//!
//! 1. On a signed stream, the caller sends `EncryptedCall`. The callee answers with a `Part` of one byte: whether it has pins.
//! 2. TLS takes over the TCP connection. Both ends prove that they are the nodes that their greetings have named.
//! 3. The callee sends an empty frame, since a TLS 1.3 client does not learn otherwise that its key was accepted.
//! 4. The request and the answer follow as one frame each: the length (4 bytes, big-endian) and the content.

use std::io;
use std::time::Duration;

use failover::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{CallError, Calls, REQUEST_TIMEOUT, Topic, ask, open};
use crate::peers::message::Message;
use crate::peers::stream::{Reader, Text, Writer};
use crate::peers::{PeerError, Trust, tls};

/// The longest request or answer, in bytes.
pub(super) const MAX_FRAME: usize = 20 << 20;
/// The longest request of a witness, in bytes.
pub(super) const MAX_WITNESS_REQUEST: usize = 64 << 10;
/// The lowest rate at which a frame arrives in time, in bytes per second.
const MIN_RATE: u32 = 250_000;

impl Calls {
    /// Sends a request with [`Topic::Rollout`] to another node, which can be a witness. That node may take `timeout` to begin its answer.
    pub async fn call_encrypted(
        &self,
        node: &str,
        request: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let trust = self.keys.trust.borrow().clone().ok_or(CallError::OffHere)?;
        let settings = self.settings()?;
        let (callee, _) = settings.node_named(node).ok_or(CallError::NotPinned)?;
        if trust.pin(node).is_none() {
            return Err(CallError::NotPinned);
        }
        let limit = settings.node(settings.me).map_or(0, |me| request_limit(&trust, &me.name));
        if request.len() > limit {
            return Err(CallError::TooLong(limit));
        }

        let (answer, reader, writer) =
            open(&settings, callee, Message::EncryptedCall, REQUEST_TIMEOUT).await?;
        let has_pins = answer == [u8::from(true)];
        if !has_pins {
            if Box::pin(self.has_lost_key(node)).await {
                return Err(CallError::LostKey(callee.name.clone()));
            }
            return Err(CallError::OffThere);
        }
        let verifier = tls::Verifier::of(&trust, node);
        let handshake = Box::pin(tls::connect(&trust.own, verifier, reader.reunite(writer)?));
        let mut stream = within(REQUEST_TIMEOUT, handshake).await?;
        // An empty frame confirms that the callee has accepted this node's key.
        receive(&mut stream, 0, REQUEST_TIMEOUT).await?;

        send(&mut stream, request).await?;
        // The end of the request may still be in the socket's buffer.
        let timeout = timeout + transfer_time(u32::try_from(request.len()).unwrap_or(u32::MAX));
        Ok(receive(&mut stream, MAX_FRAME, timeout).await?)
    }

    pub(super) async fn answer_encrypted(
        &self,
        node: NodeId,
        reader: Reader,
        mut writer: Writer,
    ) -> Result<(), PeerError> {
        let Ok(settings) = self.settings() else { return Ok(()) };
        let trust = self.keys.trust.borrow().clone();
        let has_pins = trust.is_some();
        writer.send_parts(Text::Plain, &[has_pins.into()]).await?;
        let Some(trust) = trust else { return Ok(()) };
        let Some(caller) = settings.node(node) else { return Ok(()) };

        let verifier = tls::Verifier::of(&trust, &caller.name);
        let handshake = Box::pin(tls::accept(&trust.own, verifier, reader.reunite(writer)?));
        let mut stream = within(REQUEST_TIMEOUT, handshake).await?;
        // An empty frame tells the caller that its key was accepted.
        send(&mut stream, &[]).await?;

        let request = receive(&mut stream, request_limit(&trust, &caller.name), REQUEST_TIMEOUT).await?;
        // Take a place in the queue only now, so that a slow witness holds none.
        let Some(permit) = self.reserve(Topic::Rollout) else { return Ok(()) };
        match ask(permit, &settings, caller, request).await {
            Some(answer) => send(&mut stream, &answer).await,
            None => Ok(()),
        }
    }
}

fn request_limit(trust: &Trust, caller: &str) -> usize {
    if trust.is_director(caller) { MAX_FRAME } else { MAX_WITNESS_REQUEST }
}

pub(in crate::peers) async fn send(stream: &mut tls::Stream, content: &[u8]) -> Result<(), PeerError> {
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    within(REQUEST_TIMEOUT + transfer_time(length), async {
        stream.write_u32(length).await?;
        stream.write_all(content).await?;
        stream.flush().await
    })
    .await
}

pub(in crate::peers) async fn receive(
    stream: &mut tls::Stream,
    limit: usize,
    timeout: Duration,
) -> Result<Vec<u8>, PeerError> {
    let length = within(timeout, stream.read_u32()).await?;
    if length as usize > limit {
        return Err(failover::stream::StreamError::Oversized.into());
    }
    let mut content = vec![0; length as usize];
    within(REQUEST_TIMEOUT + transfer_time(length), stream.read_exact(&mut content)).await?;
    Ok(content)
}

fn transfer_time(bytes: u32) -> Duration {
    Duration::from_secs((bytes / MIN_RATE).into())
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T, PeerError> {
    Ok(tokio::time::timeout(limit, work).await.map_err(|_| PeerError::Silent(limit))??)
}
