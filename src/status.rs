//! Builds the status from the components of the director. The crate `status` has its types and renders it; this module re-exports them.
//!
//! - `build` turns a snapshot of the components into a `Status`, which the director thread then publishes.
//! - `handshakes` watches whether the clients of TCP services get connected.
//! - `source_ports` watches the ports that source NAT uses.

pub(crate) mod build;
pub(crate) mod handshakes;
pub(crate) mod source_ports;

pub use ::status::*;
