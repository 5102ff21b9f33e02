//! Selects the events that are worth a notification.

use std::collections::HashSet;
use std::collections::hash_map::{Entry, HashMap};
use std::time::{Duration, Instant};

use super::incident::{WITH_UPALERT, ended_problem};
use crate::support::events::{Event, Events, Kind};
use crate::support::object::Object;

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

impl EventFilter {
    /// Skips all events recorded so far, so that they cause no notifications.
    pub(super) fn skip(&mut self, events: &Events) {
        self.last_id = events.last_id();
    }

    /// Returns the new events, each with whether it deserves a notification. Repeated events do not, nor does the end of a problem whose
    /// start was not seen.
    pub(super) fn select(&mut self, events: &Events, now: Instant) -> Vec<(bool, Event)> {
        self.selected.retain(|_, at| now.saturating_duration_since(*at) < REPETITION_INTERVAL);
        let new = events.since(self.last_id);
        self.last_id = new.last().map_or(self.last_id, |event| event.id);
        new.into_iter().map(|event| (self.is_selected(&event, now), event)).collect()
    }

    fn is_selected(&mut self, Event { kind, object, what, .. }: &Event, now: Instant) -> bool {
        if let Some(problem) = ended_problem(*kind) {
            self.selected.retain(|(kind, other, _), _| (*kind, other) != (problem, object));
            return self.problems.remove(&(problem, object.clone()));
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
