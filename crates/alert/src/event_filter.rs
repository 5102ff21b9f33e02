//! Selects the events that are worth a notification.

use std::collections::HashSet;
use std::collections::hash_map::{Entry, HashMap};
use std::time::{Duration, Instant};

use support::events::{Event, Events, Kind};
use support::object::Object;

use super::incident::{WITH_UPALERT, ended_problem};

/// Kinds of events that can occur again and again for the same reason.
const REPETITIVE: [Kind; 7] = [
    Kind::Refused,
    Kind::DriftRepaired,
    Kind::KernelError,
    Kind::VipConflict,
    Kind::ClusterError,
    Kind::SyncFailed,
    Kind::LookupFailed,
];

/// The minimum time between two notifications of a [`REPETITIVE`] event with the same object and text.
const REPETITION_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct EventFilter {
    /// The ID of the last event read from the event log.
    last_id: u64,
    /// The problems whose end event is still to come, by event kind and affected object.
    problems: HashSet<(Kind, Object)>,
    /// When each [`REPETITIVE`] event was last selected for a notification, by kind, object and text.
    selected: HashMap<(Kind, Object, String), Instant>,
}

pub(super) struct NewEvent {
    pub(super) event: Event,
    /// Whether the event deserves a notification. Repeated events do not, nor does the end of a problem whose start was not seen.
    pub(super) is_news: bool,
}

impl EventFilter {
    /// Skips all events recorded so far, so that they cause no notifications.
    pub(super) fn skip(&mut self, events: &Events) {
        self.last_id = events.last_id();
    }

    /// Returns the events since the last call.
    pub(super) fn select(&mut self, events: &Events, now: Instant) -> Vec<NewEvent> {
        self.selected.retain(|_, at| now.saturating_duration_since(*at) < REPETITION_INTERVAL);
        let mut new_events = Vec::new();
        for event in events.since(self.last_id) {
            self.last_id = event.id;
            let is_news = self.note_event(&event, now);
            new_events.push(NewEvent { event, is_news });
        }
        new_events
    }

    /// Records the start or the end of a problem, and the time of a repetitive event. Returns whether the event deserves a notification.
    fn note_event(&mut self, Event { kind, object, what, .. }: &Event, now: Instant) -> bool {
        if let Some(problem) = ended_problem(*kind) {
            // The next start of this problem is no repetition.
            self.selected
                .retain(|(other_kind, other_object, _), _| *other_kind != problem || other_object != object);
            let was_start_seen = self.problems.remove(&(problem, object.clone()));
            return was_start_seen;
        }
        if WITH_UPALERT.contains(kind) {
            self.problems.insert((*kind, object.clone()));
        }
        if !REPETITIVE.contains(kind) {
            return true;
        }
        match self.selected.entry((*kind, object.clone(), what.clone())) {
            Entry::Occupied(_) => false,
            Entry::Vacant(entry) => {
                entry.insert(now);
                true
            }
        }
    }
}
