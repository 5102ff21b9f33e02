//! The formats of other programs, and writers of `lvsd.toml`. Only the command line uses them; the daemon builds without this crate.

mod document;
pub mod import;
pub mod ipvsadm;
pub mod print;
pub mod xml;
