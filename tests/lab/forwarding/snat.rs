//! Source NAT, as the destination sees it.

mod cluster;
mod ports;
mod standalone;
