//! lvsd: a director for Linux Virtual Server.
//!
//! This crate is internal to lvsd and has no stable API. The entry point is [`cli::main`]; the other modules are public for the tests.
//!
//! lvsd compares the kernel's state with what the configuration and the health checks require, and applies the difference. In a cluster,
//! the daemons also agree on the owner of each VIP. The kernel forwards the packets, even while lvsd is stopped.
//!
//! - `cli` is the command line. `lvsd run` calls `daemon`, which starts the threads and handles signals.
//! - `api` serves operator commands, the status and metrics over HTTP, on the main thread.
//! - `membership` founds a cluster, and adds and removes nodes.
//! - `rollout` owns the configuration file and its versions: it admits each file, reloads, and applies a version to all nodes.
//! - `director` is the event loop that connects the other components, on its own thread. Start reading there.
//! - `realservers` covers health checks, discovery and operator overrides.
//! - `reconcile` derives the desired kernel state and applies it through `kernel` (netlink, sysctls, nftables and eBPF).
//! - `cluster` runs heartbeats, VIP takeover and connection synchronisation, on separate threads.
//! - `status`, `doctor` and `alert` report to the operator. `support` has shared utilities, such as logging.

pub mod alert;
pub mod api;
#[cfg(feature = "cli")]
pub mod cli;
pub mod cluster;
#[cfg(test)]
mod compatibility;
pub mod daemon;
pub mod director;
pub mod doctor;
pub mod kernel;
pub mod membership;
pub mod realservers;
pub mod reconcile;
pub mod rollout;
pub mod status;
pub mod support;

pub use config;
