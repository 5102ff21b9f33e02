//! What one load of the configuration has read from other files.
//!
//! Each new result of DNS parses the configuration again. That must neither apply a password or a cluster key which the operator has not
//! reloaded yet, nor fail because the program of another service is being replaced. Only a reload starts with an empty cache.

use std::fmt;
use std::hash::Hash;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use failover::keys::KeyRing;
use healthcheck::User;
use rustc_hash::FxHashMap;

use crate::program::Runnable;

/// Clones share the content, which takes no part in comparisons of configurations.
#[derive(Clone, Default)]
pub struct FileCache(pub(crate) Arc<Entries>);

#[derive(Default)]
pub(crate) struct Entries {
    /// Secrets and certificates, with the permissions of their files.
    pub(crate) contents: Cache<PathBuf, (u32, Arc<[u8]>)>,
    /// The keys of the cluster, by their path and by whether a director reads them.
    pub(crate) keys: Cache<(PathBuf, bool), KeyRing>,
    pub(crate) users: Cache<String, User>,
    /// Programs, by their text and their named user. Thousands of monitors can name the same program.
    pub(crate) programs: Cache<(String, Option<User>), Runnable>,
    /// The values of variables such as `LD_PRELOAD` that are safe for root.
    pub(crate) libraries: Cache<String, ()>,
}

pub(crate) struct Cache<K, V>(Mutex<FxHashMap<K, V>>);

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    /// Errors are not cached. `read` runs without the lock, since a disk or a directory service can hang.
    pub(crate) fn get_or_read<E>(&self, key: K, read: impl FnOnce() -> Result<V, E>) -> Result<V, E> {
        let entries = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = entries().get(&key) {
            return Ok(value.clone());
        }
        let value = read()?;
        entries().insert(key, value.clone());
        Ok(value)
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
