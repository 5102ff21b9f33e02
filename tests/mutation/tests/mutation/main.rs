//! Gives damaged input to readers: the checks of the fuzz targets in `tests/fuzz`, with fewer inputs.

mod answers;
mod cib;
mod claims;
mod config;
mod conntrack;
mod damage;
mod directors;
mod import;
mod netlink;
mod texts;
