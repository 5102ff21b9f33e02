//! Programs on a node.

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::{Child, Command, ExitStatus, Output, Stdio},
    thread,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::namespace::Namespace;
use crate::wait::until;

/// A running program. Dropping it sends SIGKILL.
pub struct Process(Child);

impl Process {
    /// Starts the program and appends its output to `log`.
    pub(super) fn spawn(namespace: &Namespace, mut command: Command, log: &Path) -> Self {
        let log = File::options().create(true).append(true).open(log).expect("a log file");
        command.stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a duplicated handle"));
        command.stderr(log);
        let child = namespace.enter(|| command.spawn());
        Self(child.unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id().try_into().expect("a pid"));
        kill(pid, signal).expect("the process is ours and not yet reaped");
    }

    /// Waits until the program exits. Panics if it does not.
    pub fn wait(&mut self) -> ExitStatus {
        let mut status = None;
        until("the program has ended", || {
            status = self.exited();
            status.is_some()
        });
        status.expect("it has ended")
    }

    /// Prints the processor time and the kernel stack of each thread, for a test that waited in vain.
    fn print_threads(&self) {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten().flatten();
        for task in tasks.map(|task| task.path()) {
            let read = |file| fs::read_to_string(task.join(file)).unwrap_or_default();
            eprintln!("-- thread {} of process {}", read("comm").trim_end(), self.id());
            eprintln!("ns running, ns runnable, time slices: {}", read("schedstat").trim_end());
            eprintln!("{}", read("stack"));
        }
    }

    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("the process is ours")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if thread::panicking() && self.exited().is_none() {
            self.print_threads();
        }
        // Both fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the program's standard output. Panics if it failed.
pub(super) fn succeed(output: &io::Result<Output>, command: &Command) -> String {
    match output {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(output) => panic!(
            "{command:?}: {}\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => panic!("{command:?}: {error}"),
    }
}
