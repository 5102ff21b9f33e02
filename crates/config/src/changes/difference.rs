//! The differences between two configurations, in the words of their files.
//!
//! The TOML values are compared instead of the parsed settings, so that a new key needs no code here. Comments, layout and the order of
//! keys do not count.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use healthcheck::REDACTED;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::Value;
use crate::config::Config;

/// One difference between the active configuration and a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConfigDifference")]
pub struct Difference {
    /// A table of the configuration, such as `service http`, or a separate file, such as `file /etc/lvsd/authkeys`.
    pub object: String,
    /// The key within the object, such as `realserver web1 weight`. Empty if the difference concerns the whole object.
    pub key: String,
    pub change: Change,
    /// The former value as text, with `REDACTED` for a secret.
    pub old: Option<String>,
    /// The new value as text, with `REDACTED` for a secret.
    pub new: Option<String>,
}

/// What has happened to a table or a key of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
#[schemars(rename = "ConfigChange")]
pub enum Change {
    Added,
    Removed,
    Changed,
    Reordered,
}

impl Difference {
    /// Lists what differs between the texts of two configuration files. Separate files are not read.
    #[must_use]
    pub fn between(old: &[u8], new: &[u8]) -> Vec<Self> {
        let mut comparison = Comparison::default();
        if old != new {
            comparison.tables(&[], Some(&Value::parse(old)), Some(&Value::parse(new)));
        }
        comparison.differences
    }

    /// Replaces any differences by a single entry, which says only that `object` has changed.
    #[must_use]
    pub fn conceal(differences: &[Self], object: &str) -> Vec<Self> {
        if differences.is_empty() { Vec::new() } else { vec![Self::without_details(object.to_owned())] }
    }

    const fn without_details(object: String) -> Self {
        Self { object, key: String::new(), change: Change::Changed, old: None, new: None }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { object, key, change, old, new } = self;
        match (old, new) {
            _ if key.is_empty() => write!(f, "{object}: {change}"),
            (Some(old), Some(new)) if old != new => write!(f, "{object}: {key} {old} -> {new}"),
            (Some(value), None) | (None, Some(value)) => write!(f, "{object}: {change} {key} = {value}"),
            _ => write!(f, "{object}: {change} {key}"),
        }
    }
}

impl Config {
    /// Lists what differs from the `active` configuration, including the contents of separate files with secrets and certificates.
    #[must_use]
    pub fn differences(&self, active: &Self) -> Vec<Difference> {
        let mut differences = Difference::between(active.text.expose(), self.text.expose());
        let files = self.files.changed_since(&active.files).into_iter();
        differences.extend(files.map(|path| {
            Difference::without_details(format!("file {}", path.to_string_lossy().escape_debug()))
        }));
        differences
    }
}

/// Collects differences. A `path` has the object, and then the keys that lead to a value.
#[derive(Default)]
struct Comparison {
    differences: Vec<Difference>,
}

impl Comparison {
    fn tables(&mut self, path: &[&str], old: Option<&Value>, new: Option<&Value>) {
        let keys: BTreeSet<&str> = old.into_iter().chain(new).flat_map(Value::keys).collect();
        for key in keys {
            let old_value = old.and_then(|table| table.get(key));
            let new_value = new.and_then(|table| table.get(key));
            if old_value == new_value {
                continue;
            }
            if let Some(old_list) = list_of_tables(old_value)
                && let Some(new_list) = list_of_tables(new_value)
                && old_list != new_list
            {
                self.lists(path, key, old_list, new_list);
            } else {
                self.values(&joined(path, key), old_value, new_value);
            }
        }
    }

    fn values(&mut self, path: &[&str], old: Option<&Value>, new: Option<&Value>) {
        match (old, new) {
            _ if old == new => {}
            (Some(Value::Table(_)), Some(Value::Table(_))) => self.tables(path, old, new),
            // A whole object does not fit into a line.
            (None, _) if path.len() == 1 => {
                self.push(path, Change::Added, None, None);
                self.tables(path, None, new);
            }
            (_, None) if path.len() == 1 => self.push(path, Change::Removed, None, None),
            (None, _) => self.push(path, Change::Added, old, new),
            (_, None) => self.push(path, Change::Removed, old, new),
            _ => self.push(path, Change::Changed, old, new),
        }
    }

    /// Compares two lists of tables. A table continues the former table that is equal, or else the first that has the same name. Among
    /// monitors and alerts, which have no names, the same type or recipient comes first.
    fn lists(&mut self, path: &[&str], key: &str, old: &[Value], new: &[Value]) {
        let mut old_positions = vec![None; new.len()];
        pair(old, new, &mut old_positions, |table| table);
        pair(old, new, &mut old_positions, |table| {
            (table.name(key), ["type", "run", "mail", "webhook"].map(|key| table.get(key)))
        });
        pair(old, new, &mut old_positions, |table| table.name(key));

        let noun = key.strip_suffix('s').unwrap_or(key);
        let label = |position: usize, table: &Value| {
            format!("{noun} {}", table.name(key).unwrap_or_else(|| (position + 1).to_string()))
        };
        for (position, removed_table) in unpaired(old, &old_positions) {
            self.values(&joined(path, &label(position, removed_table)), Some(removed_table), None);
        }
        for (position, (new_table, old_position)) in new.iter().zip(&old_positions).enumerate() {
            let old_table = old_position.and_then(|index| old.get(index));
            self.values(&joined(path, &label(position, new_table)), old_table, Some(new_table));
        }
        if !old_positions.iter().flatten().is_sorted() {
            self.push(&joined(path, &format!("{noun}s")), Change::Reordered, None, None);
        }
    }

    fn push(&mut self, path: &[&str], change: Change, old: Option<&Value>, new: Option<&Value>) {
        let Some((object, keys)) = path.split_first() else { return };
        // The correction of `?tokn=x` to `?token=x` shows that the former text has a secret, too.
        let has_secret = [old, new].iter().any(|value| matches!(value, Some(Value::Secret(_))));
        let text = |value: &Value| {
            if has_secret && matches!(value, Value::Text(_)) {
                REDACTED.to_owned()
            } else {
                value.to_string()
            }
        };
        let old = old.map(text);
        let new = new.map(text);
        self.differences.push(Difference {
            object: (*object).to_owned(),
            key: keys.join(" "),
            change,
            old,
            new,
        });
    }
}

fn joined<'a>(path: &[&'a str], key: &'a str) -> Vec<&'a str> {
    [path, &[key]].concat()
}

/// An absent value counts as an empty list. `None` for any value other than a list of tables.
fn list_of_tables(value: Option<&Value>) -> Option<&[Value]> {
    match value {
        Some(value) => value.as_tables(),
        None => Some(&[]),
    }
}

/// Fills the gaps in `old_positions`, the position in `old` of each new table, with the remaining tables of the same `identity`.
fn pair<'a, I: Eq + std::hash::Hash>(
    old: &'a [Value],
    new: &'a [Value],
    old_positions: &mut [Option<usize>],
    identity: impl Fn(&'a Value) -> I,
) {
    // In reverse, so that `pop` returns the first table of an identity.
    let mut positions: HashMap<I, Vec<usize>> = HashMap::new();
    for (position, table) in unpaired(old, old_positions).rev() {
        positions.entry(identity(table)).or_default().push(position);
    }
    for (table, old_position) in new.iter().zip(old_positions) {
        if old_position.is_none() {
            *old_position = positions.get_mut(&identity(table)).and_then(Vec::pop);
        }
    }
}

fn unpaired<'a>(
    old: &'a [Value],
    old_positions: &[Option<usize>],
) -> impl DoubleEndedIterator<Item = (usize, &'a Value)> + use<'a> {
    let paired: HashSet<usize> = old_positions.iter().flatten().copied().collect();
    old.iter().enumerate().filter(move |(position, _)| !paired.contains(position))
}
