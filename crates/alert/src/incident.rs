//! Relates the start and the end of a problem, for receivers that keep incidents.

use config::{Alert, Occasion};
use strum::VariantArray as _;
use support::events::Kind;
use support::faults::{FaultKind, INCIDENTS_FILE};
use support::object::Object;

use super::message::Message;

/// Whether lvsd notices the end of a problem. Only a problem with a certain end is repeated; any other might stay open for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Certain,
    Possible,
    Never,
}

/// The alert triggers that start and end a problem.
struct Pair {
    start: Occasion,
    end: Occasion,
    /// Applies unless the problem is one of the lasting faults, whose end is certain.
    ending: Ending,
}

impl Pair {
    const fn events(start: Kind, end: Kind, ending: Ending) -> Self {
        Self { start: Occasion::Event(start), end: Occasion::Event(end), ending }
    }

    /// The events of a kind of lasting fault. Without an event for the end, the start also resolves the incident.
    const fn of_fault(kind: FaultKind, ending: Ending) -> Self {
        match kind.end() {
            Some((end, _)) => Self::events(kind.start(), end, ending),
            None => Self::events(kind.start(), kind.start(), ending),
        }
    }
}

const PAIRS: [Pair; 13] = [
    Pair { start: Occasion::Down, end: Occasion::Up, ending: Ending::Certain },
    Pair { start: Occasion::ServiceDown, end: Occasion::ServiceUp, ending: Ending::Certain },
    Pair::events(Kind::NodeDead, Kind::NodeUp, Ending::Certain),
    Pair::events(Kind::NodeStandby, Kind::NodeOnline, Ending::Possible),
    Pair::events(Kind::QuorumLost, Kind::QuorumGained, Ending::Certain),
    Pair::events(Kind::LinkDown, Kind::LinkUp, Ending::Certain),
    Pair::of_fault(FaultKind::Kernel, Ending::Never),
    Pair::of_fault(FaultKind::Rules, Ending::Possible),
    Pair::events(Kind::RealserverDown, Kind::RealserverUp, Ending::Certain),
    Pair::events(Kind::VipFault, Kind::VipFault, Ending::Certain),
    Pair::events(Kind::VipMonitorFailed, Kind::VipMonitorPassed, Ending::Certain),
    Pair::events(Kind::PathBroken, Kind::PathRestored, Ending::Possible),
    Pair::events(Kind::SyncFailed, Kind::SyncComplete, Ending::Possible),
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

    fn of_fault(kind: FaultKind, object: Object) -> Self {
        Self { problem: Occasion::Event(kind.start()), object }
    }

    /// The alert trigger that resolves the incident. For a fault that ends without an event, this is the trigger that opens it.
    pub(super) fn end(&self) -> Occasion {
        self.pair().map_or(self.problem, |pair| pair.end)
    }

    fn pair(&self) -> Option<&'static Pair> {
        PAIRS.iter().find(|pair| pair.start == self.problem)
    }
}

/// Whether lvsd notices the end of the problem that a message starts or ends.
pub(super) fn ending(message: &Message) -> Ending {
    let incident = Incident::of(message);
    // A summary of many events has no recovery.
    if matches!(incident.object, Object::More(_)) {
        return Ending::Never;
    }
    // Following this incident would write the very file that fails, and on a slow disk each write would open the incident again.
    if incident == Incident::of_fault(FaultKind::Storage, INCIDENTS_FILE.into()) {
        return Ending::Never;
    }
    if message.is_of_fault || ends_fault(message) {
        return Ending::Certain;
    }
    incident.pair().map_or(Ending::Never, |pair| pair.ending)
}

/// Whether the message is an event that ends a kind of lasting fault. Some of these, such as `rules_changed`, also occur without a fault.
fn ends_fault(message: &Message) -> bool {
    let problem = problem(message.occasion);
    let is_start_of = |kind: &FaultKind| Occasion::Event(kind.start()) == problem;
    problem != message.occasion && FaultKind::VARIANTS.iter().any(is_start_of)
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
    let pair = PAIRS.iter().find(|pair| pair.end == Occasion::Event(end))?;
    WITH_UPALERT.into_iter().find(|start| pair.start == Occasion::Event(*start))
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
