//! Standard output and standard error: text that fits their terminal, and `--json`.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use clap::Args;
use lvsd::config::{Diagnostic, Place, Severity};
use lvsd::status::text::{Style, wrap};
use lvsd::support::format::printable_json;
use lvsd::support::log;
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

/// The style of standard output.
pub(super) fn style() -> Style {
    style_of(&io::stdout())
}

/// Text in a pipe has no colours, and does not wrap.
pub(super) fn style_of(stream: &(impl IsTerminal + AsFd)) -> Style {
    Style { colour: super::colour(stream), width: stream.is_terminal().then(|| width_of(stream)) }
}

pub(super) fn screen_width() -> usize {
    width_of(&io::stdout())
}

fn width_of(stream: &impl AsFd) -> usize {
    if let Some((Width(width), _)) = terminal_size_of(stream) {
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

/// Prints a result, and ends its last line. A line that is indented by two spaces is a command to be copied, and does not wrap.
pub(super) fn print_message(message: impl Display) -> io::Result<()> {
    print_text(&fitted(&format!("{message}\n"), style(), is_command))
}

/// Like [`print_message`], for a step of a command that a closed pipe or terminal must not stop halfway.
pub(super) fn print_progress(message: impl Display) {
    let _ = print_message(message);
}

/// Prints lines without commands, such as the differences between two files.
pub(super) fn print_listing(text: &str) -> io::Result<()> {
    print_text(&fitted(text, style(), |_| false))
}

/// Like [`print_message`], on standard error. A closed stream does not change the result of a command.
pub(super) fn print_remark(remark: impl Display) {
    let text = fitted(&format!("{remark}\n"), style_of(&io::stderr()), is_command);
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Prints the error with which the program ends.
pub(super) fn print_error(error: &anyhow::Error) {
    if io::stderr().is_terminal() {
        log::flush();
        print_remark(format_args!("lvsd: {error:#}"));
    } else {
        log::print_error(&format!("{error:#}"));
    }
}

fn is_command(line: &str) -> bool {
    line.strip_prefix("  ").is_some_and(|rest| !rest.starts_with(' '))
}

/// Wraps the lines of a text for a terminal. They are never narrower than [`DEFAULT_WIDTH`], since wrapping the excerpt of a file would
/// displace its carets.
fn fitted(text: &str, style: Style, stays_whole: fn(&str) -> bool) -> String {
    let Some(width) = style.width else { return text.to_owned() };
    let fit = |line| {
        if stays_whole(line) { line.to_owned() } else { wrap(line, width.max(DEFAULT_WIDTH)).join("\n") }
    };
    text.split('\n').map(fit).collect::<Vec<_>>().join("\n")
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
