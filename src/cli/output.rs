//! The output of `--json`.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;

use crate::config::{Diagnostic, Place, Severity};
use crate::support::format::printable_json;

// `--json` for a command and all its subcommands. A doc comment would replace the description of that command.
#[derive(Args, Clone, Copy)]
pub(super) struct Format {
    /// Print JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

/// Prints a value as one line of JSON.
pub(super) fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    let json = serde_json::to_string(value)?;
    writeln!(io::stdout(), "{}", printable_json(&json))?;
    Ok(())
}

pub(super) const fn exit_status(is_success: bool) -> ExitCode {
    if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// An error or a warning about a file.
#[derive(Serialize)]
pub(super) struct JsonDiagnostic {
    severity: String,
    line: Option<usize>,
    message: String,
}

impl JsonDiagnostic {
    pub(super) fn new(severity: Severity, line: Option<usize>, message: String) -> Self {
        Self { severity: severity.to_string(), line, message }
    }
}

impl From<&Diagnostic> for JsonDiagnostic {
    fn from(diagnostic: &Diagnostic) -> Self {
        let line = if let Place::Line(line) = diagnostic.place { Some(line) } else { None };
        Self::new(diagnostic.severity, line, diagnostic.to_string())
    }
}

/// Prints the result of validating a file.
pub(super) fn print_validation(
    is_valid: bool,
    summary: Option<&str>,
    diagnostics: &[JsonDiagnostic],
) -> anyhow::Result<ExitCode> {
    print_json(&serde_json::json!({ "valid": is_valid, "summary": summary, "diagnostics": diagnostics }))?;
    Ok(exit_status(is_valid))
}
