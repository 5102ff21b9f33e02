//! What monitor programs get from the daemon.

use std::path::Path;
use std::sync::Arc;

use healthcheck::{Check, Monitor};

/// The slots for monitor programs that all services share.
pub(super) const MAX_PROGRAMS: usize = 32;

/// Sets `MON_STATEDIR`, the directory where a monitor program may keep files, as mon does. A variable of the same name in the configuration
/// takes precedence.
pub(super) fn with_state_directory(monitor: Arc<Monitor>, state_directory: &Path) -> Arc<Monitor> {
    let Check::Exec(exec) = &monitor.check else { return monitor };
    // systemd-tmpfiles creates this directory, because lvsd's systemd unit does not let it change the owner of files.
    let files = state_directory.join("mon");
    let mut exec = exec.clone();
    exec.environment.insert(0, ("MON_STATEDIR".to_owned(), files.display().to_string().into()));
    Arc::new(Monitor { check: Check::Exec(exec), ..Monitor::clone(&monitor) })
}
