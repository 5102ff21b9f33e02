//! lvsd: a director for Linux Virtual Server. The program is [`cli::main`]; the rest is here for its tests.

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
pub mod realservers;
pub mod reconcile;
pub mod status;
pub mod support;

pub use config;
