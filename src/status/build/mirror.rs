//! The finding about a full mirror.

use crate::cluster::sync::{MAX_MIRROR_ENTRIES, Overflow};
use crate::status::{Code, Finding};
use crate::support::object::Object;

pub(super) fn finding(overflow: Overflow) -> Finding {
    let (omitted, remedy) = match overflow {
        Overflow::Closed => ("closed and half-closed connections", "open connections are not affected"),
        Overflow::UdpFlows => {
            ("closed connections and the oldest UDP flows", "a shorter `udp_timeout` in [host] makes room")
        }
        Overflow::Open => ("open connections", "spread the clients over several clusters"),
    };
    let what = format!(
        "lvsd's copy of the connection table has reached its limit of {} million entries, so a director \
         that starts does not get all {omitted}; {remedy}",
        MAX_MIRROR_ENTRIES / 1_000_000
    );
    Code::MirrorFull.finding(Object::Connections, what, "lvsd ipvs -Ln")
}
