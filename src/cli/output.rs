//! Standard output: the size of its terminal, and `--json`.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use clap::Args;
use lvsd::config::{Diagnostic, Place, Severity};
use lvsd::status::text::Style;
use lvsd::support::format::printable_json;
use serde::Serialize;
use terminal_size::{Height, Width, terminal_size_of};

/// For terminals that do not report their size, such as serial consoles.
const DEFAULT_WIDTH: usize = 80;

// `--json` for a command and all its subcommands. A doc comment would replace the description of that command.
#[derive(Args, Clone, Copy)]
pub(super) struct Format {
    /// Print JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

/// Text in a pipe has no colours, and does not wrap.
pub(super) fn style() -> Style {
    let out = io::stdout();
    Style { colour: super::colour(&out), width: out.is_terminal().then(screen_width) }
}

pub(super) fn screen_width() -> usize {
    if let Some((Width(width), _)) = terminal_size_of(io::stdout()) {
        return width.into();
    }
    // watch(1) reads from a pipe, and sets this variable.
    let columns = std::env::var("COLUMNS").ok().and_then(|text| text.parse::<usize>().ok());
    columns.filter(|columns| *columns > 0).unwrap_or(DEFAULT_WIDTH)
}

pub(super) fn screen_height() -> Option<usize> {
    terminal_size_of(io::stdout()).map(|(_, Height(height))| height.into())
}

pub(super) fn print_text(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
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
