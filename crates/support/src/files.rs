//! Replaces files. Readers see either the old content or the new content, never a part.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::paths::with_suffix;

const PUBLIC_MODE: u32 = 0o666;
const PRIVATE_MODE: u32 = 0o600;

/// A temporary file that is to replace another file in its directory. Dropping it deletes the temporary file, which could keep a disk full.
pub struct Replacement {
    file: File,
    temporary: PathBuf,
    is_renamed: bool,
}

impl Replacement {
    /// Creates a file that only its owner can read. A leftover file is not reused, since another user could have it open.
    pub fn private(temporary: PathBuf) -> io::Result<Self> {
        let _ = fs::remove_file(&temporary);
        let file = File::options().write(true).create_new(true).mode(PRIVATE_MODE).open(&temporary)?;
        Ok(Self { file, temporary, is_renamed: false })
    }

    fn beside(target: &Path, mode: u32) -> io::Result<Self> {
        let temporary = with_suffix(target, ".new");
        let file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        Ok(Self { file, temporary, is_renamed: false })
    }

    /// The temporary file, for setting its owner and mode before [`write`](Self::write).
    #[must_use]
    pub const fn file(&self) -> &File {
        &self.file
    }

    /// Writes the content, and waits until the disk has it.
    pub fn write(&mut self, content: &[u8]) -> io::Result<()> {
        self.file.write_all(content)?;
        self.file.sync_all()
    }

    /// Replaces `target`, and waits until the disk has that change.
    pub fn commit(self, target: &Path) -> io::Result<()> {
        self.rename(target)?;
        sync_directory_of(target)
    }

    fn rename(mut self, target: &Path) -> io::Result<()> {
        fs::rename(&self.temporary, target)?;
        self.is_renamed = true;
        Ok(())
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Replaces a file. After a crash of the machine, the file has either the old content or the new content.
pub fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    write_with_mode(path, content, PUBLIC_MODE)
}

/// Like [`write_atomically`], but only the owner can read the new file.
pub fn write_privately(path: &Path, content: &[u8]) -> io::Result<()> {
    write_with_mode(path, content, PRIVATE_MODE)
}

fn write_with_mode(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut replacement = Replacement::beside(path, mode)?;
    replacement.write(content)?;
    replacement.commit(path)
}

/// Replaces a file without `fsync`, for content that is useless after a crash of the machine anyway.
pub fn write_unsynchronised(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut replacement = Replacement::beside(path, PUBLIC_MODE)?;
    replacement.file.write_all(content)?;
    replacement.rename(path)
}

/// Makes the renaming or removal of a file outlast a crash of the machine.
pub fn sync_directory_of(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

/// Whether the disk takes no writes, as opposed to a wrong path or wrong permissions.
#[must_use]
pub fn is_disk_failure(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem)
        || error.raw_os_error() == Some(nix::libc::EIO)
}
