//! How long a lease lasts.
//!
//! A lease is requested for `deadtime`. The node that grants it and the node that holds it measure it with clocks that may
//! run at different rates, so the holder uses less of it than the grantor keeps.

use std::time::Duration;

/// The tolerated difference between the clock rates of two nodes, as a divisor: 1 %.
const CLOCK_DRIFT: u32 = 100;
/// The share of a lease that is reserved for removing addresses from an interface, as a divisor: 10 %.
const RELEASE_TIME: u32 = 10;

/// How long a node that grants a lease keeps it reserved for the holder, counted from the receipt of the request.
pub(crate) fn grantor_lease(lease: Duration) -> Duration {
    lease + lease / CLOCK_DRIFT
}

/// How long a grant lasts at most on another clock than the grantor's, or after a restart of the grantor.
pub(crate) fn longest_grant(lease: Duration) -> Duration {
    grantor_lease(grantor_lease(lease))
}

/// How long a node may rely on a lease that it was granted, counted from the sending of its request.
pub(crate) fn holder_lease(lease: Duration) -> Duration {
    lease.saturating_sub(lease / CLOCK_DRIFT)
}

/// How long a holder uses a VIP before it starts to remove the addresses, which have to be gone when [`holder_lease`] ends. Counted from
/// the sending of the request.
pub(crate) fn address_lease(lease: Duration) -> Duration {
    holder_lease(lease).saturating_sub(lease / RELEASE_TIME)
}

/// How long a voter waits after the cluster leader's last heartbeat before it votes for another node.
///
/// The leader lease is shorter than a VIP lease, so that a new DC is in place when the old DC's VIPs become free. But it outlasts two lost
/// heartbeats, unless that would exceed the VIP lease.
pub(crate) fn leader_lease(lease: Duration, keepalive: Duration) -> Duration {
    (lease * 2 / 3).max(keepalive * 9 / 4).min(lease)
}

/// The silence after which a node has normally removed its VIP addresses: 0.92 × `deadtime`. Removal begins at 0.89 × `deadtime`.
///
/// The DC then places the node's VIPs elsewhere, so that they are already requested when the leases end. Safety does not depend on this
/// deadline.
pub(crate) fn release_deadline(deadtime: Duration) -> Duration {
    deadtime * 23 / 25
}

/// The time between two claims of a director: about `keepalive`, but 5 to 10 rounds in a lease. A lease then outlasts one lost claim, and
/// a wait needs only a few answers in a row. The further 5 % let these rounds cover the longest grant and a round trip.
#[must_use]
pub fn claim_interval(deadtime: Duration, keepalive: Duration) -> Duration {
    keepalive.clamp(deadtime / 10, deadtime / 5) * 21 / 20
}
