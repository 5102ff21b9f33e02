//! Gives damaged input to readers: the checks of the fuzz targets in `tests/fuzz`, with fewer inputs.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests may panic")]

mod cib;
mod claims;
mod config;
mod conntrack;
mod damage;
mod directors;
mod import;
mod netlink;
mod texts;
