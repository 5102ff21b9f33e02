//! Decides which availability the history records for a service.
//!
//! The state at the moment of a sample is not enough. A starting director does not know yet whether clients are served, and a short
//! outage can begin and end between two samples.

use std::ops::RangeInclusive;

use jiff::SignedDuration;
use rustc_hash::FxHashSet;
use support::events::Kind;
use support::object::Object;

use super::{History, Range, Row, pool_name};
use crate::charts::AVAILABILITY;
use crate::delivery::{Deliveries, Delivery};
use crate::wording::Level;
use crate::{Realserver, Service, Status, Vip};

/// The time that a daemon or a new service gets for the election and the first checks.
const START_TIME: SignedDuration = SignedDuration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    Up,
    /// The service is up, but was not for a moment since the previous sample.
    Interrupted,
    Degraded,
    Outage,
    /// The director is starting or has no quorum, and does not know what clients get.
    Unknown,
}

impl Availability {
    pub(super) const fn value(self) -> f64 {
        match self {
            Self::Up => 1.0,
            Self::Interrupted | Self::Degraded => 0.5,
            Self::Outage => 0.0,
            Self::Unknown => f64::NAN,
        }
    }

    /// Whether the availability changes with time alone.
    pub(super) const fn is_transient(self) -> bool {
        matches!(self, Self::Interrupted | Self::Unknown)
    }
}

/// Finds the [`Availability`] of many services of one status.
pub(super) struct Availabilities<'a> {
    history: &'a History,
    status: &'a Status,
    deliveries: &'a Deliveries<'a>,
    is_daemon_starting: bool,
    is_file_new: bool,
    previous: Option<&'a Row>,
    /// The time since the `previous` sample, in seconds since the Unix epoch.
    unobserved: RangeInclusive<i64>,
    /// The VIPs that were without a working owner in that time.
    interrupted_vips: FxHashSet<&'a str>,
}

impl<'a> Availabilities<'a> {
    pub(super) fn new(history: &'a History, status: &'a Status, deliveries: &'a Deliveries<'a>) -> Self {
        let now = status.generated_at;
        let step = Range::QuarterHour.step();
        let previous = history.rows(Range::QuarterHour).rfind(|row| row.start + step <= now.as_second());
        // Samples are taken in the middle of their step.
        let unobserved = previous.map_or(i64::MAX, |row| row.start + step / 2)..=now.as_second();

        let mut interrupted_vips = FxHashSet::default();
        for event in history.annotations.iter().filter(|event| unobserved.contains(&event.at.as_second())) {
            if event.kind == Kind::LeaseExpired
                && let Object::Vip(name) = &event.object
            {
                interrupted_vips.insert(name.as_str());
            }
        }
        for vip in &status.vips {
            if unobserved.contains(&vip.since.as_second()) && has_left_failed_owner(status, vip) {
                interrupted_vips.insert(vip.name.as_str());
            }
        }

        Self {
            history,
            status,
            deliveries,
            is_daemon_starting: history
                .started_at
                .is_some_and(|start| now.duration_since(start).abs() < START_TIME),
            is_file_new: now.duration_since(status.config.loaded_at).abs() < START_TIME,
            previous,
            unobserved,
            interrupted_vips,
        }
    }

    pub(super) fn of(&self, service: &Service) -> Availability {
        match self.deliveries.shown(service).level {
            Level::Good | Level::Note if self.was_interrupted(service) => Availability::Interrupted,
            Level::Good | Level::Note => Availability::Up,
            _ if self.is_starting(service) || self.is_in_minority(service) => Availability::Unknown,
            Level::Warn => Availability::Degraded,
            Level::Bad => Availability::Outage,
        }
    }

    /// Whether the service had a fault that the previous sample does not show.
    fn was_interrupted(&self, service: &Service) -> bool {
        let has_recovered = service.recovered_at.is_some_and(|at| self.unobserved.contains(&at.as_second()));
        // A firewall mark can match the packets for any VIP.
        let had_fault = (has_recovered && self.forwards(service))
            || service.vips().any(|vip| self.interrupted_vips.contains(vip))
            || (service.uses_firewall_mark() && !self.interrupted_vips.is_empty());
        had_fault && self.previous.and_then(|row| self.recorded(row, service)) >= Some(1.0)
    }

    /// Whether the clients of a service depend on the checks of this director.
    fn forwards(&self, service: &Service) -> bool {
        let mut vips = self
            .status
            .vips
            .iter()
            .filter(|vip| service.uses_firewall_mark() || service.has_vip(&vip.name))
            .peekable();
        vips.peek().is_none() || vips.any(|vip| vip.mine)
    }

    /// Whether this director has no quorum, while others may serve.
    fn is_in_minority(&self, service: &Service) -> bool {
        let lacks_quorum = self.status.cluster.as_ref().is_some_and(|cluster| !cluster.quorate);
        lacks_quorum && self.deliveries.of(service) == Delivery::Unknown
    }

    /// Whether a start explains why the service is not up.
    fn is_starting(&self, service: &Service) -> bool {
        if !self.is_daemon_starting && !self.is_file_new {
            return false;
        }
        let is_new = self.history.rows(Range::Week).all(|row| self.recorded(row, service).is_none());
        let has_failure = service.realservers.iter().any(Realserver::has_failed);
        match self.deliveries.of(service) {
            // Another director may have served all the time.
            Delivery::Unknown => is_new || self.is_daemon_starting,
            Delivery::Served => (is_new || self.is_daemon_starting) && !has_failure,
            // A service with a past has clients, who notice these states.
            Delivery::Unreachable => is_new,
            _ => is_new && !has_failure,
        }
    }

    fn recorded(&self, row: &Row, service: &Service) -> Option<f32> {
        row.values.get(self.history.column(&pool_name(&service.name), AVAILABILITY)?)?.get()
    }
}

/// Whether the last move of a VIP was a failover, unlike a planned move.
fn has_left_failed_owner(status: &Status, vip: &Vip) -> bool {
    let former = vip.previous_owner.as_ref().and_then(|name| status.cluster.as_ref()?.node(name));
    former.is_some_and(|node| {
        node.is_lost() || node.faults.contains_key(&vip.name) || vip.isolated.contains(&node.name)
    })
}
