//! Decides whether an alert notifies of an outage now.

use std::fmt;
use std::time::{Duration, Instant};

use config::{Alert, Compare, Occasion};

use super::outage::{FailureText, Moment, Outage, OutageTracker};

/// Why an alert does not notify of an outage now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Suppressed {
    /// The service's notifications are suppressed for this reason, such as the outage of a dependency.
    By(String),
    OutsidePeriod,
    Limit(u32),
    /// The alert has already reported this failure. Contains the time until the message is repeated, if ever.
    Sent(Option<Duration>),
    /// The outage is not yet long or frequent enough for the threshold [`Alert::after`].
    TooEarly,
}

impl fmt::Display for Suppressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::By(reason) => write!(f, "suppressed: {reason}"),
            Self::OutsidePeriod => f.write_str("outside its period"),
            Self::Limit(limit) => write!(f, "limit reached: {limit}"),
            Self::Sent(None) => f.write_str("sent"),
            Self::Sent(Some(left)) => write!(f, "sent; repeated in {}s", left.as_secs()),
            Self::TooEarly => f.write_str("not due yet"),
        }
    }
}

/// The state of one alert for one service.
#[derive(Debug, Default)]
pub(super) struct AlertState {
    /// The sequence number of the service's current outage.
    outage: Option<u64>,
    /// The number of notifications sent about the current outage.
    sent: u32,
    last_sent: Option<(Instant, FailureText)>,
    /// Why the current outage causes no message now. `None` without an outage.
    pub(super) suppressed: Option<Suppressed>,
}

impl AlertState {
    /// Returns the kind of notification that is due for a service. It counts as sent even if the alert does not select that kind: one alert
    /// can notify of the start of an outage, and another one with the same conditions of its end.
    pub(super) fn update(
        &mut self,
        alert: &Alert,
        tracker: &OutageTracker,
        suppressed_by: Option<&str>,
        now: &Moment,
    ) -> Option<Occasion> {
        self.suppressed = None;
        let outage = tracker.outage.as_ref()?;
        if outage.end.is_some() {
            let is_due = self.on_recovery(alert, outage, now);
            return is_due.then_some(tracker.extent.end());
        }
        if self.outage != Some(outage.number) {
            self.outage = Some(outage.number);
            self.sent = 0;
            // Without a comparison, the pause after the last message continues into the next outage.
            if alert.compare != Compare::Nothing {
                self.last_sent = None;
            }
        }

        self.suppressed = self.suppression(alert, tracker, outage, suppressed_by, now);
        if self.suppressed.is_some() {
            return None;
        }
        self.sent += 1;
        self.last_sent = Some((now.instant, outage.text.clone()));
        Some(tracker.extent.start())
    }

    /// Returns the first reason to suppress the alert, testing the conditions in the same order as mon.
    fn suppression(
        &self,
        alert: &Alert,
        tracker: &OutageTracker,
        outage: &Outage,
        suppressed_by: Option<&str>,
        now: &Moment,
    ) -> Option<Suppressed> {
        if let Some(reason) = suppressed_by {
            return Some(Suppressed::By(reason.to_owned()));
        }
        if !alert.period.contains(now.wall.datetime()) {
            return Some(Suppressed::OutsidePeriod);
        }
        if let Some(limit) = alert.limit.filter(|limit| self.sent >= limit.get()) {
            return Some(Suppressed::Limit(limit.get()));
        }
        if let Some((sent_at, text)) = &self.last_sent {
            let is_same = match alert.compare {
                Compare::Summary => text.summary == outage.text.summary,
                Compare::Detail => *text == outage.text,
                Compare::Nothing => true,
            };
            let elapsed = now.instant.saturating_duration_since(*sent_at);
            let left = alert.every.map(|every| every.saturating_sub(elapsed));
            let is_repetition_due = left == Some(Duration::ZERO);
            if is_same && !is_repetition_due {
                return Some(Suppressed::Sent(left));
            }
        }
        if !tracker.has_reached(alert.after, outage, now) {
            return Some(Suppressed::TooEarly);
        }
        None
    }

    /// Whether a message about the end of an outage is due, which is possible only at the first sample after it.
    fn on_recovery(&mut self, alert: &Alert, outage: &Outage, now: &Moment) -> bool {
        let is_first_sample = self.outage == Some(outage.number);
        self.outage = None;
        let is_wanted = (self.sent > 0 || alert.always_up)
            && outage.duration(now) >= alert.up_after
            && alert.period.contains(now.wall.datetime());
        // Another director, or the daemon before a restart, may have opened an incident.
        is_first_sample && (is_wanted || alert.action.has_incidents())
    }
}
