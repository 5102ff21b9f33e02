//! Asks systemd whether a unit is active. `systemctl` does that also on machines without a D-Bus daemon, if it runs as root.

use std::collections::BTreeSet;

use super::exec::{self, Programs};
use super::{Attempt, ProbeResult, Result};
use crate::{CheckContext, Code, Exec, Hosts};

const EXITED: &str = "active (exited); name the unit that has the process, or use type = \"process\"";

pub(super) async fn check(
    attempt: &Attempt<'_>,
    unit: &str,
    programs: &Programs,
    context: &CheckContext,
) -> Result {
    let systemctl = Exec {
        program: "systemctl".into(),
        // `is-active` would not tell a misspelt unit from a stopped one.
        arguments: ["show", "--property=LoadState,ActiveState,SubState", "--", unit]
            .map(str::to_owned)
            .into(),
        hosts: Hosts::None,
        environment: Vec::new(),
        user: None,
        weight: None,
    };
    let hosts = BTreeSet::new();
    let run = programs.run(attempt, &systemctl, &hosts, context).await;
    judge(&String::from_utf8_lossy(&run.output), unit).ok_or_else(|| {
        let result = exec::result(&run, &hosts, attempt.address.ip());
        ProbeResult { code: Code::ExecFail, detail: format!("systemctl: {}", result.detail).into(), ..result }
    })
}

/// Returns `None` if the output of `systemctl` lacks the unit's properties.
fn judge(output: &str, unit: &str) -> Option<ProbeResult> {
    let property = |name| output.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let (active, sub) = (property("ActiveState")?, property("SubState")?);
    Some(match (active, property("LoadState")?) {
        // Such a unit stays active when the server that it has started dies.
        ("active", _) if sub == "exited" => ProbeResult::new(Code::ExecFail, EXITED),
        ("active" | "reloading" | "refreshing", _) => {
            ProbeResult::new(Code::ExecOk, format!("{active} ({sub})"))
        }
        (_, "not-found") => ProbeResult::new(Code::ExecFail, format!("no unit is named {unit}")),
        (_, "loaded") => ProbeResult::new(Code::ExecFail, format!("{active} ({sub})")),
        (_, load) => ProbeResult::new(Code::ExecFail, format!("{active} ({load})")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unit_that_runs_passes() {
        let cases = [
            ("loaded", "active", "running", true, "active (running)"),
            ("loaded", "reloading", "reload", true, "reloading (reload)"),
            ("not-found", "active", "running", true, "active (running)"),
            ("loaded", "activating", "auto-restart", false, "activating (auto-restart)"),
            ("loaded", "active", "mounted", true, "active (mounted)"),
            ("loaded", "active", "exited", false, EXITED),
            ("masked", "inactive", "dead", false, "inactive (masked)"),
            ("not-found", "inactive", "dead", false, "no unit is named web"),
        ];
        for (load, active, sub, passes, detail) in cases {
            let output = format!("LoadState={load}\nActiveState={active}\nSubState={sub}\n");
            let result = judge(&output, "web").unwrap();
            assert_eq!((result.code.passed(), &*result.detail), (passes, detail));
        }
        assert!(judge("Running in chroot, ignoring command 'show'\n", "web").is_none());
    }
}
