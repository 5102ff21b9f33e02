//! Relates the start and the end of a problem, for receivers that keep incidents.

use config::{Alert, Occasion};
use support::events::Kind;
use support::object::Object;

use super::message::Message;

/// The alert triggers that start and end a problem.
#[derive(PartialEq, Eq)]
struct Pair {
    start: Occasion,
    end: Occasion,
    /// Whether lvsd always notices the end.
    always_ends: bool,
}

impl Pair {
    /// A pair of events whose end lvsd always notices.
    const fn events(start: Kind, end: Kind) -> Self {
        Self { start: Occasion::Event(start), end: Occasion::Event(end), always_ends: true }
    }
}

const PAIRS: [Pair; 13] = [
    Pair { start: Occasion::Down, end: Occasion::Up, always_ends: true },
    Pair { start: Occasion::ServiceDown, end: Occasion::ServiceUp, always_ends: true },
    Pair::events(Kind::NodeDead, Kind::NodeUp),
    Pair { always_ends: false, ..Pair::events(Kind::NodeStandby, Kind::NodeOnline) },
    Pair::events(Kind::QuorumLost, Kind::QuorumGained),
    Pair::events(Kind::LinkDown, Kind::LinkUp),
    Pair::events(Kind::KernelError, Kind::KernelRecovered),
    Pair::events(Kind::RulesError, Kind::RulesChanged),
    Pair::events(Kind::RealserverDown, Kind::RealserverUp),
    Pair::events(Kind::VipFault, Kind::VipFault),
    Pair { always_ends: false, ..Pair::events(Kind::VipMonitorFailed, Kind::VipMonitorPassed) },
    Pair { always_ends: false, ..Pair::events(Kind::PathBroken, Kind::PathRestored) },
    Pair { always_ends: false, ..Pair::events(Kind::SyncFailed, Kind::SyncComplete) },
];

/// The problems whose recovery is notified only if their start was seen, and reaches alert programs as a mon upalert. Existing alert
/// programs rely on this list.
pub(super) const WITH_UPALERT: [Kind; 3] = [Kind::NodeDead, Kind::QuorumLost, Kind::KernelError];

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
        match (self.problem, &self.object) {
            (Occasion::Event(Kind::KernelError), Object::Connections | Object::Address(..))
            | (_, Object::More(_)) => None,
            _ => PAIRS.iter().find(|pair| pair.start == self.problem).map(|pair| pair.end),
        }
    }

    /// Whether lvsd always notices the end of this incident. If not, the incident must not be repeated, or it might stay open for ever.
    pub(super) fn always_ends(&self) -> bool {
        self.end().is_some_and(|end| PAIRS.contains(&Pair { start: self.problem, end, always_ends: true }))
    }
}

/// Maps the alert trigger that ends a problem to the trigger that starts it. Any other trigger is returned unchanged.
fn problem(occasion: Occasion) -> Occasion {
    PAIRS.iter().find(|pair| pair.end == occasion).map_or(occasion, |pair| pair.start)
}

pub(super) fn is_end(message: &Message) -> bool {
    message.ends_problem || problem(message.occasion) != message.occasion
}

/// The problem that an event ends, if that problem is one of [`WITH_UPALERT`].
pub(super) fn ended_problem(end: Kind) -> Option<Kind> {
    WITH_UPALERT.into_iter().find(|start| PAIRS.contains(&Pair::events(*start, end)))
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
