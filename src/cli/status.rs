//! `lvsd status`.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use jiff::Timestamp;
use terminal_size::{Width, terminal_size};

use super::client::{self, TIMEOUT, within};
use super::watch::{self, REFRESH};
use crate::status::text::{self, Style};
use crate::status::{Health, Status};
use crate::support::format::printable_json;

#[derive(Args)]
pub(super) struct Options {
    /// Print JSON; with `--watch`, one object per line.
    #[arg(long)]
    json: bool,
    /// Refresh every second until interrupted. On a terminal, keys select and explain objects.
    #[arg(long)]
    watch: bool,
}

/// Runs `lvsd status`. The exit status depends on the problems that the daemon reports.
pub(super) fn status(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
    if options.watch && !options.json && is_interactive {
        return watch::watch(socket);
    }
    if !options.watch {
        let status = fetch(socket)?;
        print(&render(&status, options)?)?;
        return Ok(match status.health {
            Health::Ok => ExitCode::SUCCESS,
            Health::Degraded | Health::Critical => ExitCode::from(2),
        });
    }

    loop {
        let text = match fetch(socket) {
            Ok(status) => render(&status, options)?,
            // Keep watching after an error, since the daemon may come back.
            Err(error) if !options.json => format!("{error:#}\n"),
            Err(error) => return Err(error),
        };
        print(&text)?;
        std::thread::sleep(REFRESH);
    }
}

fn fetch(socket: &Path) -> anyhow::Result<Status> {
    client::converse(socket, async |daemon| within(TIMEOUT, daemon.get("/v1/status", &())).await)
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

fn render(status: &Status, options: &Options) -> anyhow::Result<String> {
    if options.json {
        return Ok(printable_json(&serde_json::to_string(status)?) + "\n");
    }
    let out = io::stdout();
    let width = match terminal_size() {
        Some((Width(width), _)) if out.is_terminal() => Some(usize::from(width)),
        _ => None,
    };
    let style = Style { colour: super::colour(&out), width };
    Ok(text::render(status, Timestamp::now(), style))
}
