//! A node with its daemon and its local server. The daemon is stopped and started as systemd would do it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread::sleep;
use std::time::Duration;

use common::failover::daemon::Program;
use harness::network::{Node, Process};
use harness::responder::Responder;
use harness::slow_disk::SlowDisk;
use harness::wait::until;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// `RestartSec` of lvsd's unit.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// keepalived has no command that tells whether it has started.
const KEEPALIVED_START: Duration = Duration::from_millis(300);

/// The room for the state beside a program.
const STATE_MEBIBYTES: u64 = 16;

/// What is on a disk that can be slow or hang. All other files are in memory.
#[derive(Clone, Copy)]
pub(crate) enum OnDisk {
    Nothing,
    State,
    StateAndProgram,
}

pub(crate) struct Machine {
    pub(crate) node: Node,
    program: Program,
    program_path: PathBuf,
    daemon: Option<Process>,
    /// Dropped after the daemon, which uses the disk.
    disk: Option<SlowDisk>,
    server: Option<Responder>,
}

impl Machine {
    /// Starts only the server.
    pub(crate) fn new(program: Program, node: Node, on_disk: OnDisk) -> Self {
        let server = Responder::start(&node, ["0.0.0.0:80"]);
        let mut program_path = program.path();
        let disk = match on_disk {
            OnDisk::Nothing => None,
            OnDisk::State => Some(SlowDisk::new(&node)),
            OnDisk::StateAndProgram => {
                let bytes = program_path.metadata().expect("the program exists").len();
                // The file system needs room for itself.
                let disk = SlowDisk::with_size(&node, (bytes >> 20) * 5 / 4 + STATE_MEBIBYTES);
                let copy = disk.path.join(program.name());
                fs::copy(&program_path, &copy).expect("the disk has room");
                program_path = copy;
                Some(disk)
            }
        };
        Self { node, program, program_path, daemon: None, disk, server: Some(server) }
    }

    pub(crate) fn disk(&self) -> &SlowDisk {
        self.disk.as_ref().expect("the fault has asked for disks")
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.node.directory().join(match self.program {
            Program::Lvsd => "lvsd.toml",
            Program::Keepalived => "keepalived.conf",
        })
    }

    pub(crate) fn edit_file(&self, edit: impl FnOnce(String) -> String) {
        let text = fs::read_to_string(self.file()).expect("the file exists");
        fs::write(self.file(), edit(text)).expect("the lab's directory is writable");
    }

    pub(crate) fn start_daemon(&mut self) {
        // A killed keepalived leaves these files, and its successor could take them for a running daemon.
        for name in ["keepalived.pid", "vrrp.pid"] {
            let _ = fs::remove_file(self.node.directory().join(name));
        }
        let mut command = self.program.command(&self.program_path, &self.node);
        command.env("STATE_DIRECTORY", self.state_directory()).env("LVSD_RESTART_SIGNAL", "SIGINT");
        self.daemon = Some(self.node.spawn(self.program.name(), command));
    }

    fn state_directory(&self) -> &Path {
        self.disk.as_ref().map_or_else(|| self.node.directory(), |disk| &disk.path)
    }

    /// Runs lvsd with the words of `line`.
    pub(crate) fn lvsd(&self, line: &str) -> Output {
        let mut command = Command::new(Program::Lvsd.path());
        command.env("STATE_DIRECTORY", self.state_directory());
        command.args(["--node", self.node.name(), "--socket"]).arg(self.node.directory().join("lvsd.sock"));
        command.args(line.split_whitespace());
        self.node.enter(|| command.output()).expect("lvsd can be started")
    }

    pub(crate) fn until_ready(&self) {
        match self.program {
            Program::Lvsd => until("lvsd answers", || self.lvsd("log-level").status.success()),
            Program::Keepalived => sleep(KEEPALIVED_START),
        }
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.daemon.as_mut().is_some_and(|daemon| daemon.exited().is_none())
    }

    /// Sends a signal to all processes of the daemon.
    pub(crate) fn signal(&self, signal: Signal) {
        killpg(self.process_group().expect("a started daemon"), signal).expect("a running daemon");
    }

    pub(crate) fn stop_daemon(&self) {
        self.daemon.as_ref().expect("a started daemon").signal(Signal::SIGTERM);
    }

    /// Sends the signal of `systemctl restart`.
    pub(crate) fn begin_restart(&self) {
        let signal = if self.program == Program::Lvsd { Signal::SIGINT } else { Signal::SIGTERM };
        self.daemon.as_ref().expect("a started daemon").signal(signal);
    }

    /// Waits for the end of the daemon, and runs `ExecStopPost` of its unit.
    pub(crate) fn until_ended(&mut self) {
        self.daemon.take().expect("a started daemon").wait();
        if self.program == Program::Lvsd {
            self.lvsd("release --vips");
        }
    }

    pub(crate) fn restart(&mut self) {
        self.begin_restart();
        self.until_ended();
        self.start_daemon();
        self.until_ready();
    }

    /// Kills the daemons of these machines together, and restarts them.
    pub(crate) fn crash_all(machines: &mut [&mut Self]) {
        for machine in machines.iter() {
            machine.signal(Signal::SIGKILL);
        }
        for machine in machines.iter_mut() {
            machine.until_ended();
        }
        sleep(RESTART_DELAY);
        for machine in machines {
            machine.start_daemon();
        }
    }

    pub(crate) fn stop_server(&mut self) {
        self.server = None;
    }

    pub(crate) fn power_off(&self) {
        self.signal(Signal::SIGKILL);
        self.node.eth(0).cut();
        self.node.eth(1).cut();
    }

    fn process_group(&self) -> Option<Pid> {
        self.daemon.as_ref().map(|daemon| Pid::from_raw(daemon.id().cast_signed()))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // A frozen child of keepalived would outlive its parent. This fails only if all processes have ended.
        if let Some(group) = self.process_group() {
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}
