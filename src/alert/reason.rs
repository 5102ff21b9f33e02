//! Redacts and shortens a recipient's response for the event log, which everybody can read.

use healthcheck::redact;

use crate::support::format::truncated;

/// The length at which a response is truncated, in characters.
const MAX_LENGTH: usize = 300;

/// Returns one short and printable line without the words of the secrets.
pub(super) fn publishable(answer: &str, secrets: &[String]) -> String {
    truncated(&redact(answer, secrets).split_whitespace().collect::<Vec<_>>().join(" "), MAX_LENGTH)
}
