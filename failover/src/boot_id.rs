//! Identifies one boot of one machine.

use std::num::NonZeroU64;

use sha2::{Digest, Sha256};

/// The first 32 bits of the SHA-256 of the kernel's boot id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootId(pub(crate) u32);

impl BootId {
    #[must_use]
    pub fn of(boot_id: &str) -> Self {
        Self(Sha256::digest(boot_id).first_chunk().map_or(0, |start| u32::from_be_bytes(*start)))
    }

    /// Returns a session of this boot. It has the lower half of `random`.
    #[must_use]
    pub fn session(self, random: u64) -> NonZeroU64 {
        NonZeroU64::new(u64::from(self.0) << 32 | random & u64::from(u32::MAX)).unwrap_or(NonZeroU64::MIN)
    }

    pub(crate) const fn of_session(session: u64) -> Self {
        Self((session >> 32) as u32)
    }
}
