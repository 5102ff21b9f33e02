//! Authenticated messages on a byte stream between two nodes, such as a TCP connection.
//!
//! The node that opened the stream sends a greeting, and the peer answers with its own greeting:
//!
//! | field    | bytes | value                                                |
//! |----------|-------|------------------------------------------------------|
//! | magic    | 4     | `lvss`                                               |
//! | version  | 1     | 1                                                    |
//! | key      | 1     | number of the key with which this node signs         |
//! | sender   | 1     | index in the configuration's list of nodes           |
//! | receiver | 1     | index in the configuration's list of nodes           |
//! | cluster  | 8     | first bytes of the SHA-256 of its name               |
//! | nonce    | 16    | random                                               |
//!
//! Then both send messages:
//!
//! | field    | bytes    | value                                                                            |
//! |----------|----------|----------------------------------------------------------------------------------|
//! | length   | 4        | of the body                                                                      |
//! | body     | length   |                                                                                  |
//! | MAC      | 32 or 20 | HMAC of `stream`, both nonces (the sender's first), number of the message, body  |
//!
//! Each direction between two nodes has its own key, and each stream has new nonces. So a message is valid only on its stream, in
//! its direction and at its position. Greetings are not authenticated; a node must not act on a stream before its first message.
//!
//! # Poly1305
//!
//! Both ends can switch a direction to a cheaper MAC, after a message on which they agree. The MAC is then the tag (16 bytes) of
//! ChaCha20-Poly1305 (RFC 8439) for an empty plaintext, with the body as associated data and the number of the message as nonce. The key
//! is the SHA-256 of the HMAC of `poly1305`, `stream` and both nonces. It depends on the sender's own random nonce, so no peer can make
//! the sender use a key and a number twice.
//!
//! The streams of connections switch, because the owner signs each record for each peer, and HMAC is slow without SHA instructions. Peers
//! without Poly1305 keep HMAC.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::digest::{SHA256, digest};

use crate::keys::{Key, KeyRing, Mac};
use crate::types::{ClusterId, NodeId};

pub const GREETING_BYTES: usize = 32;
/// The maximum length of a message body, in bytes.
pub const MAX_BODY: usize = 1 << 16;

const MAGIC: [u8; 4] = *b"lvss";
const VERSION: u8 = 1;
const LABEL: &[u8] = b"stream";
const POLY1305_LABEL: &[u8] = b"poly1305";
const LENGTH_BYTES: usize = 4;

/// Why an authenticated stream between two nodes has to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    #[error("the other end is not lvsd")]
    Magic,
    #[error("the other end uses version {0} of the protocol")]
    Version(u8),
    #[error("the other end belongs to another cluster, or has another list of nodes")]
    Stranger,
    #[error("the other end signs with key {0}, which is not in this node's file of keys")]
    UnknownKey(u8),
    #[error("a message has a wrong MAC; are the files of keys the same?")]
    BadMac,
    #[error("a message is too long")]
    Oversized,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    key: u8,
    pub sender: NodeId,
    receiver: NodeId,
    cluster: ClusterId,
    nonce: [u8; 16],
}

impl Greeting {
    /// Creates this node's greeting. The nonce has to be random and fresh for each stream, or messages could be replayed.
    #[must_use]
    pub fn new(cluster: &str, sender: NodeId, receiver: NodeId, keys: &KeyRing, nonce: [u8; 16]) -> Self {
        Self { key: keys.signer().number(), sender, receiver, cluster: ClusterId::of(cluster), nonce }
    }

    #[must_use]
    pub fn encode(&self) -> [u8; GREETING_BYTES] {
        let mut bytes = [0; GREETING_BYTES];
        let nodes = [self.key, self.sender.byte(), self.receiver.byte()];
        let fields = [&MAGIC[..], &[VERSION], &nodes, &self.cluster.bits().to_be_bytes(), &self.nonce];
        bytes.copy_from_slice(&fields.concat());
        bytes
    }

    pub fn parse(bytes: &[u8; GREETING_BYTES]) -> Result<Self, StreamError> {
        let [m0, m1, m2, m3, version, key, sender, receiver, c0, c1, c2, c3, c4, c5, c6, c7, nonce @ ..] =
            *bytes;
        if [m0, m1, m2, m3] != MAGIC {
            return Err(StreamError::Magic);
        }
        if version != VERSION {
            return Err(StreamError::Version(version));
        }
        let node = |byte: u8| NodeId::new(byte.into()).ok_or(StreamError::Stranger);
        Ok(Self {
            key,
            sender: node(sender)?,
            receiver: node(receiver)?,
            cluster: ClusterId::from_bits(u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7])),
            nonce,
        })
    }

    /// Selects the keys that sign the two directions of a stream on which the peer has sent this greeting.
    #[must_use]
    pub fn used_keys(&self, keys: &KeyRing) -> KeyRing {
        keys.signer_and(self.key)
    }

    /// Completes the handshake of a stream: checks the peer's greeting `other`, and derives the keys for both directions.
    pub fn begin(&self, other: &Self, keys: &KeyRing) -> Result<(Sealer, Opener), StreamError> {
        if (other.cluster, other.sender, other.receiver) != (self.cluster, self.receiver, self.sender) {
            return Err(StreamError::Stranger);
        }
        let key = keys.keys().iter().find(|key| key.number() == other.key);
        let key = key.ok_or(StreamError::UnknownKey(other.key))?;
        let direction = |key: &Key, from: &Self, to: &Self| Direction {
            mac: key.derive(self.cluster, from.sender, to.sender),
            context: [LABEL, &from.nonce, &to.nonce].concat(),
            messages: 0,
            poly1305: None,
        };
        Ok((Sealer(direction(keys.signer(), self, other)), Opener(direction(key, other, self))))
    }
}

#[derive(Debug)]
struct Direction {
    mac: Mac,
    /// The prefix of each MAC input: the label and both nonces.
    context: Vec<u8>,
    /// The number of messages so far in this direction, which is the implicit sequence number.
    messages: u64,
    /// The key that has replaced `mac`.
    poly1305: Option<Box<LessSafeKey>>,
}

impl Direction {
    fn use_poly1305(&mut self) {
        // HMAC-SHA-1 alone is too short for a key.
        let secret = digest(&SHA256, &self.mac.sign(&[POLY1305_LABEL, &self.context].concat()));
        let key = UnboundKey::new(&CHACHA20_POLY1305, secret.as_ref()).expect("a key of 32 bytes");
        self.poly1305 = Some(Box::new(LessSafeKey::new(key)));
    }

    fn code_size(&self) -> usize {
        if self.poly1305.is_some() { CHACHA20_POLY1305.tag_len() } else { self.mac.size() }
    }

    /// Returns the number of the next message, and advances it.
    const fn next(&mut self) -> [u8; 8] {
        self.messages += 1;
        (self.messages - 1).to_be_bytes()
    }

    fn sign(&mut self, body: &[u8]) -> Vec<u8> {
        let number = self.next();
        let Some(key) = &self.poly1305 else {
            return self.mac.sign(&[&self.context, &number[..], body].concat());
        };
        let tag = key.seal_in_place_separate_tag(nonce(number), Aad::from(body), &mut []);
        tag.expect("an empty plaintext is not too long").as_ref().to_vec()
    }

    fn verify(&mut self, body: &[u8], code: &[u8]) -> bool {
        let number = self.next();
        let Some(key) = &self.poly1305 else {
            return self.mac.verify(&[&self.context, &number[..], body].concat(), code);
        };
        Tag::try_from(code).is_ok_and(|tag| {
            key.open_in_place_separate_tag(nonce(number), Aad::from(body), tag, &mut [], 0..).is_ok()
        })
    }
}

fn nonce(number: [u8; 8]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[4..].copy_from_slice(&number);
    Nonce::assume_unique_for_key(nonce)
}

/// Signs the messages that this node sends to a peer on a stream.
#[derive(Debug)]
pub struct Sealer(Direction);

impl Sealer {
    /// Signs all further messages with Poly1305.
    pub fn use_poly1305(&mut self) {
        self.0.use_poly1305();
    }

    /// Frames and signs a message. The body must not be longer than [`MAX_BODY`].
    #[must_use]
    pub fn seal(&mut self, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
        [&length, body, &self.0.sign(body)].concat()
    }
}

/// Verifies the MACs of the messages that a peer sends on a stream.
#[derive(Debug)]
pub struct Opener(Direction);

impl Opener {
    /// Accepts only Poly1305 for all further messages.
    pub fn use_poly1305(&mut self) {
        self.0.use_poly1305();
    }

    /// Removes the first message from the received bytes and returns its body, if it is complete.
    pub fn open(&mut self, received: &mut Vec<u8>) -> Result<Option<Vec<u8>>, StreamError> {
        let Some(length) = received.first_chunk() else { return Ok(None) };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if length > MAX_BODY {
            return Err(StreamError::Oversized);
        }
        let code_end = LENGTH_BYTES + length + self.0.code_size();
        let Some(message) = received.get(LENGTH_BYTES..code_end) else { return Ok(None) };
        let (body, code) = message.split_at(length);
        let body = body.to_vec();
        if !self.0.verify(&body, code) {
            return Err(StreamError::BadMac);
        }
        received.drain(..code_end);
        Ok(Some(body))
    }
}

#[cfg(test)]
mod tests;
