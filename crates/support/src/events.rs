//! Events: what changed, when and why. Each one is logged, and the last ones are kept in memory.
//!
//! The events of earlier starts come from a file, and only [`Events::latest_of_all_starts`] returns them. Alerts, metrics, and scripts
//! that wait for an event must not take them for new ones.

pub mod file;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use tokio::sync::watch;
use tracing::Level;

use crate::object::Object;
use crate::threads;

pub use config::Kind;

/// The maximum number of recent events kept in memory.
const CAPACITY: usize = 1000;
/// How many objects affected by one change get an event of their own. The rest share one summary event.
pub const MAX_EVENTS: usize = 20;

/// The cause recorded with an event: why the director acted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Cause {
    Start,
    Reload,
    /// Another program changed kernel state that lvsd manages.
    Drift,
    Drain,
    /// The director retried a kernel operation that had failed.
    Retry,
    Release,
    /// The health of a realserver changed.
    Check,
    /// The realservers discovered through DNS or a file have changed.
    Discovery,
    Operator,
    /// Another director has reported something.
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// The sequence number of the event. Increases from 1 after each start of the daemon.
    pub id: u64,
    #[schemars(with = "crate::schema::DateTime")]
    pub at: Timestamp,
    pub kind: Kind,
    /// Deprecated: the former name of the kind, if it had one.
    #[serde(default)]
    pub former_kind: Option<String>,
    /// What changed: a service, an address, a sysctl, the file.
    #[schemars(with = "String")]
    pub object: Object,
    /// The change.
    pub what: String,
    /// What led to the event: start, reload, drift, drain, retry, release, announcement, check, discovery, operator, cluster, rules, sync,
    /// history, alert, disk, routes, or the type of a check.
    pub cause: String,
    /// Distinguishes events of the same kind. Most events do not have this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subkind: Option<Subkind>,
    /// Only for an event from before the last start: when the daemon that recorded it had started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::schema::DateTime>")]
    pub earlier_start: Option<Timestamp>,
    /// Whether the event begins a fault that the director lists while it lasts, so that the alerts notice its end.
    #[serde(skip)]
    pub is_of_fault: bool,
}

impl Event {
    /// An event that has neither its ID nor its time yet.
    fn new(kind: Kind, object: Object, what: String, cause: &str) -> Self {
        Self {
            id: 0,
            at: Timestamp::UNIX_EPOCH,
            kind,
            former_kind: kind.former_name().map(ToOwned::to_owned),
            object,
            what,
            cause: cause.to_owned(),
            subkind: None,
            earlier_start: None,
            is_of_fault: false,
        }
    }

    /// Whether the event is a fault, the end of one, a move, or what an operator did. Ends that also occur without a fault, such as
    /// `sync_complete`, do not count.
    #[must_use]
    pub fn is_important(&self) -> bool {
        match self.kind {
            Kind::HeartbeatLate | Kind::LinkDown => false,
            Kind::Applied
            | Kind::OperatorCommand
            | Kind::OverrideChanged
            | Kind::RealserverUp
            | Kind::PathRestored
            | Kind::KernelRecovered
            | Kind::NodeUp
            | Kind::NodeAdded
            | Kind::NodeRemoved
            | Kind::NodeLeft
            | Kind::NodeStandby
            | Kind::NodeOnline
            | Kind::QuorumGained
            | Kind::Released
            | Kind::VipMonitorPassed
            | Kind::VipMoved
            | Kind::VipAdvertised
            | Kind::VipWithdrawn => true,
            kind => kind.level() != Level::INFO,
        }
    }

    /// Whether the event is a step of lvsd's own bookkeeping, which accompanies each start, election or change.
    #[must_use]
    pub const fn is_routine(&self) -> bool {
        matches!(
            self.kind,
            Kind::CibChanged | Kind::DcElected | Kind::SyncComplete | Kind::RulesChanged | Kind::AlertRelayed
        )
    }

    /// Whether the event says that a reload was applied.
    #[must_use]
    pub fn is_reload(&self) -> bool {
        self.kind == Kind::Applied && self.cause == <&str>::from(Cause::Reload)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subkind {
    /// With `vip_fault`: this director can own the VIP again.
    FaultEnded,
    /// With `drift_repaired`: another program had removed an address.
    AddressRestored,
    /// A subkind that only a later release knows.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The in-memory log of the daemon's recent events. Clones share it.
#[derive(Clone, Default)]
pub struct Events {
    log: Arc<Mutex<EventLog>>,
    last_id: Arc<watch::Sender<u64>>,
}

#[derive(Default)]
struct EventLog {
    /// The events of earlier starts, oldest first.
    earlier: VecDeque<Event>,
    recent: VecDeque<Event>,
    /// The number of events of each kind since the daemon started.
    totals: BTreeMap<Kind, u64>,
}

impl EventLog {
    fn discard_excess(&mut self) {
        while self.earlier.len() + self.recent.len() > CAPACITY {
            if self.earlier.is_empty() {
                self.recent.pop_front();
            } else {
                self.earlier.pop_front();
            }
        }
    }
}

impl Events {
    /// A log with these events, newest first.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub fn from_latest(latest: Vec<Event>) -> Self {
        let events = Self::default();
        events.last_id.send_replace(latest.first().map_or(0, |event| event.id));
        events.log().recent.extend(latest.into_iter().rev());
        events
    }

    /// Writes an event to the log, and adds it to the recent events in memory.
    pub fn record(
        &self,
        kind: Kind,
        object: impl Into<Object>,
        what: impl Into<String>,
        cause: impl Into<&'static str>,
    ) {
        self.record_with_subkind(kind, None, object.into(), what.into(), cause.into());
    }

    /// Records an operator's command, with the name of its token if it came through the status page.
    pub fn record_command(&self, object: impl Into<Object>, what: &str, token: Option<&str>) {
        let by = token.map_or_default(|name| format!("; by token {name}"));
        self.record(Kind::OperatorCommand, object, format!("{what}{by}"), Cause::Operator);
    }

    pub fn record_with_subkind(
        &self,
        kind: Kind,
        subkind: Option<Subkind>,
        object: Object,
        what: String,
        cause: &'static str,
    ) {
        self.add(Event { subkind, ..Event::new(kind, object, what, cause) });
    }

    /// Records the start of a fault that the director lists while it lasts.
    pub(crate) fn record_fault(&self, kind: Kind, object: Object, what: String, cause: &'static str) {
        self.add(Event { is_of_fault: true, ..Event::new(kind, object, what, cause) });
    }

    /// Logs an event, and stores it with the next ID.
    fn add(&self, event: Event) {
        let Event { kind, object, what, cause, .. } = &event;
        match kind.level() {
            Level::ERROR => {
                tracing::error!(kind = kind.into_str(), object = object.to_string(), cause, "{what}")
            }
            Level::WARN => {
                tracing::warn!(kind = kind.into_str(), object = object.to_string(), cause, "{what}")
            }
            _ => tracing::info!(kind = kind.into_str(), object = object.to_string(), cause, "{what}"),
        }

        let mut log = self.log();
        let id = self.last_id() + 1;
        *log.totals.entry(event.kind).or_default() += 1;
        // The time is read under the lock, so that times and IDs have the same order.
        log.recent.push_back(Event { id, at: Timestamp::now(), ..event });
        log.discard_excess();
        self.last_id.send_replace(id);
    }

    /// Records an event for each of the first [`MAX_EVENTS`] items, and one summary event for the rest. `describe` returns object and text.
    pub fn record_all<T, O: Into<Object>>(
        &self,
        kind: Kind,
        items: impl IntoIterator<Item = T>,
        describe: impl Fn(T) -> (O, String),
        cause: impl Into<&'static str>,
    ) {
        let cause = cause.into();
        let mut items = items.into_iter();
        for (object, what) in items.by_ref().take(MAX_EVENTS).map(describe) {
            self.record(kind, object, what, cause);
        }
        self.record_others(kind, items.count(), cause);
    }

    /// Records one summary event for the `count` objects that got no event of their own, if there are any.
    pub fn record_others(&self, kind: Kind, count: usize, cause: impl Into<&'static str>) {
        if count > 0 {
            self.record(
                kind,
                Object::More(count),
                "the same happened to these objects, which are not listed",
                cause,
            );
        }
    }

    /// The recent events with an ID greater than `id`, oldest first.
    #[must_use]
    pub fn since(&self, id: u64) -> Vec<Event> {
        self.log().recent.iter().filter(|event| event.id > id).cloned().collect()
    }

    /// All events, including those of earlier starts, newest first.
    #[must_use]
    pub fn latest_of_all_starts(&self) -> Vec<Event> {
        let log = self.log();
        log.earlier.iter().chain(&log.recent).rev().cloned().collect()
    }

    fn restore(&self, earlier: Vec<Event>) {
        let mut log = self.log();
        log.earlier = earlier.into();
        log.discard_excess();
    }

    /// The last `count` events of this start, newest first.
    #[must_use]
    pub fn latest(&self, count: usize) -> Vec<Event> {
        self.log().recent.iter().rev().take(count).cloned().collect()
    }

    /// The number of events of each kind since the daemon started.
    #[must_use]
    pub fn totals(&self) -> BTreeMap<Kind, u64> {
        let log = self.log();
        let total = |&kind| (kind, log.totals.get(&kind).copied().unwrap_or_default());
        Kind::VARIANTS.iter().map(total).collect()
    }

    /// The ID of the latest event, or 0 without events.
    #[must_use]
    pub fn last_id(&self) -> u64 {
        *self.last_id.borrow()
    }

    /// Waits until an event with an ID greater than `id` is recorded.
    pub async fn wait_after(&self, id: u64) {
        // Waiting cannot fail, since the channel's sender lives as long as `self`.
        let _ = self.last_id.subscribe().wait_for(|last| *last > id).await;
    }

    fn log(&self) -> MutexGuard<'_, EventLog> {
        threads::lock(&self.log)
    }
}

#[cfg(test)]
mod tests;
