//! Remembers the open incidents, to repeat them and to resolve those whose service or realserver is gone.
//!
//! Each director does this, whichever one sends the messages, so that any director can continue.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::incident::{Incident, is_end};
use super::message::Message;
use super::outage::{Moment, ServiceSample};
use super::queue::Delivery;
use super::recipient::{Recipient, RecipientId};
use super::shared::is_common;
use crate::config::{Alert, Name, Occasion};
use crate::events::Kind;

/// The interval of Prometheus for the same purpose.
const REPETITION_INTERVAL: Duration = Duration::from_secs(60);

/// The last message about each incident, and when its repetition is due.
#[derive(Debug, Default)]
pub(super) struct OpenIncidents(BTreeMap<(RecipientId, Incident), (Delivery, Instant)>);

impl OpenIncidents {
    /// Forgets the incidents of recipients that these alerts do not have.
    pub(super) fn retain<'a>(&mut self, alerts: impl Iterator<Item = &'a Arc<Alert>>) {
        let recipients: HashSet<RecipientId> = alerts.flat_map(Recipient::all).map(|it| *it.id()).collect();
        self.0.retain(|(recipient, _), _| recipients.contains(recipient));
    }

    /// Notes the messages that are due, removes needless ends, and adds repetitions and missing ends.
    pub(super) fn update(&mut self, due: &mut Vec<Delivery>, samples: &[ServiceSample], now: &Moment) {
        due.retain(|delivery| !delivery.alert.action.has_incidents() || self.note(delivery, now.instant));
        if self.0.is_empty() {
            return;
        }
        let failing = samples.iter().filter(|sample| !sample.failing.is_empty());
        let failing: HashMap<&str, HashSet<&str>> =
            failing.map(|it| (it.service.as_str(), it.failing.keys().map(Name::as_str).collect())).collect();
        self.0.retain(|(_, incident), (Delivery { alert, message }, next)| {
            let mut send = |message| due.push(Delivery { alert: Arc::clone(alert), message });
            if let Some(occasion) = incident.end().filter(|_| !continues(incident, &failing)) {
                send(Message { occasion, at: now.timestamp(), failing: Vec::new(), ..message.clone() });
                return false;
            }
            if alert.action.needs_repetition() && *next <= now.instant {
                *next = now.instant + REPETITION_INTERVAL;
                send(Message { is_repetition: true, ..message.clone() });
            }
            true
        });
    }

    /// Returns whether the message is needed.
    fn note(&mut self, delivery: &Delivery, now: Instant) -> bool {
        let (incident, occasion) = (Incident::of(&delivery.message), delivery.message.occasion);
        let Some(recipient) = Recipient::all(&delivery.alert).next().filter(|_| incident.always_ends())
        else {
            return true;
        };
        let key = (*recipient.id(), incident);
        if is_end(occasion) {
            // Another director may have opened the incident. Receivers ignore the end of an unknown incident.
            return self.0.remove(&key).is_some() || is_common(occasion);
        }
        self.0.insert(key, (delivery.clone(), now + REPETITION_INTERVAL));
        true
    }
}

/// `failing` has the failing realservers by service.
fn continues(Incident { problem, object }: &Incident, failing: &HashMap<&str, HashSet<&str>>) -> bool {
    match (problem, object.split_once('/')) {
        (Occasion::Down, _) => failing.contains_key(object.as_str()),
        (Occasion::Event(Kind::RealserverDown), Some((service, realserver))) => {
            failing.get(service).is_some_and(|failing| failing.contains(realserver))
        }
        _ => true,
    }
}
