//! Merges the files of several directors. All directors share one `lvsd.toml`, so the result is the union of their files.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;

use crate::document::{Keys, Value};
use crate::import::source::{Location, Notes};

/// A service, realserver, group or address that can appear in the files of several directors.
pub(super) trait Part: Sized {
    type Key: Hash + Eq;

    fn key(&self) -> Self::Key;
    fn at(&self) -> &Location;
    /// How import notes refer to this service, realserver, group or address.
    fn title(&self) -> String;
    /// The settings that are compared between directors.
    fn settings(&self) -> Keys;

    /// Merges in the additional content that another imported file has for the same object.
    fn absorb(&mut self, _other: Self, _origin: &str, _notes: &mut Notes) {}

    /// Why it needs no work that the files have different values of a key, if that is so.
    fn explain_difference(_key: &str) -> Option<&'static str> {
        None
    }
}

/// Removes duplicate objects within one imported file, with a note for each. The first occurrence is kept.
pub(super) fn distinct<T: Part>(mut parts: Vec<T>, notes: &mut Notes) -> Vec<T> {
    let mut keys = HashSet::new();
    parts.retain(|part| {
        let is_new = keys.insert(part.key());
        if !is_new {
            notes.add(part.at(), part.title(), "left out: it is there a second time");
        }
        is_new
    });
    parts
}

/// Like [`merge`], but appends without notes if the files have nothing in common and may be fragments of one director's configuration.
pub(super) fn merge_lists<T: Part>(
    known: &mut Vec<T>,
    new: Vec<T>,
    origin: &str,
    is_other_director: bool,
    notes: &mut Notes,
) {
    let keys: HashSet<T::Key> = known.iter().map(T::key).collect();
    if is_other_director || new.iter().any(|part| keys.contains(&part.key())) {
        merge(known, new, origin, notes);
    } else {
        known.extend(new);
    }
}

/// Merges the objects imported from `origin` into `known`, and notes each difference. In a conflict, the earlier value wins by default.
pub(super) fn merge<T: Part>(known: &mut Vec<T>, new: Vec<T>, origin: &str, notes: &mut Notes) {
    let mut unmatched: HashMap<T::Key, usize> =
        known.iter().enumerate().map(|(index, part)| (part.key(), index)).collect();
    for part in new {
        let Some(existing) = unmatched.remove(&part.key()).and_then(|index| known.get_mut(index)) else {
            let advice = format!(
                "{origin} has it, but no director before; now all have it: delete it if it is outdated"
            );
            notes.add(part.at(), part.title(), advice);
            known.push(part);
            continue;
        };

        let at = part.at().clone();
        let new_settings = part.settings();
        let old_settings = existing.settings();
        existing.absorb(part, origin, notes);
        let keys: BTreeSet<&str> =
            new_settings.iter().chain(old_settings.iter()).map(|(key, _)| key).collect();
        for key in keys.into_iter().filter(|key| new_settings.get(key) != old_settings.get(key)) {
            let value_in =
                |settings: &Keys| settings.get(key).map_or_else(|| "none".to_owned(), Value::to_string);
            let here = value_in(&new_settings);
            let there = value_in(&old_settings);
            let used = value_in(&existing.settings());
            let advice = format!(
                "`{key}` is {here} for {origin}, but {there} at {}; all directors now have {used}",
                existing.at()
            );
            match T::explain_difference(key) {
                Some(reason) => notes.inform(&at, existing.title(), format!("{advice}, since {reason}")),
                None => notes.add(&at, existing.title(), advice),
            }
        }
    }

    for part in unmatched.into_values().filter_map(|index| known.get(index)) {
        let advice =
            format!("{origin} does not have it; now all directors have it: delete it if it is outdated");
        notes.add(part.at(), part.title(), advice);
    }
}
