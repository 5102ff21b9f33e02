//! The state directory, with files for the `State`, the health of realservers, the discovered realservers, and open incidents.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::Discovered;
use failover::BootTime;
use nix::fcntl::Flock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use support::background::Pending;
use support::files::{is_disk_failure, write_atomically, write_privately, write_unsynchronised};

use super::file::{self, StateFile};
use super::lock::lock;
use super::{State, StoreError};
use crate::realservers::health::SavedHealth;

const STATE: &str = "state";
const HEALTH: &str = "verdicts";
const DISCOVERED: &str = "discovered";
const INCIDENTS: &str = support::faults::INCIDENTS_FILE;

/// How long an exiting process waits for its state files to reach the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The locked directory of the state. Only one process can have it. Saving never waits for the disk, and failed writes are repeated.
#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
    boot: String,
    state: StateFile,
    health: StateFile,
    discovered: StateFile,
    incidents: StateFile,
    _locks: Vec<Flock<File>>,
}

/// The result of reading the state file.
#[derive(Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "the value exists once, for a moment")]
pub enum Found {
    /// The saved state. After a reboot, it has only the overrides, standby and the cluster's format level.
    State(State),
    /// There is no state file, or it is useless after a restart of the machine.
    Nothing,
    /// The state file is damaged. [`Store::load`] has kept it under this name.
    Damaged(PathBuf),
}

/// The content of the state file. The kernel's tables do not survive a restart of the machine, which changes `boot`.
#[derive(Serialize, Deserialize)]
pub(super) struct Document {
    pub(super) boot: String,
    pub(super) state: State,
}

impl Store {
    /// The state directory that systemd provides, or `/var/lib/lvsd`.
    pub fn default_directory() -> PathBuf {
        std::env::var_os("STATE_DIRECTORY").map_or_else(|| "/var/lib/lvsd".into(), PathBuf::from)
    }

    /// Locks the state directory, and creates it if necessary. A full or read-only disk is no error.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        let start = |name, replace| {
            let path = path(directory, name);
            StateFile::start(name, path.clone(), replace).map_err(StoreError::io("start a thread for", &path))
        };
        Ok(Self {
            _locks: lock(directory)?,
            directory: directory.to_owned(),
            boot: boot_id()?,
            state: start(STATE, write_atomically)?,
            health: start(HEALTH, write_unsynchronised)?,
            discovered: start(DISCOVERED, write_atomically)?,
            incidents: start(INCIDENTS, write_privately)?,
        })
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Reads the state file, and renames a damaged one if the disk allows that.
    pub fn load(&self) -> Result<Found, StoreError> {
        let path = path(&self.directory, STATE);
        match peek(&self.directory)? {
            Found::Damaged(aside) => match fs::rename(&path, &aside) {
                Ok(()) => Ok(Found::Damaged(aside)),
                Err(error) if is_disk_failure(&error) => Ok(Found::Damaged(path)),
                Err(error) => Err(StoreError::io("rename", &path)(error)),
            },
            found => Ok(found),
        }
    }

    /// The health of realservers that the previous daemon saved, see [`read_health`].
    #[must_use]
    pub fn health(&self) -> SavedHealth {
        read_health(&self.directory)
    }

    /// Saves the health of realservers for the next daemon.
    pub fn save_health(&self, health: &SavedHealth) {
        let boot = self.boot.clone();
        let health = Cow::Borrowed(health);
        save(&self.health, &HealthDocument { boot, at: BootTime::now(), health });
    }

    /// Saves the realservers that were found by host name or in files. A start uses them, so that it does not depend on DNS.
    pub fn save_discovered(&self, discovered: &Discovered) {
        save(&self.discovered, &Vec::from_iter(discovered));
    }

    /// The incidents that the previous daemon saved, also before a reboot.
    #[must_use]
    pub fn incidents<T: DeserializeOwned>(&self) -> Vec<T> {
        read_list(&path(&self.directory, INCIDENTS)).collect()
    }

    pub fn save_incidents(&self, incidents: &[impl Serialize]) {
        save(&self.incidents, &incidents);
    }

    /// Saves the state atomically in the background: after a crash, the file has either the old state or the new one.
    pub fn save(&self, state: &State) {
        save(&self.state, &Document { boot: self.boot.clone(), state: state.clone() });
    }

    /// Waits in another thread until the disk has the latest state, has refused it, or `limit` is over.
    pub fn flushed(
        self: &Arc<Self>,
        limit: Duration,
    ) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let store = Arc::clone(self);
        let path = path(&self.directory, STATE);
        async move {
            let result =
                Pending::start("flush", Duration::MAX, move || store.state.flush(limit)).result().await;
            result.unwrap_or_else(|| Err(StoreError::io("wait for", &path)(io::Error::other("no thread"))))
        }
    }

    /// Blocks until the latest content of every file is on disk or has failed to be written, or until `limit` is over.
    pub fn flush(&self, limit: Duration) -> Result<(), StoreError> {
        let deadline = Instant::now() + limit;
        let mut result = Ok(());
        for (_, file) in self.files() {
            let flushed = file.flush(deadline.saturating_duration_since(Instant::now()));
            result = result.and(flushed);
        }
        result
    }

    /// The files whose writes fail or hang: each file's name and error.
    pub fn failures(&self) -> impl Iterator<Item = (&'static str, StoreError)> {
        self.files().filter_map(|(name, file)| Some((name, file.failure()?)))
    }

    fn files(&self) -> impl Iterator<Item = (&'static str, &StateFile)> {
        [
            (STATE, &self.state),
            (HEALTH, &self.health),
            (DISCOVERED, &self.discovered),
            (INCIDENTS, &self.incidents),
        ]
        .into_iter()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if let Err(error) = self.flush(CLOSE_TIMEOUT) {
            tracing::warn!(%error, "the disk lacks the latest state");
        }
    }
}

fn save(file: &StateFile, document: &impl Serialize) {
    match serde_json::to_vec(document) {
        Ok(text) => file.write(text),
        Err(error) => tracing::error!(%error, "cannot encode the state"),
    }
}

/// The maximum age at which the saved health of realservers is still restored.
const MAX_HEALTH_AGE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct HealthDocument<'a> {
    boot: String,
    at: BootTime,
    #[serde(flatten)]
    health: Cow<'a, SavedHealth>,
}

/// Reads the health that the last daemon saved, without locking the directory. Returns nothing if it is old or damaged.
#[must_use]
pub fn read_health(directory: &Path) -> SavedHealth {
    let document = file::read(&path(directory, HEALTH)).ok().and_then(|text| {
        let document: HealthDocument<'_> = serde_json::from_slice(&text).ok()?;
        let is_recent =
            document.boot == boot_id().ok()? && BootTime::now().since(document.at) <= MAX_HEALTH_AGE;
        is_recent.then(|| document.health.into_owned())
    });
    document.unwrap_or_default()
}

/// Reads the saved realservers from DNS and files, without locking the state directory. Returns nothing if the file is damaged, and leaves
/// out unknown sources of later releases.
#[must_use]
pub fn read_discovered(directory: &Path) -> Discovered {
    read_list(&path(directory, DISCOVERED)).collect()
}

/// The entries of a JSON array that this release understands.
fn read_list<T: DeserializeOwned>(path: &Path) -> impl Iterator<Item = T> + use<T> {
    let text = file::read(path).ok();
    let saved: Option<Vec<_>> = text.and_then(|text| serde_json::from_slice(&text).ok());
    saved.into_iter().flatten().filter_map(|entry| serde_json::from_value(entry).ok())
}

/// Reads the state file without locking the directory.
pub fn peek(directory: &Path) -> Result<Found, StoreError> {
    let path = path(directory, STATE);
    let text = match file::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(StoreError::io("read", &path)(error)),
    };
    match serde_json::from_slice::<Document>(&text) {
        Ok(document) if document.boot == boot_id()? => Ok(Found::State(document.state)),
        Ok(document) => {
            // A reboot has emptied the kernel, so lvsd owns nothing there.
            let State { overrides, override_bindings, standby, cluster_format_level, .. } = document.state;
            let state =
                State { overrides, override_bindings, standby, cluster_format_level, ..State::default() };
            Ok(if state == State::default() { Found::Nothing } else { Found::State(state) })
        }
        Err(_) => Ok(Found::Damaged(directory.join("state.json.damaged"))),
    }
}

fn path(directory: &Path, name: &str) -> PathBuf {
    directory.join(name).with_extension("json")
}

pub(super) fn boot_id() -> Result<String, StoreError> {
    kernel::boot_id().map_err(StoreError::io("read", Path::new(kernel::BOOT_ID)))
}
