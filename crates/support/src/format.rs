//! Formats times, rates and texts. Makes texts from other hosts safe to display.

use std::error::Error;
use std::fmt::{Display, Write as _};
use std::iter;

use jiff::Timestamp;

/// Whether a terminal or a browser acts on a character instead of showing it: control characters except line breaks,
/// and those that change the direction of text.
fn is_control(c: char) -> bool {
    let changes_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    (c.is_control() && c != '\n') || changes_direction
}

/// Formats a share of connections, such as `1,204 of 1,204 connections`.
#[must_use]
pub fn connections(synced: u64, total: u64) -> String {
    format!("{} of {}", grouped(synced.min(total)), connection_count(total))
}

/// Formats a connection count, such as `1,204 connections`.
#[must_use]
pub fn connection_count(total: u64) -> String {
    format!("{} connection{}", grouped(total), if total == 1 { "" } else { "s" })
}

/// Formats a number with a noun that has a regular plural, such as `2 services`.
pub fn count<N: Copy + Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    format!("{number} {noun}{}", if number == N::from(1) { "" } else { "s" })
}

/// Lists at most `max` items and counts the others, such as `a, b and 3 more`.
pub fn listed(items: &[impl ToString], max: usize) -> String {
    let text = items.iter().take(max).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if items.len() > max { format!("{text} and {} more", items.len() - max) } else { text }
}

fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(|group| String::from_utf8_lossy(group));
    groups.collect::<Vec<_>>().join(",")
}

/// Formats bytes as two hexadecimal digits each.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"))
}

/// Replaces the control characters in a text, so that it is safe to display.
#[must_use]
pub fn printable(text: &str) -> String {
    text.replace(is_control, "\u{fffd}")
}

/// Escapes control characters in JSON.
#[must_use]
pub fn printable_json(json: &str) -> String {
    // JSON has these control characters only inside strings, where `\u` escapes are valid.
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if is_control(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Makes a text one printable line, and replaces anything beyond `max` characters with an ellipsis.
#[must_use]
pub fn truncated(text: &str, max: usize) -> String {
    let end = text.char_indices().nth(max).map_or(text.len(), |(end, _)| end);
    let line = printable(text.get(..end).unwrap_or_default()).replace('\n', " ");
    if end < text.len() { line + "\u{2026}" } else { line }
}

/// Formats the time elapsed since a timestamp.
#[must_use]
pub fn age(now: Timestamp, at: Timestamp) -> String {
    span(now.duration_since(at).as_secs().max(0).unsigned_abs())
}

/// Formats the time elapsed since a timestamp, without seconds after the first minute, so that the text changes at most once a minute.
#[must_use]
pub fn short_age(now: Timestamp, at: Timestamp) -> String {
    let age = age(now, at);
    match age.split_once(' ') {
        Some((minutes, seconds)) if seconds.ends_with('s') => minutes.to_owned(),
        _ => age,
    }
}

/// Formats a duration in its two largest units, such as hours and minutes.
#[must_use]
pub fn span(seconds: u64) -> String {
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86400;
    if days > 0 {
        format!("{days}d {}h", hours % 24)
    } else if hours > 0 {
        format!("{hours}h {}m", minutes % 60)
    } else if minutes > 0 {
        format!("{minutes}m {}s", seconds % 60)
    } else {
        format!("{seconds}s")
    }
}

/// Formats a timestamp to the second, in UTC.
#[must_use]
pub fn instant(at: Timestamp) -> String {
    format!("{at:.0}")
}

#[must_use]
pub fn duration(seconds: f64) -> String {
    if seconds < 1.0 { format!("{:.1}ms", seconds * 1e3) } else { format!("{seconds:.1}s") }
}

#[must_use]
pub fn rate(per_second: f64) -> String {
    let prefixes = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    match prefixes.iter().find(|(unit, _)| per_second >= *unit) {
        Some((unit, prefix)) => format!("{:.1}{prefix}", per_second / unit),
        None => format!("{per_second:.0}"),
    }
}

/// Abbreviates a SHA-256 digest for display.
#[must_use]
pub fn short_digest(sha256: &str) -> &str {
    sha256.get(..8).unwrap_or(sha256)
}

#[cfg(test)]
mod tests;

/// Formats an error with its sources in one line.
#[must_use]
pub fn error_text(error: &dyn Error) -> String {
    iter::successors(error.source(), |&cause| cause.source())
        .fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
