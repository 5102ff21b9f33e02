//! The messages that wait for their recipients.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use super::message::Message;
use super::recipient::{Recipient, RecipientId};
use crate::config::Alert;

pub(super) const MAX_WAITING: usize = 1000;
/// How many messages for one recipient are under way at a time. A recipient that is slow or refuses them delays no other one.
const MAX_PER_RECIPIENT: usize = 2;

/// A message of an alert.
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
        let (message, since) = (Arc::new(self.message), Instant::now());
        Recipient::all(&self.alert).map(move |recipient| Envelope {
            recipient,
            message: Arc::clone(&message),
            since,
        })
    }
}

/// A message for one recipient.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) recipient: Recipient,
    pub(super) message: Arc<Message>,
    /// Since when it is due.
    pub(super) since: Instant,
}

/// Messages with the same recipient and service keep their order, such as those about the start and the end of an outage.
pub(super) type Key = (RecipientId, String);

impl Envelope {
    pub(super) fn key(&self) -> Key {
        (*self.recipient.id(), self.message.service.clone())
    }
}

/// The messages that wait, and the keys of those under way.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Envelope>,
    active: HashSet<Key>,
}

impl Queue {
    /// Adds a message. Removes and returns the oldest one if too many wait.
    pub(super) fn push(&mut self, envelope: Envelope) -> Option<Envelope> {
        self.waiting.push_back(envelope);
        if self.waiting.len() > MAX_WAITING { self.waiting.pop_front() } else { None }
    }

    /// Removes the next message that may start, and marks its key as active.
    pub(super) fn start_next(&mut self) -> Option<Envelope> {
        let may_start = |envelope: &Envelope| {
            let is_same = |(recipient, _): &&Key| recipient == envelope.recipient.id();
            self.active.iter().filter(is_same).count() < MAX_PER_RECIPIENT
                && !self.active.contains(&envelope.key())
        };
        let envelope = self.waiting.remove(self.waiting.iter().position(may_start)?)?;
        self.active.insert(envelope.key());
        Some(envelope)
    }

    pub(super) fn finish(&mut self, key: &Key) {
        self.active.remove(key);
    }
}
