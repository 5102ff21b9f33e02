//! Programs that an unprivileged user runs, and a directory for their results.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::TempDir;

/// A directory that all users can read. They can write to its subdirectory `results`.
pub(crate) struct Programs(TempDir);

impl Programs {
    pub(crate) fn new() -> Self {
        let directory = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir();
        let programs = Self(directory.expect("a directory for programs"));
        fs::create_dir(programs.result("")).expect("a directory for results");
        set_mode(&programs.result(""), 0o777);
        programs
    }

    /// Writes a program and returns its path.
    pub(crate) fn add(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, text).expect("the directory is writable");
        set_mode(&path, 0o755);
        path
    }

    /// Returns the path of a result.
    pub(crate) fn result(&self, name: &str) -> PathBuf {
        self.0.path().join("results").join(name)
    }
}

pub(super) fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("an existing file");
}
