//! `lvsd cluster init` and `lvsd cluster recover`. Both make this director the only member and voter of a cluster.
//!
//! `init` and `recover` check the conditions and draft the file, without changing anything. The daemon then stores an `Intent`, replaces
//! `lvsd.toml`, and executes itself again. The next start completes the intent. Replacing the file is thus the only step that decides: after
//! a crash at any moment, the command has either no effect or its full effect.

mod init;
mod intent;
mod recover;

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use failover::core::View;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep_until};

use super::members;
use crate::cluster::ClusterReport;
use crate::cluster::peers::node_key;
use crate::config::{Cluster, Config, MAX_BYTES, Purpose, read_limited};
use crate::doctor::dynamic_links;
use crate::kernel::interface_names;
use crate::reconcile::state::read_discovered;
use crate::rollout::Rollout;
use crate::support::background::Pending;

pub(crate) use intent::Intent;

const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after the start the commands wait for the new file to become a version, which tokens need.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub enum Founding {
    /// Without `name` or `links`, the first VIP gives the name or the interface.
    Init {
        name: Option<String>,
        links: Vec<IpAddr>,
    },
    Recover,
}

/// How far a [`Founding`] is.
#[derive(Debug)]
pub enum Progress {
    /// Nothing has changed yet. The operator has to accept these consequences.
    Possible(Vec<String>),
    /// The file is written, but this director is not yet the DC.
    Starting,
    /// A description of the cluster.
    Complete(String),
}

/// Runs the two commands.
pub struct Founder {
    node: String,
    directory: PathBuf,
    rollout: Rollout,
    report: Option<watch::Receiver<Arc<ClusterReport>>>,
    started: Instant,
    /// Whether the file has been replaced. Locked while a command runs.
    is_written: Mutex<bool>,
    restart: Notify,
}

impl fmt::Debug for Founder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Founder").finish_non_exhaustive()
    }
}

/// The file of the new cluster.
struct Draft {
    text: Vec<u8>,
    warnings: Vec<String>,
    /// Writes what the new file needs beside it.
    prepare: Box<dyn FnOnce() -> anyhow::Result<()> + Send>,
}

impl Founder {
    #[must_use]
    pub fn new(
        node: &str,
        directory: &Path,
        rollout: Rollout,
        report: Option<watch::Receiver<Arc<ClusterReport>>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.to_ascii_lowercase(),
            directory: directory.to_owned(),
            rollout,
            report,
            started: Instant::now(),
            is_written: Mutex::new(false),
            restart: Notify::new(),
        })
    }

    #[must_use]
    pub fn file(&self) -> &Path {
        self.rollout.file()
    }

    /// The members that this node does not hear. After a start, waits until their heartbeats could have arrived.
    pub async fn silent_nodes(&self) -> Vec<String> {
        let nodes = || self.view().into_iter().flat_map(|view| view.nodes);
        let deadtime = nodes().filter_map(|node| node.lease).max().unwrap_or_default();
        sleep_until(self.started + deadtime).await;
        nodes().filter(|node| !node.state.is_heard()).map(|node| node.name).collect()
    }

    /// Returns when the daemon has to execute itself again.
    pub async fn until_restart(&self) {
        self.restart.notified().await;
    }

    /// Checks whether the command is possible, and carries it out if it `is_confirmed`.
    pub async fn run(self: Arc<Self>, command: Founding, is_confirmed: bool) -> anyhow::Result<Progress> {
        // A client that disconnects must not cancel the restart.
        tokio::spawn(self.advance(command, is_confirmed)).await?
    }

    async fn advance(self: Arc<Self>, command: Founding, is_confirmed: bool) -> anyhow::Result<Progress> {
        let mut is_written = self.is_written.lock().await;
        if *is_written {
            return Ok(Progress::Starting);
        }
        let text = self.rollout.active_text().await?;
        let config = self.in_background(move |founder| founder.parse(&text)).await?;
        if let Some((cluster, view)) = config.cluster.as_ref().zip(self.view()) {
            let is_founded = view.voters == 1 && matches!(&view.nodes[..], [me] if me.is_voter);
            if is_founded && !self.has_lost_key(&config) {
                init::check_repetition(&command, cluster)?;
                return Ok(self.progress_after_restart(cluster, &view).await);
            }
            // A daemon that has just started has not heard anybody yet.
            sleep_until(self.started + cluster.deadtime * 2).await;
        }

        let intent = Intent::new(&config, &self.node);
        let draft = self.in_background(move |founder| {
            // `node_key` can create a key, but only a confirmed command may change anything.
            let key = if is_confirmed { Some(node_key(&founder.directory)?) } else { None };
            match command {
                Founding::Init { name, links } => init::draft(founder, &config, name, links, key),
                Founding::Recover => recover::draft(founder, &config, key),
            }
        });
        let Draft { text, warnings, prepare } = draft.await?;
        if !is_confirmed {
            return Ok(Progress::Possible(warnings));
        }

        let directory = self.directory.clone();
        self.rollout
            .write_for_restart(text, move || prepare().and_then(|()| intent.write(&directory)))
            .await?;
        *is_written = true;
        self.restart.notify_one();
        Ok(Progress::Starting)
    }

    async fn progress_after_restart(self: &Arc<Self>, cluster: &Cluster, view: &View) -> Progress {
        let awaits_version =
            self.started.elapsed() <= VERSION_TIMEOUT && members::check_ready(&self.rollout).await.is_err();
        if awaits_version || !view.quorate {
            return Progress::Starting;
        }
        let mut message = vec![format!(
            "{} is the only member of the cluster {}; there is no failover yet",
            self.node, cluster.name
        )];
        // Unlike the warnings of a draft, this one needs no confirmation, which scripts for earlier releases would not give.
        let links = cluster.node(&self.node).map_or_default(|me| me.links.clone());
        let warnings = self.in_background(move |_| Ok(dynamic_links(&links))).await;
        message.extend(warnings.unwrap_or_default());
        Progress::Complete(message.join("\n"))
    }

    async fn in_background<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let this = Arc::clone(self);
        Pending::start("config", DISK_TIMEOUT, move || work(&this))
            .result()
            .await
            .context("the disk does not answer")?
    }

    fn view(&self) -> Option<View> {
        let report = Arc::clone(&self.report.as_ref()?.borrow());
        Some(report.view.clone())
    }

    /// Whether the file has a key for this node, but the state directory lacks that key or the pins.
    fn has_lost_key(&self, config: &Config) -> bool {
        let listed = config.cluster.as_ref().and_then(|cluster| cluster.node(&self.node)?.key);
        listed.is_some() && self.rollout.calls().is_some_and(|calls| calls.trust().borrow().is_none())
    }

    /// Reads a text as the next start would.
    fn parse(&self, text: &[u8]) -> anyhow::Result<Config> {
        ensure!(text.len() <= MAX_BYTES, "{} would be too long; shorten it first", self.file().display());
        let config =
            Config::parse_for(&Purpose::Node(self.node.clone()), self.file(), text).map_err(|report| {
                anyhow!("the daemon could not start again with {}\n{report}", self.file().display())
            })?;
        let config = config.with_discovered(&read_discovered(&self.directory)).unwrap_or(config);
        Ok(interface_names::resolve(config, &[]))
    }

    /// The content of `lvsd.toml`, if that is not the active configuration.
    fn edited_file(&self, active: &Config) -> Option<Vec<u8>> {
        read_limited(self.file(), MAX_BYTES).ok().filter(|text| text != active.text.expose())
    }
}
