//! Reads the fields of a datagram.

use crate::types::{MAX_VIPS, NodeId, NodeSet, VipId};

pub(super) type Result<T> = std::result::Result<T, WireError>;

/// Why a datagram cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("it is truncated")]
    Short,
    #[error("it is longer than any datagram of lvsd")]
    Oversized,
    #[error("it is not from lvsd")]
    Magic,
    #[error("it has version {0} of a later release")]
    FutureVersion(u8),
    /// The kind of datagram, CIB document message or proposal outcome is unknown to this release.
    #[error("it has kind {0} of a later release")]
    FutureKind(u8),
    /// The datagram names a node whose index is `MAX_NODES` or greater.
    #[error("it names an unknown node")]
    UnknownNode,
    #[error("its MAC is wrong")]
    BadMac,
    /// A field of the datagram has a value that no node of this version sends.
    #[error("it is malformed")]
    Malformed,
}

/// A cursor over the unread bytes of a datagram.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn bytes(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or(WireError::Short)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk().ok_or(WireError::Short)?;
        self.0 = rest;
        Ok(*field)
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn bool(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Malformed),
        }
    }

    /// Reads an optional field of a datagram: a byte that says whether the field is present, and then the field.
    pub(super) fn optional<T>(&mut self, item: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        self.bool()?.then(|| item(self)).transpose()
    }

    pub(super) fn vip(&mut self) -> Result<VipId> {
        self.u32().map(VipId::from_bits)
    }

    pub(super) fn node(&mut self) -> Result<NodeId> {
        NodeId::new(self.u8()?.into()).ok_or(WireError::UnknownNode)
    }

    pub(super) fn nodes(&mut self) -> Result<NodeSet> {
        let bits = self.u16()?;
        let set = NodeSet::from_bits(bits);
        if set.bits() == bits { Ok(set) } else { Err(WireError::UnknownNode) }
    }

    /// Reads a list from a datagram: one byte with the number of items, at most [`MAX_VIPS`], and then the items.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = usize::from(self.u8()?);
        if count > MAX_VIPS {
            return Err(WireError::Malformed);
        }
        (0..count).map(|_| item(self)).collect()
    }
}
