//! Removes secrets from the answers of servers and programs, since everybody can read events and the status.
//!
//! Servers quote parts of the request: shortened, or escaped for URLs, HTML or JSON. Runs of letters and digits survive all of
//! that, so these words are compared instead of whole secrets.

use std::collections::HashSet;

use percent_encoding::percent_decode_str;

/// A word is redacted if it contains this many consecutive bytes of a long word of a secret.
const FRAGMENT: usize = 8;
/// A word of a secret with fewer bytes than this matches only whole words, because it occurs inside too many unrelated words.
const MIN_FRAGMENT: usize = 4;
/// Words that do not count as secret: they occur in every user's requests to an alert receiver, and also in the receiver's error messages.
const PUBLIC: [&str; 10] =
    ["alerts", "api", "basic", "bearer", "enqueue", "hooks", "services", "triggers", "webhook", "workflows"];

/// The placeholder that replaces a password or another secret in output.
pub const REDACTED: &str = "REDACTED";

/// Redacts a server's or program's answer: replaces each word that stems from one of the secrets with a placeholder.
pub fn redact(answer: &str, secrets: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let secrets = secrets.into_iter().fold(String::new(), |all, secret| all + " " + secret.as_ref());
    if secrets.is_empty() {
        return answer.to_owned();
    }

    let secrets = format!("{secrets} {}", percent_decoded(&secrets)).to_lowercase();
    // Also split at non-ASCII letters, which a JSON response may escape.
    let words = secrets.split(is_separator).chain(secrets.split(|c: char| !c.is_ascii_alphanumeric()));
    let words = words.filter(|word| !word.is_empty() && !PUBLIC.contains(word));
    let fragments: HashSet<&[u8]> =
        words.flat_map(|word| word.as_bytes().windows(word.len().min(FRAGMENT))).collect();
    let is_secret = |word: &[u8]| {
        let parts = (MIN_FRAGMENT..=FRAGMENT).flat_map(|length| word.windows(length));
        parts.chain([word]).any(|part| fragments.contains(part))
    };

    let mut redacted = String::new();
    for piece in percent_decoded(answer).split_inclusive(is_separator) {
        let word_end = piece.find(is_separator).unwrap_or(piece.len());
        let (word, separator) = piece.split_at(word_end);
        redacted.push_str(if is_secret(word.to_lowercase().as_bytes()) { REDACTED } else { word });
        redacted.push_str(separator);
    }
    redacted
}

/// Reverses the percent-encoding of URLs.
#[must_use]
pub fn percent_decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric()
}
