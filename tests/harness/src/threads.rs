//! Lets single threads of a daemon hang.

use std::fs;
use std::path::Path;

use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::director::Director;

/// Stops a thread of a daemon until dropped.
pub struct Stopped(Pid);

impl Stopped {
    pub fn new(director: &Director, name: &str) -> Self {
        let tasks = fs::read_dir(format!("/proc/{}/task", director.id())).expect("a process").flatten();
        let is_named =
            |task: &Path| fs::read_to_string(task.join("comm")).is_ok_and(|comm| comm.trim_end() == name);
        let tasks = tasks.map(|task| task.path()).filter(|task| is_named(task));
        let id = |task: &Path| task.file_name()?.to_str()?.parse().ok().map(Pid::from_raw);
        let thread = tasks.filter_map(|task| id(&task)).min().expect("a thread with this name");
        ptrace::attach(thread).expect("a thread");
        waitpid(thread, Some(WaitPidFlag::__WALL)).expect("it stops");
        Self(thread)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        ptrace::detach(self.0, None).expect("a stopped thread");
    }
}
