//! Linux IPVS, the kernel's layer-4 load balancer, over its generic netlink interface.
//!
//! This crate is internal to lvsd and has no stable API. It uses the kernel's terms: a *service* is a virtual service, and a
//! *destination* is a realserver of one service.
//!
//! These parts do no I/O:
//!
//! - [`model`] describes an IPVS table as a value, `Table`. A `Listing` adds the kernel's counters.
//! - [`diff()`] computes the operations (`Op`) that turn one table into another.
//! - [`Maglev`] predicts which destination the scheduler `mh` selects for a client.
//! - [`sync`] reads and writes the messages of the kernel's connection synchronisation daemons.
//!
//! The feature `io` adds the netlink client, which is built on neli:
//!
//! - `Connection` lists the kernel's table and applies operations. A `Refusal` explains the errno of a failed request.
//! - `wire` encodes requests and decodes answers.
//! - `pending` packs requests into batches and matches answers to requests by sequence number.
//!
//! `Connection` blocks the calling thread. The crate starts a thread only to reap a `modprobe` that has timed out.

#[cfg(any(test, feature = "proptest"))]
pub mod arbitrary;
#[cfg(feature = "io")]
mod connection;
mod connection_entry;
mod connection_state;
mod diff;
mod listing;
mod maglev;
pub mod model;
mod op;
#[cfg(feature = "io")]
pub mod pending;
mod refusal;
mod settings;
pub mod sync;
#[cfg(feature = "io")]
pub mod wire;

#[cfg(feature = "io")]
pub use connection::{Connection, Error, Failure};
pub use connection_entry::ConnectionEntry;
pub use connection_state::{ConnectionState, TcpState};
pub use diff::{apply, diff};
pub use listing::{DestinationListing, Listing, ServiceListing, Statistics, Unknown};
pub use maglev::Maglev;
pub use model::{
    Destination, Encapsulation, Endpoint, EngineName, Family, Flags, Forward, GreChecksum, GueChecksum,
    Invalid, Netmask, Persistence, PersistenceTimeout, Protocol, Scheduler, Service, ServiceEntry, ServiceId,
    Table, Thresholds, Weight,
};
pub use op::Op;
pub use refusal::Refusal;
pub use settings::{Group, Info, Interface, Role, SyncDaemon, Timeouts};
