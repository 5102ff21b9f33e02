//! Keeps a file without `[cluster]` from giving the VIPs a second owner, for example after a tool has restored the file from before
//! `lvsd cluster init`.
//!
//! Such a file is also the documented way to continue when all other nodes are lost. Only the other nodes can tell the two cases apart,
//! so the director asks them before it takes the VIPs, and for as long as it has them.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use failover::rollout::Origin;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cluster::former::{ClusterProbe, Removal, Standing};
use crate::cluster::stored_node;
use crate::config::text::decode;
use crate::config::{Config, Purpose, edit};
use crate::rollout::history::Version;
use crate::rollout::storage::{Storage, record_joined_file};

/// The longest delay of a start. A lost SYN costs one second.
const START_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pauses between two probes, before and after the director has taken the VIPs.
const START_PAUSE: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_secs(1);

/// The cluster with other directors in which this director has last run.
pub(crate) struct LastCluster {
    pub(crate) probe: ClusterProbe,
    standing: Standing,
    state_directory: PathBuf,
    node: String,
    /// Only the path, the purpose and the text of the file of the start.
    file: Arc<Config>,
    version: Version,
    text: Vec<u8>,
}

impl LastCluster {
    /// `None` if `file` has a cluster, or if the state names no other director.
    pub(crate) fn find(file: &Config, state_directory: &Path, node: &str) -> Option<Self> {
        let is_member = stored_node(state_directory).is_some() && Removal::read(state_directory).is_none();
        if file.cluster.is_some() || !is_member {
            return None;
        }
        let storage = Storage::in_state_directory(state_directory);
        let mut loaded = storage.history().ok()?.versions;
        loaded.retain(|version| version.origin != Origin::Edit);
        let newest = newest_with_cluster(&storage, &loaded)?;
        // A return to a version of the cluster adds no entry to the history.
        let shares_versions = storage.saved().is_ok_and(|saved| saved.is_shared);
        let has_served_alone = !shares_versions && loaded.first()?.checksum != newest.0.checksum;
        // A reload that only this director has made may have been undone.
        loaded.retain(|version| version.number.is_some());
        let agreed = newest_with_cluster(&storage, &loaded).filter(|(version, _)| version.shared);
        let (version, text) = agreed.unwrap_or(newest);

        let stored = Config::parse_for(&file.purpose, &file.path, &text).ok();
        let is_valid = stored.is_some();
        let described = stored.or_else(|| describe(&text, file))?;
        let probe = ClusterProbe::new(&described, node, state_directory)?;
        if has_served_alone && !probe.has_keys {
            return None;
        }
        let standing = Standing { has_served_alone, can_rejoin: is_valid && probe.has_keys };
        let file = Arc::new(Config {
            path: file.path.clone(),
            purpose: file.purpose.clone(),
            text: file.text.clone(),
            ..Config::default()
        });
        Some(Self {
            probe,
            standing,
            node: node.to_owned(),
            file,
            state_directory: state_directory.to_owned(),
            version,
            text,
        })
    }

    /// Whether the starting director has to leave these addresses to the cluster.
    pub(crate) async fn answers_at_start(&self, addresses: &BTreeSet<IpAddr>) -> bool {
        let found = self.probe.until_found(addresses, self.standing, START_PAUSE);
        timeout(START_TIMEOUT, found).await.is_ok()
    }

    /// Returns when the serving director has to leave these addresses to the cluster.
    pub(crate) async fn until_it_answers(&self, addresses: &BTreeSet<IpAddr>) {
        self.ask_while_serving(addresses).await;
        // The keys and the files of the stored version can have been deleted since the start.
        let file = Arc::clone(&self.file);
        let directory = self.state_directory.clone();
        let node = self.node.clone();
        let found = spawn_blocking(move || Self::find(&file, &directory, &node)).await;
        let Ok(Some(present)) = found else { return pending().await };
        if self.standing.can_rejoin && !present.standing.can_rejoin {
            present.ask_while_serving(addresses).await;
        }
    }

    async fn ask_while_serving(&self, addresses: &BTreeSet<IpAddr>) {
        if addresses.is_empty() || !self.probe.has_keys {
            return pending().await;
        }
        let standing = Standing { has_served_alone: true, ..self.standing };
        self.probe.until_found(addresses, standing, PAUSE).await;
    }

    /// The stored configuration, which stands in for `file`.
    pub(crate) fn stand_in(&self, file: &Config) -> anyhow::Result<Config> {
        let path = Storage::in_state_directory(&self.state_directory).path(self.version.checksum);
        let stored = Config::parse_for(&file.purpose, &file.path, &self.text)
            .map_err(|report| anyhow!("\n{}", report.in_file(path)))?;
        // A daemon without a cluster forgets the revision, so the stored version would count as edited by hand.
        if self.version.shared
            && self.standing.has_served_alone
            && let Err(error) = record_joined_file(&self.state_directory, &self.text)
        {
            tracing::warn!(
                "this director might not catch up with the changes of the configuration that it has \
                 missed: {error:#}"
            );
        }
        Ok(stored)
    }
}

fn newest_with_cluster(storage: &Storage, versions: &[Version]) -> Option<(Version, Vec<u8>)> {
    versions.iter().find_map(|version| {
        let text = storage.text(version.checksum)?;
        // The search for the word saves parsing up to 100 large files.
        let has_cluster = decode(&text).contains("cluster") && edit::nodes(&text).is_some();
        has_cluster.then(|| (version.clone(), text))
    })
}

/// Reads a stored text whose keys, secrets or programs are gone. As a last resort, the VIPs of `file` count as those of the cluster.
fn describe(stored: &[u8], file: &Config) -> Option<Config> {
    let parse = |text: &[u8]| Config::parse_for(&Purpose::Description, &file.path, text).ok();
    parse(stored).or_else(|| parse(&edit::with_cluster_of(file.text.expose(), stored).ok()?))
}
