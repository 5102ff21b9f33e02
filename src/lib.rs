//! lvsd: a director for Linux Virtual Server. The program is [`cli::main`]; the rest is here for its tests.

pub mod alert;
pub mod api;
mod background;
pub mod checks;
pub mod cib;
#[cfg(feature = "cli")]
pub mod cli;
pub mod cluster;
#[cfg(test)]
mod compatibility;
pub mod daemon;
pub mod director;
pub mod discovery;
pub mod doctor;
#[cfg(feature = "cli")]
mod drill;
pub mod events;
pub mod health;
pub mod heap;
mod host_name;
pub mod kernel;
pub mod liveness;
pub mod log;
pub mod nat;
pub mod overrides;
mod overview;
pub mod reconcile;
pub mod routed_vips;
pub mod state;
pub mod status;
pub mod sync;
pub mod tls;

pub use config;
