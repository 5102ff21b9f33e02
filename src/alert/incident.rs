//! Relates the start and the end of a problem, for receivers that keep incidents.

use super::message::Message;
use crate::config::{Alert, Occasion};
use crate::support::events::Kind;
use crate::support::object::Object;

/// The pairs of alert triggers that start and end a problem, and whether lvsd always notices the end.
const PAIRS: [(Occasion, Occasion, bool); 13] = [
    (Occasion::Down, Occasion::Up, true),
    (Occasion::ServiceDown, Occasion::ServiceUp, true),
    events(Kind::NodeDead, Kind::NodeUp, true),
    events(Kind::NodeStandby, Kind::NodeOnline, false),
    events(Kind::QuorumLost, Kind::QuorumGained, true),
    events(Kind::LinkDown, Kind::LinkUp, true),
    events(Kind::KernelError, Kind::KernelRecovered, true),
    events(Kind::RulesError, Kind::RulesChanged, true),
    events(Kind::RealserverDown, Kind::RealserverUp, true),
    events(Kind::VipFault, Kind::VipFault, true),
    events(Kind::VipMonitorFailed, Kind::VipMonitorPassed, false),
    events(Kind::PathBroken, Kind::PathRestored, false),
    events(Kind::SyncFailed, Kind::SyncComplete, false),
];

/// The problems whose recovery is notified only if their start was seen, and reaches alert programs as a mon upalert. Existing alert
/// programs rely on this list.
pub(super) const WITH_UPALERT: [Kind; 3] = [Kind::NodeDead, Kind::QuorumLost, Kind::KernelError];

const fn events(start: Kind, end: Kind, always_ends: bool) -> (Occasion, Occasion, bool) {
    (Occasion::Event(start), Occasion::Event(end), always_ends)
}

/// Identifies an incident. The key has neither a time nor a counter, because each director must derive the same value from the opening and
/// from the resolving notification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Incident {
    /// The alert trigger that opens the incident.
    pub(super) problem: Occasion,
    /// What the incident is about: a service, or the object of an event.
    pub(super) object: Object,
}

impl Incident {
    pub(super) fn of(message: &Message) -> Self {
        Self { problem: problem(message.occasion), object: Object::from(&message.service) }
    }

    /// The alert trigger that resolves the incident, if any.
    pub(super) fn end(&self) -> Option<Occasion> {
        // Failures to end connections or to announce an address have no recovery, and neither has a summary of many events.
        let has_end = !matches!(
            (self.problem, &self.object),
            (Occasion::Event(Kind::KernelError), Object::Connections | Object::Address(..))
                | (_, Object::More(_))
        );
        PAIRS.iter().find(|(start, ..)| has_end && *start == self.problem).map(|(_, end, _)| *end)
    }

    /// Whether lvsd always notices the end of this incident. If not, the incident must not be repeated, or it might stay open for ever.
    pub(super) fn always_ends(&self) -> bool {
        self.end().is_some_and(|end| PAIRS.contains(&(self.problem, end, true)))
    }
}

/// Maps the alert trigger that ends a problem to the trigger that starts it. Any other trigger is returned unchanged.
fn problem(occasion: Occasion) -> Occasion {
    PAIRS.iter().find(|(_, end, _)| *end == occasion).map_or(occasion, |(start, ..)| *start)
}

pub(super) fn is_end(message: &Message) -> bool {
    message.ends_problem || problem(message.occasion) != message.occasion
}

/// The problem that an event ends, if that problem is one of [`WITH_UPALERT`].
pub(super) fn ended_problem(end: Kind) -> Option<Kind> {
    WITH_UPALERT.into_iter().find(|start| PAIRS.contains(&events(*start, end, true)))
}

/// Whether an alert's `on` setting selects this trigger. An alert that opens an incident also resolves it.
pub(super) fn is_selected(alert: &Alert, occasion: Occasion) -> bool {
    if !alert.action.has_incidents() {
        return alert.on.contains(&occasion);
    }
    match problem(occasion) {
        Occasion::ServiceDown => alert.on.contains(&Occasion::Down),
        problem => alert.on.contains(&problem),
    }
}

/// Whether the message resolves or repeats an incident. An alert's time window, `period`, does not apply to such messages.
pub(super) fn is_follow_up(alert: &Alert, message: &Message) -> bool {
    alert.action.has_incidents() && (message.is_repetition || is_end(message))
}
