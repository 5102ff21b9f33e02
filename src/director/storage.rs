//! Tells operators what the disk does not take.

use std::time::Duration;

use super::Director;
use super::request::Reply;
use crate::support::events::Kind;

/// How long the answer to a command waits for the disk.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

impl Director {
    /// Records an event when a file begins to fail.
    pub(super) fn report_storage(&mut self) {
        let before = std::mem::take(&mut self.failing_files);
        for (name, _, error) in self.store.failures() {
            if !before.contains(&name) {
                self.events.record(Kind::StateError, name, error.to_string(), "disk");
            }
            self.failing_files.push(name);
        }
    }

    /// Answers a command that is in force and has changed the state, as soon as the disk has taken or refused that.
    pub(super) fn reply_when_saved(&self, reply: Reply, message: String) {
        let flushed = self.store.flushed(COMMAND_TIMEOUT);
        tokio::spawn(async move {
            let message = match flushed.await {
                Ok(()) => message,
                Err(error) => format!("{message}; NOT saved yet, so a reboot would undo it: {error}"),
            };
            drop(reply.send(Ok(message)));
        });
    }
}
