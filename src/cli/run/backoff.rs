//! Slows down the restarts of a daemon that cannot start.
//!
//! The unit restarts a crashed daemon after 100 ms, so that the daemon keeps its leases. systemd has only this one delay for all failures.
//! Ending the restarts would keep the daemon away after a passing fault, such as a file system that is mounted late.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use serde::{Deserialize, Serialize};

/// The pause before a start doubles from the shortest to the longest.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// How often a waiting daemon looks for a corrected file.
const POLL: Duration = Duration::from_millis(100);

/// What a failed start leaves in the unit's runtime directory.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Backoff {
    pause: Duration,
    /// When the configuration file was last changed, in seconds and nanoseconds.
    changed: Option<(i64, i64)>,
}

impl Backoff {
    /// Waits if the last start has failed with the same file. The wait comes before the attempt, so that `systemctl start` reports the
    /// first failure at once, and succeeds after a correction.
    pub(super) fn wait(config: &Path) -> Self {
        let last = Self::take().unwrap_or_default();
        let pause = last.pause.min(MAX_PAUSE);
        let start = Instant::now();
        while start.elapsed() < pause && change_time(config) == last.changed {
            thread::sleep(POLL);
        }
        Self { pause: (pause * 2).clamp(MIN_PAUSE, MAX_PAUSE), changed: change_time(config) }
    }

    /// Delays the next start.
    pub(super) fn record_failure(&self) {
        if let (Some(path), Ok(text)) = (path(), serde_json::to_vec(self)) {
            let _ = fs::write(path, text);
        }
    }

    fn take() -> Option<Self> {
        let path = path()?;
        let text = fs::read(&path).ok()?;
        // A record that cannot be removed would also delay the restart after a crash.
        fs::remove_file(&path).ok()?;
        serde_json::from_slice(&text).ok()
    }
}

/// Only systemd sets the variable.
fn path() -> Option<PathBuf> {
    env::var_os("RUNTIME_DIRECTORY").map(|directory| Path::new(&directory).join("failed-start.json"))
}

fn change_time(file: &Path) -> Option<(i64, i64)> {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.ctime(), metadata.ctime_nsec()))
}
