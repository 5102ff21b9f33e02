//! Which occasions all directors of a cluster notice, and which concern only one director.

use config::Occasion;
use support::events::Kind;

/// Kinds of events that result from health checks, and so occur on all directors.
const OF_CHECKS: [Kind; 6] = [
    Kind::RealserverUp,
    Kind::RealserverDown,
    Kind::PathBroken,
    Kind::PathRestored,
    Kind::ConnectionsExpired,
    Kind::ServiceChanged,
];

/// Kinds of events that all directors record, other than those from health checks.
const OF_CLUSTER: [Kind; 14] = [
    Kind::OverrideChanged,
    Kind::NodeUp,
    Kind::NodeDead,
    Kind::NodeLeft,
    Kind::NodeStandby,
    Kind::NodeOnline,
    Kind::NodeAdded,
    Kind::NodeRemoved,
    Kind::VotersChanged,
    Kind::DcElected,
    Kind::QuorumGained,
    Kind::QuorumLost,
    Kind::VipMoved,
    Kind::CibChanged,
];

/// Whether all directors of a cluster would send a notification for this trigger.
pub(super) fn is_common(occasion: Occasion) -> bool {
    is_of_checks(occasion) || matches!(occasion, Occasion::Event(kind) if OF_CLUSTER.contains(&kind))
}

pub(super) fn is_of_checks(occasion: Occasion) -> bool {
    match occasion {
        Occasion::Down | Occasion::Up | Occasion::ServiceDown | Occasion::ServiceUp => true,
        Occasion::Startup | Occasion::Test => false,
        Occasion::Event(kind) => OF_CHECKS.contains(&kind),
    }
}

/// Whether the trigger is the start or the end of a total outage.
pub(super) const fn is_of_total_outage(occasion: Occasion) -> bool {
    matches!(occasion, Occasion::ServiceDown | Occasion::ServiceUp)
}

/// Whether the trigger is the start or the end of any outage of a service.
pub(super) const fn is_of_outage(occasion: Occasion) -> bool {
    matches!(occasion, Occasion::Down | Occasion::Up) || is_of_total_outage(occasion)
}
