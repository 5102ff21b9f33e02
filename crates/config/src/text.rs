//! The decoder of text files, and helpers for text in messages.

use std::borrow::Cow;
use std::fmt::Display;

pub use healthcheck::encoding::{decode, encode_like, find_raw, from_bytes, is_raw, readable, to_bytes};

/// Quotes an argument of a command that lvsd suggests, if a POSIX shell would change it.
#[must_use]
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''")).into()
    }
}

/// Writes the names at the end of a command that lvsd suggests, after `--` if one of them looks like an option.
#[must_use]
pub fn operands(names: &[&dyn Display]) -> String {
    let names: Vec<_> = names.iter().map(ToString::to_string).collect();
    let mut words: Vec<_> = names.iter().map(|name| shell_word(name)).collect();
    if names.iter().any(|name| name.starts_with('-')) {
        words.insert(0, "--".into());
    }
    words.join(" ")
}

/// [`operands`] for a command with one name.
#[must_use]
pub fn operand(name: &dyn Display) -> String {
    operands(&[name])
}

/// The candidate with the smallest edit distance from `word`, up to `max_distance`. Case is ignored.
pub fn nearest<'c>(
    word: &str,
    candidates: impl IntoIterator<Item = &'c str>,
    max_distance: usize,
) -> Option<&'c str> {
    let word = word.to_lowercase();
    // Edit distance takes quadratic time, so filter first: an edit changes the length by at most one and adds at most one character.
    let is_possible = |candidate: &&str| {
        let is_missing = |byte: &u8| !word.as_bytes().contains(&byte.to_ascii_lowercase());
        candidate.len().abs_diff(word.len()) <= max_distance
            && candidate.bytes().filter(is_missing).nth(max_distance).is_none()
    };
    let distances = candidates
        .into_iter()
        .filter(is_possible)
        .map(|candidate| (strsim::osa_distance(&word, &candidate.to_lowercase()), candidate));
    distances.filter(|(distance, _)| *distance <= max_distance).min().map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_with_special_characters_is_quoted() {
        let table = [("/a.toml", "/a.toml"), ("[::1]:80", "'[::1]:80'"), ("it's", r"'it'\''s'"), ("", "''")];
        for (word, expected) in table {
            assert_eq!(shell_word(word), expected);
        }
    }

    #[test]
    fn a_name_does_not_become_an_option() {
        assert_eq!(operand(&"-x"), "-- -x");
        assert_eq!(operands(&[&"web", &"-x"]), "-- web -x");
        assert_eq!(operands(&[&"web-1", &"[::1]:80"]), "web-1 '[::1]:80'");
    }
}
