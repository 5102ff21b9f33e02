//! The file with the keys that sign heartbeats.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use failover::Role;
use failover::keys::{self, KeyRing, ReadError};
use nix::unistd::geteuid;

use crate::text;

/// Reads the cluster's key file. For a director running as root, root must own the file. A witness may use another user's file, since a
/// witness can also run as that user. Other users need no owner check: the file must be private, so they can read only their own.
pub fn read_keys(path: &Path, role: Role) -> Result<KeyRing, ReadError> {
    let owner = if geteuid().is_root() && role == Role::Director { 0 } else { fs::metadata(path)?.uid() };
    let bytes = keys::read(path, owner)?;
    let text = text::decode(&bytes);
    if text.lines().any(|line| !line.trim_start().starts_with('#') && line.contains(text::is_raw)) {
        return Err(ReadError::Unsuitable(
            "it is not UTF-8",
            "write the secrets as text, for example in base64",
        ));
    }
    Ok(KeyRing::parse(&text)?)
}
