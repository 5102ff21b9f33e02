//! Which events the pages emphasise, and their labels in charts.

use support::events::{Event, Kind};
use support::object::Object;

use crate::explain::{Subject, SubjectKind};
use crate::filter::Filter;
use crate::history::realserver_name;
use crate::wording::Level;

/// No event is shown as good: a past recovery says nothing about the present.
pub(super) fn level(kind: Kind) -> Level {
    match kind.level() {
        tracing::Level::ERROR => Level::Bad,
        tracing::Level::WARN => Level::Warn,
        _ => Level::Note,
    }
}

/// Whether such an event usually comes with another one that says more.
pub(super) const fn is_consequence(kind: Kind) -> bool {
    matches!(kind, Kind::ServiceChanged | Kind::VipAcquired | Kind::VipReleased | Kind::LeaseExpired)
}

/// The object whose page tells more about an event or a problem.
pub(super) fn subject(object: &Object) -> Option<Subject> {
    match object {
        Object::Member(service, name) => {
            Some(Subject { kind: SubjectKind::Realserver, name: realserver_name(service, name) })
        }
        _ => Subject::of(object),
    }
}

/// An event in about two words, such as `lb1 dead`.
pub(super) fn label(kind: Kind, object: &Object) -> String {
    let verb = match kind {
        Kind::Applied => return "reload".to_owned(),
        Kind::QuorumGained | Kind::QuorumLost => return kind.into_str().replace('_', " "),
        Kind::OverrideChanged => "override",
        Kind::LeaseExpired => "released",
        _ => kind.into_str().rsplit('_').next().unwrap_or_default(),
    };
    match object {
        Object::Member(_, name) | Object::Vip(name) | Object::Node(name) => format!("{name} {verb}"),
        _ => format!("{object} {verb}"),
    }
}

pub(super) fn matches(event: &Event, filter: &Filter) -> bool {
    filter.is_empty() || filter.matches(&[event.kind.into_str(), &event.object.to_string(), &event.what])
}
