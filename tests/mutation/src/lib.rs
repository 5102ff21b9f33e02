//! Checks for all input from outside, with a module for each kind. The tests of this crate and the targets of `tests/fuzz` run them.

#![expect(clippy::missing_panics_doc, clippy::must_use_candidate, reason = "a check panics if it fails")]

pub mod answers;
#[cfg(feature = "daemon")]
pub mod cib;
#[cfg(feature = "daemon")]
pub mod claims;
#[cfg(feature = "daemon")]
pub mod config;
#[cfg(feature = "daemon")]
pub mod conntrack;
#[cfg(feature = "daemon")]
pub mod directors;
#[cfg(feature = "daemon")]
pub mod import;
#[cfg(feature = "daemon")]
pub mod netlink;
