//! Reads the keys of a table.
//!
//! serde stops at the first invalid value. This reader goes on and reports the problems of all values.

use std::hash::Hash;
use std::slice;

use rustc_hash::{FxBuildHasher, FxHashMap};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::foreign;
use super::name::Name;
use super::value::{self, wrong_type};
use crate::diagnostic::Span;
use crate::files::directory::Directory;
use crate::report::{Fault, Problems, Reported, did_you_mean, listed, quoted};

/// A raw TOML value with its span.
pub(crate) type Value<'a> = Spanned<DeValue<'a>>;

/// A validated value with its span in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct At<T> {
    pub(crate) value: T,
    pub(crate) span: Span,
}

/// Converts a TOML value with `reader`, and records a failure as a configuration error.
pub(crate) fn read<'a, T>(
    problems: &Problems,
    value: &'a Value<'a>,
    reader: impl FnOnce(&'a DeValue<'a>) -> Result<T, Fault>,
) -> Result<At<T>, Reported> {
    let span = value.span().into();
    match reader(value.get_ref()) {
        Ok(value) => Ok(At { value, span }),
        Err(fault) => Err(problems.add(span, fault.what, fault.help)),
    }
}

/// Converts each of `values` with `reader`, and records all failures.
pub(crate) fn read_all<'a, T>(
    problems: &Problems,
    values: &'a [Value<'a>],
    reader: impl Fn(&'a DeValue<'a>) -> Result<T, Fault>,
) -> Result<Vec<T>, Reported> {
    collect_all(values.iter().map(|value| Ok(read(problems, value, &reader)?.value)))
}

/// The elements of a list, or the value itself if it is no list.
pub(crate) fn one_or_many<'a>(value: &'a Value<'a>) -> &'a [Value<'a>] {
    value.get_ref().as_array().map_or_else(|| slice::from_ref(value), AsRef::as_ref)
}

/// Collects the results of an iterator. Unlike [`Iterator::collect`], it goes on after an error, so that every element
/// reports its problems.
pub(crate) fn collect_all<T, C: FromIterator<T>>(
    results: impl IntoIterator<Item = Result<T, Reported>>,
) -> Result<C, Reported> {
    let mut results = results.into_iter().fuse();
    let collection = results.by_ref().collect();
    // `collect` stops at the first error. The remaining elements report their problems when they are evaluated.
    for _result in results {}
    collection
}

/// [`collect_all`] for checks that yield no value.
pub(crate) fn check_all(results: impl IntoIterator<Item = Result<(), Reported>>) -> Result<(), Reported> {
    collect_all(results)
}

/// The keys that a TOML table accepts, and the texts for errors about the table.
pub(crate) struct Schema {
    /// How error messages refer to the table.
    pub(crate) title: &'static str,
    /// A help text that shows how to write the table.
    pub(crate) help: &'static str,
    pub(crate) keys: &'static [&'static str],
}

/// A TOML table being read against its `Schema`. Creating a `Section` reports the table's unknown keys.
pub(crate) struct Section<'a> {
    pub(crate) schema: &'static Schema,
    pub(crate) span: Span,
    pub(crate) problems: &'a Problems,
    /// Where the secrets, certificates and programs that the table names are read from.
    pub(crate) directory: Directory<'a>,
    table: &'a DeTable<'a>,
    /// Known keys that appear misspelt in the table, and so are not also reported as missing.
    misspelt: Vec<(&'static str, Reported)>,
}

impl<'a> Section<'a> {
    pub(crate) fn new(
        schema: &'static Schema,
        span: Span,
        table: &'a DeTable<'a>,
        problems: &'a Problems,
        directory: Directory<'a>,
    ) -> Self {
        let mut section = Self { schema, span, problems, directory, table, misspelt: Vec::new() };
        for key in table.keys() {
            let name = key.get_ref().as_ref();
            let span = key.span().into();
            if !schema.keys.contains(&name) {
                section.report_unknown(name, span);
            }
        }
        section
    }

    fn report_unknown(&mut self, key: &str, span: Span) {
        let Schema { title, keys, .. } = self.schema;
        let what = format!("{title} has no key {}", quoted(key));
        if let Some(translation) = foreign::key(key, keys) {
            let reported = self.problems.add(span, what, translation.help);
            if let Some(meant) = translation.meant {
                self.misspelt.push((meant, reported));
            }
            return;
        }

        match self.problems.nearest(key, keys.iter().copied()) {
            Some(meant) => {
                let reported = self.problems.add(span, what, did_you_mean(meant));
                self.misspelt.push((meant, reported));
            }
            None => {
                self.problems.add(span, what, format!("the valid keys are {}", listed(keys)));
            }
        }
    }

    /// Starts reading a nested TOML table against its schema.
    pub(crate) fn child(&self, schema: &'static Schema, span: Span, table: &'a DeTable<'a>) -> Self {
        Self::new(schema, span, table, self.problems, self.directory)
    }

    /// Starts reading a TOML value as a table. Any other type is a configuration error.
    pub(crate) fn open(&self, schema: &'static Schema, value: &'a Value<'a>) -> Result<Self, Reported> {
        self.open_if_table(schema, value).ok_or_else(|| {
            self.problems.add(value.span().into(), wrong_type("a table", value.get_ref()), schema.help)
        })
    }

    /// Starts reading a TOML value as a table. For other types, returns `None` without reporting a problem.
    pub(crate) fn open_if_table(&self, schema: &'static Schema, value: &'a Value<'a>) -> Option<Self> {
        Some(self.child(schema, value.span().into(), value.get_ref().as_table()?))
    }

    /// Starts reading the TOML table under an optional key. Fails if the key is misspelt.
    pub(crate) fn table(&self, key: &'static str, schema: &'static Schema) -> Result<Option<Self>, Reported> {
        match self.get(key) {
            Some(value) => self.open(schema, value).map(Some),
            None => self.not_misspelt(key).map(|()| None),
        }
    }

    /// Starts reading an optional TOML array of tables (`[[key]]`). Skips elements that are not tables.
    pub(crate) fn tables(&self, key: &'static str, schema: &'static Schema) -> Vec<Self> {
        let Some(value) = self.get(key) else {
            return Vec::new();
        };
        match value.get_ref() {
            DeValue::Array(array) => array.iter().filter_map(|value| self.open(schema, value).ok()).collect(),
            other => {
                self.problems.add(value.span().into(), wrong_type("a list of tables", other), schema.help);
                Vec::new()
            }
        }
    }

    /// Returns the raw TOML value of a key.
    pub(crate) fn get(&self, key: &'static str) -> Option<&'a Value<'a>> {
        debug_assert!(self.schema.keys.contains(&key), "{key} is missing in {}", self.schema.title);
        self.table.get(key)
    }

    /// Returns the string of a key, even if it is not a valid value of that key.
    pub(crate) fn raw_text(&self, key: &'static str) -> Option<&'a str> {
        self.get(key)?.get_ref().as_str()
    }

    /// Returns the span of a key, without its value.
    pub(crate) fn key_span(&self, key: &'static str) -> Option<Span> {
        self.table.get_key_value(key).map(|(key, _)| key.span().into())
    }

    /// Returns the span of a key, or the span of the table if the key is absent.
    pub(crate) fn key_or_table_span(&self, key: &'static str) -> Span {
        self.key_span(key).unwrap_or(self.span)
    }

    pub(crate) fn optional<T>(
        &self,
        key: &'static str,
        reader: impl FnOnce(&'a DeValue<'a>) -> Result<T, Fault>,
    ) -> Result<Option<T>, Reported> {
        Ok(self.optional_at(key, reader)?.map(|at| at.value))
    }

    pub(crate) fn optional_at<T>(
        &self,
        key: &'static str,
        reader: impl FnOnce(&'a DeValue<'a>) -> Result<T, Fault>,
    ) -> Result<Option<At<T>>, Reported> {
        self.get(key).map(|value| read(self.problems, value, reader)).transpose()
    }

    /// Reads a key that must be present; `help` says what to add.
    pub(crate) fn required<T>(
        &self,
        key: &'static str,
        help: &'static str,
        reader: impl FnOnce(&'a DeValue<'a>) -> Result<T, Fault>,
    ) -> Result<T, Reported> {
        Ok(self.required_at(key, help, reader)?.value)
    }

    pub(crate) fn required_at<T>(
        &self,
        key: &'static str,
        help: &'static str,
        reader: impl FnOnce(&'a DeValue<'a>) -> Result<T, Fault>,
    ) -> Result<At<T>, Reported> {
        self.optional_at(key, reader)?.ok_or_else(|| self.missing(key, help))
    }

    /// Reports that a key is missing.
    pub(crate) fn missing(&self, key: &'static str, help: &'static str) -> Reported {
        self.missing_one_of(&[key], format!("{} has no `{key}`", self.schema.title), help)
    }

    /// Reports that all of `keys` are missing, unless one of them is misspelt.
    pub(crate) fn missing_one_of(
        &self,
        keys: &[&'static str],
        what: impl Into<String>,
        help: &'static str,
    ) -> Reported {
        let misspelt = keys.iter().find_map(|key| self.not_misspelt(key).err());
        misspelt.unwrap_or_else(|| self.problems.add(self.span, what, help))
    }

    /// Fails if the table has a misspelling of `key`, so that the key does not count as absent.
    pub(crate) fn not_misspelt(&self, key: &'static str) -> Result<(), Reported> {
        match self.misspelt.iter().find(|(meant, _)| *meant == key) {
            Some(&(_, reported)) => Err(reported),
            None => Ok(()),
        }
    }

    /// Reports a reference to a `[[kind]]` that the file does not have.
    pub(crate) fn unknown<'n>(
        &self,
        kind: &str,
        name: At<&str>,
        candidates: impl Iterator<Item = &'n str>,
    ) -> Reported {
        let help = self.problems.help_for_unknown(
            name.value,
            candidates,
            "add it, or use a name that this file defines",
        );
        self.problems.add(name.span, format!("there is no [[{kind}]] called {}", quoted(name.value)), help)
    }

    /// Warns about a name that looks like an option.
    pub(crate) fn warn_of_hyphen(&self, name: &At<Name>) {
        if name.value.as_str().starts_with('-') {
            let what = format!("commands would mistake the name {} for an option", name.value);
            self.problems.advise(
                name.span,
                &what,
                "write `--` before it in commands, or choose another name",
            );
        }
    }

    /// Reports two keys that exclude each other.
    pub(crate) fn exclusive(&self, a: &'static str, b: &'static str) -> Result<(), Reported> {
        let Some(one) = self.key_span(a) else { return Ok(()) };
        let Some(other) = self.key_span(b) else { return Ok(()) };
        let what = format!("`{a}` and `{b}` cannot be used together");
        Err(self.problems.add_collision(one.max(other), one.min(other), what, "keep one of them"))
    }

    /// Returns the raw elements of a mandatory list.
    pub(crate) fn list(&self, key: &'static str, help: &'static str) -> Result<&'a [Value<'a>], Reported> {
        let Some(value) = self.get(key) else {
            return Err(self.missing(key, help));
        };
        match value.get_ref() {
            DeValue::Array(array) => Ok(array),
            other => Err(self.problems.add(value.span().into(), wrong_type("a list", other), help)),
        }
    }

    /// Reads the elements of an optional list.
    pub(crate) fn each<T>(
        &self,
        key: &'static str,
        help: &'static str,
        reader: impl Fn(&'a DeValue<'a>) -> Result<T, Fault>,
    ) -> Result<Option<Vec<T>>, Reported> {
        if self.get(key).is_none() {
            return Ok(None);
        }
        read_all(self.problems, self.list(key, help)?, reader).map(Some)
    }

    /// Reads an optional list of tables, each with `reader`.
    pub(crate) fn each_table<T>(
        &self,
        key: &'static str,
        schema: &'static Schema,
        reader: impl Fn(&Self) -> Result<T, Reported>,
    ) -> Result<Vec<T>, Reported> {
        if self.get(key).is_none() {
            return Ok(Vec::new());
        }
        let elements = self.list(key, schema.help)?.iter();
        collect_all(elements.map(|value| reader(&self.open(schema, value)?)))
    }

    /// Returns the entries of an optional table whose keys can have any name.
    pub(crate) fn entries(
        &self,
        key: &'static str,
        help: &'static str,
    ) -> Result<impl Iterator<Item = (&'a Spanned<DeString<'a>>, &'a Value<'a>)>, Reported> {
        let table = match self.get(key).map(|value| (value.span(), value.get_ref())) {
            None => None,
            Some((_, DeValue::Table(table))) => Some(table),
            Some((span, other)) => {
                return Err(self.problems.add(span.into(), wrong_type("a table", other), help));
            }
        };
        Ok(table.into_iter().flatten())
    }

    /// Reads the entries of an optional table whose keys can have any name. `reader` gets the name and the value.
    pub(crate) fn pairs<T>(
        &self,
        key: &'static str,
        help: &'static str,
        reader: impl Fn(&str, &DeValue<'_>) -> Result<T, Fault>,
    ) -> Result<Vec<(String, T)>, Reported> {
        collect_all(self.entries(key, help)?.map(|(name, value)| {
            let name: &str = name.get_ref();
            Ok((name.to_owned(), read(self.problems, value, |value| reader(name, value))?.value))
        }))
    }
}

/// Detects duplicates: maps each name, address or other key to the span of the item that uses it.
pub(crate) struct Unique<K>(FxHashMap<K, Span>);

impl<K: Hash + Eq> Unique<K> {
    pub(crate) fn new() -> Self {
        Self(FxHashMap::default())
    }

    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self(FxHashMap::with_capacity_and_hasher(capacity, FxBuildHasher))
    }

    /// Claims `key` for the item at `span`. If the key is taken, returns the span of the earlier item.
    pub(crate) fn claim(&mut self, key: K, span: Span) -> Result<(), Span> {
        match self.0.insert(key, span) {
            Some(earlier) => Err(earlier),
            None => Ok(()),
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<Span> {
        self.0.get(key).copied()
    }
}

impl Unique<Name> {
    /// Reads the name of a table, which must be unique among tables of its kind.
    pub(crate) fn name(&mut self, section: &Section<'_>, help: &'static str) -> Result<Name, Reported> {
        let name = section.required_at("name", help, value::name)?;
        section.warn_of_hyphen(&name);
        let At { value: name, span } = name;
        self.claim(name.clone(), span).map_err(|earlier| {
            let what =
                format!("there is already a {} called {}", section.schema.title, quoted(name.as_str()));
            section.problems.add_collision(span, earlier, what, "give one of them another name")
        })?;
        Ok(name)
    }
}
