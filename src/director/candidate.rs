//! The form in which the director gets a configuration. `rollout` decides which file that is, and whether this node may use the file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::RequestError;
use crate::cluster::{ClusterSettings, SettingsError, received_file};
use crate::config::{Config, Diagnostic, Difference, Discovered, Vip};
use crate::kernel::interface_names;
use crate::realservers::checks::trial::Trial;
use crate::realservers::health::Key;

/// Reads and admits a file. The director calls this function in the thread `config`, when no other load can replace the [`Running`]
/// configuration before this one.
pub type Admit = Box<dyn FnOnce(&Running) -> Result<Candidate, RequestError> + Send + Sync>;

/// The configuration that a candidate is to replace.
pub struct Running {
    pub config: Config,
    /// The realservers of DNS names and lists that need no further lookup.
    pub discovered: Discovered,
}

/// A configuration that is ready to be planned.
pub struct Candidate {
    pub config: Config,
    pub cluster: Option<ClusterSettings>,
}

impl Candidate {
    /// Adds what depends on this machine: the names of interfaces, and the settings of the cluster with its keys.
    pub fn resolve(
        config: Config,
        active_vips: &[Vip],
        node: &str,
        state_directory: &Path,
    ) -> Result<Self, SettingsError> {
        let config = interface_names::resolve(config, active_vips);
        let cluster = ClusterSettings::new(&config, node)?;
        let cluster = cluster.map(|settings| received_file::prefer_keys(settings, state_directory));
        Ok(Self { config, cluster })
    }
}

/// What `rollout` needs to know of a configuration that has become active.
pub struct ActiveFile {
    pub text: Arc<[u8]>,
    /// `keys` of `[cluster]`.
    pub keys_path: Option<PathBuf>,
}

impl ActiveFile {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            text: config.text.expose().as_slice().into(),
            keys_path: config.cluster.as_ref().map(|cluster| cluster.keys.clone()),
        }
    }
}

/// A candidate with what the operator is told about it. Finding the warnings reads files, so the director's thread does not do that.
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) warnings: Vec<Diagnostic>,
    pub(super) cluster: Option<ClusterSettings>,
    pub(super) differences: Vec<Difference>,
    pub(super) trial: Option<Trial>,
    /// For an operator's reload: the targets with new or changed checks.
    pub(super) changed_targets: Vec<Key>,
}

impl Loaded {
    pub(super) fn at_start(config: Config) -> Self {
        Self {
            warnings: config.warnings(),
            config,
            cluster: None,
            differences: Vec::new(),
            trial: None,
            changed_targets: Vec::new(),
        }
    }

    pub(super) fn for_reload(candidate: Candidate, active: &Config) -> Self {
        let mut loaded = Self::without_warnings(candidate, active);
        loaded.warnings = loaded.config.warnings();
        loaded
    }

    pub(super) fn for_operator(candidate: Candidate, active: &Config) -> Self {
        let mut loaded = Self::for_reload(candidate, active);
        loaded.changed_targets = Trial::new(&loaded.config, active).into_targets();
        loaded
    }

    /// Adds the checks to try, and omits the warnings that the active file has too.
    pub(super) fn for_trial(candidate: Candidate, active: &Config) -> Self {
        let mut loaded = Self::for_reload(candidate, active);
        loaded.trial = Some(Trial::new(&loaded.config, active));
        let active_warnings: BTreeSet<_> = active.warnings().into_iter().collect();
        loaded.warnings.retain(|warning| !active_warnings.contains(warning));
        loaded.warnings.extend(loaded.config.permission_warning());
        loaded
    }

    /// Omits the status page's warnings: its files may have been corrected since the last reload.
    pub(super) fn for_refresh(candidate: Candidate, active: &Config) -> Self {
        let mut loaded = Self::without_warnings(candidate, active);
        let status_page = loaded.config.status.take();
        loaded.warnings = loaded.config.warnings();
        loaded.config.status = status_page;
        loaded
    }

    fn without_warnings(Candidate { config, cluster }: Candidate, active: &Config) -> Self {
        let config = if active.is_witness { config.for_witness() } else { config };
        Self {
            differences: config.differences(active),
            config,
            warnings: Vec::new(),
            cluster,
            trial: None,
            changed_targets: Vec::new(),
        }
    }
}
