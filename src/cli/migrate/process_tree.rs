//! Kills a process together with its descendants. A server that has detached itself is no descendant, and survives.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

/// The name of a process. Empty if there is none with this ID.
pub(super) fn name(process: i32) -> String {
    fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default().trim_end().to_owned()
}

/// Stops the processes from the root downwards, so that none starts a child or reacts to the death of its parent, and then kills them.
pub(super) fn kill(root: i32) {
    let mut stopped = BTreeSet::new();
    let mut generation = vec![root];
    while !generation.is_empty() {
        send(&generation, Signal::SIGSTOP);
        stopped.extend(generation);
        let is_new_child = |process: &i32| {
            !stopped.contains(process) && parent(*process).is_some_and(|parent| stopped.contains(&parent))
        };
        generation = all_processes().filter(is_new_child).collect();
    }
    send(&stopped, Signal::SIGKILL);
}

fn send<'a>(processes: impl IntoIterator<Item = &'a i32>, signal: Signal) {
    for process in processes {
        // The process may have ended.
        let _ = signal::kill(Pid::from_raw(*process), signal);
    }
}

fn all_processes() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn parent(process: i32) -> Option<i32> {
    let status = fs::read(format!("/proc/{process}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}
