//! ARP and Neighbor Discovery for the addresses of VIPs.

pub mod announcement_schedule;
pub(crate) mod conflicts;
