//! Checks for all input from outside, with a module for each kind. The tests of this crate and the targets of `tests/fuzz` run them.

#![expect(clippy::missing_panics_doc, clippy::must_use_candidate, reason = "a check panics if it fails")]

pub mod cib;
pub mod claims;
pub mod config;
pub mod conntrack;
pub mod directors;
pub mod import;
pub mod netlink;
