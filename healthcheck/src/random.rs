//! Random numbers for identifiers and ports, which need no secrecy.

use std::hash::{BuildHasher, RandomState};

/// Returns a random number, derived from the random seed that the standard library gives its hashers.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}
