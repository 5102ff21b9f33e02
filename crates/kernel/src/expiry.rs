//! Ends the connections of deleted destinations, and tells their clients.
//!
//! IPVS has no command for this. But if a destination is deleted while `expire_nodest_conn` is 1, the kernel ends the connections and
//! persistence templates of all deleted destinations, one tick later (`ip_vs_expire_nodest_conn_flush`, since Linux 5.9).
//! This *flush* walks the whole table, and does not read the sysctl again.
//!
//! The sysctl is 1 only for a moment. A permanent 1 would also end the connections of realservers that return.

pub(super) mod clients;

use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::time::Duration;

use ipvs::{Destination, Endpoint, Family, Forward, Op, Scheduler, Service, ServiceId};

use super::KernelState;

/// The kernel does not report when it has finished expiring connections. These constants give a generous estimate of the time.
const START: Duration = Duration::from_millis(50);
const PER_BUCKET: Duration = Duration::from_nanos(20);
const PER_KEPT_ENTRY: Duration = Duration::from_micros(4);
/// User-Mode Linux 6.1 needs less than a third of this.
const PER_DELETED_ENTRY: Duration = Duration::from_micros(8);
const MAX_DURATION: Duration = Duration::from_secs(30);

/// IPVS operations that trigger the expiry of connections, by adding and deleting a dummy destination. They use a firewall mark without a
/// service. The kernel gets them in one system call, so that a crash leaves nothing behind.
pub(super) fn trigger(state: &KernelState) -> Option<[Op; 3]> {
    let marks = (0..=u32::MAX).rev().filter_map(NonZeroU32::new);
    let mut ids = marks.map(|mark| ServiceId::Mark { mark, family: Family::V4 });
    let service = ids.find(|id| !state.table.contains_key(id))?;
    let endpoint = Endpoint::new(Ipv4Addr::LOCALHOST.into(), 0).ok()?;
    Some([
        Op::AddService(service, Service::new(Scheduler::none())),
        Op::AddDestination { service, endpoint, destination: Destination::new(Forward::Route) },
        Op::DeleteService(service),
    ])
}

/// Estimates how long the kernel needs for the flush. `state` does not count the `deleted` entries, whose destinations it lacks.
pub(super) fn duration(state: &KernelState, buckets: u32, deleted: u32) -> Duration {
    let kept = state.connections.values().copied().fold(0, u32::saturating_add);
    (START + PER_BUCKET * buckets + PER_KEPT_ENTRY * kept + PER_DELETED_ENTRY * deleted).min(MAX_DURATION)
}
