//! Merges the files of several directors. lvsd has one file for all of them, so it gets what any of them has.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;

use crate::document::{Keys, Value};
use crate::import::source::{Location, Note};

/// Something that several files can describe.
pub(super) trait Part: Sized {
    type Key: Hash + Eq;

    fn key(&self) -> Self::Key;
    fn at(&self) -> &Location;
    /// How messages call it.
    fn title(&self) -> String;
    /// What is compared.
    fn settings(&self) -> Keys;

    /// Adds what only the same part of another file has.
    fn absorb(&mut self, _other: Self, _origin: &str, _notes: &mut Vec<Note>) {}
}

/// Keeps the first of the parts of one file that have the same key.
pub(super) fn distinct<T: Part>(mut parts: Vec<T>, notes: &mut Vec<Note>) -> Vec<T> {
    let mut keys = HashSet::new();
    parts.retain(|part| {
        let is_new = keys.insert(part.key());
        if !is_new {
            notes.push(Note::new(part.at(), part.title(), "left out: it is there a second time"));
        }
        is_new
    });
    parts
}

/// As [`merge`]. But files that have nothing in common can be parts of one configuration, which need no notes.
pub(super) fn merge_lists<T: Part>(
    known: &mut Vec<T>,
    new: Vec<T>,
    origin: &str,
    is_other_director: bool,
    notes: &mut Vec<Note>,
) {
    let keys: HashSet<T::Key> = known.iter().map(T::key).collect();
    if is_other_director || new.iter().any(|part| keys.contains(&part.key())) {
        merge(known, new, origin, notes);
    } else {
        known.extend(new);
    }
}

/// Adds the parts of `origin`, and notes each difference. Of different values, the first one stays.
pub(super) fn merge<T: Part>(known: &mut Vec<T>, new: Vec<T>, origin: &str, notes: &mut Vec<Note>) {
    let mut unmatched: HashMap<T::Key, usize> =
        known.iter().enumerate().map(|(index, it)| (it.key(), index)).collect();
    for part in new {
        let Some(same) = unmatched.remove(&part.key()).and_then(|index| known.get_mut(index)) else {
            let advice = format!(
                "{origin} has it, but no director before; now all have it: delete it if it is outdated"
            );
            notes.push(Note::new(part.at(), part.title(), advice));
            known.push(part);
            continue;
        };
        let (at, here, there) = (part.at().clone(), part.settings(), same.settings());
        same.absorb(part, origin, notes);
        let keys: BTreeSet<&str> = here.iter().chain(there.iter()).map(|(key, _)| key).collect();
        for key in keys.into_iter().filter(|key| here.get(key) != there.get(key)) {
            let [here, there, used] = [&here, &there, &same.settings()]
                .map(|it| it.get(key).map_or_else(|| "none".to_owned(), Value::to_string));
            let advice = format!(
                "`{key}` is {here} for {origin}, but {there} at {}; all directors now have {used}",
                same.at()
            );
            notes.push(Note::new(&at, same.title(), advice));
        }
    }
    for part in unmatched.into_values().filter_map(|index| known.get(index)) {
        let advice =
            format!("{origin} does not have it; now all directors have it: delete it if it is outdated");
        notes.push(Note::new(part.at(), part.title(), advice));
    }
}
