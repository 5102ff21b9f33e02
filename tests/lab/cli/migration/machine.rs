//! Runs `lvsd migrate` on a node. All nodes would share the guest's systemd, so `systemctl` is a mock.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use harness::director::LVSD;
use harness::network::{Node, Process};

/// Sends signals to the real keepalived, and leaves all starts to the test. If the file `fails` exists, lvsd's next start and
/// stop fail, as without its unit. The file `substate` has the state of lvsd's unit. The file `started` asks the test to start lvsd.
/// If the file `interrupts` exists, the command ends during that start, as when its terminal closes.
const SYSTEMCTL: &str = r#"#!/bin/sh -e
case "$*" in
'show '*' keepalived') if [ -e group ]; then echo running; fi ;;
'show --property=SubState --value lvsd') if [ -e substate ]; then cat substate; fi ;;
'kill --signal SIGSTOP keepalived') kill -s STOP -- "-$(cat group)" ;;
'kill --signal SIGKILL keepalived') kill -s KILL -- "-$(cat group)"; rm group ;;
'enable --now lvsd' | 'enable --now lvsd-witness.service') [ ! -e fails ]; : >started; if [ -e interrupts ]; then kill "$PPID"; fi ;;
'restart keepalived') : >restarted ;;
'start lvsd-trial.service') sh -ec "$(sed -n 's/^ExecStart=//p' /run/systemd/system/$2)" >/run/lvsd-trial.json ;;
'disable --now lvsd') if [ -e fails ]; then rm fails; exit 1; fi ;;
esac
"#;

/// Gives a command the host name in `$0`, and the current directory as `/etc/lvsd` and state directory.
const SURROUNDINGS: &str = r#"
echo "$0" >/proc/sys/kernel/hostname
mkdir -p /etc/lvsd
mount --bind . /etc/lvsd
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system
export PATH="$PWD:$PATH" STATE_DIRECTORY="$PWD"
exec "$@"
"#;

/// Runs a command as a container does that may not load BPF programs.
pub(super) const WITHOUT_BPF: [&str; 2] = ["setpriv", "--bounding-set=-bpf,-sys_admin"];

pub(super) struct Machine {
    node: Node,
    /// The command that starts lvsd, if any.
    launcher: &'static [&'static str],
}

impl Machine {
    pub(super) fn new(node: &Node, keepalived: &Process) -> Self {
        fs::write(node.directory().join("group"), keepalived.id().to_string()).unwrap();
        Self::without_keepalived(node)
    }

    pub(super) fn without_keepalived(node: &Node) -> Self {
        let systemctl = node.directory().join("systemctl");
        fs::write(&systemctl, SYSTEMCTL).unwrap();
        fs::set_permissions(&systemctl, Permissions::from_mode(0o755)).unwrap();
        Self { node: node.clone(), launcher: &[] }
    }

    pub(super) fn without_bpf(self) -> Self {
        Self { launcher: &WITHOUT_BPF, ..self }
    }

    pub(super) fn fail_next_start(&self) {
        fs::write(self.node.directory().join("fails"), "").unwrap();
    }

    pub(super) fn interrupt_start(&self) {
        fs::write(self.node.directory().join("interrupts"), "").unwrap();
    }

    pub(super) fn set_substate(&self, substate: &str) {
        fs::write(self.node.directory().join("substate"), substate).unwrap();
    }

    /// Runs a command line of lvsd, which must end with this exit status. Returns standard output, then standard error.
    #[track_caller]
    pub(super) fn expect_exit(&self, expected: i32, line: &str) -> String {
        let mut command = self.command(line);
        let Output { status, stdout, stderr } = self.node.enter(|| command.output()).unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert_eq!(status.code(), Some(expected), "{line}: {text}");
        text
    }

    /// Starts a command line of lvsd. [`Self::output`] has what it prints.
    pub(super) fn spawn(&self, line: &str) -> Process {
        let _ = fs::remove_file(self.node.log("migrate"));
        self.node.spawn("migrate", self.command(&format!("{line} --socket lvsd.sock")))
    }

    pub(super) fn output(&self) -> String {
        fs::read_to_string(self.node.log("migrate")).unwrap()
    }

    /// Whether a command has started lvsd's unit since the last call.
    pub(super) fn take_start(&self) -> bool {
        fs::remove_file(self.node.directory().join("started")).is_ok()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--uts", "sh", "-ec", SURROUNDINGS, self.node.name()]);
        command.args(self.launcher).arg(LVSD);
        command.args(line.strip_prefix("lvsd ").unwrap().split(' '));
        command.current_dir(self.node.directory());
        command
    }

    /// The kernel's sync daemons with all their settings, one in each line.
    pub(super) fn sync_daemons(&self) -> String {
        self.node.run(["ipvsadm", "-L", "--daemon"])
    }
}
