//! Names for temporary files, backups and copies in memory.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use sha2::{Digest, Sha256};

use crate::format::hex;

/// Appends to a file's name. Unlike [`Path::with_extension`], this function keeps the extension: `lvsd.toml` becomes `lvsd.toml.old`.
#[must_use]
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// An unused name for the file that a new file replaces.
#[must_use]
pub fn backup_of(path: &Path) -> PathBuf {
    let backup = with_suffix(path, ".old");
    if backup.symlink_metadata().is_ok() { backup_of(&backup) } else { backup }
}

/// The path of a file's copy in the runtime directory. `None` if that directory is missing or not on tmpfs.
#[must_use]
pub fn in_memory(path: &Path) -> Option<PathBuf> {
    let directory = std::env::var_os("RUNTIME_DIRECTORY").map_or_else(|| "/run/lvsd".into(), PathBuf::from);
    statfs(&directory).ok().filter(|mount| mount.filesystem_type() == TMPFS_MAGIC)?;
    // Daemons with different state directories can have the same runtime directory.
    let digest = hex(&Sha256::digest(std::path::absolute(path).ok()?.as_os_str().as_bytes()));
    Some(directory.join(format!("{digest:.16}-{}", path.file_name()?.display())))
}
