//! The thread that delivers messages. What this director cannot deliver, the others try for it.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::attempt::{ATTEMPT_TIMEOUT, Retry, Undelivered};
use super::message::Message;
use super::queue::{Delivery, Envelope, MAX_WAITING, Queue};
use super::recipient::{Recipient, RecipientId};
use super::shared::is_common;
use crate::config::{Action, Alert};
use crate::events::{Events, Kind};
use crate::sync::{Call, Calls};

/// The seconds between the attempts. The last value repeats.
const PAUSES: [u64; 6] = [1, 5, 15, 30, 60, 120];
/// So many attempts also follow a refusal that looks permanent. After them, there is an event.
const BRIEF_ATTEMPTS: usize = 3;
/// An older message gets no further attempt.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// How long another director may take for an attempt.
const CALL_TIMEOUT: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(5));

/// Dropping it ends the thread, with all messages that it has.
pub(super) struct Sender {
    deliveries: mpsc::UnboundedSender<Delivery>,
    recipients: watch::Sender<Vec<Recipient>>,
}

impl Sender {
    pub(super) fn start(node: &str, events: Events, calls: Calls) -> io::Result<Self> {
        // The thread moves messages to its bounded queue at once.
        let (deliveries, inbox) = mpsc::unbounded_channel();
        let (recipients, configured) = watch::channel(Vec::new());
        let incoming = calls.incoming();
        let transport = Arc::new(Transport { node: node.to_owned(), events, calls, configured });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread::Builder::new().name("alerts".into()).spawn(move || {
            runtime.block_on(transport.run(inbox, incoming));
            // Its threads may wait for the resolver.
            runtime.shutdown_background();
        })?;
        Ok(Self { deliveries, recipients })
    }

    /// Only the recipients of these alerts get messages from now on.
    pub(super) fn configure<'a>(&self, alerts: impl Iterator<Item = &'a Arc<Alert>>) {
        self.recipients.send_replace(alerts.flat_map(Recipient::all).collect());
    }

    pub(super) fn send(&self, delivery: Delivery) {
        // The thread runs as long as this exists.
        let _ = self.deliveries.send(delivery);
    }
}

/// Asks another director for one attempt. Its answer is a `Result<(), Undelivered>`.
#[derive(Serialize, Deserialize)]
struct Relayed {
    recipient: RecipientId,
    node: String,
    message: Message,
}

struct Transport {
    node: String,
    events: Events,
    calls: Calls,
    configured: watch::Receiver<Vec<Recipient>>,
}

impl Transport {
    async fn run(
        self: Arc<Self>,
        mut inbox: mpsc::UnboundedReceiver<Delivery>,
        mut calls: mpsc::Receiver<Call>,
    ) {
        let mut queue = Queue::default();
        let mut active = JoinSet::new();
        loop {
            while let Some(envelope) = queue.start_next() {
                let transport = Arc::clone(&self);
                active.spawn(async move {
                    transport.deliver(envelope.clone()).await;
                    envelope.key()
                });
            }
            tokio::select! {
                delivery = inbox.recv() => {
                    let Some(delivery) = delivery else { return };
                    for oldest in delivery.envelopes().filter_map(|envelope| queue.push(envelope)) {
                        self.report(&oldest, &format!("more than {MAX_WAITING} messages were waiting"));
                    }
                }
                Some(call) = calls.recv() => drop(tokio::spawn(Arc::clone(&self).answer(call))),
                Some(Ok(key)) = active.join_next() => queue.finish(&key),
            }
        }
    }

    async fn deliver(&self, mut envelope: Envelope) {
        for attempts in 1.. {
            // A reload may have corrected the mail server.
            match self.find(envelope.recipient.id(), |it| *it == envelope.recipient) {
                Some(current) => envelope.recipient = current,
                None => return self.report(&envelope, "the file does not have this recipient any more"),
            }
            let Err(Undelivered { why, retry }) = self.attempt(&envelope).await else { return };
            let Some(pause) = pause(retry, attempts, envelope.since.elapsed()) else {
                return self.report(&envelope, &why);
            };
            if attempts == BRIEF_ATTEMPTS {
                self.report(&envelope, &format!("{why}; trying again for up to an hour"));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Tries it here, and then at each other director.
    async fn attempt(&self, envelope: &Envelope) -> Result<(), Undelivered> {
        let Envelope { recipient, message, .. } = envelope;
        let Err(mut failure) = recipient.notify(&self.node, message).await else { return Ok(()) };
        // A program may act on the director that an event is about.
        let is_local = matches!(recipient.alert.action, Action::Program(_)) && !is_common(message.occasion);
        if is_local || matches!(failure.retry, Retry::After(_)) {
            return Err(failure);
        }
        let relayed =
            Relayed { recipient: *recipient.id(), node: self.node.clone(), message: Message::clone(message) };
        let Ok(request) = serde_json::to_vec(&relayed) else { return Err(failure) };
        for peer in self.calls.peers() {
            let answer = self.calls.call(&peer, &request, CALL_TIMEOUT).await;
            match answer.and_then(|answer| serde_json::from_slice(&answer).ok()) {
                Some(Ok(())) => {
                    self.report(
                        envelope,
                        &format!("{}; {} has delivered it instead", failure.why, peer.name),
                    );
                    return Ok(());
                }
                Some(Err(deferred @ Undelivered { retry: Retry::After(_), .. })) => return Err(deferred),
                Some(Err(other)) => failure.retry = failure.retry.max(other.retry),
                None => {}
            }
        }
        Err(failure)
    }

    /// Makes an attempt for another director, but only to a recipient of this one's file.
    async fn answer(self: Arc<Self>, (request, reply): Call) -> Option<()> {
        let Relayed { recipient, node, message } = serde_json::from_slice(&request).ok()?;
        let recipient = self.find(&recipient, |it| it.alert.on.contains(&message.occasion))?;
        reply.send(serde_json::to_vec(&recipient.notify(&node, &message).await).ok()?).ok()
    }

    /// Several alerts of the file can have the same recipient.
    fn find(&self, id: &RecipientId, is_preferred: impl Fn(&Recipient) -> bool) -> Option<Recipient> {
        self.configured.borrow().iter().filter(|it| it.id() == id).min_by_key(|it| !is_preferred(it)).cloned()
    }

    /// Records that this director has not delivered the message.
    fn report(&self, Envelope { recipient, message, .. }: &Envelope, error: &str) {
        let (service, occasion) = (&message.service, message.occasion.name());
        let text = format!("cannot notify {recipient} ({service} {occasion}): {error}");
        self.events.record(Kind::AlertFailed, service, text, "alert");
    }
}

/// The time until the next attempt for a message of this age, if there is one.
pub(super) fn pause(retry: Retry, attempts: usize, age: Duration) -> Option<Duration> {
    let usual = Duration::from_secs(*PAUSES.iter().take(attempts).next_back()?);
    let pause = match retry {
        Retry::Never => None,
        Retry::Briefly => (attempts < BRIEF_ATTEMPTS).then_some(usual),
        Retry::Later => Some(usual),
        Retry::After(wanted) => Some(usual.max(wanted)),
    };
    pause.filter(|pause| age.saturating_add(*pause) <= MAX_AGE)
}
