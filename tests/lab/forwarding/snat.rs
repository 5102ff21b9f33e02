//! Source NAT, as the destination sees it.

mod changes;
mod cluster;
mod ports;
mod sources;
mod standalone;
