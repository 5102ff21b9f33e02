//! The folder `versions` of the state directory. Only the daemon's user can read it.
//!
//! | file | content |
//! |---|---|
//! | `CHECKSUM.toml` | one version |
//! | `history.json` | the [`History`] |
//! | `follower.json` | the [`Saved`] follower |

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use failover::keys::KeyRing;
use failover::rollout::{Checksum, Follower, Origin};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::config_file::ConfigFile;
use super::history::{History, Version};
use super::text::checksum_of;
use crate::cluster::received_file;
use crate::config::{self, MAX_BYTES, Role, read_limited};
use crate::status::config_history::PublicVersion;
use crate::support::background::DiskQueue;
use crate::support::files::write_privately;

/// How long an operation waits for its turn, and then for the disk.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How many files stay that the history does not name. The revisions of the newest ones may be on their way.
const MAX_UNLISTED: usize = 8;
const FOLDER: &str = "versions";
const HISTORY: &str = "history.json";
const FOLLOWER: &str = "follower.json";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    pub(super) follower: Follower,
    /// Whether the follower's revision is that of a cluster.
    pub(super) is_shared: bool,
    /// The follower's deadline by the wall clock, which outlasts a reboot.
    pub(super) deadline: Option<Timestamp>,
}

/// The running daemon's access to the [`Storage`].
pub(super) struct Disk {
    storage: DiskQueue<Storage>,
    public_history: watch::Receiver<Vec<PublicVersion>>,
}

impl Disk {
    pub(super) fn new(state_directory: &Path, config_path: PathBuf, is_witness: bool) -> Self {
        let storage = Storage { config_path, is_witness, ..Storage::in_state_directory(state_directory) };
        let public_history = storage.public.subscribe();
        Self { public_history, storage: DiskQueue::new("versions", TIMEOUT, storage) }
    }

    pub(super) fn public_history(&self) -> watch::Receiver<Vec<PublicVersion>> {
        self.public_history.clone()
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Storage) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        self.storage.run(work).await
    }
}

pub(super) struct Storage {
    directory: PathBuf,
    state_directory: PathBuf,
    /// The path of `lvsd.toml`.
    config_path: PathBuf,
    is_witness: bool,
    /// The history as it was last read or written, so that visitors of the status page cause no disk access.
    public: watch::Sender<Vec<PublicVersion>>,
}

impl Storage {
    /// Opens only the folder, without `lvsd.toml`. While the daemon runs, all access must go through [`Disk`].
    pub(super) fn in_state_directory(state_directory: &Path) -> Self {
        Self {
            directory: state_directory.join(FOLDER),
            state_directory: state_directory.to_owned(),
            config_path: PathBuf::new(),
            is_witness: false,
            public: watch::Sender::default(),
        }
    }

    pub(super) fn path(&self, checksum: Checksum) -> PathBuf {
        self.directory.join(file_name(checksum))
    }

    /// The file that the daemon would load at its next start.
    pub(super) fn config_file(&self) -> anyhow::Result<ConfigFile> {
        let file = ConfigFile::at(&self.config_path);
        if self.is_witness { file.for_witness(&self.state_directory) } else { Ok(file) }
    }

    /// The keys of the heartbeats, and the file in which this node replaces them. `path` is `keys` of `[cluster]`.
    pub(super) fn keys_file(&self, path: &Path) -> anyhow::Result<(ConfigFile, KeyRing)> {
        let role = if self.is_witness { Role::Witness } else { Role::Director };
        let keys = config::read_keys(path, role).with_context(|| format!("keys {}", path.display()))?;
        if !self.is_witness {
            return Ok((ConfigFile::at(path), keys));
        }
        let (path, keys) = received_file::keys(&self.state_directory, &keys);
        Ok((ConfigFile::at(&path), keys))
    }

    /// Removes what a witness has received in place of an earlier `lvsd.toml`, or of any.
    pub(super) fn remove_received_files(&self, keeps_current: bool) -> anyhow::Result<()> {
        let original = if keeps_current { Some(read_limited(&self.config_path, MAX_BYTES)?) } else { None };
        received_file::remove(&self.state_directory, original.as_deref());
        Ok(())
    }

    /// The text of a version, unless its file is missing or damaged.
    pub(super) fn text(&self, checksum: Checksum) -> Option<Vec<u8>> {
        read_limited(&self.path(checksum), MAX_BYTES).ok().filter(|text| checksum_of(text) == checksum)
    }

    pub(super) fn store(&self, text: &[u8]) -> anyhow::Result<()> {
        let checksum = checksum_of(text);
        // A former witness has reduced files with the checksums of the full ones.
        if self.text(checksum).is_some_and(|stored| stored == text) {
            return Ok(());
        }
        self.prune()?;
        self.write(&file_name(checksum), text)
    }

    pub(super) fn history(&self) -> anyhow::Result<History> {
        let history: History = self.read(HISTORY)?;
        self.public.send_replace(history.public());
        Ok(history)
    }

    /// Adds a version to the history, with its differences from the file `former`, or else from the newest entry.
    pub(super) fn record(
        &self,
        mut version: Version,
        text: &[u8],
        former: Option<Checksum>,
    ) -> anyhow::Result<()> {
        self.store(text)?;
        let mut history = self.history()?;
        if history.has(&version) {
            return Ok(());
        }

        let former = former.or_else(|| history.versions.first().map(|entry| entry.checksum));
        if let Some(old) = former.and_then(|checksum| self.text(checksum)) {
            version.compare(&old, text);
        }
        // The keys of an edit that was never loaded must not become public as removed keys.
        let compared = history.versions.iter().find(|entry| Some(entry.checksum) == former);
        if compared.is_some_and(|entry| entry.origin == Origin::Edit) {
            version.keys.clear();
        }

        history.add(version);
        self.public.send_replace(history.public());
        self.write(HISTORY, &serde_json::to_vec(&history)?)
    }

    pub(super) fn saved(&self) -> anyhow::Result<Saved> {
        self.read(FOLLOWER)
    }

    pub(super) fn save(&self, saved: &Saved) -> anyhow::Result<()> {
        self.write(FOLLOWER, &serde_json::to_vec(saved)?)
    }

    /// Deletes the oldest files that neither the history nor the revision names.
    fn prune(&self) -> anyhow::Result<()> {
        let mut listed: BTreeSet<_> =
            self.history()?.versions.iter().map(|entry| file_name(entry.checksum)).collect();
        if let Some(revision) = self.saved()?.follower.revision() {
            listed.insert(file_name(revision.checksum));
            listed.extend(revision.former.map(file_name));
        }

        let Ok(entries) = fs::read_dir(&self.directory) else { return Ok(()) };
        let mut unlisted = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            let is_version = path.extension().is_some_and(|extension| extension == "toml");
            if is_version && !listed.contains(&*entry.file_name().to_string_lossy()) {
                unlisted.push(path);
            }
        }

        unlisted.sort_by_cached_key(|path| path.metadata().and_then(|metadata| metadata.modified()).ok());
        let excess = unlisted.len().saturating_sub(MAX_UNLISTED);
        for oldest in unlisted.iter().take(excess) {
            let _ = fs::remove_file(oldest);
        }
        Ok(())
    }

    /// Reads a JSON file. A damaged file is renamed, and counts as missing.
    fn read<T: DeserializeOwned + Default>(&self, name: &str) -> anyhow::Result<T> {
        let path = self.directory.join(name);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
            bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
        };
        Ok(serde_json::from_slice(&bytes).unwrap_or_else(|_| {
            tracing::warn!("{} is damaged; lvsd continues without that file", path.display());
            drop(fs::rename(&path, path.with_extension("damaged")));
            T::default()
        }))
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        let written = created.and_then(|()| write_privately(&self.directory.join(name), content));
        written.with_context(|| format!("cannot write to {}", self.directory.display()))
    }
}

/// The name under which a daemon has last made a version of its own.
#[must_use]
pub fn standalone_name(state_directory: &Path) -> Option<String> {
    let history = peek_at_history(state_directory)?;
    history.versions.into_iter().find(|version| !version.shared).map(|version| version.node)
}

/// Adds to the error about the file of a start where the last good file is.
#[must_use]
pub fn mention_last_copy(error: anyhow::Error, state_directory: &Path) -> anyhow::Error {
    let Some(copy) = last_loaded_copy(state_directory) else { return error };
    anyhow!(
        "{}\nThe file that lvsd has loaded last is kept as {}",
        error.to_string().trim_end(),
        copy.display()
    )
}

/// The stored copy of the file that a daemon has loaded last.
#[must_use]
pub fn last_loaded_copy(state_directory: &Path) -> Option<PathBuf> {
    let history = peek_at_history(state_directory)?;
    let version = history.versions.iter().find(|version| version.origin != Origin::Edit)?;
    let path = Storage::in_state_directory(state_directory).path(version.checksum);
    path.exists().then_some(path)
}

/// Needs no lock on the directory, whereas `Storage::history` would rename a damaged file.
fn peek_at_history(state_directory: &Path) -> Option<History> {
    let bytes = fs::read(state_directory.join(FOLDER).join(HISTORY)).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// Lets the next daemon begin without a revision.
pub(super) fn forget_follower(state_directory: &Path) -> anyhow::Result<()> {
    Storage::in_state_directory(state_directory).save(&Saved::default())
}

/// Tells the next daemon that a join has written this file, which would otherwise count as edited by hand after later versions.
pub fn record_joined_file(state_directory: &Path, text: &[u8]) -> anyhow::Result<()> {
    let storage = Storage::in_state_directory(state_directory);
    let mut saved = storage.saved()?;
    if !saved.is_shared {
        saved = Saved::default();
    }
    saved.follower.allow_replacing(checksum_of(text));
    storage.save(&Saved { is_shared: true, ..saved })
}

fn file_name(checksum: Checksum) -> String {
    format!("{checksum}.toml")
}

#[cfg(test)]
mod tests {
    use failover::rollout::Author;

    use super::*;

    #[test]
    fn asking_for_the_name_leaves_a_damaged_history_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::in_state_directory(directory.path());
        storage.write(HISTORY, b"{").unwrap();
        assert_eq!(standalone_name(directory.path()), None);
        assert!(storage.directory.join(HISTORY).exists());
    }

    #[test]
    fn the_last_loaded_copy_is_no_edit() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::in_state_directory(directory.path());
        assert_eq!(last_loaded_copy(directory.path()), None);
        for (origin, text) in [(Origin::Start, b"#1"), (Origin::Reload, b"#2"), (Origin::Edit, b"#3")] {
            let version = Version::new(checksum_of(text), Author { origin, ..Author::default() });
            storage.record(version, text, None).unwrap();
        }
        assert_eq!(fs::read(last_loaded_copy(directory.path()).unwrap()).unwrap(), b"#2");
    }

    #[tokio::test]
    async fn the_public_history_names_keys_without_values_and_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let [disk, restarted] = [(); 2].map(|()| Disk::new(directory.path(), PathBuf::new(), false));
        for (origin, text) in [
            (Origin::Start, "status.user = 'a'"),
            (Origin::Reload, "status.user = 'b'"),
            (Origin::Edit, "status.secret = 1"),
            (Origin::Reload, "status.user = 'c'"),
        ] {
            let version = Version::new(checksum_of(text.as_bytes()), Author { origin, ..Author::default() });
            disk.run(move |storage| storage.record(version, text.as_bytes(), None)).await.unwrap();
        }
        restarted.run(Storage::history).await.unwrap();
        for disk in [disk, restarted] {
            let keys: Vec<_> =
                disk.public_history().borrow().iter().map(|entry| entry.keys.concat()).collect();
            assert_eq!(keys, ["", "status: changed user", ""]);
        }
    }
}
