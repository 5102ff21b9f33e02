//! A configuration with a marker in each secret, for tests on this machine and in the guest.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The file without its `[cluster]`.
pub(crate) const TABLES: &str = include_str!("secrets.toml");

/// The files that [`TABLES`] name. A witness needs only the first.
pub(crate) const FILES: [(&str, &str); 9] = [
    ("page", "MARKER21"),
    ("login", "MARKER22"),
    ("bytes", "4d41524b45523233"),
    ("basic", "MARKER24"),
    ("header", "MARKER25"),
    ("variable", "MARKER26"),
    ("webhook", "http://192.168.71.99:9001/lvsd?token=MARKER27"),
    ("smtp", "MARKER28"),
    ("tokens", "alice operate MARKER29-0123456789abcdef01234567"),
];

pub(crate) fn write_private(directory: &Path, files: &[(&str, &str)]) {
    for (name, content) in files {
        fs::write(directory.join(name), format!("{content}\n")).expect("a writable directory");
        fs::set_permissions(directory.join(name), Permissions::from_mode(0o600)).expect("an own file");
    }
}

#[track_caller]
pub(crate) fn assert_no_marker(output: &str, text: &str) {
    let found = text.lines().find(|line| line.contains("MARKER") || line.to_lowercase().contains("4d41524b"));
    assert_eq!(found, None, "{output}");
}
