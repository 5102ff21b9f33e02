//! Netlink framing with neli: message headers in both directions, and received attributes.
//!
//! Received values are borrowed from the datagram, because copying them into neli's `Buffer` makes decoding a dump several times slower.
//! Only `Writer`, which encodes the attributes of IPVS requests, does not use neli.

use std::io::Cursor;

use neli::consts::alignto;
use neli::consts::nl::{NlmF, Nlmsg};
use neli::err::{DeError, NlmsghdrAck};
use neli::genl::{Genlmsghdr, GenlmsghdrBuilder, Nlattr};
use neli::nl::{NlPayload, Nlmsghdr, NlmsghdrBuilder};
use neli::{FromBytes, FromBytesWithInput, Header, ToBytes};

use crate::{Endpoint, Invalid, ServiceId, Unknown};

/// The version of the IPVS interface. The kernel ignores it.
const VERSION: u8 = 1;

/// Bytes reserved for the payload of a request, to avoid reallocations.
const PAYLOAD_CAPACITY: usize = 256;

pub(super) fn write_message(
    buffer: &mut Vec<u8>,
    family: u16,
    number: u32,
    command: u8,
    dump: bool,
    attributes: impl FnOnce(&mut Writer<'_>),
) {
    let header = GenlmsghdrBuilder::<u8, u16>::default().cmd(command).version(VERSION).build();
    let mut payload = Vec::with_capacity(PAYLOAD_CAPACITY);
    append(&mut payload, &header.expect("all required fields are set"));
    attributes(&mut Writer(&mut payload));
    let message = NlmsghdrBuilder::default()
        .nl_type(family)
        .nl_flags(if dump { NlmF::REQUEST | NlmF::DUMP } else { NlmF::REQUEST })
        .nl_seq(number)
        .nl_payload(NlPayload::Payload(payload.as_slice()))
        .build();
    append(buffer, &message.expect("all required fields are set"));
}

/// Serialises a neli value at the end of `buffer`.
pub(super) fn append(buffer: &mut Vec<u8>, value: &impl ToBytes) {
    let end = buffer.len() as u64;
    let mut cursor = Cursor::new(std::mem::take(buffer));
    cursor.set_position(end);
    value.to_bytes(&mut cursor).expect("writing to a vector cannot fail");
    *buffer = cursor.into_inner();
}

/// Sets `NLM_F_ACK` on the encoded message at offset `start`, so that the kernel also acknowledges success.
pub fn request_ack(buffer: &mut [u8], start: usize) {
    if let Some([low, high]) = buffer.get_mut(start + 6..start + 8) {
        let flags = u16::from_ne_bytes([*low, *high]) | NlmF::ACK.bits();
        [*low, *high] = flags.to_ne_bytes();
    }
}

/// A netlink message that was received from the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// The sequence number of the netlink request that this message answers.
    pub number: u32,
    /// The netlink port ID of the socket that sent the request.
    pub port: u32,
    pub content: Content<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// Attributes from a generic netlink family.
    Answer { family: u16, attributes: &'a [u8] },
    /// The result of a netlink request: 0 or an errno.
    Ack(i32),
    /// The end of a netlink dump: 0 or an errno.
    Done(i32),
    /// Netlink messages were lost, or the kernel's table changed during the dump.
    Lost,
}

/// Splits a datagram into netlink messages. Stops at the first malformed message.
pub fn messages(mut datagram: &[u8]) -> impl Iterator<Item = Result<Message<'_>, MalformedMessage>> {
    std::iter::from_fn(move || {
        if datagram.is_empty() {
            return None;
        }
        let (message, rest) = split(datagram).unzip();
        datagram = rest.unwrap_or_default();
        Some(message.ok_or(MalformedMessage))
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedMessage;

fn split(datagram: &[u8]) -> Option<(Message<'_>, &[u8])> {
    // `NlmsghdrAck` is neli's bare `nlmsghdr`. The parser of `Nlmsghdr` subtracts from lengths unchecked, and can panic on short messages.
    let header = NlmsghdrAck::<u16>::from_bytes(&mut Cursor::new(datagram)).ok()?;
    let length = usize::try_from(*header.nl_len()).ok()?;
    let body = datagram.get(Nlmsghdr::<u16, ()>::header_size()..length)?;
    let rest = datagram.get(alignto(length)..).unwrap_or_default();

    let content = match Nlmsg::from(*header.nl_type()) {
        _ if header.nl_flags().contains(NlmF::DUMP_INTR) => Content::Lost,
        Nlmsg::Error => Content::Ack(errno(body)?),
        Nlmsg::Done => Content::Done(errno(body)?),
        Nlmsg::Overrun => Content::Lost,
        _ => Content::Answer {
            family: *header.nl_type(),
            attributes: body.get(Genlmsghdr::<u8, u16>::header_size()..)?,
        },
    };
    Some((Message { number: *header.nl_seq(), port: *header.nl_pid(), content }, rest))
}

/// Reads the errno of `NLMSG_ERROR` or `NLMSG_DONE`, which the kernel sends negated.
fn errno(body: &[u8]) -> Option<i32> {
    body.first_chunk().map(|bytes| i32::from_ne_bytes(*bytes).saturating_neg())
}

/// Why the attributes of a netlink answer cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("its description is cut short")]
    CutShort,
    #[error("attribute {0} is missing")]
    Missing(u16),
    #[error("attribute {0} has {1} bytes")]
    Length(u16, usize),
    #[error("attribute {0} is not text")]
    NotText(u16),
    #[error("{0} is {1}, which is not known")]
    Value(&'static str, u64),
    #[error("{0}")]
    Combination(&'static str),
    #[error("{0}")]
    Invalid(#[from] Invalid),
}

impl DecodeError {
    pub(super) fn at(self, service: Option<ServiceId>, endpoint: Option<Endpoint>) -> Unknown {
        Unknown { service, endpoint, description: self.to_string() }
    }
}

/// Appends attributes to a message in place.
///
/// neli's `NlattrBuilder` allocates for every attribute, which makes applying a large table more than a tenth slower.
pub(super) struct Writer<'a>(pub(super) &'a mut Vec<u8>);

impl Writer<'_> {
    pub(super) fn bytes(&mut self, kind: u16, value: &[u8]) {
        self.nest(kind, |writer| writer.0.extend_from_slice(value));
    }

    /// Writes a netlink string attribute with a final NUL.
    pub(super) fn text(&mut self, kind: u16, value: &str) {
        self.nest(kind, |writer| {
            writer.0.extend_from_slice(value.as_bytes());
            writer.0.push(0);
        });
    }

    /// Writes a netlink attribute with its header and padding. The closure `content` writes the value.
    pub(super) fn nest(&mut self, kind: u16, content: impl FnOnce(&mut Writer<'_>)) {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 2]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        content(self);
        let length = u16::try_from(self.0.len() - start).expect("an object of IPVS takes some 200 bytes");
        if let Some(field) = self.0.get_mut(start..start + 2) {
            field.copy_from_slice(&length.to_ne_bytes());
        }
        self.0.resize(alignto(self.0.len()), 0);
    }
}

/// An `Nlattr` payload that leaves the value in the datagram, so that parsing does not allocate.
#[derive(Debug)]
struct Unread;

impl FromBytesWithInput for Unread {
    type Input = usize;

    fn from_bytes_with_input(_: &mut Cursor<impl AsRef<[u8]>>, _: usize) -> Result<Self, DeError> {
        Ok(Self)
    }
}

type AttributeHeader = Nlattr<u16, Unread>;

/// The attributes of a netlink message or nested attribute, by type. IPVS has no types above 15.
#[derive(Clone, Copy)]
pub(super) struct Attributes<'a>([Option<&'a [u8]>; 16]);

impl<'a> Attributes<'a> {
    pub(super) fn parse(mut bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut slots = [None; 16];
        while !bytes.is_empty() {
            let header =
                AttributeHeader::from_bytes(&mut Cursor::new(bytes)).map_err(|_| DecodeError::CutShort)?;
            let length = usize::from(*header.nla_len());
            let kind = *header.nla_type().nla_type();
            let value = bytes.get(AttributeHeader::header_size()..length).ok_or(DecodeError::CutShort)?;
            if let Some(slot) = slots.get_mut(usize::from(kind)) {
                *slot = Some(value);
            }
            // The last netlink attribute may lack its padding.
            bytes = bytes.get(alignto(length)..).unwrap_or_default();
        }
        Ok(Self(slots))
    }

    /// Parses the nested attribute `kind`, which the netlink message must have.
    pub(super) fn parse_nest(message: &'a [u8], kind: u16) -> Result<Self, DecodeError> {
        Self::parse(message)?.nest(kind)?.ok_or(DecodeError::Missing(kind))
    }

    fn get(&self, kind: u16) -> Option<&'a [u8]> {
        self.0.get(usize::from(kind)).copied().flatten()
    }

    pub(super) fn optional<const N: usize>(&self, kind: u16) -> Result<Option<[u8; N]>, DecodeError> {
        self.get(kind)
            .map(|value| value.try_into().map_err(|_| DecodeError::Length(kind, value.len())))
            .transpose()
    }

    pub(super) fn required<const N: usize>(&self, kind: u16) -> Result<[u8; N], DecodeError> {
        self.optional(kind)?.ok_or(DecodeError::Missing(kind))
    }

    /// The value of a string attribute, up to its first NUL.
    pub(super) fn text(&self, kind: u16) -> Result<Option<&'a str>, DecodeError> {
        let text = self.get(kind).and_then(|value| value.split(|&byte| byte == 0).next());
        text.map(str::from_utf8).transpose().map_err(|_| DecodeError::NotText(kind))
    }

    pub(super) fn nest(&self, kind: u16) -> Result<Option<Self>, DecodeError> {
        self.get(kind).map(Self::parse).transpose()
    }
}
