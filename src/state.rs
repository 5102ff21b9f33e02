//! The state file: what lvsd owns in the kernel, and which values it has replaced. It survives restarts of the daemon.
//!
//! It is written before the kernel is changed, so that lvsd still owns everything after a crash in between.

mod sysctls;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use failover::BootTime;
use ipvs::{Endpoint, ServiceId};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, MapSkipError, serde_as};

use crate::config::Discovered;
use crate::health::SavedHealth;
use crate::kernel::{InterfaceAddress, Sysctl, sysctl};
use crate::overrides::{self, Overrides};

/// The weights by which the scheduler `mh` counts quiesced realservers in its lookup table, 0 for those without a share. The kernel does
/// not report them.
pub type HashWeights = BTreeMap<ServiceId, BTreeMap<Endpoint, u32>>;

/// The slots of checks through VIPs, by a description of where they lead.
pub type PathSlots = BTreeMap<String, PathSlot>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathSlot {
    /// See [`healthcheck::Slot`].
    pub number: u16,
    /// When the kernel has forgotten its last connection. `None` while it is in use.
    pub free_at: Option<BootTime>,
}

/// Everything that lvsd owns in the kernel.
///
/// After a downgrade, fields of the later release are kept for the next upgrade, until the machine restarts. Unknown entries of known
/// fields are lost, so new kinds of objects need a field of their own.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    #[serde_as(as = "MapSkipError<DisplayFromStr, _>")]
    pub services: BTreeMap<ServiceId, OwnedService>,
    /// The addresses that lvsd has added.
    #[serde_as(as = "BTreeSet<DisplayFromStr>")]
    pub addresses: BTreeSet<InterfaceAddress>,
    /// The addresses of the cluster's VIPs, which the cluster thread may have added.
    #[serde(default)]
    #[serde_as(as = "BTreeSet<DisplayFromStr>")]
    pub cluster_addresses: BTreeSet<InterfaceAddress>,
    /// The former values of the sysctls that lvsd has changed.
    #[serde(flatten, with = "sysctls")]
    pub sysctls: BTreeMap<Sysctl, sysctl::Value>,
    #[serde_as(as = "MapSkipError<DisplayFromStr, BTreeMap<DisplayFromStr, _>>")]
    #[serde(default)]
    pub hash_weights: HashWeights,
    #[serde_as(as = "Arc<_>")]
    #[serde(default, skip_serializing_if = "PathSlots::is_empty")]
    pub path_slots: Arc<PathSlots>,
    /// Those of this director alone. Also survives a restart of the machine.
    #[serde(flatten, with = "overrides::state_file")]
    pub overrides: Overrides,
    /// Whether an operator has put this director into standby. Directors of a cluster have this in their document instead. Also survives
    /// a restart of the machine.
    #[serde(default)]
    pub standby: bool,
    /// The [format level](failover::wire) of the cluster when all its nodes were last heard. Also survives a restart of the machine.
    #[serde(default)]
    pub cluster_format_level: u8,
    /// What later releases have added.
    #[serde(flatten)]
    pub extensions: serde_json::Map<String, serde_json::Value>,
}

/// The first releases refuse further fields, so new ones belong to [`State`].
#[serde_as]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedService {
    pub name: String,
    /// How long connections may continue after their realserver was removed.
    pub drain_timeout: Duration,
    #[serde_as(as = "Arc<BTreeSet<DisplayFromStr>>")]
    pub realservers: Arc<BTreeSet<Endpoint>>,
    /// The removed realservers that still have connections, and when these end.
    #[serde_as(as = "BTreeMap<DisplayFromStr, _>")]
    pub draining: BTreeMap<Endpoint, BootTime>,
}

impl OwnedService {
    /// Whether it has this realserver, and does not drain it.
    #[must_use]
    pub fn has(&self, realserver: Endpoint) -> bool {
        self.realservers.contains(&realserver) && !self.draining.contains_key(&realserver)
    }
}

impl State {
    /// Whether a realserver of a service has this address. Assumes it if the service is new.
    #[must_use]
    pub fn has_realserver(&self, ids: &[ServiceId], endpoint: Endpoint) -> bool {
        let mut services = ids.iter().filter_map(|id| self.services.get(id)).peekable();
        services.peek().is_none() || services.any(|service| service.has(endpoint))
    }

    /// Whether the kernel may have objects of lvsd.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        !(self.services.is_empty()
            && self.addresses.is_empty()
            && self.cluster_addresses.is_empty()
            && self.sysctls.is_empty())
    }

    /// The addresses in `present` that belong to the cluster, whatever their prefix length.
    pub fn of_cluster<'a>(
        &self,
        present: impl IntoIterator<Item = &'a InterfaceAddress>,
    ) -> impl Iterator<Item = &'a InterfaceAddress> {
        present
            .into_iter()
            .filter(|address| self.cluster_addresses.iter().any(|known| known.is_same_address(address)))
    }
}

/// How long a start waits for the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The locked directory of the state. Only one process can have it.
#[derive(Debug)]
pub struct Store {
    directory: PathBuf,
    _lock: Flock<File>,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("another lvsd is running: it holds {0}")]
    Busy(PathBuf),
    #[error("{attempt} {path}: {cause}", path = path.display())]
    Io { attempt: &'static str, path: PathBuf, cause: io::Error },
}

impl StoreError {
    fn io(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { attempt, path: path.to_owned(), cause }
    }
}

/// The result of reading the state file.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// After a restart of the machine, only what survives that.
    State(State),
    /// There is no file, or it is useless after a restart of the machine.
    Nothing,
    /// The file was damaged, and has this name now.
    Damaged(PathBuf),
}

/// The content of the file. The kernel's tables do not survive a restart of the machine, which changes `boot`.
#[derive(Serialize, Deserialize)]
struct Document {
    boot: String,
    state: State,
}

impl Store {
    /// The directory that systemd provides, or `/var/lib/lvsd`.
    pub fn default_directory() -> PathBuf {
        std::env::var_os("STATE_DIRECTORY").map_or_else(|| "/var/lib/lvsd".into(), PathBuf::from)
    }

    /// Locks a directory, and creates it if necessary.
    ///
    /// Waits a moment for the lock: if a daemon is killed while it starts a program, the child process holds the lock until
    /// it executes that program.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(directory).map_err(StoreError::io("create", directory))?;
        let path = directory.join("lock");
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(StoreError::io("open", &path))?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => return Ok(Self { directory: directory.to_owned(), _lock: lock }),
                Err((unlocked, Errno::EWOULDBLOCK)) if Instant::now() < deadline => file = unlocked,
                Err((_, Errno::EWOULDBLOCK)) => return Err(StoreError::Busy(path)),
                Err((_, errno)) => return Err(StoreError::io("lock", &path)(errno.into())),
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Reads the state, and renames a damaged file.
    pub fn load(&self) -> Result<Found, StoreError> {
        let found = peek(&self.directory)?;
        if let Found::Damaged(aside) = &found {
            let path = file_in(&self.directory);
            fs::rename(&path, aside).map_err(StoreError::io("rename", &path))?;
        }
        Ok(found)
    }

    /// See [`read_health`].
    #[must_use]
    pub fn health(&self) -> SavedHealth {
        read_health(&self.directory)
    }

    /// Saves the health of realservers for the next daemon. The file is not synchronised, since it is useless after a crash of the
    /// machine.
    pub fn save_health(&self, health: &SavedHealth) -> Result<(), StoreError> {
        let path = health_in(&self.directory);
        let document =
            HealthDocument { boot: boot_id()?, at: BootTime::now(), health: Cow::Borrowed(health) };
        let fresh = path.with_extension("json.new");
        let text = serde_json::to_vec(&document).map_err(io::Error::from);
        text.and_then(|text| fs::write(&fresh, text))
            .and_then(|()| fs::rename(&fresh, &path))
            .map_err(StoreError::io("write", &path))
    }

    /// Saves the realservers that were found by host name or in files. A start uses them, so that it does not depend on DNS.
    pub fn save_discovered(&self, discovered: &Discovered) -> Result<(), StoreError> {
        let path = discovered_in(&self.directory);
        let text = serde_json::to_vec(&Vec::from_iter(discovered)).map_err(io::Error::from);
        text.and_then(|text| write_atomically(&path, &text)).map_err(StoreError::io("write", &path))
    }

    /// After a crash, the file has either the old state or the new one.
    pub fn save(&self, state: &State) -> Result<(), StoreError> {
        let path = file_in(&self.directory);
        let document = Document { boot: boot_id()?, state: state.clone() };
        let text = serde_json::to_vec(&document).map_err(io::Error::from);
        text.and_then(|text| write_atomically(&path, &text)).map_err(StoreError::io("write", &path))
    }
}

/// Older health is not restored.
pub const MAX_HEALTH_AGE: Duration = Duration::from_secs(60);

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
    let document = fs::read(health_in(directory)).ok().and_then(|text| {
        let document: HealthDocument<'_> = serde_json::from_slice(&text).ok()?;
        let is_recent =
            document.boot == boot_id().ok()? && BootTime::now().since(document.at) <= MAX_HEALTH_AGE;
        is_recent.then(|| document.health.into_owned())
    });
    document.unwrap_or_default()
}

/// Reads what [`Store::save_discovered`] has saved, without locking the directory. Returns nothing if it is damaged, and leaves out unknown
/// sources of later releases.
#[must_use]
pub fn read_discovered(directory: &Path) -> Discovered {
    let text = fs::read(discovered_in(directory)).ok();
    let saved: Option<Vec<_>> = text.and_then(|text| serde_json::from_slice(&text).ok());
    saved.into_iter().flatten().filter_map(|entry| serde_json::from_value(entry).ok()).collect()
}

fn discovered_in(directory: &Path) -> PathBuf {
    directory.join("discovered.json")
}

fn health_in(directory: &Path) -> PathBuf {
    directory.join("verdicts.json")
}

/// Reads the state without locking the directory.
pub fn peek(directory: &Path) -> Result<Found, StoreError> {
    let path = file_in(directory);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        Err(error) => return Err(StoreError::io("read", &path)(error)),
    };
    match serde_json::from_slice::<Document>(&text) {
        Ok(document) if document.boot == boot_id()? => Ok(Found::State(document.state)),
        Ok(Document { state: State { overrides, standby, cluster_format_level, .. }, .. }) => {
            let state = State { overrides, standby, cluster_format_level, ..State::default() };
            Ok(if state == State::default() { Found::Nothing } else { Found::State(state) })
        }
        Err(_) => Ok(Found::Damaged(directory.join("state.json.damaged"))),
    }
}

fn file_in(directory: &Path) -> PathBuf {
    directory.join("state.json")
}

fn boot_id() -> Result<String, StoreError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    fs::read_to_string(path).map(|id| id.trim().to_owned()).map_err(StoreError::io("read", path))
}

/// Replaces a file. After a crash, it has either the old content or the new one.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let mut file = File::create(&fresh)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&fresh, path)?;
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

#[cfg(test)]
mod tests;
