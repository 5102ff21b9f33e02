//! The lasting faults of this node, such as a route that the kernel refuses.
//!
//! ```text
//!  component --replace--> Faults --+--> an event for each start and each end
//!                                  +--> problems of the status
//!                                  +--> incidents of alerts
//! ```
//!
//! A component states all faults of a kind that it has now, and the registry finds the difference. A fault that is no longer stated has
//! ended, so no start can lack its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use strum::VariantArray;

use crate::events::{Events, Kind, MAX_EVENTS};
use crate::object::Object;
use crate::threads;

/// Each kind is stated by one component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum FaultKind {
    /// The kernel refuses a change, or cannot be read.
    Kernel,
    /// A file of the state cannot be written.
    Storage,
    /// The NAT rules cannot be read or written.
    Rules,
    /// The status page is not served.
    Page,
    /// The latest realservers of a DNS name or file are not used.
    RejectedLookup,
    /// A lookup has found only some realservers.
    IncompleteLookup,
    /// The last program of a VIP has failed.
    VipProgram,
    /// A route or a rule of a VIP cannot be added or removed.
    Route,
    /// The interface of a VIP does not exist.
    Interface,
    /// Connections are not synchronised with any director.
    Sync,
}

impl FaultKind {
    /// The event that reports a new fault, or a new reason.
    #[must_use]
    pub const fn start(self) -> Kind {
        match self {
            Self::Kernel | Self::Route | Self::Interface => Kind::KernelError,
            Self::Storage => Kind::StateError,
            Self::Rules => Kind::RulesError,
            Self::Page => Kind::Warned,
            Self::RejectedLookup | Self::IncompleteLookup => Kind::LookupFailed,
            Self::VipProgram => Kind::VipProgramFailed,
            Self::Sync => Kind::SyncFailed,
        }
    }

    /// The event that reports the end of an object's last fault, and its text. The other kinds end without an event.
    #[must_use]
    pub const fn end(self) -> Option<(Kind, &'static str)> {
        match self {
            Self::Kernel => Some((Kind::KernelRecovered, "reads and writes succeed again")),
            Self::Route => Some((
                Kind::KernelRecovered,
                "the routes and rules are correct again, or not needed any more",
            )),
            Self::Interface => Some((Kind::KernelRecovered, "exists again, or is not needed any more")),
            Self::Rules => Some((Kind::RulesChanged, "can be read and written again")),
            Self::Storage
            | Self::Page
            | Self::RejectedLookup
            | Self::IncompleteLookup
            | Self::VipProgram
            | Self::Sync => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// The object of the fault's events.
    pub object: Object,
    pub reason: String,
    /// Since when the object has had a fault of this kind, whatever the reason was.
    pub since: Timestamp,
}

/// The registry of lasting faults. Clones share it.
#[derive(Clone, Default)]
pub struct Faults {
    present: Arc<Mutex<BTreeMap<FaultKind, Vec<Fault>>>>,
    events: Events,
}

impl Faults {
    #[must_use]
    pub fn new(events: Events) -> Self {
        Self { present: Arc::default(), events }
    }

    /// Replaces all faults of a kind by these objects and reasons, and records events for the difference.
    pub fn replace(
        &self,
        kind: FaultKind,
        stated: impl IntoIterator<Item = (Object, String)>,
        cause: impl Into<&'static str>,
    ) {
        let cause = cause.into();
        let mut present = threads::lock(&self.present);
        let faults = present.entry(kind).or_default();
        let former = std::mem::take(faults);
        let starts: BTreeMap<_, _> = former.iter().map(|fault| (&fault.object, fault.since)).collect();
        let now = Timestamp::now();
        for (object, reason) in stated {
            let since = starts.get(&object).copied().unwrap_or(now);
            faults.push(Fault { kind, object, reason, since });
        }

        let known: BTreeSet<_> = former.iter().map(|fault| (&fault.object, &fault.reason)).collect();
        // Each new fault needs an event of its own, because that event opens its incident.
        for fault in faults.iter().filter(|fault| !known.contains(&(&fault.object, &fault.reason))) {
            self.events.record_fault(kind.start(), fault.object.clone(), fault.reason.clone(), cause);
        }

        let Some((end, what)) = kind.end() else { return };
        let failing: BTreeSet<_> = faults.iter().map(|fault| &fault.object).collect();
        let mut recovered = starts.into_keys().filter(|object| !failing.contains(object));
        for object in recovered.by_ref().take(MAX_EVENTS) {
            self.events.record_fault(end, object.clone(), what.to_owned(), cause);
        }
        let others = recovered.count();
        if others > 0 {
            self.events.record(end, Object::More(others), what, cause);
        }
    }

    /// Like [`replace`](Self::replace), for a kind that has only one object. `None` ends the fault.
    pub fn set(
        &self,
        kind: FaultKind,
        object: impl Into<Object>,
        reason: Option<String>,
        cause: impl Into<&'static str>,
    ) {
        self.replace(kind, reason.map(|reason| (object.into(), reason)), cause);
    }

    #[must_use]
    pub fn has(&self, kind: FaultKind) -> bool {
        threads::lock(&self.present).get(&kind).is_some_and(|faults| !faults.is_empty())
    }

    /// The present faults, in the order of their kinds.
    #[must_use]
    pub fn all(&self) -> Vec<Fault> {
        threads::lock(&self.present).values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// States the faults of routes, and returns the new events.
    fn replace(faults: &Faults, stated: &[(&str, &str)]) -> Vec<String> {
        let last_id = faults.events.last_id();
        let stated = stated.iter().map(|(object, reason)| (object.into(), (*reason).to_owned()));
        faults.replace(FaultKind::Route, stated, "retry");
        faults.events.since(last_id).iter().map(|event| format!("{} {}", event.kind, event.object)).collect()
    }

    #[test]
    fn each_reason_is_recorded_once_and_an_object_recovers_with_its_last_fault() {
        let faults = Faults::default();
        let both = [("vip a", "lacks a route"), ("vip a", "lacks a rule")];
        assert_eq!(replace(&faults, &both), ["kernel_error vip a"; 2]);
        let since = faults.all()[0].since;
        assert!(replace(&faults, &both).is_empty());
        assert!(replace(&faults, &both[1..]).is_empty());

        assert_eq!(replace(&faults, &[("vip a", "lacks another rule")]), ["kernel_error vip a"]);
        assert_eq!(faults.all()[0].since, since);

        assert_eq!(replace(&faults, &[]), ["kernel_recovered vip a"]);
        assert_eq!(faults.all(), []);
    }

    #[test]
    fn many_faults_begin_with_their_own_events_and_end_with_a_summary() {
        let faults = Faults::default();
        let objects: Vec<_> = (0..25).map(|number| format!("vip v{number}")).collect();
        let stated: Vec<_> = objects.iter().map(|object| (object.as_str(), "lacks a route")).collect();
        assert_eq!(replace(&faults, &stated).len(), 25);
        assert_eq!(faults.all().len(), 25);
        assert_eq!(replace(&faults, &[])[MAX_EVENTS..], ["kernel_recovered 5 more"]);
    }
}
