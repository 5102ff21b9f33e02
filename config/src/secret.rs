//! Secrets, each written as a string or as `{ file = "PATH" }`. No problem quotes the value, which may come from another file.

use healthcheck::Secret;
use reqwest::header::HeaderName;
use toml::de::DeValue;

use crate::files::Directory;
use crate::report::{Reported, quoted};
use crate::section::{Section, collect_all, read};
use crate::value::{self, Fault};

const FILE_HELP: &str = "name a file that holds the value and that only its owner may read; a relative path begins where this file is";

/// Returns the reader of a secret. The faults of `parse` must not quote its text.
pub(crate) fn secret<T>(
    directory: Directory<'_>,
    help: &'static str,
    parse: impl Fn(&str) -> Result<T, Fault>,
) -> impl Fn(&DeValue<'_>) -> Result<Secret<T>, Fault> {
    move |value| match value {
        DeValue::Table(table) => match table.get("file").filter(|_| table.len() == 1) {
            Some(path) => file(directory, path.get_ref(), &parse),
            None => Err(Fault::new(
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
    Ok(Secret::from_file(parse(&directory.secret(path, FILE_HELP)?)?, directory.path(path)))
}

/// Reads the table `headers`. `check_name` refuses the headers that lvsd writes itself.
pub(crate) fn headers(
    section: &Section<'_>,
    directory: Directory<'_>,
    help: &'static str,
    check_name: impl Fn(&HeaderName) -> Result<(), Fault>,
) -> Result<Vec<(String, Secret)>, Reported> {
    collect_all(section.entries("headers", help)?.map(|(name, value)| {
        let name: &str = name.get_ref();
        let header = |value| {
            check_name(&header_name(name)?)?;
            Ok((name.to_owned(), secret(directory, help, header_value)(value)?))
        };
        Ok(read(section.problems, value, header)?.value)
    }))
}

fn header_name(text: &str) -> Result<HeaderName, Fault> {
    let help = "a header's name has letters, digits and hyphens";
    text.parse().map_err(|_| Fault::new(format!("{} is not the name of a header", quoted(text)), help))
}

fn header_value(text: &str) -> Result<String, Fault> {
    if text.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        Ok(text.to_owned())
    } else {
        Err(Fault::new("this is not the value of a header", "use printable ASCII without line breaks"))
    }
}
