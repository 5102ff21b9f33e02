//! The file and the keys that a witness has received from the directors.
//!
//! A witness runs without privileges, and could become root if it could write a file that root loads. Therefore the received file is in its
//! state directory. The name has the checksum of the operator's `lvsd.toml`, so that the next change of `lvsd.toml` takes precedence.

use std::fs;
use std::path::{Path, PathBuf};

use config::{Config, MAX_BYTES, Role, read_keys, read_limited};
use failover::keys::KeyRing;
use sha2::{Digest as _, Sha256};
use support::format::hex;

use super::settings::ClusterSettings;

const PREFIX: &str = "received-";
const KEYS_PREFIX: &str = "authkeys-";

/// The path of the file that stands in for the `lvsd.toml` with the content `original`.
#[must_use]
pub fn path(state_directory: &Path, original: &[u8]) -> PathBuf {
    state_directory.join(format!("{PREFIX}{:.16}.toml", hex(&Sha256::digest(original))))
}

/// Returns the received configuration in place of the operator's, if `node` is a witness and has a valid one.
pub fn prefer(config: Config, state_directory: &Path, node: &str) -> Config {
    let member = config.cluster.as_ref().and_then(|cluster| cluster.node(node));
    if member.is_none_or(|member| member.role != Role::Witness) {
        return config;
    }
    let path = path(state_directory, config.text.expose());
    let Ok(text) = read_limited(&path, MAX_BYTES) else {
        return config;
    };

    let is_version = true;
    if let Ok(received) = Config::parse_for(&config.purpose, &config.path, &text)
        && ClusterSettings::refuse_change(&config, &received, node, is_version).is_ok()
    {
        return received;
    }
    tracing::warn!("{} is not valid here, so this witness uses {}", path.display(), config.path.display());
    config
}

/// The path of the file that stands in for the operator's keys after `lvsd cluster rotate-key`, and the keys that count.
#[must_use]
pub fn keys(state_directory: &Path, original: &KeyRing) -> (PathBuf, KeyRing) {
    let path = state_directory.join(format!("{KEYS_PREFIX}{:.16}", hex(&Sha256::digest(original.to_text()))));
    let keys = read_keys(&path, Role::Witness).unwrap_or_else(|_| original.clone());
    (path, keys)
}

/// All files that stand in for some `lvsd.toml` or `authkeys`.
#[must_use]
pub fn all(state_directory: &Path) -> Vec<PathBuf> {
    let Ok(files) = fs::read_dir(state_directory) else { return Vec::new() };
    files.flatten().map(|file| file.path()).filter(|path| is_stand_in(path)).collect()
}

/// Backups and temporary files have another extension.
fn is_stand_in(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    match path.extension() {
        Some(extension) => extension == "toml" && name.starts_with(PREFIX),
        None => name.starts_with(KEYS_PREFIX),
    }
}

/// Gives a witness the received keys in place of the operator's.
#[must_use]
pub fn prefer_keys(mut settings: ClusterSettings, state_directory: &Path) -> ClusterSettings {
    if settings.is_witness() {
        let (path, preferred) = keys(state_directory, &settings.keys);
        if preferred != settings.keys {
            settings.received_keys = Some(path);
        }
        settings.sync.keys = preferred.clone();
        settings.keys = preferred;
    }
    settings
}

/// Removes all received files, except the file that stands in for `original`.
pub fn remove(state_directory: &Path, original: Option<&[u8]>) {
    let current = original.map(|text| path(state_directory, text));
    let Ok(files) = fs::read_dir(state_directory) else { return };
    for file in files.flatten() {
        let is_received = file.file_name().to_string_lossy().starts_with(PREFIX);
        if is_received && Some(file.path()) != current {
            let _ = fs::remove_file(file.path());
        }
    }
}
