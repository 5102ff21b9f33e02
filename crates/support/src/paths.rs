//! Names for temporary files and backups.

use std::path::{Path, PathBuf};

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
