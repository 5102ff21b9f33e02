//! Processes of this machine.

use std::os::unix::fs::symlink;
use std::time::Duration;

use healthcheck::{Check, Code};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::{LONG, check, closed_port};

async fn until(name: &str, code: Code, detail: &str) {
    let found = async {
        loop {
            let outcome = check(closed_port(), Check::Process(name.to_owned()), code).await;
            if outcome.code == code && outcome.detail.contains(detail) {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, found).await.unwrap_or_else(|_| panic!("{name}: no {code} {detail}"));
}

#[tokio::test]
async fn a_process_passes_unless_it_is_stopped_or_a_zombie() {
    let directory = tempfile::tempdir().unwrap();
    let id = std::process::id();
    for name in [format!("{id}) Z x"), format!("{id:14} and more")] {
        let program = directory.path().join(&name);
        symlink("/bin/sleep", &program).unwrap();
        let child = Command::new(program).arg0("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        let child_id = Pid::from_raw(child.id().unwrap().cast_signed());
        until(&name, Code::ExecOk, &format!("process {child_id}")).await;
        until(&name[..name.len().min(15) - 2], Code::ExecFail, "no process is named").await;
        kill(child_id, Signal::SIGSTOP).unwrap();
        until(&name, Code::ExecFail, "is stopped").await;
        kill(child_id, Signal::SIGKILL).unwrap();
        until(&name, Code::ExecFail, "no process is named").await;
    }
}
