//! A TOML value without its position and spelling, which can be compared, and printed without its secrets.

use std::fmt;

use healthcheck::{REDACTED, passwords};
use toml::de::{DeArray, DeTable, DeValue};

use crate::text;

/// The keys whose values, or whose entries' values, can be secrets that no name gives away.
const SECRET_KEYS: [&str; 8] =
    ["args", "environment", "headers", "routing_key", "send", "send_hex", "smtp", "webhook"];

#[derive(PartialEq, Eq, Hash)]
pub(super) enum Value {
    Text(String),
    Secret(String),
    /// A number, a boolean or a time.
    Literal(String),
    List(Vec<Self>),
    /// The entries are sorted by their keys.
    Table(Vec<(String, Self)>),
}

impl Value {
    /// Parses the content of a valid configuration file.
    pub(super) fn parse(bytes: &[u8]) -> Self {
        let text = text::decode(bytes);
        let (file, _errors) = DeTable::parse_recoverable(&text);
        Self::new("", &DeValue::Table(file.into_inner()), false)
    }

    fn new(key: &str, value: &DeValue<'_>, is_secret: bool) -> Self {
        let is_secret = is_secret || SECRET_KEYS.contains(&key) || has_password(key, value);
        match value {
            DeValue::String(text) if is_secret => Self::Secret(text.to_string()),
            DeValue::String(text) => Self::Text(text.to_string()),
            DeValue::Integer(number) => Self::Literal(number.to_string()),
            DeValue::Float(number) => Self::Literal(number.to_string()),
            DeValue::Boolean(flag) => Self::Literal(flag.to_string()),
            DeValue::Datetime(time) => Self::Literal(time.to_string()),
            DeValue::Array(list) => Self::list(key, list, is_secret),
            DeValue::Table(table) => Self::table(key, table),
        }
    }

    fn list(key: &str, list: &DeArray<'_>, is_secret: bool) -> Self {
        let mut items = Vec::with_capacity(list.len());
        for (position, element) in list.iter().enumerate() {
            let item = match Self::new("", element.get_ref(), is_secret) {
                // The arguments of a program can contain secrets.
                Self::Text(argument) if key == "command" && position > 0 => Self::Secret(argument),
                // Both ways to write a realserver must compare equal.
                address @ Self::Text(_) if key == "realservers" => {
                    Self::Table(vec![("address".to_owned(), address)])
                }
                item => item,
            };
            items.push(item);
        }
        Self::List(items)
    }

    fn table(key: &str, table: &DeTable<'_>) -> Self {
        // Any other table in the place of a secret only names the secret's file.
        let has_secrets = matches!(key, "environment" | "headers");
        let mut entries = Vec::with_capacity(table.len());
        for (name, value) in table {
            let value = Self::new(name.get_ref(), value.get_ref(), has_secrets);
            entries.push((name.get_ref().escape_debug().to_string(), value));
        }
        entries.sort_by(|(name, _), (other_name, _)| name.cmp(other_name));
        Self::Table(entries)
    }

    fn entries(&self) -> &[(String, Self)] {
        if let Self::Table(entries) = self { entries } else { &[] }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.entries().iter().map(|(key, _)| key.as_str())
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let position = self.entries().binary_search_by_key(&key, |(key, _)| key).ok()?;
        self.entries().get(position).map(|(_, value)| value)
    }

    pub(super) fn as_tables(&self) -> Option<&[Self]> {
        match self {
            Self::List(items) if items.iter().all(|item| matches!(item, Self::Table(_))) => Some(items),
            _ => None,
        }
    }

    /// What identifies this table in the list with the key `list`. Monitors and alerts have only their positions.
    pub(super) fn name(&self, list: &str) -> Option<String> {
        let text = |key| match self.get(key)? {
            Self::Text(text) | Self::Literal(text) => Some(text.escape_debug().to_string()),
            _ => None,
        };
        match list {
            "nodes" | "pool" | "service" | "vip" => text("name"),
            "realservers" => text("name").or_else(|| {
                let port = text("port").map(|port| format!(" port {port}"));
                let source = text("address").or_else(|| text("file"))?;
                Some(source + &port.unwrap_or_default())
            }),
            _ => None,
        }
    }
}

/// Whether the `path` of a request has a password, or a `command` in one string may have arguments.
fn has_password(key: &str, value: &DeValue<'_>) -> bool {
    match (key, value.as_str()) {
        ("path", Some(path)) => passwords::in_arguments(&[path.to_owned()]).next().is_some(),
        ("command", Some(command)) => command.contains(char::is_whitespace),
        _ => false,
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Secret(_) => f.write_str(REDACTED),
            Self::Literal(text) => f.write_str(text),
            Self::List(items) => {
                write!(f, "[{}]", items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
            Self::Table(entries) => {
                let entries: Vec<_> = entries.iter().map(|(key, value)| format!("{key} = {value}")).collect();
                write!(f, "{{ {} }}", entries.join(", "))
            }
        }
    }
}
