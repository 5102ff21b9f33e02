//! ARP and neighbour discovery for the addresses of VIPs.
//!
//! `announcement_schedule` times the gratuitous ARP and unsolicited neighbour advertisements for an address. `conflicts` probes for other
//! hosts that use the same address. Neither module has a thread of its own: their callers poll them.

pub mod announcement_schedule;
pub(crate) mod conflicts;
