//! Selects events, for `/v1/events` and `lvsd events`.

use std::net::SocketAddr;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::Level;

use crate::status::explain::Subject;
use crate::support::events::{Event, Events};
use crate::support::object::Object;

// A client sends no unused parameter that the daemon of an earlier release would refuse.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct EventQuery {
    /// Only events after this id of the running daemon.
    pub since: u64,
    /// Wait for an event if there is none.
    pub wait: bool,
    /// Also events from before the start of the daemon. They precede the id 1.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// Only so many events: the last that match.
    pub limit: Option<usize>,
    /// Only events at or after this time.
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub from: Option<Timestamp>,
    /// Only events at or before this time.
    #[schemars(with = "Option<support::schema::DateTime>")]
    pub until: Option<Timestamp>,
    /// Only events with this object, or with this name in their object.
    pub object: Option<String>,
    /// Only events with at least this log level.
    pub level: Option<EventLevel>,
    /// Only faults, recoveries, moves and commands, without single links, late heartbeats, `sync_complete` and `rules_changed`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub important: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum EventLevel {
    Info,
    Warn,
    Error,
}

impl EventLevel {
    fn includes(self, level: Level) -> bool {
        match self {
            Self::Info => true,
            Self::Warn => level == Level::WARN || level == Level::ERROR,
            Self::Error => level == Level::ERROR,
        }
    }
}

impl EventQuery {
    pub(super) fn answer(&self, log: &Events) -> Vec<Event> {
        if !self.all {
            return self.select(log.since(self.since));
        }
        let mut events = log.latest_of_all_starts();
        events.reverse();
        self.select(events)
    }

    /// Waits until events after the id `seen` match, and returns them.
    pub(super) async fn next_answer(&self, log: &Events, mut seen: u64) -> Vec<Event> {
        loop {
            log.wait_after(seen).await;
            let new = log.since(seen);
            seen = new.last().map_or(seen, |event| event.id);
            let selected = self.select(new);
            if !selected.is_empty() {
                return selected;
            }
        }
    }

    /// Filters a list that has its oldest event first.
    #[must_use]
    pub fn select(&self, mut events: Vec<Event>) -> Vec<Event> {
        events.retain(|event| self.matches(event));
        let excess = self.limit.map_or(0, |limit| events.len().saturating_sub(limit));
        events.split_off(excess)
    }

    fn matches(&self, event: &Event) -> bool {
        let is_in_range =
            if event.earlier_start.is_some() { self.all && self.since == 0 } else { event.id > self.since };
        is_in_range
            && self.from.is_none_or(|from| event.at >= from)
            // `lvsd events` prints milliseconds, and a printed time must select its event.
            && self.until.is_none_or(|until| event.at.as_millisecond() <= until.as_millisecond())
            && self.level.is_none_or(|level| level.includes(event.kind.level()))
            && (!self.important || event.is_important())
            && self.object.as_ref().is_none_or(|name| has_name(&event.object, name))
    }
}

fn has_name(object: &Object, name: &str) -> bool {
    if Subject::of(&Object::from(name)).is_some_and(|subject| subject.includes(object)) {
        return true;
    }
    let is_name = |word: &str| {
        word == name || word.parse::<SocketAddr>().is_ok_and(|address| name.parse() == Ok(address.ip()))
    };
    let text = object.to_string();
    text == name || text.split([' ', '/', '(', ')']).any(is_name)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::support::events::Kind;

    fn texts(events: Vec<Event>) -> String {
        events.into_iter().map(|event| event.what).collect()
    }

    #[test]
    fn each_parameter_selects_its_events() {
        let log = Events::default();
        log.record(Kind::NodeDead, "node lb1", "a", "cluster");
        log.record(Kind::RealserverDown, "http/web1", "b", "http");
        log.record(Kind::RealserverUp, "http/web10", "c", "http");
        log.record(Kind::KernelError, "http (tcp 192.0.2.1:80)", "d", "retry");
        log.record(Kind::LinkUp, "link 1 to lb1", "e", "cluster");
        let mut events = log.since(0);
        for (second, event) in (1..).zip(&mut events) {
            event.at = Timestamp::new(second, 500).unwrap();
        }
        events[0].earlier_start = Some(Timestamp::UNIX_EPOCH);
        events[0].id = 99;

        let table = [
            ("", "bcde"),
            ("all=true", "abcde"),
            ("all=true&since=3", "de"),
            ("limit=0", ""),
            ("limit=2&object=http", "cd"),
            ("from=1970-01-01T00:00:03Z&until=1970-01-01T00:00:04Z", "cd"),
            ("object=web1", "b"),
            ("object=http/web1", "b"),
            ("object=service+http", "bcd"),
            ("object=192.0.2.1", "d"),
            ("object=lb1&all=true", "ae"),
            ("level=warn", "bd"),
            ("level=error", "d"),
            ("important=true", "bcd"),
        ];
        for (text, expected) in table {
            let query: EventQuery = serde_urlencoded::from_str(text).unwrap();
            assert_eq!(texts(query.select(events.clone())), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn only_a_matching_event_ends_the_wait() {
        let log = Events::default();
        let query = EventQuery { level: Some(EventLevel::Warn), ..EventQuery::default() };
        let mut answer = Box::pin(query.next_answer(&log, 0));
        log.record(Kind::NodeUp, "node lb1", "a", "cluster");
        assert_eq!(answer.as_mut().now_or_never(), None);
        log.record(Kind::NodeDead, "node lb1", "b", "cluster");
        assert_eq!(texts(answer.await), "b");
    }

    #[test]
    fn a_plain_query_has_only_the_parameters_of_earlier_releases() {
        assert_eq!(serde_urlencoded::to_string(EventQuery::default()).unwrap(), "since=0&wait=false");
    }
}
