//! Kills keepalived and its running scripts, but not the servers that these scripts have started.
//!
//! The main process runs the scripts in its workers. As a subreaper, it also becomes the parent of each server that detaches itself.

mod tables;

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

pub(super) use tables::remove_tables;

/// Whether a process runs keepalived's program. Its name can differ with `process_names`.
pub(super) fn is_keepalived(process: i32) -> bool {
    let program = fs::read_link(format!("/proc/{process}/exe")).unwrap_or_default();
    // After an upgrade of the package, the link ends with " (deleted)".
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    name.trim_end_matches(" (deleted)") == "keepalived"
}

/// Whether a keepalived runs in the network namespace of this process.
fn is_running() -> bool {
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    let own = namespace("self");
    all_processes().any(|process| is_keepalived(process) && namespace(&process.to_string()) == own)
}

/// Stops the processes from the top downwards, so that none starts a child or reacts to the death of its parent, and then kills them.
pub(super) fn kill(main: i32) {
    send(&[main], Signal::SIGSTOP);
    let is_worker = |process: &i32| parent(*process) == Some(main) && is_keepalived(*process);
    let mut generation: Vec<i32> = all_processes().filter(is_worker).collect();
    let mut stopped = BTreeSet::new();
    while !generation.is_empty() {
        send(&generation, Signal::SIGSTOP);
        stopped.extend(generation);
        let is_new_child = |process: &i32| {
            !stopped.contains(process) && parent(*process).is_some_and(|parent| stopped.contains(&parent))
        };
        generation = all_processes().filter(is_new_child).collect();
    }
    // At the death of the main process, a worker would get SIGTERM, and could remove its addresses.
    send(&stopped, Signal::SIGKILL);
    send(&[main], Signal::SIGKILL);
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
