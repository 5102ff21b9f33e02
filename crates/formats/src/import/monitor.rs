//! Checks of other programs as monitors of lvsd.

use std::ops::RangeInclusive;
use std::time::Duration;

use config::text;

use super::directive::Directive;
use super::pattern;
use crate::document::{Keys, Value};

/// The keys of a monitor in `lvsd.toml`.
pub(super) type Monitor = Keys;

/// The ranges that `lvsd.toml` accepts for a monitor's timeout, intervals, and `rise` and `fall`.
pub(super) const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(60);
pub(super) const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_hours(24);
pub(super) const COUNTS: RangeInclusive<u32> = 1..=100;

/// The end of a note about a required monitor that may not work.
pub(super) const NO_OWNER: &str =
    "The monitor is required: if it fails on all directors, the VIP has no owner";

pub(super) fn monitor(kind: &str) -> Monitor {
    Keys::default().with("type", kind)
}

/// A TLS monitor with `verify = false`, because none of the source programs verifies certificates.
pub(super) fn unverified(kind: &str) -> Monitor {
    monitor(kind).with("verify", false)
}

/// A monitor that expects the greeting of a server.
pub(super) fn greeting(kind: &str, expression: &str) -> Monitor {
    if kind == "tls" { unverified(kind) } else { monitor(kind) }.with("matches", expression)
}

/// A TCP connect monitor, or a ping monitor if there is no TCP port to check.
pub(super) fn simple(has_tcp_port: bool) -> Monitor {
    monitor(if has_tcp_port { "tcp" } else { "ping" })
}

/// An HTTP request for a path, which need not begin with a slash.
pub(super) fn request(is_encrypted: bool, path: &str) -> Monitor {
    let encode = |byte: u8| {
        if byte.is_ascii_graphic() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    let path = path.split('#').next().unwrap_or_default();
    let path: String =
        text::to_bytes(path.strip_prefix('/').unwrap_or(path)).into_iter().map(encode).collect();
    let monitor = if is_encrypted { unverified("https") } else { monitor("http") };
    monitor.with_some("path", (!path.is_empty()).then(|| format!("/{path}")))
}

/// Makes a monitor expect the Perl regular expression `pattern`. If the pattern cannot be converted, `directive` gets a note.
pub(super) fn expecting(monitor: Monitor, directive: &Directive, pattern: &str, flags: &str) -> Monitor {
    if pattern.is_empty() {
        return monitor;
    }
    match pattern::convert(pattern, flags) {
        // The source programs search the whole body, so raise `max_body` to its maximum.
        Ok((key, value)) if is_kind(&monitor, &["http", "https"]) => {
            monitor.with(key, value).with("max_body", "1MiB")
        }
        Ok((key, value)) => monitor.with(key, value),
        Err(cause) => {
            directive.note(format!("lvsd cannot use this expression ({cause}), so any text passes: add `matches` with another one"));
            // A monitor that sends a payload must expect a response, so use a pattern that matches anything.
            if is_kind(&monitor, &["tcp", "udp"]) { monitor.with("matches", "^") } else { monitor }
        }
    }
}

fn is_kind(monitor: &Monitor, kinds: &[&str]) -> bool {
    matches!(monitor.get("type"), Some(Value::Text(kind)) if kinds.contains(&kind.as_str()))
}

/// Makes a monitor check `port` on a realserver whose own port is `own`. An unknown port is 0.
pub(super) fn at_port(monitor: Monitor, directive: &Directive, port: u16, own: u16) -> Monitor {
    if is_kind(&monitor, &["ping", "exec"]) {
        monitor
    } else if port == 0 && own == 0 {
        directive.note("there is no port to check, so the monitor is \"ping\": write one with `port`");
        simple(false)
    } else {
        monitor.with_some("port", Some(port).filter(|port| ![0, own].contains(port)))
    }
}

/// The check timing of the source program. It is always written out, because lvsd's defaults differ from every source program's.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) interval: Duration,
    /// The interval while results contradict the state of the realserver.
    pub(super) retry_interval: Duration,
    pub(super) timeout: Duration,
    pub(super) fall: u32,
    pub(super) rise: u32,
}

impl Pace {
    /// Timing with `rise` and `fall` of 1, so that a single result changes a realserver's state.
    pub(super) fn new(interval: Duration, timeout: Duration) -> Self {
        Self { interval, retry_interval: interval, timeout, fall: 1, rise: 1 }
    }

    /// A TCP or ping monitor that replaces a check program. Only the interval is kept; the program's other settings would not suit.
    pub(super) fn substitute(self, has_tcp_port: bool) -> Monitor {
        simple(has_tcp_port).with("interval", self.interval)
    }

    pub(super) fn apply(self, monitor: Monitor) -> Monitor {
        let Self { interval, retry_interval, timeout, fall, rise } = self;
        monitor
            .with("interval", interval)
            .with_some("fast_interval", (fall > 1 || rise > 1).then(|| retry_interval.min(interval)))
            .with("timeout", timeout)
            .with("fall", fall)
            .with("rise", rise)
    }
}

/// Limits the value of a directive to what lvsd accepts, and notes a change.
pub(super) fn limited<T: Ord + Copy + Into<Value>>(
    directive: &Directive,
    value: T,
    range: &RangeInclusive<T>,
) -> T {
    let accepted = value.clamp(*range.start(), *range.end());
    if accepted != value {
        directive.note(format!("the monitor has {}, the nearest value that lvsd accepts", accepted.into()));
    }
    accepted
}

/// Converts seconds to a duration rounded to milliseconds, the resolution of `lvsd.toml`.
pub(super) fn from_seconds(seconds: f64) -> Option<Duration> {
    if seconds < 0.0 {
        return None;
    }
    let time = Duration::try_from_secs_f64(seconds + 0.0005).ok()?;
    Some(Duration::from_millis(u64::try_from(time.as_millis()).ok()?))
}
