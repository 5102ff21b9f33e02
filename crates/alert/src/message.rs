//! What an alert says.

use std::collections::BTreeMap;

use config::{Alert, Name, Occasion};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use support::events::{Event, Subkind};
use support::format::printable;

use super::outage::{Failure, FailureText, History, Moment, OutageTracker, ServiceSample};

/// The maximum number of notifications that one alert sends at once. Further ones are merged into a digest.
pub(super) const MAX_MESSAGES: usize = 10;
/// The number of services or objects that a digest of notifications names in its summary.
const MAX_NAMED: usize = 10;
/// The maximum length of a notification's subject line, in characters.
const MAX_SUBJECT: usize = 200;

/// The mon hostgroup given to notifications that are not about one service.
pub(super) const GROUP: &str = "lvsd";

/// The director that a notification comes from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin<'a> {
    pub(super) node: &'a str,
    pub(super) cluster: Option<&'a str>,
}

/// An [`Origin`] that can be saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct OwnedOrigin {
    pub(super) node: String,
    pub(super) cluster: Option<String>,
}

impl OwnedOrigin {
    pub(super) fn borrowed(&self) -> Origin<'_> {
        Origin { node: &self.node, cluster: self.cluster.as_deref() }
    }
}

/// A notification about one service or event, or a digest of many. Directors pass it to each other as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) occasion: Occasion,
    /// What the notification is about: a service's name or an event's object. In a digest, the number of services or events.
    pub(super) service: String,
    /// The mon hostgroup of the service, or [`GROUP`] if the notification is not about one service.
    pub(super) group: String,
    /// How many services the notification covers; 0 for an event. In a digest, the number of services or events.
    pub(super) services: usize,
    /// The names of the service's realservers. Empty if the notification is a digest or about an event.
    pub(super) realservers: Vec<String>,
    /// The realservers that fail now; empty in a digest of several notifications.
    pub(super) failing: Vec<Failing>,
    /// The description of the failure. A recovery message describes the last failure.
    pub(super) text: FailureText,
    pub(super) at: Timestamp,
    pub(super) history: History,
    /// Whether the notification is a periodic resend that only keeps an incident open.
    #[serde(default)]
    pub(super) is_repetition: bool,
    /// Whether the message ends a problem. Its event kind may not show this: `vip_fault` is the kind of both a fault and its end.
    #[serde(default)]
    pub(super) ends_problem: bool,
    /// Whether the message is about one of the lasting faults, whose end this director always notices.
    #[serde(skip)]
    pub(super) is_of_fault: bool,
    /// The names with which the incident was opened, if the director or its cluster has another name now.
    #[serde(skip)]
    pub(super) former_origin: Option<OwnedOrigin>,
}

/// A failing realserver, as listed in a webhook's payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failing {
    pub(super) name: String,
    code: String,
    detail: String,
}

impl Message {
    pub(super) fn outage(
        occasion: Occasion,
        sample: &ServiceSample,
        tracker: &OutageTracker,
        now: &Moment,
    ) -> Self {
        let outage = if occasion == Occasion::Startup { None } else { tracker.outage.as_ref() };
        let current = outage.filter(|outage| outage.end.is_none());
        let failing = |(name, Failure { code, detail }): (&Name, &Failure)| Failing {
            name: name.to_string(),
            code: code.name().to_owned(),
            detail: detail.clone(),
        };
        Self {
            occasion,
            service: sample.service.to_string(),
            group: sample.group.to_string(),
            services: 1,
            realservers: sample.realservers.iter().map(Name::to_string).collect(),
            failing: current.iter().flat_map(|outage| &outage.failing).map(failing).collect(),
            text: outage.map_or_default(|outage| outage.text.clone()),
            at: now.timestamp(),
            history: tracker.history,
            is_repetition: false,
            ends_problem: false,
            is_of_fault: false,
            former_origin: None,
        }
    }

    pub(super) fn event(event: &Event) -> Self {
        // The error text for an invalid file begins with the file's path, which the notification already names.
        let what = event.what.strip_prefix(&format!("{}:", event.object)).unwrap_or(&event.what);
        let (summary, detail) = what.split_once('\n').unwrap_or((what, ""));
        let text = FailureText { summary: summary.to_owned(), detail: detail.to_owned() };
        let message =
            Self::without_service(Occasion::Event(event.kind), event.object.to_string(), text, event.at);
        Self {
            ends_problem: event.subkind == Some(Subkind::FaultEnded),
            is_of_fault: event.is_of_fault,
            ..message
        }
    }

    pub(super) fn test(at: Timestamp) -> Self {
        let summary = "an operator has run lvsd alert test; nothing has failed".to_owned();
        Self::without_service(
            Occasion::Test,
            "test".to_owned(),
            FailureText { detail: String::new(), summary },
            at,
        )
    }

    fn without_service(occasion: Occasion, object: String, text: FailureText, at: Timestamp) -> Self {
        Self {
            occasion,
            service: object,
            group: GROUP.to_owned(),
            services: 0,
            realservers: Vec::new(),
            failing: Vec::new(),
            text,
            at,
            history: History::default(),
            is_repetition: false,
            ends_problem: false,
            is_of_fault: false,
            former_origin: None,
        }
    }

    /// The notification's subject line, which says what has happened.
    pub(super) fn subject(&self) -> String {
        let Self { occasion, service, text, .. } = self;
        let summary = &text.summary;
        let subject = match occasion {
            _ if self.services > 1 => summary.clone(),
            Occasion::Down => format!("{service}: realservers fail: {summary}"),
            Occasion::Up => format!("{service}: all realservers work again; failed before: {summary}"),
            Occasion::ServiceDown => format!("{service}: no working realserver serves"),
            Occasion::ServiceUp => format!("{service}: a working realserver serves again"),
            Occasion::Startup => format!("{service}: lvsd has started to check it"),
            Occasion::Event(_) | Occasion::Test => format!("{service}: {summary}"),
        };
        let printable = |character: char| if character.is_control() { ' ' } else { character };
        subject.chars().take(MAX_SUBJECT).map(printable).collect()
    }

    /// Replaces the control characters in a notification's texts, except for the line breaks of the detail.
    pub(super) fn make_printable(&mut self) {
        self.text.detail = printable(&self.text.detail);
        let failures = self.failing.iter_mut().flat_map(|failure| [&mut failure.code, &mut failure.detail]);
        for line in failures.chain([&mut self.text.summary]) {
            *line = printable(line).replace('\n', " ");
        }
    }
}

/// Replaces all notifications beyond [`MAX_MESSAGES`] by a digest. Outages come first. Incidents have no digest, since each has its own
/// end.
pub(super) fn limit(alert: &Alert, mut messages: Vec<Message>) -> Vec<Message> {
    if messages.len() > MAX_MESSAGES && !alert.action.has_incidents() {
        messages.sort_by_key(|message| message.occasion);
        let rest = messages.split_off(MAX_MESSAGES - 1);
        messages.extend(digest(&rest));
    }
    messages
}

/// How many messages there are for each occasion: `3 down, 1 up`.
fn count_occasions(messages: &[Message]) -> String {
    let mut counts: BTreeMap<Occasion, usize> = BTreeMap::new();
    for message in messages {
        *counts.entry(message.occasion).or_default() += 1;
    }
    let parts: Vec<String> =
        counts.iter().map(|(occasion, count)| format!("{count} {}", occasion.name())).collect();
    parts.join(", ")
}

fn digest(messages: &[Message]) -> Option<Message> {
    let first = messages.first()?;
    let count = messages.len();
    let occasions = count_occasions(messages);
    let mut names: Vec<&str> =
        messages.iter().take(MAX_NAMED).map(|message| message.service.as_str()).collect();
    if count > MAX_NAMED {
        names.push("...");
    }

    let (object, summary) = if matches!(first.occasion, Occasion::Event(_)) {
        let summary = format!("{count} more events ({occasions}): {}", names.join(", "));
        (format!("{count} events"), summary)
    } else {
        let failing: usize = messages.iter().map(|message| message.failing.len()).sum();
        let summary = format!(
            "{count} more services ({occasions}) with {failing} failing realservers: {}",
            names.join(" ")
        );
        (format!("{count} services"), summary)
    };

    let line = |Message { occasion, group, service, text, .. }: &Message| {
        format!("{} {group}/{service}: {}\n", occasion.name(), text.summary)
    };
    let text = FailureText { summary, detail: messages.iter().map(line).collect() };
    let message = Message::without_service(first.occasion, object, text, first.at);
    Some(Message { services: count, ..message })
}
