//! Keeps this node's private key and the pinned public keys in the state directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::Settings;
use super::trust::{NodeKey, Pins, PublicKey, Trust};
use crate::reconcile::state::{write_atomically, write_privately};
use crate::support::background::Pending;

pub(super) const KEY_FILE: &str = "node.key";
pub(super) const PINS_FILE: &str = "node-pins.json";
/// How long an access to the files waits for the previous one, and then for the disk.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// Clones share their state. The default value has no directory and no pins.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyStore {
    /// The state directory. It is locked during each access, so that a hung disk holds only one thread.
    directory: Option<Arc<Mutex<PathBuf>>>,
    pub(super) trust: watch::Sender<Option<Arc<Trust>>>,
}

impl KeyStore {
    /// Reads the pins, and writes nothing. Unusable files turn `lvsd apply` off.
    pub(super) fn open(directory: &Path, settings: &Settings) -> Self {
        let trust = read_trust(directory, settings).unwrap_or_else(|error| {
            tracing::warn!("`lvsd apply` is turned off: {error:#}; run `lvsd allow-apply` on all nodes");
            None
        });
        Self {
            directory: Some(Arc::new(Mutex::new(directory.to_owned()))),
            trust: watch::Sender::new(trust.map(Arc::new)),
        }
    }

    /// Returns this node's public key. Creates a key if the file is missing or damaged.
    pub(super) async fn public_key(&self) -> anyhow::Result<PublicKey> {
        self.access(|directory| {
            let path = directory.join(KEY_FILE);
            if let Some(key) = read(&path)?.and_then(|it| NodeKey::parse(&it)) {
                return Ok(key.public);
            }
            create_key(directory).with_context(|| format!("cannot write {}", path.display()))?;
            Ok(read_key(directory)?.public)
        })
        .await
    }

    pub(super) async fn pin(&self, pins: Pins, settings: Arc<Settings>) -> anyhow::Result<()> {
        let current = self.trust.clone();
        self.access(move |directory| {
            let (path, json) = (directory.join(PINS_FILE), serde_json::to_vec_pretty(&pins)?);
            let trust = Trust::new(read_key(directory)?, pins, &settings)
                .context("the key of this node has just changed; try again")?;
            write_atomically(&path, &json).with_context(|| format!("cannot write {}", path.display()))?;
            current.send_replace(Some(Arc::new(trust)));
            Ok(())
        })
        .await
    }

    pub(super) async fn unpin(&self) -> anyhow::Result<()> {
        let current = self.trust.clone();
        self.access(move |directory| {
            let path = directory.join(PINS_FILE);
            remove(&path).with_context(|| format!("cannot remove {}", path.display()))?;
            current.send_replace(None);
            Ok(File::open(directory)?.sync_all()?)
        })
        .await
    }

    /// Runs `work` with the state directory, in a thread of its own.
    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let hangs = || anyhow!("the disk with the state directory does not respond");
        let directory = self.directory.clone().context("this node is not in a cluster")?;
        let directory = timeout(DISK_TIMEOUT, directory.lock_owned()).await.map_err(|_| hangs())?;
        Pending::start("node-keys", DISK_TIMEOUT, move || work(&directory))
            .result()
            .await
            .ok_or_else(hangs)?
    }
}

fn read_trust(directory: &Path, settings: &Settings) -> anyhow::Result<Option<Trust>> {
    let path = directory.join(PINS_FILE);
    let Some(json) = read(&path)? else { return Ok(None) };
    let pins = serde_json::from_slice(&json).with_context(|| format!("{} is damaged", path.display()))?;
    let trust = Trust::new(read_key(directory)?, pins, settings);
    trust.map(Some).with_context(|| format!("{} is for another cluster, node or key", path.display()))
}

fn read_key(directory: &Path) -> anyhow::Result<NodeKey> {
    let path = directory.join(KEY_FILE);
    let key = read(&path)?.and_then(|it| NodeKey::parse(&it));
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
