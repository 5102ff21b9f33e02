//! Checks of other programs as monitors of lvsd.

use std::time::Duration;

use regex::bytes::Regex;

use crate::document::{Keys, Value};

/// The longest values that `lvsd.toml` accepts.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const MAX_COUNT: u32 = 100;

/// A monitor with the keys of `lvsd.toml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Monitor {
    kind: &'static str,
    keys: Keys,
}

impl Monitor {
    pub(super) fn new(kind: &'static str) -> Self {
        Self { kind, keys: Keys::default() }
    }

    pub(super) fn kind(&self) -> &'static str {
        self.kind
    }

    /// Sets a key.
    #[must_use]
    pub(super) fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.keys.set(key, value);
        self
    }

    /// Sets a key if there is a value.
    #[must_use]
    pub(super) fn with_some(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        self.keys.set_if_some(key, value);
        self
    }

    /// Expects a text, which may be a regular expression in the syntax of Perl.
    #[must_use]
    pub(super) fn expecting(self, text: &str) -> Self {
        let is_literal = regex::escape(text) == text;
        if text.is_empty() {
            self
        } else if is_literal || Regex::new(text).is_err() {
            self.with("contains", text)
        } else {
            self.with("matches", text)
        }
    }

    /// Sets how often and how long to check. What is not in the source gets the defaults of lvsd.
    #[must_use]
    pub(super) fn paced(mut self, pace: Pace) -> Self {
        let Pace { interval, retry_interval, timeout, fall } = pace;
        let interval = interval.map(|interval| interval.min(MAX_INTERVAL));
        self.keys.set_if_some("interval", interval.map(duration));
        // The default is 1 s.
        let retry_interval =
            retry_interval.filter(|retry| interval.is_some_and(|interval| *retry < interval));
        self.keys.set_if_some("fast_interval", retry_interval.map(duration));
        self.keys.set_if_some("timeout", timeout.map(|timeout| duration(timeout.min(MAX_TIMEOUT))));
        self.keys.set_if_some("fall", fall.map(|fall| fall.clamp(1, MAX_COUNT)));
        self
    }
}

/// How often and how long to check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    pub(super) interval: Option<Duration>,
    /// The interval after a failure, until the realserver is down.
    pub(super) retry_interval: Option<Duration>,
    pub(super) timeout: Option<Duration>,
    /// How many failures in a row are needed.
    pub(super) fall: Option<u32>,
}

impl From<&Monitor> for Value {
    fn from(monitor: &Monitor) -> Self {
        if monitor.keys.is_empty() {
            return monitor.kind.into();
        }
        let mut keys = Keys::default();
        keys.set("type", monitor.kind);
        keys.extend(&monitor.keys);
        Self::Table(keys)
    }
}

/// Writes a time as `lvsd.toml` has it, in milliseconds if necessary.
pub(super) fn duration(duration: Duration) -> String {
    match duration.as_millis() {
        millis if millis % 1000 == 0 => format!("{}s", millis / 1000),
        millis => format!("{millis}ms"),
    }
}

/// Rounds a time down to milliseconds, which `lvsd.toml` has.
pub(super) fn from_seconds(seconds: f64) -> Option<Duration> {
    let time = Duration::try_from_secs_f64(seconds).ok()?;
    Some(Duration::from_millis(u64::try_from(time.as_millis()).ok()?))
}
