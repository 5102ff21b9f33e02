//! What the leader of a migration and another machine say to each other. Each message is one frame of JSON on an encrypted stream.
//!
//! The machine sends [`Hello`], and gets an [`Answer`] and a frame with the file. It answers that file, and then each [`Step`].

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use lvsd::cluster::peers::JoinStream;
use lvsd::config::MAX_BYTES;
use lvsd::membership::token::LIFETIME_MINUTES;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The longest wait for a message. Other machines can arrive for as long as their tokens last, and then need some time themselves.
pub(super) const WAIT: Duration = Duration::from_mins(LIFETIME_MINUTES + 5);

/// Far above the keys of the largest cluster, and the longest report about a file.
const MAX_MESSAGE: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) token: String,
    pub(super) name: String,
    pub(super) is_witness: bool,
}

/// A refusal or a failure has its reason.
pub(super) type Answer<T> = Result<T, String>;

/// What a machine reports after a step.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) has_vip: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Order {
    Step(Step),
    /// The result of the whole migration, for the operator.
    Finish(Result<String, String>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Step {
    TestLinks,
    Install {
        heartbeat_keys: String,
        node_keys: BTreeMap<String, [u8; 32]>,
    },
    Switch,
    /// Returns to the other program, and removes the keys of the heartbeats, so that the migration can begin again.
    Undo,
}

pub(super) struct Channel(JoinStream);

impl Channel {
    pub(super) const fn new(stream: JoinStream) -> Self {
        Self(stream)
    }

    pub(super) async fn send(&mut self, message: &(impl Serialize + Sync)) -> anyhow::Result<()> {
        Ok(self.0.send(&serde_json::to_vec(message)?).await?)
    }

    pub(super) async fn answer<T: Serialize + Sync>(
        &mut self,
        result: Result<T, &anyhow::Error>,
    ) -> anyhow::Result<()> {
        let answer: Answer<T> = result.map_err(|error| format!("{error:#}"));
        self.send(&answer).await
    }

    pub(super) async fn receive<T: DeserializeOwned>(&mut self, timeout: Duration) -> anyhow::Result<T> {
        let frame = self.0.receive(MAX_MESSAGE, timeout).await?;
        serde_json::from_slice(&frame)
            .ok()
            .context("the message is unknown; install the same release on all machines")
    }

    pub(super) async fn send_file(&mut self, text: &[u8]) -> anyhow::Result<()> {
        Ok(self.0.send(text).await?)
    }

    pub(super) async fn receive_file(&mut self) -> anyhow::Result<Vec<u8>> {
        Ok(self.0.receive(MAX_BYTES, WAIT).await?)
    }
}
