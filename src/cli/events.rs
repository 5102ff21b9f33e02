//! `lvsd events`.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::Args;

use super::client;
use crate::api::EventQuery;
use crate::support::events::Event;
use crate::support::format::{printable, printable_json};

#[derive(Args)]
pub(super) struct Options {
    /// Also print new events, until interrupted.
    #[arg(long)]
    follow: bool,
    /// Print JSON, one object per line.
    #[arg(long)]
    json: bool,
}

pub(super) fn events(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    client::converse(socket, async |daemon| {
        let mut since = 0;
        let mut wait = false;
        loop {
            let query = EventQuery { since, wait };
            let events: Vec<Event> = if wait {
                // `--follow` outlasts a pause of the daemon or of this process.
                daemon.get_without_timeout("/v1/events", &query).await?
            } else {
                daemon.get("/v1/events", &query).await?
            };
            let mut out = io::stdout().lock();
            for event in &events {
                since = event.id;
                if options.json {
                    writeln!(out, "{}", printable_json(&serde_json::to_string(event)?))?;
                } else {
                    writeln!(out, "{}", line(event))?;
                }
            }
            out.flush()?;
            if !options.follow {
                return Ok(ExitCode::SUCCESS);
            }
            wait = true;
        }
    })
}

/// Formats an event for the terminal. The event is sanitised, since it may contain text from a realserver.
fn line(event: &Event) -> String {
    let Event { at, kind, object, what, cause, .. } = event;
    let what: Vec<_> = what.lines().map(printable).collect();
    format!("{at:.3} {cause:<7} {kind:<16} {}: {}", printable(&object.to_string()), what.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::events::Kind;

    #[test]
    fn control_characters_from_realservers_are_replaced() {
        let event = Event {
            id: 1,
            at: "2026-11-21T02:00:00Z".parse().unwrap(),
            kind: Kind::RealserverDown,
            former_kind: None,
            subkind: None,
            object: "web/rs1".into(),
            what: "\u{1b}[2J bad\nworse".into(),
            cause: "http".into(),
        };
        let line = line(&event);
        assert_eq!(line, "2026-11-21T02:00:00.000Z http    realserver_down  web/rs1: \u{fffd}[2J bad\nworse");
    }
}
