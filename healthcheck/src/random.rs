//! Random numbers for identifiers and ports, which need no secrecy.

use std::hash::{BuildHasher, RandomState};

/// The standard library seeds its hashers randomly.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}
