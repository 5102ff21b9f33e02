//! Tells operators when the effect of their command cannot be saved.

use std::sync::Arc;
use std::time::Duration;

use super::error::Reply;
use crate::reconcile::state::Store;

/// How long the answer to an operator's command waits for the state file to be saved.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Storage {
    pub(super) store: Arc<Store>,
}

impl Storage {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store }
    }

    /// Answers an operator's command that has already taken effect, as soon as saving the state file has succeeded or failed.
    pub(super) fn reply_when_saved(&self, reply: Reply, message: String) {
        let message = self.when_saved(message);
        tokio::spawn(async move { drop(reply.send(Ok(message.await))) });
    }

    /// Waits for the state file, and returns `message`, with a remark if saving has failed.
    pub(super) fn when_saved(&self, message: String) -> impl Future<Output = String> + use<> {
        let flushed = self.store.flushed(COMMAND_TIMEOUT);
        async move {
            match flushed.await {
                Ok(()) => message,
                Err(error) => {
                    format!("{message}. The change is NOT saved yet, so a reboot would undo it: {error}")
                }
            }
        }
    }
}
