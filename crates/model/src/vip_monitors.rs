//! The results of the monitors of VIPs, and their expiry.
//!
//! The director knows whether a monitor is up or down. The check thread also notes the time of each pass where the cluster thread can read
//! it without a lock. So the pass of a required monitor expires even if the check thread or the director hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use failover::{BootTime, Verdicts, VipId};
use healthcheck::{Health, Monitor};
use support::object::Object;

/// Jitter and the alignment of timers delay a check by at most this fraction of its interval.
const DELAY_DIVISOR: u32 = 8;

/// When a monitor last passed. The check thread writes this value, and the cluster thread reads it.
#[derive(Debug)]
pub struct LastPass {
    /// When the monitor was added.
    added: BootTime,
    /// How long a pass counts, and how long the first result may take.
    validity: Duration,
    /// Milliseconds on the boot clock; 0 before the first pass.
    at: AtomicU64,
    /// The passes in a row since `at` has expired.
    streak: AtomicU32,
}

impl PartialEq for LastPass {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl LastPass {
    #[must_use]
    pub fn new(Monitor { pace, timeout, .. }: &Monitor, added: BootTime) -> Self {
        let validity = pace.interval * pace.fall.get() + pace.interval / DELAY_DIVISOR + *timeout;
        Self { added, validity, at: AtomicU64::new(0), streak: AtomicU32::new(0) }
    }

    /// After an expiry, only `rise` passes in a row count, as after any other failure.
    pub fn record(&self, passed: bool, rise: u32, now: BootTime) {
        let has_expired = self.get().is_some_and(|at| at + self.validity <= now);
        let streak = if passed && has_expired { self.streak.load(Ordering::Relaxed) + 1 } else { 0 };
        self.streak.store(streak % rise, Ordering::Relaxed);
        if passed && (!has_expired || streak == rise) {
            self.at.store(now.since_origin().as_millis().try_into().unwrap_or_default(), Ordering::Relaxed);
        }
    }

    fn get(&self) -> Option<BootTime> {
        let at = self.at.load(Ordering::Relaxed);
        (at > 0).then(|| BootTime::from_origin(Duration::from_millis(at)))
    }
}

/// What the director tells the cluster thread about the monitors of all VIPs. Further passes reach that thread without a new value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MonitorResults(pub Vec<(VipId, Vec<MonitorResult>)>);

#[derive(Clone, Debug, PartialEq)]
pub struct MonitorResult {
    pub object: Object,
    pub required: bool,
    pub health: Health,
    pub pass: Arc<LastPass>,
}

impl MonitorResult {
    fn health_at(&self, now: BootTime) -> Health {
        let passed = self.pass.get();
        match self.health {
            Health::Up if !self.required => Health::Up,
            _ if passed.unwrap_or(self.pass.added) + self.pass.validity <= now => Health::Down,
            // A monitor that a reload has changed inherits its health, but has proved nothing yet.
            Health::Up if passed.is_none() => Health::Unknown,
            health => health,
        }
    }
}

impl MonitorResults {
    /// The monitors that are not down by their checks, each with whether it has expired.
    pub fn expiries(&self, now: BootTime) -> impl Iterator<Item = (&Object, bool)> {
        let results =
            self.0.iter().flat_map(|(_, results)| results).filter(|result| result.health != Health::Down);
        results.map(move |result| (&result.object, result.health_at(now) == Health::Down))
    }

    #[must_use]
    pub fn verdicts(&self, now: BootTime) -> Vec<Verdicts> {
        let verdicts = self.0.iter().map(|(vip, results)| {
            let all: Vec<_> = results.iter().map(|result| result.health_at(now)).collect();
            let with = |health| Verdicts::set(all.iter().map(|current| *current == health));
            let required = Verdicts::set(results.iter().map(|result| result.required));
            Verdicts { vip: *vip, required, failing: with(Health::Down), unknown: with(Health::Unknown) }
        });
        verdicts.collect()
    }
}

#[cfg(test)]
mod tests {
    use healthcheck::Health::{Down, Unknown, Up};

    use super::*;

    #[test]
    fn an_expired_monitor_needs_rise_passes() {
        let at = |seconds| BootTime::from_origin(Duration::from_secs(seconds));
        let pass =
            LastPass { added: at(0), validity: Duration::from_secs(10), at: 0.into(), streak: 0.into() };
        for (now, passed, last) in
            [(1, true, 1), (20, true, 1), (21, false, 1), (22, true, 1), (23, true, 23), (40, true, 23)]
        {
            pass.record(passed, 2, at(now));
            assert_eq!(pass.get(), Some(at(last)), "{now}");
        }
    }

    #[test]
    fn a_required_pass_and_the_wait_for_a_first_result_expire() {
        let at = |seconds| BootTime::from_origin(Duration::from_secs(seconds));
        for (name, required, health, passed, now, expected) in [
            ("recent pass", true, Up, 120, 129, Up),
            ("old pass", true, Up, 120, 130, Down),
            ("old pass, not required", false, Up, 120, 130, Up),
            ("fewer passes than `rise`", true, Down, 120, 121, Down),
            ("changed by a reload", true, Up, 0, 109, Unknown),
            ("no result yet", false, Unknown, 0, 109, Unknown),
            ("no result for too long", false, Unknown, 0, 110, Down),
        ] {
            let pass = LastPass {
                added: at(100),
                validity: Duration::from_secs(10),
                at: AtomicU64::new(passed * 1000),
                streak: AtomicU32::new(0),
            };
            assert_eq!(
                MonitorResult { object: name.into(), required, health, pass: Arc::new(pass) }
                    .health_at(at(now)),
                expected,
                "{name}"
            );
        }
    }
}
