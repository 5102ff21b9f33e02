//! `lvsd events`.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use lvsd::api::{EventLevel, EventQuery};
use lvsd::config::parse_duration;
use lvsd::status::text::events::EventRows;
use lvsd::support::events::Event;
use lvsd::support::format::{printable, printable_json};

use super::client::{self, Daemon};
use super::output::{print_message, style};

const PATH: &str = "/v1/events";

#[derive(Args)]
pub(super) struct Options {
    /// Also print new events, until interrupted.
    #[arg(short, long)]
    follow: bool,
    /// Print JSON, one object per line.
    #[arg(long)]
    json: bool,
    /// Also print routine events, and those from before the daemon's last start. Each filter implies this.
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    filters: Option<Filters>,
}

#[derive(Args)]
struct Filters {
    /// Print only the last events that match.
    #[arg(short = 'n', long, value_name = "NUMBER")]
    limit: Option<usize>,
    /// Begin at an age such as 90m, or at a time such as "2026-11-21 02:00", by default in UTC.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    since: Option<Timestamp>,
    /// End at this age or time.
    #[arg(long, value_name = "TIME", conflicts_with = "follow", value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    until: Option<Timestamp>,
    /// Print only the events of this service, realserver, VIP, node or other object.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    object: Option<String>,
    /// Print only events with at least this log level.
    #[arg(long)]
    level: Option<EventLevel>,
    /// Print only faults, recoveries, moves and commands, without single links, late heartbeats, `sync_complete` and `rules_changed`.
    #[arg(long)]
    important: bool,
}

impl Options {
    fn selection(&self) -> anyhow::Result<EventQuery> {
        let Some(filters) = &self.filters else {
            return Ok(EventQuery { all: self.all, ..EventQuery::default() });
        };
        if let Some(since) = filters.since
            && let Some(until) = filters.until
        {
            ensure!(since <= until, "--since is later than --until; exchange the two times");
        }
        Ok(EventQuery {
            all: true,
            limit: filters.limit,
            from: filters.since,
            until: filters.until,
            object: filters.object.clone(),
            level: filters.level,
            important: filters.important,
            ..EventQuery::default()
        })
    }
}

fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    if let Some(age) = parse_duration(text) {
        return Ok(now.checked_sub(age).unwrap_or(Timestamp::MIN));
    }
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let in_utc = text.parse::<DateTime>().and_then(|time| Offset::UTC.to_timestamp(time));
    in_utc.map_err(|_| "write an age such as 90m, 2h or 7d, or a time in UTC such as \"2026-11-21 02:00\"")
}

/// The command filters by itself, so that the filters also work with the daemon of an earlier release.
pub(super) fn events(socket: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let mut selection = options.selection()?;
    let is_terminal = !options.json && style().width.is_some();
    let hides_routine = is_terminal && !selection.all;
    let mut rows = EventRows::new(style());
    client::converse(socket, async |daemon| {
        let mut events = if selection.all || is_terminal {
            of_all_starts(daemon).await?
        } else {
            daemon.get(PATH, &()).await?
        };
        if is_terminal && let Some(note) = note(&selection, &events) {
            print_message(format_args!("-- {note} --"))?;
        }

        let mut next = EventQuery { wait: true, ..EventQuery::default() };
        let mut printed_start = None;
        loop {
            if let Some(last) = events.last()
                && last.earlier_start.is_none()
            {
                next.since = last.id;
            }
            let mut out = io::stdout().lock();
            for event in selection.select(events) {
                if hides_routine && event.is_routine() {
                    continue;
                }
                if is_terminal && printed_start.is_some() && printed_start != event.earlier_start {
                    writeln!(out, "-- lvsd restarted --")?;
                }
                printed_start = event.earlier_start;
                if options.json {
                    writeln!(out, "{}", printable_json(&serde_json::to_string(&event)?))?;
                } else if is_terminal {
                    write!(out, "{}", rows.format(&event))?;
                } else {
                    writeln!(out, "{}", line(&event))?;
                }
            }
            out.flush()?;
            if !options.follow {
                return Ok(ExitCode::SUCCESS);
            }
            selection.limit = None;
            // `--follow` outlasts a pause of the daemon or of this process.
            events = daemon.get_without_timeout(PATH, &next).await?;
        }
    })
}

/// Says why the output may lack what the user looks for. `events` are all that the daemon has.
fn note(selection: &EventQuery, events: &[Event]) -> Option<String> {
    let oldest = events.first()?;
    if !selection.all {
        let hidden = match (events.iter().any(Event::is_routine), oldest.earlier_start.is_some()) {
            (true, true) => "routine events, and those before this start",
            (true, false) => "routine events",
            (false, true) => "the events before this start",
            (false, false) => return None,
        };
        return Some(format!("`lvsd events --all` adds {hidden}"));
    }

    let begin = format!("lvsd keeps only the events since {:.0}; see the log for older ones", oldest.at);
    let count = selection.select(events.to_vec()).len();
    if selection.limit == Some(count) {
        return None;
    }
    if count == 0 {
        return Some(format!("no event matches; {begin}"));
    }
    selection.from.is_none_or(|from| from < oldest.at).then_some(begin)
}

/// Fetches all events that the daemon has, oldest first.
pub(super) async fn of_all_starts(daemon: &Daemon) -> anyhow::Result<Vec<Event>> {
    match daemon.get(PATH, &EventQuery { all: true, ..EventQuery::default() }).await {
        // An earlier release refuses the parameter in plain text.
        Err(error) if error.is::<serde_json::Error>() => daemon.get(PATH, &()).await,
        result => result,
    }
}

/// Formats an event for a pipe. The event is sanitised, since it may contain text from a realserver.
fn line(event: &Event) -> String {
    let Event { at, kind, object, what, cause, .. } = event;
    let what: Vec<_> = what.lines().map(printable).collect();
    let cause = printable(cause);
    format!("{at:.3} {cause:<7} {kind:<16} {}: {}", printable(&object.to_string()), what.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;
    use lvsd::support::events::{Events, Kind};

    use super::*;

    fn selection(options: &str) -> anyhow::Result<EventQuery> {
        let matches =
            crate::cli::command().try_get_matches_from(format!("lvsd events {options}").split(' '))?;
        Options::from_arg_matches(matches.subcommand_matches("events").unwrap())?.selection()
    }

    #[test]
    fn a_note_says_what_may_be_missing() {
        let log = Events::default();
        log.record(Kind::NodeDead, "node lb1", "silent", "cluster");
        let mut events = log.since(0);
        assert_eq!(note(&EventQuery::default(), &events), None);

        events[0].earlier_start = Some(Timestamp::UNIX_EPOCH);
        let note_for = |options| note(&selection(options).unwrap(), &events);
        assert!(note_for("--follow").unwrap().contains("--all"));
        assert!(note_for("--object bl1").unwrap().starts_with("no event matches"));
        assert!(note_for("--since 7d").unwrap().starts_with("lvsd keeps only the events since"));
        assert_eq!(note_for("-n 1"), None);
    }

    #[test]
    fn only_all_and_filters_reach_earlier_starts() {
        assert!(!selection("--follow --json").unwrap().all);
        for options in ["--all", "-n 5", "--important", "--level warn --object web --since 2h --until 1h"] {
            assert!(selection(options).unwrap().all, "{options}");
        }
    }

    #[test]
    fn a_time_is_an_age_or_a_date() {
        let now = "2026-11-21T02:00:00Z".parse().unwrap();
        for text in
            ["2h", "2026-11-21", "2026-11-21 00:00", "2026-11-21T00:00:00.000Z", "2026-11-21T01:00+01:00"]
        {
            assert_eq!(parse_time(text, now).unwrap().to_string(), "2026-11-21T00:00:00Z", "{text}");
        }
        assert_eq!(parse_time("99999999999999999999d", now), Ok(Timestamp::MIN));
        assert!(parse_time("5", now).is_err());
        assert!(selection("--since 1h --until 2h").is_err());
    }

    #[test]
    fn control_characters_from_realservers_are_replaced() {
        let event = Event {
            id: 1,
            at: "2026-11-21T02:00:00Z".parse().unwrap(),
            kind: Kind::RealserverDown,
            former_kind: None,
            subkind: None,
            earlier_start: None,
            is_of_fault: false,
            object: "web/rs1".into(),
            what: "\u{1b}[2J bad\nworse".into(),
            cause: "http".into(),
        };
        let line = line(&event);
        assert_eq!(line, "2026-11-21T02:00:00.000Z http    realserver_down  web/rs1: \u{fffd}[2J bad\nworse");
    }
}
