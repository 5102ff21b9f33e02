//! The state directories of a machine that joins.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, io};

use anyhow::{Context as _, anyhow, bail};
use failover::FormatLevel;
use lvsd::cluster::former::Removal;
use lvsd::cluster::peers::{KEY_FILE, PINS_FILE};
use lvsd::cluster::received_file;
use lvsd::config::Role;
use lvsd::realservers::overrides::Overrides;
use lvsd::reconcile::state::{Found, State, Store, StoreError};
use lvsd::support::paths::backup_of;
use nix::unistd::{User, chown, getegid, geteuid, setegid, seteuid, setgroups};

use super::files::Owner;

/// The user and the state directory of `lvsd-witness.service`.
const WITNESS_USER: &str = "_lvsd-witness";
const WITNESS_DIRECTORY: &str = "/var/lib/lvsd-witness";

/// The files that only a member of a cluster has.
const MEMBER_FILES: [&str; 4] = ["vote.json", "cib-accepted.toml", "cib-committed.toml", "founding.json"];
const VERSIONS: &str = "versions";

const DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// The new names of the files that a join has set aside.
#[derive(Default)]
pub(in crate::cli) struct Backups(Vec<PathBuf>);

impl Backups {
    fn set_aside(&mut self, path: &Path) -> anyhow::Result<()> {
        if !path.exists() {
            return Ok(());
        }
        let backup = backup_of(path);
        fs::rename(path, &backup).with_context(|| format!("cannot rename {}", path.display()))?;
        self.0.push(backup);
        Ok(())
    }

    pub(in crate::cli) fn mention_in(&self, error: anyhow::Error) -> anyhow::Error {
        if self.0.is_empty() {
            return error;
        }
        let paths: Vec<_> = self.0.iter().map(|path| path.display().to_string()).collect();
        anyhow!(
            "{error:#}\nThe command has renamed this machine's former state, which a join does not need, to {}",
            paths.join(", ")
        )
    }
}

pub(in crate::cli) struct StateDirectory {
    pub(in crate::cli) path: PathBuf,
    /// The user of the daemon, if that is not the user of this command.
    pub(in crate::cli) owner: Option<Owner>,
    /// Whether the systemd unit of the role uses this directory.
    pub(in crate::cli) is_used_by_unit: bool,
}

impl StateDirectory {
    /// Creates the directory for `role`. Also returns that of the other role, if it exists.
    pub(in crate::cli) fn open(role: Role) -> anyhow::Result<(Self, Option<Self>)> {
        let has_default_path = env::var_os("STATE_DIRECTORY").is_none();
        let default = Self {
            path: Store::default_directory(),
            owner: None,
            is_used_by_unit: has_default_path && role == Role::Director,
        };
        let user = if has_default_path { User::from_name(WITNESS_USER)? } else { None };
        let witness = user.map(|user| Self {
            path: WITNESS_DIRECTORY.into(),
            owner: Some((user.uid, user.gid)),
            is_used_by_unit: true,
        });

        let (mut directory, other) = match witness {
            Some(witness) if role == Role::Witness => (witness, Some(default)),
            witness => (default, witness),
        };
        directory.create(role).with_context(|| directory.path.display().to_string())?;
        Ok((directory, other.filter(|other| other.path.exists())))
    }

    fn create(&mut self, role: Role) -> io::Result<()> {
        fs::create_dir_all(&self.path)?;
        let metadata = fs::metadata(&self.path)?;
        if let Some((user, group)) = self.owner {
            chown(&self.path, Some(user), Some(group))?;
        } else if role == Role::Witness && geteuid().is_root() && metadata.uid() != 0 {
            self.owner = Some((metadata.uid().into(), metadata.gid().into()));
        }
        Ok(())
    }

    /// Runs `work` with the rights of the directory's owner, whose symbolic links could otherwise lead root to any file.
    pub(in crate::cli) fn access<T>(
        &self,
        work: impl FnOnce(&Path) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let Some((user, group)) = self.owner else { return work(&self.path) };
        let own_user = geteuid();
        let own_group = getegid();
        let changed = setgroups(&[]).and_then(|()| setegid(group)).and_then(|()| seteuid(user));
        let result = changed
            .with_context(|| format!("cannot act as the owner of {}", self.path.display()))
            .and_then(|()| work(&self.path));
        seteuid(own_user).and_then(|()| setegid(own_group)).context("cannot become root again")?;
        result
    }

    /// Keeps daemons and other joins out.
    pub(in crate::cli) fn lock(&self) -> anyhow::Result<Store> {
        self.access(|directory| match Store::open(directory) {
            Err(error @ StoreError::Busy(_)) => bail!("{error}; stop it, and repeat this command"),
            store => Ok(store?),
        })
    }

    pub(in crate::cli) fn has_cluster(&self) -> bool {
        MEMBER_FILES.iter().any(|name| self.path.join(name).exists())
    }

    pub(in crate::cli) fn removal(&self) -> Option<Removal> {
        self.access(|directory| Ok(Removal::read(directory))).ok()?
    }

    /// Discards all that an earlier cluster has decided, which could otherwise prevail over the decisions of the new one. `store` is the
    /// result of [`Self::lock`].
    ///
    /// The files that describe this machine stay: its node key, its events and charts, the results of its checks and lookups, and the
    /// incidents that it has yet to resolve.
    pub(in crate::cli) fn set_cluster_aside(
        &self,
        store: &Store,
        backups: &mut Backups,
    ) -> anyhow::Result<()> {
        self.access(|directory| {
            for name in MEMBER_FILES.into_iter().chain([VERSIONS, PINS_FILE]) {
                backups.set_aside(&directory.join(name))?;
            }
            for path in received_file::all(directory) {
                backups.set_aside(&path)?;
            }
            forget_decisions(store)
        })
    }

    pub(in crate::cli) fn key_file(&self) -> PathBuf {
        self.path.join(KEY_FILE)
    }

    pub(in crate::cli) fn set_key_aside(&self, backups: &mut Backups) -> anyhow::Result<()> {
        self.access(|_| backups.set_aside(&self.key_file()))
    }

    pub(in crate::cli) fn forget_removal(&self) -> anyhow::Result<()> {
        let path = self.path.join(Removal::FILE);
        self.access(|_| match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.with_context(|| format!("cannot remove {}", path.display())),
        })
    }
}

/// Leaves in `state.json` only what lvsd owns in the kernel, which the next daemon has to remove or to keep.
fn forget_decisions(store: &Store) -> anyhow::Result<()> {
    let Found::State(former) = store.load()? else { return Ok(()) };
    let state = State {
        overrides: Overrides::default(),
        override_bindings: Vec::new(),
        standby: false,
        cluster_format_level: FormatLevel::default(),
        ..former.clone()
    };
    if state != former {
        store.save(&state);
        store.flush(DISK_TIMEOUT)?;
    }
    Ok(())
}
