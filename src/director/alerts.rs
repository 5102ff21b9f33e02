//! Connects the alerts to the cluster and the state directory, and passes the present state of this director to them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::core::View;
use healthcheck::Health;
use jiff::ZonedDateTime;
use tokio::sync::mpsc;

use super::Director;
use crate::alert::{Alerts, Answer, Moment, Peers};
use crate::cluster::peers::{Calls, Topic};
use crate::model::{Call, Pseudonyms};
use crate::realservers::health::vip_monitors;
use crate::reconcile::state::Store;
use crate::support::events::{Events, Kind};
use crate::support::object::Object;

pub(super) fn new(node: &str, events: Events, calls: Calls, store: Arc<Store>) -> Alerts {
    let saved = store.incidents();
    Alerts::new(node, events)
        .with_peers(AlertCalls(calls))
        .with_incidents(saved, move |open| store.save_incidents(open))
}

/// The calls of the cluster with the topic `Alert`.
struct AlertCalls(Calls);

impl Peers for AlertCalls {
    fn names(&self) -> Vec<String> {
        self.0.peers().into_iter().map(|peer| peer.name).collect()
    }

    fn pseudonyms(&self) -> Option<Pseudonyms> {
        self.0.pseudonyms()
    }

    fn call<'a>(&'a self, name: &'a str, request: &'a [u8], timeout: Duration) -> Answer<'a> {
        Box::pin(async move {
            let peer = self.0.peers().into_iter().find(|peer| peer.name == name)?;
            self.0.call(&peer, Topic::Alert, request, timeout).await
        })
    }

    fn incoming(&self) -> mpsc::Receiver<Call> {
        self.0.incoming(Topic::Alert)
    }
}

impl Director {
    pub(super) async fn sample_for_alerts(&mut self, now: Instant) {
        let problems = self.lasting_problems();
        self.alerts.set_lasting_problems(&problems);
        let samples = self.realservers.samples(&self.config).await;
        let directors =
            self.cluster.as_ref().and_then(|member| member.directors(&self.config, self.realservers.peers()));
        self.alerts.observe(
            &Moment { instant: now, wall: ZonedDateTime::now() },
            &samples,
            directors.as_ref(),
        );
    }

    /// The lasting faults, the failing monitors of VIPs, and the present problems for which a new daemon records no event.
    pub(super) fn lasting_problems(&self) -> Vec<(Kind, Object)> {
        let mut problems = Vec::new();
        for fault in self.faults.all() {
            problems.push((fault.kind.start(), fault.object));
        }
        for (key, monitor) in self.config.vips.iter().flat_map(vip_monitors) {
            let may_fail = if monitor.owner_only {
                self.owner_monitors.has_failed(&key.object())
            } else {
                self.realservers.health().get(&key).is_none_or(|record| record.health != Health::Up)
            };
            if may_fail {
                problems.push((Kind::VipMonitorFailed, key.object()));
            }
        }
        if let Some(member) = &self.cluster {
            let report = member.handle.report.borrow();
            problems.extend(silences(&report.view));
            for monitor in member.expired_monitors() {
                problems.push((Kind::VipMonitorFailed, monitor.clone()));
            }
            for node in &report.view.document.cib().standby {
                problems.push((Kind::NodeStandby, Object::Node(node.clone())));
            }
        } else if self.reconciler.state().standby {
            problems.push((Kind::NodeStandby, Object::from(&self.node)));
        }
        problems
    }
}

/// The nodes, the links and the majority that are not heard. Alerts that a reload adds have missed the events about their return.
fn silences(view: &View) -> Vec<(Kind, Object)> {
    let mut problems = Vec::new();
    if !view.quorate {
        problems.push((Kind::QuorumLost, Object::from("cluster")));
    }
    for node in &view.nodes {
        if !node.state.is_heard() {
            problems.push((Kind::NodeDead, Object::Node(node.name.clone())));
        }
        for (number, link) in (1..).zip(&node.links) {
            if !link.up {
                problems.push((Kind::LinkDown, Object::Link(number, node.name.clone())));
            }
        }
    }
    problems
}
