//! Owns `lvsd.toml` and its versions: start, reload, `lvsd apply`, `confirm`, `rollback` and `history`. [`failover::rollout`] explains the
//! protocol, and makes its decisions.
//!
//! Configurations flow in one direction. This component chooses and admits a file, and asks the director to plan or load that file. The
//! director only answers. All tasks run on the main thread, and leave the disk to the threads `config` and `versions`.
//!
//! | module | job |
//! |---|---|
//! | `admit` | the function that each file passes, and the rules for each occasion |
//! | `reload` | `lvsd reload` and `lvsd plan` |
//! | `apply`, `outcome` | the applying director's part: before the commit, and the wait for the result |
//! | `confirm`, `rollback` | `lvsd confirm`; `lvsd rollback` and `lvsd history` |
//! | `rotation`, `restart` | a new key for the heartbeats; files that only a restart can load |
//! | `link_test` | asks all nodes whether they can use new addresses, and on which links they hear each other |
//! | `standalone` | a director whose file has lost `[cluster]` |
//! | `follow` | the task that carries out the steps of this node's follower |
//! | `callee`, `message` | the answers to other nodes, and their format |
//! | `context`, `state` | what the tasks share: their surroundings, and what this node knows about versions |
//! | `peers`, `document` | the calls to other nodes, and the signed revision in the CIB |
//! | `storage`, `history`, `config_file`, `text` | the stored versions, their list, the replacement of `lvsd.toml`, and questions about a text |
//!
//! A node without a cluster, or without `lvsd allow-apply`, is its own majority: its reloads become versions that only this node knows.

pub(crate) mod admit;
pub(crate) mod apply;
mod callee;
mod config_file;
mod confirm;
mod context;
mod document;
mod follow;
mod history;
pub(crate) mod link_test;
mod message;
mod outcome;
mod peers;
mod reload;
mod restart;
mod rollback;
pub(crate) mod rotation;
mod standalone;
mod state;
mod storage;
#[cfg(test)]
mod tests;
pub(crate) mod text;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use failover::rollout::Origin;
use tokio::sync::{mpsc, watch};

use crate::cluster::peers::{Calls, Topic};
use crate::director::{ActiveFile, Request};
use crate::status::config_history::PublicVersion;
use crate::support::events::Events;

pub use apply::{MemberChange, Options};
pub(crate) use context::RolloutContext;
pub use context::ShuttingDown;
pub use history::{History, Version};
pub use message::NodePlan;
pub use outcome::{ApplyReport, Outcome};
pub use peers::Peers;
pub(crate) use restart::forget_revision;
pub use storage::{last_loaded_copy, mention_last_copy, record_joined_file, standalone_name};

use context::OperatorFile;

/// Runs the commands of operators. Clones share their state.
#[derive(Clone)]
pub struct Rollout(Arc<RolloutContext>);

impl Rollout {
    /// `path` names the daemon's configuration file.
    #[must_use]
    pub fn new(
        name: String,
        path: PathBuf,
        state_directory: &Path,
        peers: Option<Peers>,
        director: mpsc::Sender<Request>,
        events: Events,
    ) -> Self {
        Self(Arc::new(RolloutContext::new(name, path, state_directory, peers, director, events)))
    }

    /// For `membership`, whose commands make versions.
    pub(crate) fn context(&self) -> &RolloutContext {
        &self.0
    }

    pub async fn active_text(&self) -> anyhow::Result<Arc<[u8]>> {
        self.0.catch_up().await?;
        self.0.text(self.0.state.active()).await
    }

    #[must_use]
    pub fn file(&self) -> &Path {
        &self.0.path
    }

    #[must_use]
    pub fn events(&self) -> &Events {
        &self.0.events
    }

    /// The versions that this node has stored, newest first.
    #[must_use]
    pub fn public_history(&self) -> watch::Receiver<Vec<PublicVersion>> {
        self.0.disk.public_history()
    }

    /// Whether this node may still return to the former file by itself.
    #[must_use]
    pub fn is_provisional(&self) -> bool {
        self.0.state.follower().fallback().is_some()
    }

    /// The calls between the nodes, if there is a cluster.
    #[must_use]
    pub fn calls(&self) -> Option<&Calls> {
        self.0.peers.as_ref().map(|peers| &peers.calls)
    }

    /// Starts the tasks that follow revisions and answer other nodes. Call this before the first reload can arrive.
    pub fn start(&self, active: ActiveFile) {
        self.0.state.set_keys_path(active.keys_path);
        let first = OperatorFile { text: active.text, author: self.0.author(Origin::Start) };
        tokio::spawn(follow::run(Arc::clone(&self.0), first, self.0.reloads.subscribe()));
        if let Some(peers) = &self.0.peers {
            tokio::spawn(callee::serve(Arc::clone(&self.0), peers.calls.incoming(Topic::Rollout)));
        }
    }
}
