//! Redacts and shortens a recipient's response for the event log, which everybody can read.

use healthcheck::redact;
use support::format::truncated;

/// The length at which the error response of a mail server or webhook is truncated, in characters.
const MAX_LENGTH: usize = 300;

/// Turns a server's error response into one short, printable line with the secrets redacted.
pub(super) fn publishable(answer: &str, secrets: &[String]) -> String {
    truncated(&redact(answer, secrets).split_whitespace().collect::<Vec<_>>().join(" "), MAX_LENGTH)
}
