//! Why datagrams are rejected, and how many.

use strum::VariantArray;

use crate::wire::WireError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Rejection {
    Short,
    Oversized,
    /// The datagram does not start with lvsd's magic number.
    Magic,
    FutureVersion,
    Cluster,
    /// The datagram is addressed to another node, or names this node as its sender.
    NotForMe,
    UnknownNode,
    UnknownLink,
    UnknownKey,
    BadMac,
    /// The header, or the authenticated body, has a value that no node of this version sends.
    Malformed,
    /// The datagram belongs to an earlier session of its sender or of its receiver.
    Stale,
    /// The sequence number was already received on this link, or is older than the replay window.
    Replayed,
    /// Another machine with the identity of the sender, or an earlier boot of the sender, can still have leases.
    OtherBoot,
}

impl Rejection {
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("equal lengths");

    /// The rejection reason as a label value in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

impl From<WireError> for Rejection {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Short => Self::Short,
            WireError::Oversized => Self::Oversized,
            WireError::Magic => Self::Magic,
            WireError::FutureVersion(_) | WireError::FutureKind(_) => Self::FutureVersion,
            WireError::UnknownNode => Self::UnknownNode,
            WireError::BadMac => Self::BadMac,
            WireError::Malformed => Self::Malformed,
        }
    }
}

/// The number of rejected datagrams per reason, in the order of [`Rejection::ALL`].
#[derive(Debug, Default)]
pub(super) struct Counters([u64; Rejection::ALL.len()]);

impl Counters {
    pub(super) fn count(&mut self, rejection: Rejection) {
        if let Some(count) = self.0.get_mut(rejection as usize) {
            *count += 1;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Rejection, u64)> {
        Rejection::ALL.into_iter().zip(self.0)
    }
}
