//! Runs programs without privileges.

use std::path::Path;
use std::process::Command;

/// A command that runs another one as an unprivileged user without capabilities.
pub const UNPRIVILEGED: &[&str] = &[
    "setpriv",
    "--reuid=nobody",
    "--regid=nogroup",
    "--clear-groups",
    "--bounding-set=-all",
    "--inh-caps=-all",
    "--no-new-privs",
];

/// Makes a directory and its files belong to that user.
pub fn give_to_nobody(directory: &Path) {
    let status = Command::new("chown").args(["-R", "nobody:nogroup"]).arg(directory).status();
    assert!(status.is_ok_and(|status| status.success()), "chown {}", directory.display());
}
