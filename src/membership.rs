//! The commands by which a cluster begins, grows, shrinks and recovers. They run on the main thread.
//!
//! `lvsd.toml` lists the members, and `members` changes that list on all nodes, by versions of `rollout`.
//! The CIB lists the voters, and only the DC changes those.

pub mod admission;
pub mod founding;
pub mod joining;
pub mod members;
pub mod tie_break_host;
pub mod token;
