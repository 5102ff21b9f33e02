//! The file `founding.json`, which tells the next start to give the state directory the form of a cluster of one. Each step can be repeated.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use failover::cib::Cib;
use serde::{Deserialize, Serialize};

use crate::cluster::former::{Entry, Reason};
use crate::cluster::peers::{node_key, pin_keys_of};
use crate::cluster::{self, ClusterSettings};
use crate::config::Config;
use crate::rollout::forget_revision;
use crate::support::files::{sync_directory_of, write_atomically};

const FILE: &str = "founding.json";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Intent {
    Init,
    /// With the nodes that are left behind.
    Recover(Vec<Entry>),
}

impl Intent {
    /// `before` is the configuration that the command replaces.
    pub(super) fn new(before: &Config, me: &str) -> Self {
        let Some(cluster) = &before.cluster else { return Self::Init };
        let others = cluster.nodes.iter().filter(|node| node.name.as_str() != me);
        Self::Recover(others.map(|node| Entry::new(node, Reason::Recovered, me)).collect())
    }

    pub(super) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let path = directory.join(FILE);
        write_atomically(&path, &serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn read(directory: &Path) -> anyhow::Result<Option<Self>> {
        let path = directory.join(FILE);
        let intent = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            json => json.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        intent.map(Some).with_context(|| {
            format!("cannot read {}; delete it, and repeat the last `lvsd cluster` command", path.display())
        })
    }

    /// Writes the pins and the first document of the cluster. Does nothing if the command ended before it had replaced `lvsd.toml`.
    pub(crate) fn complete(
        &self,
        directory: &Path,
        config: &Config,
        settings: &mut ClusterSettings,
    ) -> anyhow::Result<()> {
        let Some(cluster) = &config.cluster else { return Ok(()) };
        let [me] = &cluster.nodes[..] else { return Ok(()) };
        if me.key != Some(node_key(directory)?) {
            return Ok(());
        }

        settings.was_standalone = matches!(self, Self::Init);
        pin_keys_of(directory, cluster)?;
        cluster::rewrite_cib(directory, settings, |stored| {
            let mut cib = match self {
                Self::Init => Cib::default().recovered(me.id, me.name.as_str()),
                Self::Recover(_) => stored.recovered(me.id, me.name.as_str()),
            };
            let former: &[Entry] = match self {
                Self::Init => &[],
                Self::Recover(former) => former,
            };
            cib.declare(cluster.declares(&config.vips));
            for entry in former {
                entry.clone().add_to(&mut cib);
            }
            if let Some(voters) = &mut cib.voters {
                voters.highest = former.iter().map(|entry| entry.id).fold(voters.highest, Ord::max);
            }
            forget_revision(directory, &mut cib)?;
            Ok(cib)
        })
    }

    /// Call this before the cluster thread starts, since completing the intent again would discard later changes.
    pub(crate) fn remove(directory: &Path) -> anyhow::Result<()> {
        let path = directory.join(FILE);
        fs::remove_file(&path)
            .and_then(|()| sync_directory_of(&path))
            .with_context(|| format!("cannot remove {}", path.display()))
    }
}
