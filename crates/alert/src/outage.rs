//! Tracks the outages of a service, and writes them to a log in mon's format.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::iter;
use std::path::Path;
use std::time::{Duration, Instant};

use config::{After, Name, Occasion};
use healthcheck::Code;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

/// The first line of a downtime log.
const LOG_HEADER: &str = "# timeup group service firstfail downtime interval summary\n";

/// A point in time on both the monotonic clock and the wall clock.
#[derive(Clone, Debug)]
pub struct Moment {
    /// The monotonic time, used for durations because the wall clock can jump.
    pub instant: Instant,
    /// The local wall-clock time, used for timestamps and alert periods.
    pub wall: ZonedDateTime,
}

impl Moment {
    pub(super) fn timestamp(&self) -> Timestamp {
        self.wall.timestamp()
    }

    fn since(&self, earlier: &Self) -> Duration {
        self.instant.saturating_duration_since(earlier.instant)
    }
}

/// The health of a service at one moment.
#[derive(Clone, Debug)]
pub struct ServiceSample {
    pub service: Name,
    /// The mon hostgroup of the service.
    pub group: Name,
    pub realservers: Vec<Name>,
    /// The realservers whose checks fail.
    pub failing: BTreeMap<Name, Failure>,
    /// The names of all realservers that are down. Unlike `failing`, this includes realservers that are drained or disabled.
    pub down: BTreeSet<String>,
    /// The highest number of consecutive failed checks among the realservers.
    pub failures: u32,
    /// For how many checks the service has had no working realserver. `None` if it has one, or one that is not checked yet.
    pub unserved_for: Option<u32>,
    /// Whether all realservers have a first verdict.
    pub is_known: bool,
    /// The interval of the service's health checks.
    pub interval: Duration,
    /// Why an outage must not cause notifications now, such as the outage of a dependency.
    pub suppressed_by: Option<String>,
}

/// Why a realserver's health check failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub code: Code,
    pub detail: String,
}

/// The description of a failure in the output format of a mon monitor: a summary line and details.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailureText {
    /// The names of the failing realservers, separated by blanks.
    pub(super) summary: String,
    /// The details of a failure: one line for each failing realserver.
    pub(super) detail: String,
}

impl FailureText {
    fn new(failing: &BTreeMap<Name, Failure>) -> Self {
        let names: Vec<&str> = failing.keys().map(Name::as_str).collect();
        let line = |(name, Failure { code, detail }): (&Name, &Failure)| format!("{name}: {code} {detail}\n");
        Self { summary: names.join(" "), detail: failing.iter().map(line).collect() }
    }
}

/// When a service last failed and recovered, as mon records it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The start of the service's last outage.
    pub(super) first_failure: Option<Timestamp>,
    /// When the service was last seen with a failing realserver.
    pub(super) last_failure: Option<Timestamp>,
    /// The end of the service's last outage, or else when it was first seen healthy.
    pub(super) first_success: Option<Timestamp>,
    /// When the service was last seen without a failing realserver.
    pub(super) last_success: Option<Timestamp>,
}

/// How much of a service an outage affects. A receiver with incidents notifies only once for each, so a total outage needs its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, strum::VariantArray)]
pub(super) enum Extent {
    /// At least one realserver fails.
    #[default]
    Any,
    /// No working realserver serves.
    Total,
}

impl Extent {
    pub(super) const fn start(self) -> Occasion {
        match self {
            Self::Any => Occasion::Down,
            Self::Total => Occasion::ServiceDown,
        }
    }

    pub(super) const fn end(self) -> Occasion {
        match self {
            Self::Any => Occasion::Up,
            Self::Total => Occasion::ServiceUp,
        }
    }
}

/// A time during which realservers of a service fail, to the [`Extent`] of its tracker.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    /// The sequence number of this outage within its service.
    pub(super) number: u64,
    pub(super) start: Moment,
    pub(super) end: Option<Moment>,
    /// The realservers that were most recently seen failing during the outage.
    pub(super) failing: BTreeMap<Name, Failure>,
    pub(super) text: FailureText,
}

impl Outage {
    pub(super) fn duration(&self, now: &Moment) -> Duration {
        self.end.as_ref().unwrap_or(now).since(&self.start)
    }
}

#[derive(Debug, Default)]
pub(super) struct OutageTracker {
    pub(super) extent: Extent,
    /// The service's current outage, or else its last one.
    pub(super) outage: Option<Outage>,
    pub(super) history: History,
    /// The times of the service's most recent failed health checks, at most [`After::MOST`].
    failed_checks: VecDeque<Instant>,
    /// The count of consecutive failed checks in the service's previous health sample.
    failures: u32,
}

impl OutageTracker {
    pub(super) fn new(extent: Extent) -> Self {
        Self { extent, ..Self::default() }
    }

    /// Records a health sample of the service. Returns the outage that the sample ends, if any.
    pub(super) fn update(&mut self, now: &Moment, sample: &ServiceSample) -> Option<&Outage> {
        let (is_outage, failures) = match (self.extent, sample.unserved_for) {
            (Extent::Any, _) => (!sample.failing.is_empty(), sample.failures),
            (Extent::Total, Some(failures)) => (true, failures),
            (Extent::Total, None) if sample.is_known => (false, 0),
            // A new realserver ends a total outage only by passing a check.
            (Extent::Total, None) => return None,
        };

        let new_failures = failures.saturating_sub(self.failures).min(After::MOST);
        self.failures = failures;
        self.failed_checks.extend(iter::repeat_n(now.instant, new_failures as usize));
        let surplus = self.failed_checks.len().saturating_sub(After::MOST as usize);
        self.failed_checks.drain(..surplus);

        if !is_outage {
            return self.on_success(now);
        }
        self.on_failure(now, &sample.failing);
        None
    }

    fn on_success(&mut self, now: &Moment) -> Option<&Outage> {
        let current = self.outage.as_mut().filter(|outage| outage.end.is_none());
        self.history.last_success = Some(now.timestamp());
        if current.is_some() || self.history.first_success.is_none() {
            self.history.first_success = Some(now.timestamp());
        }
        let outage = current?;
        outage.end = Some(now.clone());
        Some(outage)
    }

    fn on_failure(&mut self, now: &Moment, failing: &BTreeMap<Name, Failure>) {
        self.history.last_failure = Some(now.timestamp());
        if let Some(outage) = &mut self.outage
            && outage.end.is_none()
        {
            if outage.failing != *failing {
                outage.failing.clone_from(failing);
                outage.text = FailureText::new(failing);
            }
            return;
        }

        self.history.first_failure = Some(now.timestamp());
        self.outage = Some(Outage {
            number: self.outage.as_ref().map_or(0, |previous| previous.number + 1),
            start: now.clone(),
            end: None,
            failing: failing.clone(),
            text: FailureText::new(failing),
        });
    }

    /// Whether the outage is long or frequent enough for a notification.
    pub(super) fn has_reached(&self, after: After, outage: &Outage, now: &Moment) -> bool {
        match after {
            After::Failures(count) => self.failures >= count,
            After::Time(duration) => outage.duration(now) >= duration,
            After::FailuresWithin(count, window) => {
                let first = self.failed_checks.iter().rev().nth(count.saturating_sub(1) as usize);
                first.is_some_and(|first| now.instant.saturating_duration_since(*first) <= window)
            }
        }
    }
}

/// A line of the downtime log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Downtime {
    pub(super) end: Timestamp,
    pub(super) group: Name,
    pub(super) service: Name,
    pub(super) start: Timestamp,
    /// The length of the outage, measured on the monotonic clock.
    pub(super) duration: Duration,
    /// The interval of the service's health checks.
    pub(super) interval: Duration,
    pub(super) summary: String,
}

impl Downtime {
    pub(super) fn new(sample: &ServiceSample, outage: &Outage, now: &Moment) -> Self {
        Self {
            end: now.timestamp(),
            group: sample.group.clone(),
            service: sample.service.clone(),
            start: outage.start.timestamp(),
            duration: outage.duration(now),
            interval: sample.interval,
            summary: outage.text.summary.clone(),
        }
    }

    /// Appends the outage to the downtime log, and creates the file if necessary.
    pub(super) fn append_to(&self, log: &Path) -> io::Result<()> {
        let mut file = OpenOptions::new().append(true).create(true).open(log)?;
        let header = if file.metadata()?.len() == 0 { LOG_HEADER } else { "" };
        // A single write, since other programs may append to the same file.
        file.write_all(format!("{header}{self}\n").as_bytes())
    }
}

impl fmt::Display for Downtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { end, group, service, start, duration, interval, summary } = self;
        let end = end.as_second();
        let start = start.as_second();
        let duration = duration.as_secs();
        let interval = interval.as_secs();
        write!(f, "{end} {group} {service} {start} {duration} {interval} {summary}")
    }
}

#[cfg(test)]
mod tests;
