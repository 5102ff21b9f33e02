//! `lvsd alert test`: one attempt for each recipient, by this director alone.

use std::collections::HashSet;
use std::sync::Arc;

use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::configured::Configured;
use super::message::Message;

/// Limits the concurrent deliveries of all `lvsd alert test` runs together, since each can start a program.
static SLOTS: Semaphore = Semaphore::const_new(16);

/// Sends a test message to each recipient. Returns one line per recipient, as `Err` if any delivery failed.
pub(super) async fn run(node: String, configured: Arc<Configured>) -> Result<String, String> {
    let mut seen = HashSet::new();
    let mut attempts = JoinSet::new();
    let now = Timestamp::now();
    let alerts = configured.recipients.chunk_by(|a, b| Arc::ptr_eq(&a.alert, &b.alert));
    for (number, recipients) in (1_usize..).zip(alerts) {
        for recipient in recipients {
            let is_new = seen.insert(*recipient.identity());
            if !is_new {
                continue;
            }
            let recipient = recipient.clone();
            let node = node.clone();
            let configured = Arc::clone(&configured);
            attempts.spawn(async move {
                let _slot = SLOTS.acquire().await;
                let result = recipient.notify(configured.origin(&node), &Message::test(now)).await;
                (number, recipient.to_string(), result.err().map(|failure| failure.why))
            });
        }
    }

    let mut results = attempts.join_all().await;
    results.sort();
    let lines = results.iter().map(|(number, recipient, failure)| match failure {
        None => format!("alert {number}, {recipient}: delivered"),
        Some(why) => format!("alert {number}, {recipient}: failed: {why}"),
    });
    let report = lines.collect::<Vec<_>>().join("\n");
    if results.iter().all(|(.., failure)| failure.is_none()) { Ok(report) } else { Err(report) }
}
