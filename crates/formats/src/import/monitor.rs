//! Checks of other programs as monitors of lvsd.

use std::ops::RangeInclusive;
use std::time::Duration;

use config::text;

use super::directive::Directive;
use super::pattern;
use crate::document::{Keys, Value};

/// The keys of a monitor in `lvsd.toml`.
pub(super) type Monitor = Keys;

/// What `lvsd.toml` accepts.
pub(super) const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(60);
pub(super) const INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(24 * 3600);
pub(super) const COUNTS: RangeInclusive<u32> = 1..=100;

pub(super) fn monitor(kind: &str) -> Monitor {
    Keys::default().with("type", kind)
}

/// A monitor with TLS. None of the other programs verifies certificates.
pub(super) fn unverified(kind: &str) -> Monitor {
    monitor(kind).with("verify", false)
}

/// A monitor that expects the greeting of a server.
pub(super) fn greeting(kind: &str, expression: &str) -> Monitor {
    if kind == "tls" { unverified(kind) } else { monitor(kind) }.with("matches", expression)
}

/// The simplest monitor of a port, or of its host if that has no port for TCP.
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

/// Expects a regular expression of Perl, which this directive has.
pub(super) fn expecting(monitor: Monitor, directive: &Directive, pattern: &str, flags: &str) -> Monitor {
    if pattern.is_empty() {
        return monitor;
    }
    match pattern::convert(pattern, flags) {
        // The other programs search the whole body.
        Ok((key, value)) if is_kind(&monitor, &["http", "https"]) => {
            monitor.with(key, value).with("max_body", "1MiB")
        }
        Ok((key, value)) => monitor.with(key, value),
        Err(cause) => {
            directive.note(format!("lvsd cannot use this expression ({cause}), so any text passes: add `matches` with another one"));
            // A monitor that sends must expect something.
            if is_kind(&monitor, &["tcp", "udp"]) { monitor.with("matches", "^") } else { monitor }
        }
    }
}

fn is_kind(monitor: &Monitor, kinds: &[&str]) -> bool {
    matches!(monitor.get("type"), Some(Value::Text(kind)) if kinds.contains(&kind.as_str()))
}

/// Makes a monitor check this port of a realserver that has the port `own`. Both are 0 if they are unknown.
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

/// How often and how long the other program checks. The defaults of lvsd differ from all of them.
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
    /// Each result decides.
    pub(super) fn new(interval: Duration, timeout: Duration) -> Self {
        Self { interval, retry_interval: interval, timeout, fall: 1, rise: 1 }
    }

    /// A simple monitor in place of a program. The other settings of the program would not suit it.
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

/// Rounds a time to milliseconds, which `lvsd.toml` has.
pub(super) fn from_seconds(seconds: f64) -> Option<Duration> {
    let time = Duration::try_from_secs_f64(seconds + 0.0005).ok().filter(|_| seconds >= 0.0)?;
    Some(Duration::from_millis(u64::try_from(time.as_millis()).ok()?))
}
