//! Caches the files and user lookups that one load of the configuration depends on.
//!
//! The configuration is parsed again whenever DNS returns other realservers. Without the cache, this would apply a password or a cluster
//! key that the operator has not reloaded yet, or fail because the program of another service is being replaced. Only a reload starts with
//! an empty cache.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::Hash;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use failover::Role;
use failover::keys::{KeyRing, ReadError};
use healthcheck::User;
use rustc_hash::FxHashMap;

use super::keys::read_keys;
use super::program::Runnable;
use crate::diagnostic::Diagnostic;
use crate::report::Fault;

/// The files that a configuration has read. Clones share the entries. All caches compare equal, so they do not affect `Config` equality.
#[derive(Clone, Default)]
pub struct FileCache {
    pub(crate) entries: Arc<Entries>,
}

#[derive(Clone)]
pub(crate) struct FileContent {
    /// The permissions of the file.
    pub(super) mode: u32,
    pub(super) bytes: Arc<[u8]>,
}

/// A program as the file names it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct ProgramKey {
    pub(crate) path: String,
    pub(crate) user: Option<User>,
    pub(crate) sandbox: bool,
}

#[derive(Default)]
pub(crate) struct Entries {
    /// Secrets and certificates, with the permissions of their files.
    pub(crate) contents: Cache<PathBuf, FileContent>,
    /// Validated CA files, each with its warning. Thousands of monitors can name the same bundle.
    pub(crate) authorities: Cache<PathBuf, Option<Fault>>,
    /// The cluster's signing keys, cached by file path and by whether a director reads them.
    pub(crate) keys: Cache<(PathBuf, bool), KeyRing>,
    pub(crate) users: Cache<String, User>,
    /// Validated programs. Thousands of monitors can name the same program.
    pub(crate) programs: Cache<ProgramKey, Runnable>,
    /// The values of variables such as `LD_PRELOAD` that are safe for root.
    pub(crate) libraries: Cache<String, ()>,
    /// The warnings about the status page, its certificate and its tokens. The page reads these files itself, and follows their changes.
    pub(crate) page_warnings: OnceLock<Vec<Diagnostic>>,
}

impl Entries {
    pub(super) fn keys(&self, path: &Path, role: Role) -> Result<KeyRing, ReadError> {
        self.keys.get_or_read((path.to_owned(), role == Role::Director), || read_keys(path, role))
    }
}

impl FileCache {
    /// The keys of the cluster as they were when the configuration was loaded.
    pub fn keys(&self, path: &Path, role: Role) -> Result<KeyRing, ReadError> {
        self.entries.keys(path, role)
    }

    /// The files with secrets, certificates or keys that both configurations have read, with different contents.
    #[must_use]
    pub fn changed_since(&self, earlier: &Self) -> BTreeSet<PathBuf> {
        let key_files = self.entries.keys.differing(&earlier.entries.keys, PartialEq::ne);
        let other_files =
            self.entries.contents.differing(&earlier.entries.contents, |new, old| new.bytes != old.bytes);
        key_files.into_iter().map(|(path, _)| path).chain(other_files).collect()
    }
}

pub(crate) struct Cache<K, V>(Mutex<FxHashMap<K, V>>);

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    /// Returns the cached value, or calls `read`. Errors are not cached. `read` runs unlocked, since a disk or a directory service can
    /// hang.
    pub(crate) fn get_or_read<E>(&self, key: K, read: impl FnOnce() -> Result<V, E>) -> Result<V, E> {
        if let Some(value) = self.lock().get(&key) {
            return Ok(value.clone());
        }
        let value = read()?;
        self.lock().insert(key, value.clone());
        Ok(value)
    }

    pub(crate) fn keys(&self) -> Vec<K>
    where
        K: Clone,
    {
        self.lock().keys().cloned().collect()
    }

    fn differing(&self, other: &Self, differ: impl Fn(&V, &V) -> bool) -> Vec<K>
    where
        K: Clone,
    {
        // Both can be the same cache, so only one lock is held at a time.
        let mut entries = self.lock().clone();
        let other_entries = other.lock().clone();
        entries.retain(|key, value| {
            other_entries.get(key).is_some_and(|other_value| differ(value, other_value))
        });
        entries.into_keys().collect()
    }

    fn lock(&self) -> MutexGuard<'_, FxHashMap<K, V>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl fmt::Debug for FileCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileCache")
    }
}

impl PartialEq for FileCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FileCache {}
