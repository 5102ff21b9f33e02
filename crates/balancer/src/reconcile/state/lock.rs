//! Keeps a second process out of a state directory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use support::files::is_disk_failure;
use support::paths::in_memory;

use super::StoreError;

/// How long a starting daemon waits for the lock on the state directory: if a daemon is killed while it starts a program, the child process
/// holds the lock until it executes that program.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Takes two locks: on a file in the state directory, which all releases know, and on a file on tmpfs, which works even if the disk fails.
pub(super) fn lock(directory: &Path) -> Result<Vec<Flock<File>>, StoreError> {
    let path = directory.join("lock");
    let mut files = Vec::new();
    match open_on_disk(directory, &path) {
        Ok(file) => files.push((file, path.clone())),
        Err(StoreError::Io { cause, .. }) if is_disk_failure(&cause) => {}
        Err(error) => return Err(error),
    }
    if let Some(tmpfs_path) = in_memory(&path)
        && let Ok(file) = open(&tmpfs_path)
    {
        files.push((file, tmpfs_path));
    }
    files.into_iter().map(|(file, path)| acquire(file, &path)).collect()
}

fn open_on_disk(directory: &Path, path: &Path) -> Result<File, StoreError> {
    if !directory.is_dir() {
        fs::create_dir_all(directory).map_err(StoreError::io("create", directory))?;
    }
    open(path).map_err(StoreError::io("open", path))
}

/// Opens a lock file read-only if it exists, since opening it for writing would block on a frozen file system.
fn open(path: &Path) -> io::Result<File> {
    File::open(path).or_else(|_| OpenOptions::new().create(true).append(true).mode(0o600).open(path))
}

fn acquire(mut file: File, path: &Path) -> Result<Flock<File>, StoreError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked, Errno::EWOULDBLOCK)) if Instant::now() < deadline => file = unlocked,
            Err((_, Errno::EWOULDBLOCK)) => return Err(StoreError::Busy(path.to_owned())),
            // NFS grants an exclusive lock only on a file that is open for writing.
            Err((_, Errno::EBADF)) if Instant::now() < deadline => {
                file = OpenOptions::new().append(true).open(path).map_err(StoreError::io("open", path))?;
            }
            Err((_, errno)) => return Err(StoreError::io("lock", path)(errno.into())),
        }
        thread::sleep(Duration::from_millis(10));
    }
}
