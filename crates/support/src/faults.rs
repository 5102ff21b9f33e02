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
//!
//! The health of realservers, monitors, nodes and links is not copied here. Its owners record its events, and the alerts sample it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use strum::VariantArray;

use crate::events::{Events, Kind};
use crate::object::Object;
use crate::threads;

/// The object of a [`FaultKind::Storage`] for the file that stores the open incidents.
pub const INCIDENTS_FILE: &str = "incidents";

/// Each kind is stated by one component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum FaultKind {
    /// The kernel refuses a change, or cannot be read.
    Kernel,
    /// A file of the state cannot be written.
    Storage,
    /// The vote or the CIB cannot be written.
    ClusterStorage,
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
    /// The stream with the connections of another director has failed, and no copy has been completed since.
    Stream,
}

impl FaultKind {
    /// The event that reports a new fault, or a new reason.
    #[must_use]
    pub const fn start(self) -> Kind {
        match self {
            Self::Kernel | Self::Route | Self::Interface => Kind::KernelError,
            Self::Storage | Self::ClusterStorage => Kind::StateError,
            Self::Rules => Kind::RulesError,
            Self::Page => Kind::Warned,
            Self::RejectedLookup | Self::IncompleteLookup => Kind::LookupFailed,
            Self::VipProgram => Kind::VipProgramFailed,
            Self::Sync | Self::Stream => Kind::SyncFailed,
        }
    }

    /// The event that reports the end of an object's last fault, and its text. The registry records no end for the other kinds.
    #[must_use]
    pub const fn end(self) -> Option<(Kind, &'static str)> {
        match self {
            Self::Kernel => {
                Some((Kind::KernelRecovered, "lvsd can read and change the kernel's settings again"))
            }
            Self::Route => {
                Some((Kind::KernelRecovered, "the routes and rules are correct again, or no longer needed"))
            }
            Self::Interface => {
                Some((Kind::KernelRecovered, "the interface exists again, or is no longer needed"))
            }
            Self::Rules => Some((Kind::RulesChanged, "lvsd can read and write the NAT rules again")),
            Self::Storage
            | Self::ClusterStorage
            | Self::Page
            | Self::RejectedLookup
            | Self::IncompleteLookup
            | Self::VipProgram
            | Self::Sync
            | Self::Stream => None,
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

/// The faults of one kind at one object.
struct Entry {
    reasons: BTreeSet<String>,
    since: Timestamp,
}

/// The registry of lasting faults. Clones share it.
#[derive(Clone, Default)]
pub struct Faults {
    present: Arc<Mutex<BTreeMap<FaultKind, BTreeMap<Object, Entry>>>>,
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
        let mut reasons: BTreeMap<Object, BTreeSet<String>> = BTreeMap::new();
        for (object, reason) in stated {
            reasons.entry(object).or_default().insert(reason);
        }

        let mut present = threads::lock(&self.present);
        let entries = present.entry(kind).or_default();
        let mut former = std::mem::take(entries);
        for (object, reasons) in reasons {
            let entry = self.record_starts(kind, &object, former.remove(&object), reasons, cause);
            entries.insert(object, entry);
        }
        self.record_ends(kind, former.into_keys(), cause);
    }

    /// Replaces the fault of one object, and leaves the other objects alone. `None` ends the fault.
    pub fn set(
        &self,
        kind: FaultKind,
        object: impl Into<Object>,
        reason: Option<String>,
        cause: impl Into<&'static str>,
    ) {
        let object = object.into();
        let mut present = threads::lock(&self.present);
        let entries = present.entry(kind).or_default();
        let former = entries.remove(&object);
        if let Some(reason) = reason {
            let entry = self.record_starts(kind, &object, former, [reason].into(), cause.into());
            entries.insert(object, entry);
        } else if former.is_some() {
            self.record_ends(kind, [object], cause.into());
        }
    }

    /// Records an event for each new reason, and returns the object's new entry. No summary replaces such events, because each one opens
    /// an incident.
    fn record_starts(
        &self,
        kind: FaultKind,
        object: &Object,
        former: Option<Entry>,
        reasons: BTreeSet<String>,
        cause: &'static str,
    ) -> Entry {
        let is_known = |reason: &String| former.as_ref().is_some_and(|entry| entry.reasons.contains(reason));
        for reason in reasons.iter().filter(|reason| !is_known(reason)) {
            self.events.record_fault(kind.start(), object.clone(), reason.clone(), cause);
        }
        Entry { reasons, since: former.map_or_else(Timestamp::now, |entry| entry.since) }
    }

    fn record_ends(&self, kind: FaultKind, objects: impl IntoIterator<Item = Object>, cause: &'static str) {
        if let Some((end, what)) = kind.end() {
            self.events.record_all(end, objects, |object| (object, what.to_owned()), cause);
        }
    }

    #[must_use]
    pub fn has(&self, kind: FaultKind) -> bool {
        threads::lock(&self.present).get(&kind).is_some_and(|entries| !entries.is_empty())
    }

    /// The present faults, in the order of their kinds and objects.
    #[must_use]
    pub fn all(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (&kind, entries) in threads::lock(&self.present).iter() {
            for (object, Entry { reasons, since }) in entries {
                let fault = |reason| Fault { kind, object: object.clone(), reason, since: *since };
                faults.extend(reasons.iter().cloned().map(fault));
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::MAX_EVENTS;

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
    fn the_fault_of_one_object_changes_without_the_others() {
        let faults = Faults::default();
        replace(&faults, &[("vip a", "lacks a route")]);
        faults.set(FaultKind::Route, "vip b", Some("lacks a rule".into()), "retry");
        assert_eq!(faults.all().len(), 2);

        faults.set(FaultKind::Route, "vip a", None, "retry");
        faults.set(FaultKind::Route, "vip c", None, "retry");
        assert_eq!(faults.events.totals()[&Kind::KernelRecovered], 1);
        assert_eq!(replace(&faults, &[]), ["kernel_recovered vip b"]);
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
