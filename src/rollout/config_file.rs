//! Replaces `lvsd.toml`. At each moment, also after a crash, the file is either the old one or the new one.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use failover::rollout::Checksum;

use super::text::checksum_of;
use crate::cluster::received_file;
use crate::config::{MAX_BYTES, read_limited};
use crate::support::files::{Replacement, sync_directory_of};

/// What becomes of the file that is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FormerFile {
    /// The file stays under a second name, so that returning to it needs no free space.
    Keep,
    Discard,
}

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

    pub(super) fn checksum(&self) -> anyhow::Result<Option<Checksum>> {
        Ok(self.read()?.map(|text| checksum_of(&text)))
    }

    /// Tests that the directory is writable, and has room for `text`.
    pub(super) fn test(&self, text: &[u8]) -> anyhow::Result<()> {
        // A file that is mounted by itself, as in containers, can be neither linked nor replaced.
        let linked = fs::hard_link(&self.path, self.beside("new"));
        if linked.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices) {
            bail!(
                "cannot replace {}, which is a mount point; mount its directory instead",
                self.path.display()
            );
        }
        let trial = self.write_new(text).map_err(|error| self.explain(&error))?;
        drop(trial);
        Ok(())
    }

    pub(super) fn replace(&self, text: &[u8], former: FormerFile) -> anyhow::Result<()> {
        self.try_replace(text, former).map_err(|error| self.explain(&error))
    }

    fn try_replace(&self, text: &[u8], former: FormerFile) -> io::Result<()> {
        let former_path = self.beside("former");
        let is_return = former == FormerFile::Discard
            && read_limited(&former_path, MAX_BYTES).is_ok_and(|kept| kept == text);
        if is_return {
            // A crash can have left a temporary file.
            let _ = fs::remove_file(self.beside("new"));
            fs::rename(&former_path, &self.path)?;
            return sync_directory_of(&self.path);
        }

        let replacement = self.write_new(text)?;
        self.forget_former();
        if former == FormerFile::Keep {
            // Without this link, a return writes the former text again.
            let _ = fs::hard_link(&self.path, &former_path);
        }
        replacement.commit(&self.path)
    }

    pub(super) fn forget_former(&self) {
        let _ = fs::remove_file(self.beside("former"));
    }

    fn write_new(&self, text: &[u8]) -> io::Result<Replacement> {
        let mut replacement = Replacement::private(self.beside("new"))?;
        if let Ok(old) = fs::metadata(&self.path) {
            copy_permissions(&old, replacement.file())?;
        }
        replacement.write(text)?;
        Ok(replacement)
    }

    fn explain(&self, error: &io::Error) -> anyhow::Error {
        let is_denied =
            matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied);
        let remedy = if is_denied { "; run `lvsd allow-apply` on that machine" } else { "" };
        anyhow!("cannot write {}: {error}{remedy}", self.path.display())
    }

    fn beside(&self, suffix: &str) -> PathBuf {
        self.path.with_file_name(format!(".{}.{suffix}", self.path.file_name().unwrap_or_default().display()))
    }
}

/// Nobody may read the new file who cannot read the old file. Changes of the owner and group can fail, since the units lack `CAP_CHOWN`.
fn copy_permissions(old: &Metadata, new: &File) -> io::Result<()> {
    let has_same_group = fchown(new, None, Some(old.gid())).is_ok();
    let owner_bits = old.mode() & 0o600;
    let other_bits = old.mode() & 0o006;
    // Another group gets no more than all other users.
    let group_bits = if has_same_group { old.mode() & 0o060 } else { other_bits << 3 };
    new.set_permissions(Permissions::from_mode(owner_bits | group_bits | other_bits))?;
    let _ = fchown(new, Some(old.uid()), None);
    Ok(())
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
        let file = ConfigFile::at(&link);
        let before = fs::metadata(&target).unwrap();

        file.replace(b"new", FormerFile::Keep).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::metadata(&link).unwrap().mode(), before.mode());

        file.replace(b"old", FormerFile::Discard).unwrap();
        assert_eq!(fs::metadata(&link).unwrap().ino(), before.ino());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
