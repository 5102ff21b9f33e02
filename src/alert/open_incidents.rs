//! Remembers the open incidents, to repeat them and to resolve those whose service, realserver or node is gone.
//!
//! Each director does this, whichever one sends the messages, so that any director can continue.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::incident::{Incident, is_end};
use super::message::Message;
use super::outage::{Moment, ServiceSample};
use super::queue::Delivery;
use super::recipient::{Recipient, RecipientId};
use super::scope::is_common;
use crate::config::{Alert, Name, Occasion};
use crate::support::events::Kind;
use crate::support::object::Object;

/// How often an open incident is sent again. Prometheus resends its alerts at the same interval.
const REPETITION_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct OpenIncidents {
    /// The last notification about each open incident, and when it is due to be resent.
    open: BTreeMap<(RecipientId, Incident), (Delivery, Instant)>,
    /// The incidents of this node that this daemon has resolved. An earlier daemon may have left any other incident open.
    resolved: BTreeSet<(RecipientId, Incident)>,
    /// The members of the cluster, if there is a cluster.
    pub(super) nodes: Option<Vec<Name>>,
}

impl OpenIncidents {
    /// After a reload, assigns each open incident to the alert that now has its recipient, and forgets incidents without such an alert.
    pub(super) fn retain<'a>(&mut self, alerts: impl Iterator<Item = &'a Arc<Alert>>) {
        let recipients: Vec<Recipient> = alerts.flat_map(Recipient::all).collect();
        let kept = mem::take(&mut self.open).into_iter().filter_map(|((_, incident), (delivery, next))| {
            let former = Recipient::all(&delivery.alert).next()?;
            let interested = recipients.iter().filter(|it| is_wanted(&it.alert, &incident));
            let recipient = former.successor(interested).or_else(|| former.successor(&recipients))?;
            Some((
                (*recipient.id(), incident),
                (Delivery { alert: Arc::clone(&recipient.alert), ..delivery }, next),
            ))
        });
        self.open = kept.collect();
    }

    /// Records the incidents that the `due` messages open or resolve. Drops needless resolutions, and adds repetitions and missing
    /// resolutions.
    pub(super) fn update(&mut self, due: &mut Vec<Delivery>, samples: &[ServiceSample], now: &Moment) {
        due.retain(|delivery| !delivery.alert.action.has_incidents() || self.note(delivery, now.instant));
        if self.open.is_empty() {
            return;
        }
        let services: HashMap<_, _> = samples.iter().map(|it| (it.service.as_str(), it)).collect();
        self.open.retain(|(_, incident), (Delivery { alert, message }, next)| {
            let mut send = |message| due.push(Delivery { alert: Arc::clone(alert), message });
            if let Some(occasion) = incident.end().filter(|_| {
                !is_wanted(alert, incident) || !continues(incident, &services, self.nodes.as_deref())
            }) {
                send(Message {
                    occasion,
                    ends_problem: true,
                    at: now.timestamp(),
                    failing: Vec::new(),
                    ..message.clone()
                });
                return false;
            }
            if alert.action.needs_repetition() && *next <= now.instant {
                *next = now.instant + REPETITION_INTERVAL;
                send(Message { is_repetition: true, ..message.clone() });
            }
            true
        });
    }

    /// Records that a message opens or resolves an incident. Returns whether the message must be sent.
    fn note(&mut self, delivery: &Delivery, now: Instant) -> bool {
        let (incident, occasion) = (Incident::of(&delivery.message), delivery.message.occasion);
        let Some(recipient) = Recipient::all(&delivery.alert).next().filter(|_| incident.always_ends())
        else {
            return true;
        };
        let key = (*recipient.id(), incident);
        if is_end(&delivery.message) {
            // Another director may have opened the incident. Receivers ignore the end of an unknown incident.
            let was_open = self.open.remove(&key).is_some();
            // If the receiver needs no periodic resends, incidents from before a restart never expire there, so resolve each once.
            return is_common(occasion)
                || !delivery.alert.action.needs_repetition() && self.resolved.insert(key)
                || was_open;
        }
        self.open.insert(key, (delivery.clone(), now + REPETITION_INTERVAL));
        true
    }
}

/// Whether the alert's configuration still covers an open incident. If not, the alert would never resolve it.
fn is_wanted(alert: &Alert, Incident { problem, object }: &Incident) -> bool {
    let services = alert.services.as_ref().filter(|_| *problem == Occasion::Down);
    alert.on.contains(problem)
        && services.is_none_or(|names| Name::new(&object.to_string()).is_some_and(|it| names.contains(&it)))
}

fn continues(
    Incident { problem, object }: &Incident,
    services: &HashMap<&str, &ServiceSample>,
    nodes: Option<&[Name]>,
) -> bool {
    match (problem, object) {
        (Occasion::Down, _) => services.get(&*object.to_string()).is_some_and(|it| !it.failing.is_empty()),
        (Occasion::Event(Kind::RealserverDown), Object::Member(service, realserver)) => {
            services.get(service.as_str()).is_some_and(|it| it.down.contains(realserver.as_str()))
        }
        (Occasion::Event(Kind::NodeDead | Kind::LinkDown), Object::Node(node) | Object::Link(_, node)) => {
            nodes.is_none_or(|nodes| nodes.iter().any(|it| it.as_str() == node))
        }
        _ => true,
    }
}
