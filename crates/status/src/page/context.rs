//! What the pages are rendered from, and how far its figures can be trusted.

use jiff::{SignedDuration, Timestamp};
use support::events::Event;
use support::format::short_age;

use crate::charts::new_connections_at;
use crate::cluster::{Cluster, Node, NodeState};
use crate::config_history::PublicVersion;
use crate::delivery::Deliveries;
use crate::history::{History, Range, Window};
use crate::wording::{Level, names};
use crate::{Realserver, Service, Status, Vip};

/// Directors send their counters at least every 10 s.
const MAX_COUNTER_AGE: SignedDuration = SignedDuration::from_secs(15);

pub struct Context<'a> {
    pub(crate) status: &'a Status,
    pub(crate) history: &'a History,
    /// The recent events, newest first.
    pub(crate) events: &'a [Event],
    /// The versions of the configuration, newest first.
    pub versions: &'a [PublicVersion],
    /// Whether to link to the forms under `/action/`.
    pub has_actions: bool,
    pub(crate) now: Timestamp,
    pub(crate) deliveries: Deliveries<'a>,
}

impl<'a> Context<'a> {
    #[must_use]
    pub fn new(status: &'a Status, history: &'a History, events: &'a [Event], now: Timestamp) -> Self {
        Self {
            status,
            history,
            events,
            versions: &[],
            has_actions: false,
            now,
            deliveries: Deliveries::new(status),
        }
    }

    pub(super) fn window(&self, range: Range) -> Window<'a> {
        self.history.window(range, self.now).fitted()
    }

    /// Finds a realserver by `SERVICE/NAME`.
    pub(super) fn realserver(&self, name: &str) -> Option<(&'a Service, &'a Realserver)> {
        let (service_name, name) = name.split_once('/')?;
        let service = self.status.services.iter().find(|service| service.name == service_name)?;
        Some((service, service.realservers.iter().find(|realserver| realserver.name == name)?))
    }

    pub(super) fn directors(&self) -> impl Iterator<Item = &'a Node> {
        self.status.cluster.iter().flat_map(Cluster::directors)
    }

    pub(super) fn location(&self, vip: &Vip) -> (Level, String) {
        self.deliveries.location(vip)
    }

    /// Whether the pages have any traffic to show. lvsd does not count that of programs on a director.
    pub(super) const fn has_services(&self) -> bool {
        !self.status.services.is_empty()
    }

    pub(super) fn is_counted(&self, node: &Node) -> bool {
        self.status.is_counted(node)
    }

    /// The new connections at a director.
    pub(super) fn rate_at(&self, node: &Node) -> String {
        new_connections_at(self.status, node) + "/s"
    }

    /// Says whose traffic the sums contain.
    pub(super) fn scope(&self) -> String {
        if self.status.cluster.is_none() {
            return "at this director".to_owned();
        }
        let counted: Vec<_> =
            self.directors().filter(|node| self.is_counted(node)).map(|node| &*node.name).collect();
        if counted.is_empty() {
            "at no director".to_owned()
        } else if self.directors().all(|node| self.is_counted(node) || node.state == NodeState::Left) {
            "at all directors".to_owned()
        } else {
            format!("at {} only", names(&counted))
        }
    }

    /// The age of the counters if they are late, or were read before a VIP moved.
    pub(super) fn old_counters(&self) -> Option<String> {
        let at = self.status.counters_everywhere_at?;
        let is_old = self.now.duration_since(at) > MAX_COUNTER_AGE
            || self.status.vips.iter().any(|vip| vip.since > at);
        is_old.then(|| short_age(self.now, at))
    }
}
