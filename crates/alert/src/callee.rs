//! Delivers messages for other directors.

use std::collections::HashMap;
use std::sync::Arc;

use model::Call;
use support::events::{Events, Kind};
use support::object::Object;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use super::attempt::{Retry, Undelivered};
use super::configured::Configured;
use super::queue::MAX_PER_RECIPIENT;
use super::recipient::{Recipient, RecipientId};
use super::relay::{Refusal, Request};

/// Limits concurrent relayed notifications per calling director and recipient. The caller's queue has the same limit, so only a faulty
/// director is refused.
#[derive(Default)]
struct Slots(HashMap<(String, RecipientId), Arc<Semaphore>>);

impl Slots {
    fn take(&mut self, caller: &str, recipient: &Recipient) -> Result<OwnedSemaphorePermit, Refusal> {
        self.0.retain(|_, slots| slots.available_permits() < MAX_PER_RECIPIENT);
        let slots = self.0.entry((caller.to_owned(), *recipient.id()));
        let slots = slots.or_insert_with(|| Arc::new(Semaphore::new(MAX_PER_RECIPIENT)));
        Arc::clone(slots).try_acquire_owned().map_err(|_| Refusal::Busy)
    }
}

pub(super) async fn serve(
    mut calls: mpsc::Receiver<Call>,
    configured: watch::Receiver<Arc<Configured>>,
    events: Events,
) {
    let mut slots = Slots::default();
    while let Some(Call { caller, pseudonyms, request, reply }) = calls.recv().await {
        let configured = Arc::clone(&configured.borrow());
        let events = events.clone();
        let admitted = Request::read(&request, &caller).and_then(|request| {
            let recipient = request.recipient(&configured, &pseudonyms)?;
            let slot = slots.take(&caller, &recipient)?;
            Ok((slot, recipient, request))
        });
        match admitted {
            Ok((slot, recipient, request)) => {
                tokio::spawn(async move {
                    let result = recipient.notify(configured.origin(&request.node), &request.message).await;
                    drop(slot);
                    record(&events, &recipient, &request, &result);
                    answer(reply, result.map_err(|failure| failure.retry));
                });
            }
            Err(refusal) => {
                let text =
                    format!("this director refused to deliver an alert for the node, because {refusal}");
                events.record(Kind::AlertFailed, Object::Node(caller), text, "alert");
                answer(reply, Err(Retry::Never));
            }
        }
    }
}

fn record(events: &Events, recipient: &Recipient, request: &Request, result: &Result<(), Undelivered>) {
    let Request { node, message, .. } = request;
    // Recording each resend of an open incident would push all other events out of the event log.
    if message.is_repetition {
        return;
    }
    let service = &message.service;
    let occasion = message.occasion.name();
    let text = match result {
        Ok(()) => format!("this director notified {recipient} ({service} {occasion}) for {node}"),
        Err(failure) => {
            format!(
                "this director cannot notify {recipient} ({service} {occasion}) for {node}: {}",
                failure.why
            )
        }
    };
    events.record(Kind::AlertRelayed, service, text, "alert");
}

/// Answers the director that asked to relay a notification. The stream is not encrypted, so the answer omits the recipient's error text.
fn answer(reply: oneshot::Sender<Vec<u8>>, result: Result<(), Retry>) {
    let why = "another director has failed, too; its events have the reason".to_owned();
    if let Ok(answer) = serde_json::to_vec(&result.map_err(|retry| Undelivered { why, retry })) {
        // The requesting director may have stopped waiting for the answer.
        let _ = reply.send(answer);
    }
}
