//! Source NAT, as the destination sees it.

mod cluster;
mod standalone;
