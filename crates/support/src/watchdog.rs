//! Detects components that make no progress. Feeds systemd's watchdog, and stops doing so when a restart can cure a hang.

use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io, thread};

use strum::{Display, VariantArray};

use crate::threads;

/// How often an idle component of the daemon reports to the watchdog.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The idle interval between watchdog reports of a component that also reports when it wakes, so that its work still has the whole
/// `TIMEOUT`.
pub const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(7);
/// How often the watchdog thread looks for hung components.
const INTERVAL: Duration = Duration::from_secs(1);
/// A component that has not reported to the watchdog for this long counts as hung. The kernel may need 5 s for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The bit of a counter that says whether its component is watched. The count survives a pause, so that a later report is always new.
const WATCHED: u32 = 1;

/// A part of the daemon with a loop of its own, which the watchdog monitors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Component {
    Director,
    Kernel,
    Checks,
    Cluster,
    Takeover,
    Sync,
    Rules,
    Relay,
}

impl Component {
    /// Whether a bit mask of components contains this one.
    fn is_in(self, mask: u8) -> bool {
        mask & (1 << self as u8) != 0
    }
}

/// The watchdog, which tracks the progress of the daemon's components. Clones share its state.
#[derive(Clone, Debug, Default)]
pub struct Watchdog(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Twice the number of each component's reports, and the bit [`WATCHED`].
    reports: [AtomicU32; Component::VARIANTS.len()],
    /// A bit mask of the components that the watchdog considers hung.
    hung: AtomicU8,
}

impl Watchdog {
    /// Starts the watchdog thread, which looks for hung components. It ends when all clones are dropped.
    pub fn start() -> io::Result<Self> {
        let watchdog = Self::default();
        let shared = Arc::downgrade(&watchdog.0);
        threads::spawn("watchdog", move || watch(&shared))?;
        Ok(watchdog)
    }

    /// Records that a component has made progress. A component is watched only after its first report.
    pub fn report(&self, component: Component) {
        if let Some(reports) = self.0.reports.get(component as usize) {
            reports.fetch_add(2, Ordering::Relaxed);
            reports.fetch_or(WATCHED, Ordering::Relaxed);
        }
    }

    /// Stops watching a component until its next report.
    pub fn end(&self, component: Component) {
        if let Some(reports) = self.0.reports.get(component as usize) {
            reports.fetch_and(!WATCHED, Ordering::Relaxed);
        }
    }

    #[must_use]
    pub fn is_hung(&self, component: Component) -> bool {
        component.is_in(self.0.hung.load(Ordering::Relaxed))
    }

    /// The first component that the watchdog considers hung, if any.
    #[must_use]
    pub fn hung(&self) -> Option<Component> {
        let hung = self.0.hung.load(Ordering::Relaxed);
        Component::VARIANTS.iter().copied().find(|component| component.is_in(hung))
    }
}

fn watch(shared: &Weak<Shared>) {
    let mut silences = Silences::default();
    while let Some(shared) = shared.upgrade() {
        let reports = shared.reports.each_ref().map(|count| count.load(Ordering::Relaxed));
        let hung = silences.update(reports.map(|count| if count & WATCHED == 0 { 0 } else { count }));
        let hung_before = shared.hung.swap(hung, Ordering::Relaxed);
        for component in Component::VARIANTS.iter().copied() {
            let was_hung = component.is_in(hung_before);
            let is_hung = component.is_in(hung);
            if is_hung && !was_hung {
                tracing::error!("the component {component} makes no progress");
            } else if was_hung && !is_hung {
                tracing::info!("the component {component} makes progress again");
            }
        }

        if !needs_restart(hung, waits_for_disk) {
            // Notifying systemd fails only if there is no service manager.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]);
        }
        // A strong reference during the sleep would keep the state of a dropped watchdog alive.
        drop(shared);
        thread::sleep(INTERVAL);
    }
}

/// Whether systemd should restart the daemon: always if the cluster thread hangs, and for other hangs unless a thread waits for a disk. A
/// process cannot exit during that wait, and its successor would need the same disk. Meanwhile, the heartbeats of this process keep the
/// VIPs of the whole cluster alive.
fn needs_restart(hung: u8, waits_for_disk: impl FnOnce() -> bool) -> bool {
    Component::Cluster.is_in(hung) || (hung != 0 && !waits_for_disk())
}

/// Whether a thread of this process is in uninterruptible sleep.
fn waits_for_disk() -> bool {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
    states.any(|status| status.contains("\nState:\tD"))
}

/// For how many watchdog checks each component has reported no progress. Counting checks instead of time avoids false alarms after the
/// whole process was stopped.
#[derive(Debug, Default)]
struct Silences([Silence; Component::VARIANTS.len()]);

#[derive(Debug, Default)]
struct Silence {
    /// The component's number of reports at the last check.
    reports: u32,
    /// The consecutive checks that have found no new report.
    checks: u32,
}

impl Silences {
    /// Runs one watchdog check, and returns a bit mask of the hung components.
    fn update(&mut self, reports: [u32; Component::VARIANTS.len()]) -> u8 {
        let mut hung = 0;
        for (index, silence) in self.0.iter_mut().enumerate() {
            let latest = reports.get(index).copied().unwrap_or_default();
            let is_watched = latest > 0;
            if is_watched && silence.reports == latest {
                silence.checks += 1;
            } else {
                silence.checks = 0;
            }
            silence.reports = latest;
            if INTERVAL * silence.checks >= TIMEOUT {
                hung |= 1 << index;
            }
        }
        hung
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_hangs_causes_no_restart_while_heartbeats_are_sent() {
        let [director, cluster] = [Component::Director, Component::Cluster].map(|it| 1 << it as u8);
        // (hung components, whether a thread waits for a disk, restart)
        let table = [
            (0, false, false),
            (director, false, true),
            (director, true, false),
            (director | cluster, true, true),
        ];
        for (hung, waits, expected) in table {
            assert_eq!(needs_restart(hung, || waits), expected, "{hung:#b}, {waits}");
        }
    }

    #[test]
    fn a_component_hangs_after_ten_checks_without_a_report() {
        let mut silences = Silences::default();
        assert_eq!(silences.update([1, 1, 0, 1, 0, 0, 0, 0]), 0);
        for check in 2..=10 {
            assert_eq!(silences.update([check, 1, 0, check, 0, 0, 0, 0]), 0, "check {check}");
        }
        assert_eq!(silences.update([11, 1, 0, 11, 0, 0, 0, 0]), 0b0010, "the third has not started");
        assert_eq!(silences.update([12, 2, 0, 12, 0, 0, 0, 0]), 0);
    }
}
