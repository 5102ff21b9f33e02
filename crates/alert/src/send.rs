//! The thread that delivers messages. If a delivery fails, it asks the other directors to relay the message.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use support::events::{Events, Kind};
use support::threads;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

use super::attempt::{ATTEMPT_TIMEOUT, Retry, Undelivered};
use super::configured::Configured;
use super::peers::Peers;
use super::queue::{Delivery, Envelope, Queue};
use super::relay::{self, Request};
use super::{callee, trial};

/// The back-off between attempts to deliver a notification, in seconds. The last value repeats.
const PAUSES: [u64; 6] = [1, 5, 15, 30, 60, 120];
/// The number of delivery attempts for a failure that looks permanent. For transient failures, an event is recorded after this many
/// attempts.
const BRIEF_ATTEMPTS: usize = 3;
/// The age after which an undelivered notification is no longer retried.
pub(super) const MAX_AGE: Duration = Duration::from_secs(3600);
/// How long another director may take to attempt the delivery of a relayed notification.
const CALL_TIMEOUT: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(5));

/// A handle to the `alerts` thread. Dropping the handle ends the thread and discards all undelivered messages.
pub(super) struct Sender {
    deliveries: mpsc::UnboundedSender<Delivery>,
    configured: watch::Sender<Arc<Configured>>,
    runtime: Handle,
}

impl Sender {
    pub(super) fn start(node: &str, events: Events, peers: Option<Arc<dyn Peers>>) -> io::Result<Self> {
        // An unbounded channel is safe, because the thread moves messages to its bounded queue at once.
        let (deliveries, inbox) = mpsc::unbounded_channel();
        let (configured, current) = watch::channel(Arc::default());
        let runtime = threads::runtime()?;
        if let Some(peers) = &peers {
            runtime.spawn(callee::serve(peers.incoming(), current.clone(), events.clone()));
        }
        let transport = Arc::new(Transport { node: node.to_owned(), events, peers, configured: current });
        let handle = runtime.handle().clone();
        threads::spawn_runtime("alerts", runtime, transport.run(inbox))?;
        Ok(Self { deliveries, configured, runtime: handle })
    }

    /// Applies a new configuration: only its recipients get notifications from now on.
    pub(super) fn configure(&self, config: &Config) {
        self.configured.send_replace(Arc::new(Configured::new(config)));
    }

    pub(super) fn test(&self, node: &str) -> JoinHandle<Result<String, String>> {
        self.runtime.spawn(trial::run(node.to_owned(), Arc::clone(&self.configured.borrow())))
    }

    pub(super) fn send(&self, delivery: Delivery) {
        // Sending cannot fail, since the `alerts` thread runs as long as this `Sender` exists.
        let _ = self.deliveries.send(delivery);
    }
}

struct Transport {
    node: String,
    events: Events,
    peers: Option<Arc<dyn Peers>>,
    configured: watch::Receiver<Arc<Configured>>,
}

impl Transport {
    async fn run(self: Arc<Self>, mut inbox: mpsc::UnboundedReceiver<Delivery>) {
        let mut queue = Queue::default();
        let mut active = JoinSet::new();
        // The recipients for which the last resend of an open incident has failed. Only the first such failure is reported.
        let mut failing = HashSet::new();
        loop {
            while let Some(envelope) = queue.start_next() {
                let transport = Arc::clone(&self);
                active.spawn(async move {
                    let result = transport.deliver(envelope.clone()).await;
                    (result, envelope)
                });
            }
            tokio::select! {
                delivery = inbox.recv() => {
                    let Some(delivery) = delivery else { return };
                    for envelope in delivery.envelopes() {
                        let displaced = queue.push(envelope);
                        if let Some(oldest) = displaced {
                            self.report(&oldest, "too many messages were waiting");
                        }
                    }
                }
                Some(Ok((result, envelope))) = active.join_next() => {
                    queue.finish(&envelope.key());
                    let id = *envelope.recipient.id();
                    match result {
                        Ok(()) => {
                            failing.remove(&id);
                        }
                        Err(why) if envelope.message.is_repetition => {
                            let is_first_failure = failing.insert(id);
                            if is_first_failure {
                                self.report(&envelope, &why);
                            }
                        }
                        Err(why) => self.report(&envelope, &why),
                    }
                }
            }
        }
    }

    /// Delivers a notification, with retries. Returns the last error on giving up.
    async fn deliver(&self, mut envelope: Envelope) -> Result<(), String> {
        let mut attempts = 0;
        loop {
            let configured = Arc::clone(&self.configured.borrow());
            envelope.recipient = configured
                .current(&envelope.recipient)
                .ok_or("the file does not have this recipient any more")?;
            let Err(Undelivered { why, retry }) = self.attempt(&envelope, &configured).await else {
                return Ok(());
            };

            attempts += 1;
            // Do not retry the periodic resend of an open incident, since the next resend replaces it.
            let retry = if envelope.message.is_repetition { Retry::Never } else { retry };
            let Some(pause) = pause(retry, attempts, envelope.since.elapsed()) else { return Err(why) };
            if attempts == BRIEF_ATTEMPTS {
                self.report(&envelope, &format!("{why}; trying again for up to an hour"));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Attempts to deliver a notification from this director, then through each other director until one succeeds.
    async fn attempt(&self, envelope: &Envelope, configured: &Configured) -> Result<(), Undelivered> {
        let Envelope { recipient, message, .. } = envelope;
        let Err(mut failure) = recipient.notify(configured.origin(&self.node), message).await else {
            return Ok(());
        };
        // A pause that the recipient has asked for applies to all directors.
        if !relay::is_allowed(&recipient.alert, message) || matches!(failure.retry, Retry::After(_)) {
            return Err(failure);
        }

        let Some(peers) = &self.peers else { return Err(failure) };
        let Some(pseudonyms) = peers.pseudonyms() else { return Err(failure) };
        let request = Request::new(&self.node, recipient, message, configured, &pseudonyms);
        let Ok(request) = serde_json::to_vec(&request) else { return Err(failure) };
        for peer in peers.names() {
            let answer = peers.call(&peer, &request, CALL_TIMEOUT).await;
            match answer.and_then(|answer| serde_json::from_slice(&answer).ok()) {
                Some(Ok(())) if message.is_repetition => return Ok(()),
                Some(Ok(())) => {
                    self.report(envelope, &format!("{}; {peer} has delivered it instead", failure.why));
                    return Ok(());
                }
                Some(Err(Undelivered { retry: retry @ Retry::After(_), .. })) => {
                    let why = format!("{}; the recipient has asked {peer} for a pause", failure.why);
                    return Err(Undelivered { why, retry });
                }
                Some(Err(other)) => failure.retry = failure.retry.max(other.retry),
                None => {}
            }
        }
        Err(failure)
    }

    /// Records an event saying that this director has not delivered a notification.
    fn report(&self, Envelope { recipient, message, .. }: &Envelope, error: &str) {
        let service = &message.service;
        let occasion = message.occasion.name();
        let text = format!("lvsd cannot notify {recipient} ({service} {occasion}): {error}");
        self.events.record(Kind::AlertFailed, service, text, "alert");
    }
}

/// The back-off before the next attempt to deliver a notification of this age, or `None` to give up.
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
