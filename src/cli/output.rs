//! The output of `--json`.

use std::io::{self, Write};

use serde::Serialize;

use crate::support::format::printable_json;

/// Prints a value as one line of JSON.
pub(super) fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    Ok(writeln!(io::stdout(), "{}", printable_json(&serde_json::to_string(value)?))?)
}
