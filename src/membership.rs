//! The commands by which a cluster begins, grows and recovers. They run on the main thread.
//!
//! `lvsd.toml` lists the members, and `rollout` changes that list on all nodes. The CIB lists the voters, and only the DC changes those.

pub mod admission;
pub mod founding;
pub mod joining;
pub mod ping_host;
pub mod token;
