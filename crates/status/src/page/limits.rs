//! Bounds the size of a page: long lists are cut down to their worst entries, and long texts are truncated.

use std::cmp::Reverse;

use support::format::truncated;

use crate::wording::Level;

/// The maximum length of a short text on the status page, in characters.
const MAX_TEXT: usize = 120;
/// The maximum length of an explanatory text on the status page, in characters.
const MAX_LONG_TEXT: usize = 500;

/// A list that was truncated for display.
pub(super) struct Limited<T> {
    pub(super) list: Vec<T>,
    /// The number of elements left out of the truncated list.
    pub(super) more: usize,
}

/// Truncates a list to its most severe elements, keeping their order.
pub(super) fn worst<T>(
    all: impl IntoIterator<Item = T>,
    max: usize,
    level: impl Fn(&T) -> Level,
) -> Limited<T> {
    let mut selected: Vec<(usize, T)> = all.into_iter().enumerate().collect();
    let more = selected.len().saturating_sub(max);
    if more > 0 {
        selected.sort_by_key(|(_, element)| Reverse(level(element)));
        selected.truncate(max);
        selected.sort_by_key(|(index, _)| *index);
    }
    Limited { list: selected.into_iter().map(|(_, element)| element).collect(), more }
}

pub(super) fn long(text: &str) -> String {
    truncated(text, MAX_LONG_TEXT)
}

pub(super) fn short(text: impl std::fmt::Display) -> String {
    truncated(&text.to_string(), MAX_TEXT)
}
