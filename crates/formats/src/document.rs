//! Writes TOML that people can read.

pub(crate) mod ipvs_keys;

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::time::Duration;

use compact_str::CompactString;
use failover::Score;
use failover::cib::Time;

/// The maximum line width. A list that would exceed the width is written with one element per line.
const MAX_WIDTH: usize = 110;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Value {
    Text(String),
    Number(i64),
    Boolean(bool),
    List(Vec<Self>),
    Table(Keys),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u16> for Value {
    fn from(number: u16) -> Self {
        Self::Number(number.into())
    }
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

impl From<Keys> for Value {
    fn from(keys: Keys) -> Self {
        Self::Table(keys)
    }
}

impl From<bool> for Value {
    fn from(boolean: bool) -> Self {
        Self::Boolean(boolean)
    }
}

impl<V: Into<Self>> FromIterator<V> for Value {
    fn from_iter<I: IntoIterator<Item = V>>(values: I) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }
}

impl Value {
    /// A list of strings.
    pub(crate) fn texts(items: impl IntoIterator<Item = impl ToString>) -> Self {
        items.into_iter().map(|item| item.to_string()).collect()
    }
}

/// Formats the value as inline TOML on one line.
impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write_text(f, text),
            Self::Number(number) => write!(f, "{number}"),
            Self::Boolean(boolean) => write!(f, "{boolean}"),
            Self::List(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("]")
            }
            Self::Table(keys) if keys.is_empty() => f.write_str("{}"),
            Self::Table(keys) => {
                f.write_str("{")?;
                for (index, (key, value)) in keys.0.iter().enumerate() {
                    write!(f, "{} {} = {value}", if index == 0 { "" } else { "," }, Key(key))?;
                }
                f.write_str(" }")
            }
        }
    }
}

/// Writes a TOML string. Text with backslashes becomes a literal string if possible, which keeps regular expressions readable.
fn write_text(f: &mut Formatter<'_>, text: &str) -> fmt::Result {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\') {
        return write!(f, "\"{text}\"");
    }
    if text.contains('\\') && !text.contains(['\'', '\n']) && !text.contains(char::is_control) {
        return write!(f, "'{text}'");
    }
    f.write_str("\"")?;
    for character in text.chars() {
        match character {
            '"' | '\\' => write!(f, "\\{character}")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            control if control.is_control() => write!(f, "\\u{:04X}", u32::from(control))?,
            other => write!(f, "{other}")?,
        }
    }
    f.write_str("\"")
}

/// Formats bytes for `send_hex`.
pub(crate) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// A key, in quotes if it needs them.
struct Key<'a>(&'a str);

impl Display for Key<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if !self.0.is_empty() && self.0.bytes().all(is_bare) { f.pad(self.0) } else { write_text(f, self.0) }
    }
}

/// Keys with values, in the order in which they were set.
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

    /// Sets a key if there is a value.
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
    pub(crate) fn new(header: &'static str, comments: &[String]) -> Self {
        Self { header, comments: comments.to_owned(), keys: Keys::default() }
    }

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
        let width = self.keys.0.iter().map(|(key, _)| key.len()).max().unwrap_or_default();
        for (key, value) in &self.keys.0 {
            match value {
                Value::List(values)
                    if has_several_tables(values)
                        || width + " = ".len() + value.to_string().len() > MAX_WIDTH =>
                {
                    writeln!(f, "{:<width$} = [", Key(key))?;
                    for value in values {
                        writeln!(f, "  {value},")?;
                    }
                    writeln!(f, "]")?;
                }
                _ => writeln!(f, "{:<width$} = {value}", Key(key))?,
            }
        }
        Ok(())
    }
}

fn has_several_tables(values: &[Value]) -> bool {
    values.len() > 1 && values.iter().any(|value| matches!(value, Value::Table(_)))
}

/// A TOML comment, wrapped at `MAX_WIDTH`.
pub(crate) struct Comment<'a>(pub(crate) &'a str);

impl Display for Comment<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("#")?;
        let mut width = 1;
        // Splitting into words also removes line breaks, which would end the comment.
        for word in
            self.0.split(|it: char| it.is_whitespace() || it.is_control()).filter(|word| !word.is_empty())
        {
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
