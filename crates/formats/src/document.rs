//! Builds the tables of `lvsd.toml`, and writes them with `toml_edit`.
//!
//! Importers compare and hash settings, which the values of `toml_edit` do not support. `Value` and `Keys` therefore hold the settings
//! until they are written. A long list is converted element by element, because `toml_edit` needs several hundred bytes for each key, and a
//! service can have a million realservers.

pub(crate) mod ipvs_keys;

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::time::Duration;

use compact_str::CompactString;
use failover::Score;
use failover::cib::Time;
use itertools::Itertools;
use toml_edit::Key;
use toml_writer::{ToTomlValue, TomlStringBuilder};

/// The maximum line width. A list that would exceed the width is written with one element per line.
const MAX_WIDTH: usize = 110;

#[derive(Clone, Debug, PartialEq, Eq, Hash, derive_more::From)]
pub(crate) enum Value {
    #[from(String, &str)]
    Text(String),
    #[from(u16, u32)]
    Number(i64),
    #[from]
    Boolean(bool),
    List(Vec<Self>),
    #[from]
    Table(Keys),
}

impl From<Duration> for Value {
    fn from(time: Duration) -> Self {
        // Write durations below an hour in seconds, the unit of most other programs.
        let is_short = time.subsec_nanos() == 0 && time.as_secs() < 3600;
        Self::Text(if is_short { format!("{}s", time.as_secs()) } else { Time(time).to_string() })
    }
}

impl From<Score> for Value {
    fn from(score: Score) -> Self {
        match score {
            Score::INFINITY => "always".into(),
            Score::NEG_INFINITY => "never".into(),
            score => Self::Number(score.get().into()),
        }
    }
}

impl From<&Path> for Value {
    fn from(path: &Path) -> Self {
        Self::Text(path.display().to_string())
    }
}

/// Writes a secret as the user configured it: a secret from a file stays a reference to that file.
impl<T: AsRef<str>> From<&config::Secret<T>> for Value {
    fn from(secret: &config::Secret<T>) -> Self {
        match secret.file() {
            Some(file) => Keys::default().with("file", file).into(),
            None => secret.expose().as_ref().into(),
        }
    }
}

impl<V: Into<Self>> FromIterator<V> for Value {
    fn from_iter<I: IntoIterator<Item = V>>(values: I) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }
}

impl Value {
    /// Builds a TOML array of strings.
    pub(crate) fn texts(items: impl IntoIterator<Item = impl ToString>) -> Self {
        items.into_iter().map(|item| item.to_string()).collect()
    }

    /// Builds a list, unless there is only one value. `None` without values.
    pub(crate) fn one_or_many(values: impl IntoIterator<Item = impl Into<Self>>) -> Option<Self> {
        let mut values: Vec<Self> = values.into_iter().map(Into::into).collect();
        if values.len() > 1 { Some(Self::List(values)) } else { values.pop() }
    }

    fn to_toml(&self) -> toml_edit::Value {
        match self {
            Self::Text(text) => string(text),
            Self::Number(number) => (*number).into(),
            Self::Boolean(boolean) => (*boolean).into(),
            Self::List(values) => values.iter().map(Self::to_toml).collect(),
            Self::Table(keys) => keys.iter().map(|(name, value)| (key(name), value.to_toml())).collect(),
        }
    }
}

/// Formats the value as inline TOML on one line.
impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.to_toml().fmt(f)
    }
}

/// A TOML string on one line. Text with backslashes becomes a literal string if possible, which keeps regular expressions readable.
fn string(text: &str) -> toml_edit::Value {
    let needs_escapes = if text.contains('\\') { text.contains('\'') } else { text.contains('"') };
    if !needs_escapes && !text.contains(char::is_control) {
        return text.into();
    }
    // By itself, `toml_edit` would choose a multi-line string, and pass the control characters U+0080 to U+009F to the terminal.
    let escape = |character: char| {
        if character.is_control() { format!("\\u{:04X}", u32::from(character)) } else { character.into() }
    };
    let basic: String = TomlStringBuilder::new(text).as_basic().to_toml_value().chars().map(escape).collect();
    basic.parse().unwrap_or_else(|_| text.into())
}

/// A key of an inline TOML table, with control characters escaped as in strings.
fn key(name: &str) -> Key {
    let escaped = name.contains(char::is_control).then(|| string(name).to_string());
    escaped.and_then(|quoted| quoted.parse().ok()).unwrap_or_else(|| name.into())
}

/// Formats bytes for `send_hex`.
pub(crate) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).join(" ")
}

/// The key-value pairs of a generated TOML table, in insertion order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Keys(Vec<(CompactString, Value)>);

impl<K: AsRef<str>, V: Into<Value>> FromIterator<(K, V)> for Keys {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let mut keys = Self::default();
        for (key, value) in pairs {
            keys.set(key.as_ref(), value);
        }
        keys
    }
}

impl Keys {
    /// Adds a key, or replaces its value.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) {
        match self.0.iter_mut().find(|(known, _)| known.as_str() == key) {
            Some((_, old)) => *old = value.into(),
            None => self.0.push((key.into(), value.into())),
        }
    }

    #[must_use]
    pub(crate) fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.set(key, value);
        self
    }

    #[must_use]
    pub(crate) fn with_some(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        self.set_if_some(key, value);
        self
    }

    /// Sets what a monitor sends, as text if that is possible.
    #[must_use]
    pub(crate) fn with_payload(self, bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok("") => self,
            Ok(text) if !text.contains('\0') => self.with("send", text),
            _ => self.with("send_hex", hexadecimal(bytes)),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.iter().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// Sets a key unless it has the default value.
    pub(crate) fn set_unless_default<V: Into<Value> + PartialEq>(
        &mut self,
        key: &str,
        value: V,
        default: &V,
    ) {
        if value != *default {
            self.set(key, value);
        }
    }

    /// Sets a TOML key unless `value` is `None`.
    pub(crate) fn set_if_some(&mut self, key: &str, value: Option<impl Into<Value>>) {
        if let Some(value) = value {
            self.set(key, value);
        }
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        for (key, value) in other.iter() {
            self.set(key, value.clone());
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A table with a header, such as `[cluster]` or `[[service]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) header: &'static str,
    /// The comments to write above the table header.
    pub(crate) comments: Vec<String>,
    pub(crate) keys: Keys,
}

impl Section {
    pub(crate) fn of(header: &'static str, keys: Keys) -> Self {
        Self { header, comments: Vec::new(), keys }
    }
}

impl Display for Section {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for comment in &self.comments {
            writeln!(f, "{}", Comment(comment))?;
        }
        writeln!(f, "{}", self.header)?;
        let width = self.keys.iter().map(|(key, _)| key.len()).max().unwrap_or_default();
        for (key, value) in self.keys.iter() {
            let start = format!("{:<width$} = ", Key::new(key).display_repr());
            match value {
                Value::List(values)
                    if is_long(values) || start.len() + value.to_string().len() > MAX_WIDTH =>
                {
                    writeln!(f, "{start}[\n  {},\n]", values.iter().format(",\n  "))?
                }
                _ => writeln!(f, "{start}{value}")?,
            }
        }
        Ok(())
    }
}

/// Whether a list gets one line for each element, however short the elements are.
fn is_long(values: &[Value]) -> bool {
    let is_table = |value: &Value| matches!(value, Value::Table(_));
    values.len() > MAX_WIDTH || (values.len() > 1 && values.iter().any(is_table))
}

/// A TOML comment, wrapped at `MAX_WIDTH`.
pub(crate) struct Comment<'a>(pub(crate) &'a str);

impl Display for Comment<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("#")?;
        let mut width = 1;
        // Splitting into words also removes line breaks, which would end the comment.
        let is_separator = |character: char| character.is_whitespace() || character.is_control();
        for word in self.0.split(is_separator).filter(|word| !word.is_empty()) {
            width += 1 + word.chars().count();
            if width > MAX_WIDTH {
                f.write_str("\n#")?;
                width = 2 + word.chars().count();
            }
            write!(f, " {word}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use toml_edit::DocumentMut;

    use super::{Keys, Section, Value};

    #[test]
    fn any_text_stays_in_its_comment_key_or_value() {
        let characters = ('\0'..='\u{a0}').chain(['\u{2028}']);
        for text in
            characters.flat_map(|it| ["", "\\", "'", "\"", "\nb = 1"].map(|end| format!("a{it}{end}")))
        {
            let keys = Keys::default().with("a", Keys::default().with(&text, text.as_str()));
            let written = Section { header: "[t]", comments: vec![text.clone()], keys }.to_string();
            let read: DocumentMut = written.parse().unwrap();
            assert_eq!((read.len(), written.lines().count()), (1, 3), "{written}");
            assert_eq!(read["t"]["a"][&text].as_str(), Some(&*text));
            assert!(!written.lines().last().unwrap().contains(char::is_control), "{written}");
        }
    }

    #[test]
    fn strings_are_readable_and_valid_in_toml_1_0() {
        let list = Value::texts([r"\d+", "PING\r\n", "\"ok\"", "it's", "\t\x1b\x01"]);
        assert_eq!(list.to_string(), r#"['\d+', "PING\r\n", "\"ok\"", "it's", "\t\u001B\u0001"]"#);
    }
}
