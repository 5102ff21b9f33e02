//! Secrets, each written as a string or as `{ file = "PATH" }`. Error messages never quote the value, which may come from another file.

use healthcheck::Secret;
use reqwest::header::HeaderName;
use toml::de::DeValue;

use super::section::Section;
use super::value;
use crate::files::directory::Directory;
use crate::report::{Fault, Reported, quoted};

const FILE_HELP: &str = "name a file that holds the value and that only its owner may read; a relative path starts in the \
                         directory of this file";

/// Stand-ins for unread secret files, one valid value for each kind of secret. They let a witness validate the remaining keys of monitors
/// and alerts, which it never runs.
const PLACEHOLDERS: [&str; 3] = ["00", "https://localhost", "smtps://user@localhost"];

/// What a configuration is read for. This decides which files with secrets must exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// General use, for which all secret files must exist.
    #[default]
    Any,
    /// The daemon of this node. A witness neither checks nor alerts, and needs only the password of the status page: no other
    /// secrets, and no programs, users or CA files.
    Node(String),
    /// A command that looks at VIPs and services, perhaps on a realserver. Needs no secrets.
    Description,
}

/// Returns the reader of a secret. The errors of `parse` must not quote the secret.
pub(crate) fn secret<T>(
    directory: Directory<'_>,
    help: &'static str,
    parse: impl Fn(&str) -> Result<T, Fault>,
) -> impl Fn(&DeValue<'_>) -> Result<Secret<T>, Fault> {
    move |value| match value {
        DeValue::Table(table) => match table.get("file") {
            Some(path) if table.len() == 1 => file(directory, path.get_ref(), &parse),
            _ => Err(Fault::new(
                "this table must have only the key `file`",
                "write { file = \"PATH\" }, or a string",
            )),
        },
        _ => parse(value::text(value, help)?).map(Secret::new),
    }
}

/// Reads the secret in the file at `path`.
pub(crate) fn file<T>(
    directory: Directory<'_>,
    path: &DeValue<'_>,
    parse: impl Fn(&str) -> Result<T, Fault>,
) -> Result<Secret<T>, Fault> {
    let path = value::text(path, FILE_HELP)?;
    let placeholder =
        if directory.has_secrets { None } else { PLACEHOLDERS.iter().find_map(|text| parse(text).ok()) };
    let value = match placeholder {
        Some(placeholder) => placeholder,
        None => parse(&directory.secret(path, FILE_HELP)?)?,
    };
    Ok(Secret::from_file(value, directory.path(path)))
}

/// Reads the table `headers`. `check_name` refuses the headers that lvsd writes itself.
pub(crate) fn headers(
    section: &Section<'_>,
    help: &'static str,
    check_name: impl Fn(&HeaderName) -> Result<(), Fault>,
) -> Result<Vec<(String, Secret)>, Reported> {
    section.pairs("headers", help, |name, value| {
        check_name(&header_name(name)?)?;
        secret(section.directory, help, header_value)(value)
    })
}

fn header_name(text: &str) -> Result<HeaderName, Fault> {
    let help = "a header's name has letters, digits and hyphens";
    text.parse().map_err(|_| Fault::new(format!("{} is not a valid header name", quoted(text)), help))
}

fn header_value(text: &str) -> Result<String, Fault> {
    if text.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        Ok(text.to_owned())
    } else {
        Err(Fault::new("this is not a valid header value", "use printable ASCII without line breaks"))
    }
}
