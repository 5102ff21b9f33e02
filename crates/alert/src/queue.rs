//! The messages that wait for their recipients.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use config::Alert;

use super::incident::Incident;
use super::message::Message;
use super::recipient::{Recipient, RecipientId};

/// How many notifications can wait for one recipient.
pub(super) const MAX_WAITING: usize = 1000;
/// How many notifications can wait for an incident receiver such as Alertmanager, for which they are never merged into digests.
const MAX_WAITING_INCIDENTS: usize = 20_000;
/// How many messages for one recipient are under way at a time. A recipient that is slow or refuses them delays no other recipient.
pub(super) const MAX_PER_RECIPIENT: usize = 2;

/// A notification, with the configured alert that sends it.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) alert: Arc<Alert>,
    pub(super) message: Message,
}

impl Delivery {
    pub(super) fn all(alert: &Arc<Alert>, messages: Vec<Message>) -> impl Iterator<Item = Self> + use<> {
        let alert = Arc::clone(alert);
        messages.into_iter().map(move |message| Self { alert: Arc::clone(&alert), message })
    }

    pub(super) fn envelopes(self) -> impl Iterator<Item = Envelope> {
        let message = Arc::new(self.message);
        let since = Instant::now();
        Recipient::all(&self.alert).map(move |recipient| Envelope {
            recipient,
            message: Arc::clone(&message),
            since,
        })
    }
}

/// A notification queued for one recipient.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) recipient: Recipient,
    pub(super) message: Arc<Message>,
    /// When the notification was queued.
    pub(super) since: Instant,
}

/// The ordering key. Messages with the same recipient and service keep their order, such as those about the start and the end of an outage.
pub(super) type Key = (RecipientId, String);

impl Envelope {
    pub(super) fn key(&self) -> Key {
        (*self.recipient.id(), self.message.service.clone())
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue(HashMap<RecipientId, Lane>);

/// The notification queue of one recipient.
#[derive(Debug, Default)]
struct Lane {
    waiting: VecDeque<Envelope>,
    /// The open incidents for which a periodic resend is already queued.
    repeated: BTreeSet<Incident>,
    /// The services for which a notification to this recipient is in flight.
    active: HashSet<String>,
}

impl Lane {
    fn remove(&mut self, index: usize) -> Option<Envelope> {
        let envelope = self.waiting.remove(index)?;
        if envelope.message.is_repetition {
            self.repeated.remove(&Incident::of(&envelope.message));
        }
        Some(envelope)
    }
}

impl Queue {
    /// Queues a notification, unless it duplicates a queued resend of an incident. If the recipient's queue overflows, removes and returns
    /// its oldest message.
    pub(super) fn push(&mut self, envelope: Envelope) -> Option<Envelope> {
        let Envelope { recipient, message, .. } = &envelope;
        let limit = if recipient.alert.action.has_incidents() { MAX_WAITING_INCIDENTS } else { MAX_WAITING };
        let lane = self.0.entry(*recipient.id()).or_default();
        if message.is_repetition {
            let is_new = lane.repeated.insert(Incident::of(message));
            if is_new {
                lane.waiting.push_back(envelope);
            }
        } else {
            lane.waiting.push_back(envelope);
        }
        if lane.waiting.len() > limit { lane.remove(0) } else { None }
    }

    /// Dequeues the next notification that may be sent, and holds back later ones for the same recipient and service.
    pub(super) fn start_next(&mut self) -> Option<Envelope> {
        self.0.values_mut().filter(|lane| lane.active.len() < MAX_PER_RECIPIENT).find_map(|lane| {
            let index =
                lane.waiting.iter().position(|envelope| !lane.active.contains(&envelope.message.service))?;
            let envelope = lane.remove(index)?;
            lane.active.insert(envelope.message.service.clone());
            Some(envelope)
        })
    }

    pub(super) fn finish(&mut self, (recipient, service): &Key) {
        let Some(lane) = self.0.get_mut(recipient) else { return };
        lane.active.remove(service);
        if lane.active.is_empty() && lane.waiting.is_empty() {
            self.0.remove(recipient);
        }
    }
}
