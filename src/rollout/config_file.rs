//! Replaces `lvsd.toml`. At each moment, also after a crash, the file is either the old one or the new one.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};

use crate::cluster::received_file;
use crate::config::{MAX_BYTES, read_limited};

pub(super) struct ConfigFile {
    path: PathBuf,
    /// The content of a witness's `lvsd.toml`, which counts until `path` exists.
    original: Option<Vec<u8>>,
}

impl ConfigFile {
    /// Follows symbolic links, which therefore stay.
    pub(super) fn at(path: &Path) -> Self {
        let path =
            fs::canonicalize(path).or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned());
        Self { path, original: None }
    }

    /// The file that a witness writes in place of this one.
    pub(super) fn for_witness(self, state_directory: &Path) -> anyhow::Result<Self> {
        let original = self.read()?.with_context(|| format!("{} is missing", self.path.display()))?;
        Ok(Self { path: received_file::path(state_directory, &original), original: Some(original) })
    }

    /// Returns `None` if the file has been deleted.
    pub(super) fn read(&self) -> anyhow::Result<Option<Vec<u8>>> {
        match read_limited(&self.path, MAX_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(self.original.clone()),
            text => text.map(Some).with_context(|| format!("cannot read {}", self.path.display())),
        }
    }

    /// Tests that the directory is writable, and has room for `text`.
    pub(super) fn test(&self, text: &[u8]) -> anyhow::Result<()> {
        // A file that is mounted by itself, as in containers, can be neither linked nor replaced.
        if fs::hard_link(&self.path, self.beside("new"))
            .is_err_and(|it| it.kind() == io::ErrorKind::CrossesDevices)
        {
            bail!(
                "cannot replace {}, which is a mount point; mount its directory instead",
                self.path.display()
            );
        }
        let result = self.write_new(text);
        self.finish(result)
    }

    /// With `keeps_former`, the old file stays under a second name, so that returning to it needs no free space.
    pub(super) fn replace(&self, text: &[u8], keeps_former: bool) -> anyhow::Result<()> {
        let former = self.beside("former");
        let replace = || {
            if !keeps_former && read_limited(&former, MAX_BYTES).is_ok_and(|it| it == text) {
                fs::rename(&former, &self.path)?;
            } else {
                self.write_new(text)?;
                self.forget_former();
                if keeps_former {
                    drop(fs::hard_link(&self.path, &former));
                }
                fs::rename(self.beside("new"), &self.path)?;
            }
            self.path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
        };
        self.finish(replace())
    }

    pub(super) fn forget_former(&self) {
        drop(fs::remove_file(self.beside("former")));
    }

    /// Writes the successor of the file, which nobody can read who cannot read the file.
    fn write_new(&self, text: &[u8]) -> io::Result<()> {
        drop(fs::remove_file(self.beside("new")));
        let mut new = File::options().write(true).create_new(true).mode(0o600).open(self.beside("new"))?;
        if let Ok(old) = fs::metadata(&self.path) {
            // The units lack CAP_CHOWN. Another group gets no more than all other users.
            let has_group = fchown(&new, None, Some(old.gid())).is_ok();
            let mode =
                if has_group { old.mode() & 0o666 } else { old.mode() & 0o606 | (old.mode() & 0o006) << 3 };
            new.set_permissions(Permissions::from_mode(mode))?;
            drop(fchown(&new, Some(old.uid()), None));
        }
        new.write_all(text)?;
        new.sync_all()
    }

    fn finish(&self, result: io::Result<()>) -> anyhow::Result<()> {
        drop(fs::remove_file(self.beside("new")));
        result.map_err(|error| {
            let is_denied =
                matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied);
            let remedy = if is_denied { "; run `lvsd allow-apply` on that machine" } else { "" };
            anyhow!("cannot write {}: {error}{remedy}", self.path.display())
        })
    }

    fn beside(&self, suffix: &str) -> PathBuf {
        self.path.with_file_name(format!(".{}.{suffix}", self.path.file_name().unwrap_or_default().display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_keeps_link_and_mode_and_the_return_restores_the_same_inode() {
        let directory = tempfile::tempdir().unwrap();
        let [target, link] = ["web.toml", "lvsd.toml"].map(|name| directory.path().join(name));
        fs::write(&target, "old").unwrap();
        fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let (file, before) = (ConfigFile::at(&link), fs::metadata(&target).unwrap());

        file.replace(b"new", true).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::metadata(&link).unwrap().mode(), before.mode());

        file.replace(b"old", false).unwrap();
        assert_eq!(fs::metadata(&link).unwrap().ino(), before.ino());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
