//! Edits and compares the text of `lvsd.toml`.
//!
//! `edit` changes the nodes and the tie-break, and keeps the rest of the text. `difference` lists what differs between two files. Both use
//! `value`, the TOML values without their spelling: `difference` compares them, and `edit` verifies its result with them.

pub(crate) mod difference;
pub mod edit;
mod value;
