//! lvsd, keepalived and HAProxy, as the benchmarks start them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::Outcome;
use crate::process::with_descendants;

/// A daemon and its files.
pub struct Daemon {
    program: PathBuf,
    arguments: Vec<String>,
    config: PathBuf,
    state: PathBuf,
}

impl Daemon {
    pub fn lvsd(directory: &Path) -> Self {
        let config = directory.join("lvsd.toml");
        let socket = directory.join("lvsd.sock");
        let arguments = ["--socket", &text(&socket), "run", "-c", &text(&config)].map(str::to_owned).into();
        let program = crate::program::lvsd().into();
        Self { program, arguments, config, state: directory.join("state") }
    }

    pub fn keepalived(directory: &Path) -> Self {
        let config = directory.join("keepalived.conf");
        let file = |name: &str| text(&directory.join(name));
        let arguments = [
            "--dont-fork",
            "--check",
            "--no-syslog",
            "--use-file",
            &text(&config),
            "--pid",
            &file("k.pid"),
            "--checkers_pid",
            &file("kc.pid"),
        ];
        let arguments = arguments.map(str::to_owned).into();
        let (program, state) = ("keepalived".into(), directory.join("state"));
        Self { program, arguments, config, state }
    }

    pub fn haproxy(directory: &Path) -> Self {
        let config = directory.join("haproxy.cfg");
        let arguments = ["-db", "-n", "1000", "-f", &text(&config)].map(str::to_owned).into();
        Self { program: "haproxy".into(), arguments, config, state: directory.join("state") }
    }

    pub fn with_argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    pub fn write_config(&self, config: &str) -> Outcome<()> {
        Ok(fs::write(&self.config, config)?)
    }

    /// Starts the daemon without the state of earlier runs.
    pub fn start(&self) -> Outcome<Running> {
        drop(fs::remove_dir_all(&self.state));
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env("STATE_DIRECTORY", &self.state);
        Ok(Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// A running daemon. Dropping it sends SIGKILL to all its processes.
pub struct Running(Child);

impl Running {
    /// Returns the main process.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Returns the main process and all its descendants.
    pub fn processes(&self) -> Vec<u32> {
        with_descendants(self.id())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for process in self.processes() {
            let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
        }
        drop(self.0.wait());
    }
}
