//! The format of datagrams between nodes. Numbers are big-endian.
//!
//! ```text
//!  0       4         5      6     7        8          9      10       12
//!  +-------+---------+------+-----+--------+----------+------+--------+
//!  | lvsd  | version | kind | key | sender | receiver | link | length |
//!  +-------+---------+------+-----+--------+----------+------+--------+
//!  12              20              28              36              44      44+length
//!  +---------------+---------------+---------------+---------------+-------+------------+
//!  | cluster       | session       | token         | sequence      | body  | MAC        |
//!  +---------------+---------------+---------------+---------------+-------+------------+
//! ```
//!
//! | field    | bytes    | value                                                                  |
//! |----------|----------|------------------------------------------------------------------------|
//! | version  | 1        | 1                                                                      |
//! | kind     | 1        | of the body: 0 hello, 1 heartbeat, 2 document message                  |
//! | key      | 1        | number of the key that signs                                           |
//! | sender   | 1        | index in the configuration's list of nodes                             |
//! | receiver | 1        | index in the configuration's list of nodes                             |
//! | link     | 1        | index in the sender's list of links                                    |
//! | length   | 2        | of the body                                                            |
//! | cluster  | 8        | first bytes of the SHA-256 of its name                                 |
//! | session  | 8        | of the sender: never 0                                                 |
//! | token    | 8        | issued by the receiver to that session; 0 in a hello                   |
//! | sequence | 8        | format level (1), number of the message in the session (7)             |
//! | MAC      | 32 or 20 | HMAC-SHA-256 or HMAC-SHA-1 of all bytes before it                      |
//!
//! `wire/body.rs` describes the bodies, and [`channel`](crate::channel) sessions, tokens and keys. A receiver verifies the MAC
//! before it reads the body: the types [`Unverified`] and [`Verified`] ensure this.
//!
//! Hellos have their own sequence numbers, without a format level.
//!
//! # Later releases
//!
//! Writers have exactly one encoding of a value. Readers accept what later releases add: they ignore bytes after the known end of a
//! body, and drop datagrams of an unknown kind. The first releases refuse such datagrams, so their sender counts as silent. Therefore
//! a node announces by its [`FormatLevel`] what it can read, and gets a [`Feature`](crate::Feature) only if that level is high enough.
//!
//! The version changes when nodes of the previous one would misread a datagram. Datagrams of a later version are dropped, so
//! their sender counts as silent. Therefore a release can read a new version before the next release sends it, and directors
//! have to be upgraded through each release that changes the version, one director after the other.

mod body;
mod claim;
mod reader;
#[cfg(test)]
mod tests;

use crate::format_level::FormatLevel;
use crate::keys::Mac;
use crate::message::Message;
use crate::types::{ClusterId, LinkId, NodeId};
use reader::Reader;

pub use body::Hello;
pub use claim::{decode_claim, encode_claim};
pub use reader::WireError;

/// The maximum size of a datagram in bytes, chosen to avoid fragmentation even on tunnels.
pub const MAX_DATAGRAM: usize = 1400;

const HEADER_BYTES: usize = 44;
const MAX_MAC_BYTES: usize = 32;
const MAX_BODY_BYTES: usize = MAX_DATAGRAM - HEADER_BYTES - MAX_MAC_BYTES;
const _: () = assert!(body::MAX_HEARTBEAT_BYTES <= MAX_BODY_BYTES);
const _: () = assert!(body::MAX_DOCUMENT_MESSAGE_BYTES <= MAX_BODY_BYTES);

const MAGIC: [u8; 4] = *b"lvsd";
const VERSION: u8 = 1;
const HELLO: u8 = 0;
const HEARTBEAT: u8 = 1;
const DOCUMENT: u8 = 2;

/// The initial sequence counter, with the format level in its top byte. The first message of a session has this value plus 1.
pub(crate) const SEQUENCE_START: u64 = u64::from_be_bytes([FormatLevel::LATEST.0, 0, 0, 0, 0, 0, 0, 0]);

/// The header of a datagram; the module documentation describes the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub key: u8,
    pub sender: NodeId,
    pub receiver: NodeId,
    pub link: LinkId,
    pub cluster: ClusterId,
    pub session: u64,
    pub token: u64,
    pub sequence: u64,
}

/// The body of a datagram. `M` is [`Message`], or `&Message` for [`encode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body<M> {
    Hello(Hello),
    Message(M),
}

/// Returns the signed datagram. Receivers refuse a message with a list of more than [`MAX_VIPS`](crate::MAX_VIPS) items, and a
/// chunk that is empty or longer than [`CHUNK_BYTES`](crate::message::CHUNK_BYTES).
#[must_use]
pub fn encode(header: &Header, body: &Body<&Message>, mac: &Mac) -> Vec<u8> {
    let (kind, body) = match body {
        Body::Hello(hello) => (HELLO, body::write_hello(*hello)),
        Body::Message(Message::Heartbeat(heartbeat)) => (HEARTBEAT, body::write_heartbeat(heartbeat)),
        Body::Message(Message::Document(message)) => (DOCUMENT, body::write_document_message(message)),
    };
    let length = u16::try_from(body.len()).unwrap_or(u16::MAX);
    let mut bytes = Vec::with_capacity(MAX_DATAGRAM);
    bytes.extend(MAGIC);
    bytes.extend([VERSION, kind, header.key]);
    bytes.extend([header.sender, header.receiver].map(NodeId::byte));
    bytes.push(header.link.0);
    bytes.extend(length.to_be_bytes());
    for number in [header.cluster.bits(), header.session, header.token, header.sequence] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.extend(body);
    let code = mac.sign(&bytes);
    bytes.extend(code);
    bytes
}

/// A datagram whose header is parsed, but whose MAC is not verified yet.
#[derive(Clone, Copy, Debug)]
pub struct Unverified<'a> {
    signed: &'a [u8],
    code: &'a [u8],
    content: Verified<'a>,
}

impl<'a> Unverified<'a> {
    pub fn parse(datagram: &'a [u8]) -> Result<Self, WireError> {
        if datagram.len() > MAX_DATAGRAM {
            return Err(WireError::Oversized);
        }
        let mut reader = Reader(datagram);
        if reader.array()? != MAGIC {
            return Err(WireError::Magic);
        }
        match reader.u8()? {
            VERSION => {}
            0 => return Err(WireError::Malformed),
            later => return Err(WireError::FutureVersion(later)),
        }

        let kind = reader.u8()?;
        let key = reader.u8()?;
        let sender = reader.node()?;
        let receiver = reader.node()?;
        let link = LinkId(reader.u8()?);
        let length = usize::from(reader.u16()?);
        let cluster = ClusterId::from_bits(reader.u64()?);
        let session = reader.u64()?;
        let token = reader.u64()?;
        let sequence = reader.u64()?;
        if session == 0 {
            return Err(WireError::Malformed);
        }

        let (body, code) = reader.0.split_at_checked(length).ok_or(WireError::Short)?;
        let (signed, _) = datagram.split_at(datagram.len() - code.len());
        let header = Header { key, sender, receiver, link, cluster, session, token, sequence };
        Ok(Self { signed, code, content: Verified { header, kind, body } })
    }

    /// The unauthenticated header, which may be forged.
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.content.header
    }

    pub fn verify(self, mac: &Mac) -> Result<Verified<'a>, WireError> {
        if mac.verify(self.signed, self.code) { Ok(self.content) } else { Err(WireError::BadMac) }
    }
}

/// A datagram that was signed with the key of its sender.
#[derive(Clone, Copy, Debug)]
pub struct Verified<'a> {
    header: Header,
    kind: u8,
    body: &'a [u8],
}

impl Verified<'_> {
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.header
    }

    pub fn body(&self) -> Result<Body<Message>, WireError> {
        let mut reader = Reader(self.body);
        Ok(match self.kind {
            HELLO => Body::Hello(body::read_hello(&mut reader)?),
            HEARTBEAT => Body::Message(body::read_heartbeat(&mut reader)?.into()),
            DOCUMENT => Body::Message(body::read_document_message(&mut reader)?.into()),
            later => return Err(WireError::FutureKind(later)),
        })
    }
}
