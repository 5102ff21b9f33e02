//! `lvsd status`.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use jiff::Timestamp;
use lvsd::status::text::{self, Style, overview};
use lvsd::status::{Health, Status};
use lvsd::support::format::printable_json;

use super::client::fetch_status;
use super::explain;
use super::output::{self, Format, print_text};
use super::watch::{self, REFRESH};

#[derive(Args)]
pub(super) struct Options {
    /// Explain only the service, realserver, VIP or node with this name or address. The arguments of `lvsd explain` work, too.
    #[arg(conflicts_with = "watch")]
    name: Vec<String>,
    #[command(flatten)]
    layout: Layout,
    /// Print JSON; with `--watch`, one object per line.
    #[arg(long)]
    json: bool,
    /// Refresh every second until interrupted. On a terminal, keys select and explain objects.
    #[arg(long)]
    watch: bool,
}

#[derive(Args)]
struct Layout {
    /// Print every problem and realserver with all details, as in a pipe.
    #[arg(short, long, conflicts_with_all = ["short", "json", "watch"])]
    all: bool,
    /// Print causes and short rows, as on a terminal.
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    short: bool,
}

impl Layout {
    /// The style of the short layout, or `None` for the full one.
    fn short_style(&self) -> Option<Style> {
        let is_short = self.short || (!self.all && io::stdout().is_terminal());
        is_short.then(|| Style { width: Some(output::screen_width()), ..output::style() })
    }
}

/// Runs `lvsd status`. The exit status depends on the problems that the daemon reports.
pub(super) fn status(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    if !options.name.is_empty() {
        let style = options.layout.short_style().unwrap_or_else(|| Style { width: None, ..output::style() });
        return explain::by_name(socket, &options.name, Format { json: options.json }, style)
            .map(exit_status);
    }
    let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
    if options.watch && !options.json && is_interactive {
        return watch::watch(socket);
    }
    if !options.watch {
        let status = fetch_status(socket)?;
        print_text(&render(&status, options)?)?;
        return Ok(exit_status(status.health));
    }

    loop {
        let text = match fetch_status(socket) {
            Ok(status) => render(&status, options)?,
            // Keep watching after an error, since the daemon may come back.
            Err(error) if !options.json => format!("{error:#}\n"),
            Err(error) => return Err(error),
        };
        print_text(&text)?;
        std::thread::sleep(REFRESH);
    }
}

fn exit_status(health: Health) -> ExitCode {
    match health {
        Health::Ok => ExitCode::SUCCESS,
        Health::Degraded | Health::Critical => ExitCode::from(2),
    }
}

fn render(status: &Status, options: &Options) -> anyhow::Result<String> {
    if options.json {
        return Ok(printable_json(&serde_json::to_string(status)?) + "\n");
    }
    let now = Timestamp::now();
    Ok(match options.layout.short_style() {
        Some(style) => overview::render(status, now, style, output::screen_height()),
        None => text::render(status, now, output::style()),
    })
}
