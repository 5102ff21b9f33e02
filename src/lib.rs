//! The daemon of lvsd, a director for Linux Virtual Server.
//!
//! This crate is internal to lvsd and has no stable API. The command line in `src/main.rs` and the tests use its public modules.
//!
//! lvsd compares the kernel's state with what the configuration and the health checks require, and applies the difference. In a cluster,
//! the daemons also agree on the owner of each VIP. The kernel forwards the packets, even while lvsd is stopped.
//!
//! ```text
//!  daemon --> api --> membership --> rollout --> director --> status
//!                                                   |
//!                                                   +--> the crates alert, balancer, cluster and doctor
//! ```
//!
//! - `daemon` starts the threads and handles signals.
//! - `api` serves operator commands, the status and metrics over HTTP, on the main thread.
//! - `membership` founds a cluster, and adds and removes nodes.
//! - `rollout` owns the configuration file and its versions: it admits each file, reloads, and applies a version to all nodes.
//! - `director` is the event loop that connects the components, on its own thread. Start reading there.
//! - `status` builds the status from those components.
//!
//! The components are crates of their own. This library re-exports them as modules, which are also their names in log filters.

pub mod api;
#[cfg(test)]
mod compatibility;
pub mod daemon;
pub mod director;
pub mod membership;
pub mod rollout;
pub mod status;

pub use balancer::{realservers, reconcile};
pub use {alert, cluster, config, doctor, kernel, model, support};
