//! ARP and neighbour discovery for the addresses of VIPs.
//!
//! `watch::AddressWatch` announces addresses, probes for other hosts that use them, and defends them, for IPv4 and IPv6. The owner of the
//! addresses drives this state machine: the `takeover` thread in a cluster, and the reconciler on a standalone director.
//!
//! - `announcement_schedule` times the gratuitous ARP and unsolicited neighbour advertisements.
//! - `sockets` builds the frames that the watch asks for, and receives the claims of other hosts.
//! - `gateway` finds the way of a pair's claims, and has their sockets.
//! - `conflicts` keeps the reported conflicts for the status.
//!
//! Neither protocol is authenticated, so a conflict never causes the removal of an address.

mod announcement_schedule;
pub mod conflicts;
pub mod gateway;
pub mod sockets;
pub mod watch;

pub type MacAddr = [u8; 6];
