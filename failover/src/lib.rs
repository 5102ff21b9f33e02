//! Failover of virtual IP addresses (VIPs) between directors. This crate is internal to lvsd and has no stable API.
//!
//! The nodes of a cluster (directors, and witnesses that only vote) elect a designated coordinator (DC), as Raft elects a leader. The DC
//! places the VIPs and replicates the cluster information base (CIB, or "the document"). A node may answer for a VIP only while a majority
//! grants it a lease.
//!
//! - `core`: the protocol of one node, as the state machine `Core`. Start reading there.
//! - `cib` and `placement`: the document, and the choice of an owner for each VIP.
//! - `message`, `wire`, `channel` and `keys`: the messages between nodes, their encoding and their authentication.
//! - `claim`: what the directors of a pair broadcast while their heartbeats are lost.
//! - `format_level`: what the nodes of each release can read.
//! - `rollout`: the agreement on one configuration file, on top of the document.
//! - `stream`: authenticated framing for TCP connections between nodes.
//! - `arp`, `neighbour_discovery`, `announcement_frames`, `claim_frames` and `packet`: frames and sockets that probe and announce addresses.
//!
//! The crate starts no threads. The daemon drives `Channel` and `Core` from its real-time `cluster` thread.
//!
//! Only the feature `io` adds system calls: packet sockets, reading the keys file and reading the clock. It also adds
//! `stream`, because the crate `ring` depends on libc.

#[cfg(feature = "io")]
pub mod announcement_frames;
#[cfg(feature = "io")]
pub mod arp;
mod boot_id;
mod boot_time;
pub mod channel;
pub mod cib;
pub mod claim;
#[cfg(feature = "io")]
pub mod claim_frames;
pub mod core;
mod coverage;
mod format_level;
mod guard;
pub mod keys;
mod lease_duration;
pub mod message;
#[cfg(feature = "io")]
pub mod neighbour_discovery;
#[cfg(feature = "io")]
pub mod packet;
pub mod placement;
mod quorum_rule;
mod reachability;
pub mod rollout;
mod score;
#[cfg(feature = "io")]
pub mod stream;
mod types;
mod verdicts;
pub mod wire;

pub use boot_id::BootId;
pub use boot_time::BootTime;
pub use core::Core;
pub use coverage::{Coverage, Deficit};
pub use format_level::{Feature, FormatLevel};
pub use guard::Guard;
pub use lease_duration::claim_interval;
pub use quorum_rule::QuorumRule;
pub use reachability::{Assignment, Evidence, Network, Reachabilities, Reachability};
pub use score::Score;
pub use types::*;
pub use verdicts::{MAX_MONITORS, Verdicts};
