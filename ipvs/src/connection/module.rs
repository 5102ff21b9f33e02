//! Loads `ip_vs` and the modules of `lblc` and `lblcr` with `modprobe`. The kernel autoloads all other IPVS modules.

use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::Op;

/// The IPVS schedulers whose kernel modules register with all network namespaces, so that autoloading them can deadlock.
const SCHEDULERS: [&str; 2] = ["lblc", "lblcr"];

const DEADLINE: Duration = Duration::from_secs(5);

/// Loads the modules of `lblc` and `lblcr` before the kernel does, which would load them with IPVS locked.
///
/// Autoloading deadlocks (seen in Linux 6.1) while a network namespace is deleted: the module waits for the deletion, and the deletion
/// for IPVS, until the process is killed. `modprobe` needs `CAP_SYS_MODULE`; without that capability, the modules must be preloaded.
pub(super) fn load_schedulers(ops: &[Op]) {
    for scheduler in SCHEDULERS {
        let is_used = |op: &Op| match op {
            Op::AddService(_, service) | Op::EditService(_, service) => {
                service.scheduler.as_str() == scheduler
            }
            _ => false,
        };
        let module = format!("ip_vs_{scheduler}");
        if ops.iter().any(is_used) && !Path::new("/sys/module").join(&module).exists() {
            load(&module);
        }
    }
}

/// Runs `modprobe` for at most `DEADLINE`. Errors are ignored, because the next netlink request reveals a missing module.
pub(super) fn load(module: &str) {
    let mut modprobe = Command::new("/sbin/modprobe");
    modprobe.args(["--quiet", module]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let Ok(mut child) = modprobe.spawn() else { return };
    let end = Instant::now() + DEADLINE;
    while let Ok(None) = child.try_wait() {
        if Instant::now() >= end {
            let _ = child.kill();
            // A killed `modprobe` exits only when its system call returns, so reap it in the background.
            thread::spawn(move || child.wait());
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}
