//! Versions of the configuration: `lvsd apply`, `confirm`, `rollback` and `history`. [`failover::rollout`] explains the protocol.
//!
//! All tasks run on the main thread, and share one `Node`. They reach the director by its requests, and leave the disk to the thread
//! `versions`.
//!
//! | module | job |
//! |---|---|
//! | `apply`, `outcome` | the applying director's part: before the commit, and the wait for the result |
//! | `commands` | `confirm`, `rollback` and `history` |
//! | `members`, `rotation` | versions with other nodes or the tie-break of a pair, and a new key for the heartbeats |
//! | `restart`, `outdated` | files that only a restart can load, and files that a restart must not load |
//! | `follow` | the task that carries out the steps of this node's follower |
//! | `callee`, `message` | the answers to other nodes, and their format |
//! | `peers`, `document` | the calls to other nodes, and the signed revision in the CIB |
//! | `storage`, `history`, `config_file` | the stored versions, their list, and the replacement of `lvsd.toml` |
//!
//! A node without a cluster, or without `lvsd allow-apply`, is its own majority: its reloads become versions that only this node knows.

mod apply;
mod callee;
mod commands;
mod config_file;
mod document;
mod follow;
mod history;
mod members;
mod message;
mod node;
mod outcome;
mod outdated;
mod peers;
mod restart;
mod rotation;
mod storage;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::cluster::peers::{Calls, Topic};
use crate::director::Request;
use crate::status::config_history::PublicVersion;
use crate::support::events::Events;

pub use apply::{MemberChange, Options};
pub use history::{History, Version};
pub use members::NewMember;
pub use message::NodePlan;
pub use outcome::{Outcome, Report};
pub(crate) use outdated::replace_outdated;
pub use peers::Peers;
pub(crate) use restart::forget_revision;
pub use storage::{record_joined_file, standalone_name};

use node::Node;
use storage::Disk;

/// Runs the commands of operators. Clones share their state.
#[derive(Clone)]
pub struct Rollout(Arc<Node>);

impl Rollout {
    /// `file` is the daemon's configuration file.
    #[must_use]
    pub fn new(
        name: String,
        file: PathBuf,
        state_directory: &Path,
        peers: Option<Peers>,
        director: mpsc::Sender<Request>,
        events: Events,
    ) -> Self {
        let disk = Disk::new(state_directory, file.clone(), peers.as_ref().is_some_and(|it| it.is_witness));
        Self(Arc::new(Node::new(name, file, disk, peers, director, events)))
    }

    #[must_use]
    pub fn file(&self) -> &Path {
        &self.0.file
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
        self.0.state().follower.fallback().is_some()
    }

    /// The calls between the nodes, if there is a cluster.
    #[must_use]
    pub fn calls(&self) -> Option<&Calls> {
        self.0.peers.as_ref().map(|it| &it.calls)
    }

    /// Starts the tasks that follow revisions and answer other nodes. Call this before the first reload can arrive.
    pub async fn start(&self) {
        let Ok((active, later)) = self.0.ask(|reply| Request::WatchFiles { reply }).await else { return };
        tokio::spawn(follow::run(Arc::clone(&self.0), active, later));
        if let Some(peers) = &self.0.peers {
            tokio::spawn(callee::serve(Arc::clone(&self.0), peers.calls.incoming(Topic::Rollout)));
            tokio::spawn(members::tie_break::run(Arc::clone(&self.0)));
        }
    }
}
