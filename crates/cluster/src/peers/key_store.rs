//! Keeps this node's private key and the pinned public keys in the state directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use config::Cluster;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use support::background::DiskQueue;
use support::files::{write_atomically, write_privately};
use tokio::sync::watch;

use super::Settings;
use super::trust::{NodeKey, Pin, Pins, PublicKey, Trust};

pub const KEY_FILE: &str = "node.key";
pub const PINS_FILE: &str = "node-pins.json";
/// How long an access to the files waits for the previous one, and then for the disk.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// Clones share their state. The default value has no directory and no pins.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyStore {
    /// The state directory.
    directory: Option<DiskQueue<PathBuf>>,
    sources: watch::Sender<Sources>,
    pub(super) trust: watch::Sender<Option<Arc<Trust>>>,
}

/// What a [`Trust`] is built from.
#[derive(Debug, Default)]
struct Sources {
    stored: Option<(Arc<NodeKey>, Pins)>,
    settings: Option<Arc<Settings>>,
}

impl Sources {
    fn trust(&self) -> Option<Trust> {
        let (key, pins) = self.stored.clone()?;
        Trust::new(key, pins, self.settings.as_ref()?)
    }
}

impl KeyStore {
    /// Reads the pins, and writes nothing. Unusable files turn `lvsd apply` off.
    pub(super) fn open(directory: &Path, settings: &Settings) -> Self {
        let stored = read_stored(directory, settings).unwrap_or_else(|error| {
            tracing::warn!("`lvsd apply` is turned off: {error:#}; run `lvsd allow-apply` on all nodes");
            None
        });
        let directory = DiskQueue::new("node-keys", DISK_TIMEOUT, directory.to_owned());
        let store = Self { directory: Some(directory), ..Self::default() };
        store.update(|sources| *sources = Sources { stored, settings: Some(Arc::new(settings.clone())) });
        store
    }

    /// Trusts the nodes that these settings add, and revokes the keys of the nodes that they lack.
    pub(super) fn configure(&self, settings: Arc<Settings>) {
        self.update(|sources| sources.settings = Some(settings));
    }

    fn update(&self, change: impl FnOnce(&mut Sources)) {
        // The sources stay locked, so that another thread cannot publish an older result later.
        self.sources.send_modify(|sources| {
            change(sources);
            let trust = sources.trust();
            let pins = trust.as_ref().map(|trust| &trust.pins);
            let has_changed = self.trust.borrow().as_ref().map(|current| &current.pins) != pins;
            if has_changed {
                self.trust.send_replace(trust.map(Arc::new));
            }
        });
    }

    pub(super) async fn public_key(&self) -> anyhow::Result<PublicKey> {
        self.access(node_key).await.map(PublicKey)
    }

    pub(super) async fn pin(&self, pins: Pins, settings: Arc<Settings>) -> anyhow::Result<()> {
        let store = self.clone();
        self.access(move |directory| {
            let own_key = Arc::new(read_key(directory)?);
            Trust::new(Arc::clone(&own_key), pins.clone(), &settings)
                .context("the key of this node has just changed; try again")?;
            write_pins(directory, &pins)?;
            store.update(|sources| sources.stored = Some((own_key, pins)));
            Ok(())
        })
        .await
    }

    pub(super) async fn unpin(&self) -> anyhow::Result<()> {
        let store = self.clone();
        self.access(move |directory| {
            let path = directory.join(PINS_FILE);
            remove(&path).with_context(|| format!("cannot remove {}", path.display()))?;
            store.update(|sources| sources.stored = None);
            Ok(File::open(directory)?.sync_all()?)
        })
        .await
    }

    /// Runs `work` with the state directory, in a thread of its own.
    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let directory = self.directory.as_ref().context("this node is not in a cluster")?;
        directory.run(|path| work(path)).await
    }
}

/// Returns the public key of the node with this state directory. Creates a key if the file is missing or damaged.
pub fn node_key(directory: &Path) -> anyhow::Result<[u8; 32]> {
    let path = directory.join(KEY_FILE);
    if let Some(key) = read(&path)?.and_then(|pkcs8| NodeKey::parse(&pkcs8)) {
        return Ok(key.public.0);
    }
    create_key(directory).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(read_key(directory)?.public.0)
}

/// Pins the keys that the nodes have in the configuration. This turns `lvsd apply` on for the next daemon with this state directory.
pub fn pin_keys_of(directory: &Path, cluster: &Cluster) -> anyhow::Result<()> {
    let own_key = read_key(directory)?.public.0;
    ensure!(
        cluster.nodes.iter().any(|node| node.key == Some(own_key)),
        "[cluster] nodes lacks the key of this node"
    );
    let nodes =
        cluster.nodes.iter().filter_map(|node| Some((node.name.to_string(), Pin::new(node.role, node.key?))));
    write_pins(directory, &Pins { cluster: cluster.name.to_string(), nodes: nodes.collect() })
}

fn write_pins(directory: &Path, pins: &Pins) -> anyhow::Result<()> {
    let path = directory.join(PINS_FILE);
    write_atomically(&path, &serde_json::to_vec_pretty(pins)?)
        .with_context(|| format!("cannot write {}", path.display()))
}

fn read_stored(directory: &Path, settings: &Settings) -> anyhow::Result<Option<(Arc<NodeKey>, Pins)>> {
    let path = directory.join(PINS_FILE);
    let Some(json) = read(&path)? else { return Ok(None) };
    let pins: Pins =
        serde_json::from_slice(&json).with_context(|| format!("{} is damaged", path.display()))?;
    let own_key = Arc::new(read_key(directory)?);
    Trust::new(Arc::clone(&own_key), pins.clone(), settings)
        .with_context(|| format!("{} is for another cluster, node or key", path.display()))?;
    Ok(Some((own_key, pins)))
}

pub(super) fn read_key(directory: &Path) -> anyhow::Result<NodeKey> {
    let path = directory.join(KEY_FILE);
    let key = read(&path)?.and_then(|pkcs8| NodeKey::parse(&pkcs8));
    key.with_context(|| format!("{} is missing or damaged", path.display()))
}

fn create_key(directory: &Path) -> anyhow::Result<()> {
    let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
    let key = key.ok().context("the kernel provides no random numbers")?;
    Ok(write_privately(&directory.join(KEY_FILE), key.as_ref())?)
}

fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
