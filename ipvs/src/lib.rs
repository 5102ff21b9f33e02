//! Linux IPVS, the kernel's layer-4 load balancer, over its generic netlink interface.
//!
//! `Connection`, `wire` and `pending` need the feature `io`. All but `Connection` is free of I/O: [`model`] describes a
//! table, [`plan()`] computes the changes from one table to another, [`Maglev`] selects destinations as the scheduler `mh`
//! does, `wire` encodes requests, `pending` matches answers with them, and [`sync`] is the format in which directors
//! exchange connections.

#[cfg(any(test, feature = "proptest"))]
pub mod arbitrary;
#[cfg(feature = "io")]
mod connection;
mod connection_entry;
mod listing;
mod maglev;
pub mod model;
mod op;
#[cfg(feature = "io")]
pub mod pending;
mod plan;
mod refusal;
mod settings;
pub mod sync;
#[cfg(feature = "io")]
pub mod wire;

#[cfg(feature = "io")]
pub use connection::{Connection, Error, Failure};
pub use connection_entry::ConnectionEntry;
pub use listing::{DestinationListing, Listing, ServiceListing, Statistics, Unknown};
pub use maglev::Maglev;
pub use model::{
    Destination, Encapsulation, Endpoint, EngineName, Family, Flags, Forward, GreChecksum, GueChecksum,
    Invalid, Netmask, Persistence, PersistenceTimeout, Protocol, Scheduler, Service, ServiceEntry, ServiceId,
    Table, Thresholds, Weight,
};
pub use op::Op;
pub use plan::{apply, plan};
pub use refusal::Refusal;
pub use settings::{Group, Info, Interface, Role, SyncDaemon, Timeouts};
