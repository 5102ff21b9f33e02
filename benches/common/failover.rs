//! Three directors with lvsd or keepalived, and the instruments that measure how their VIP moves.

pub mod cluster;
pub mod daemon;
pub mod packet_filter;
pub mod realserver;
pub mod udp_probe;
