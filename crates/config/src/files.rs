//! The other files that `lvsd.toml` names: secrets, certificates, cluster keys and programs. Nothing here knows TOML.
//!
//! The readers of the tables reach these files through a `Directory`, which resolves relative paths and keeps each result in the
//! `FileCache`. `certificate`, `keys` and `program` each validate one kind of file.

pub(crate) mod cache;
pub(crate) mod certificate;
pub(crate) mod directory;
pub(crate) mod keys;
pub(crate) mod program;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::report::{Fault, quoted};

/// The maximum size of a certificate or password file. The bundle of all public CAs takes 220 kB.
const MAX_BYTES: usize = 4 * 1024 * 1024;

/// Returns the permissions of a regular file.
fn mode(path: &Path, text: &str, purpose: &str, help: &'static str) -> Result<u32, Fault> {
    let metadata = fs::metadata(path)
        .map_err(|cause| Fault::new(format!("{} cannot be {purpose}: {cause}", quoted(text)), help))?;
    if !metadata.is_file() {
        return Err(Fault::new(format!("{} is not a file", quoted(text)), help));
    }
    Ok(metadata.permissions().mode())
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// Reads a file of at most `limit` bytes, a whole number of MiB. The limit guards against endless devices such as `/dev/zero`.
pub fn read_limited(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(limit as u64 + 1).read_to_end(&mut content)?;
    if content.len() > limit {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than the limit of {} MiB", limit >> 20),
        ));
    }
    Ok(content)
}
