//! Gives damaged input to readers: the checks of the fuzz targets in `tests/fuzz`, with fewer inputs.

#![expect(clippy::unwrap_used, reason = "tests may panic")]

mod cib;
mod config;
mod conntrack;
mod damage;
mod import;
mod texts;
