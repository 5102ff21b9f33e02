//! Asks systemd whether a unit is active. `systemctl` does that also on machines without a D-Bus daemon, if it runs as root.
//!
//! systemd does not answer while it reloads its units or executes itself again. The unit's last known main process decides then.

use std::collections::{BTreeSet, HashMap};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;

use super::exec::{self, Programs};
use super::process::Process;
use super::{Attempt, ProbeResult, Result, in_background};
use crate::child::Run;
use crate::{CheckContext, Code, Exec, Hosts};

const EXITED: &str = "active (exited); name the unit that has the process, or use type = \"process\"";

/// How long a read of `/proc` may take. It blocks while the process executes another program.
const PROC_TIMEOUT: Duration = Duration::from_secs(1);

/// The main process of each unit that has passed by systemd's latest answer.
#[derive(Debug, Default)]
pub(super) struct Units(Mutex<HashMap<String, Process>>);

impl Units {
    pub(super) async fn check(
        &self,
        attempt: &Attempt<'_>,
        unit: &str,
        programs: &Programs,
        context: &CheckContext,
    ) -> Result {
        let systemctl = Exec {
            program: "systemctl".into(),
            // `is-active` would not tell a misspelt unit from a stopped one.
            arguments: ["show", "--property=LoadState,ActiveState,SubState,MainPID", "--", unit]
                .map(str::to_owned)
                .into(),
            hosts: Hosts::None,
            environment: Vec::new(),
            user: None,
            sandbox: true,
            weight: None,
        };
        let hosts = BTreeSet::new();
        let query = programs.run(attempt, &systemctl, &hosts, context);
        // After the whole timeout, a required monitor with `fall = 1` would be about to expire.
        let verdict = self.verdict(unit, query, attempt.timeout / 2).await;
        verdict.map_err(|run| {
            let result = exec::result(&run, &hosts, attempt.address.ip());
            ProbeResult {
                code: Code::ExecFail,
                detail: format!("systemctl: {}", result.detail).into(),
                ..result
            }
        })
    }

    /// Judges by the answer to `query`, or by the main process if there is none after `patience`. The error is the failed query.
    async fn verdict(
        &self,
        unit: &str,
        query: impl Future<Output = Run>,
        patience: Duration,
    ) -> Result<ProbeResult, Run> {
        let mut query = pin!(query);
        let run = match timeout(patience, &mut query).await {
            Ok(run) => run,
            Err(_) => match self.pass_by_process(unit).await {
                Some(pass) => return Ok(pass),
                None => query.await,
            },
        };

        let output = String::from_utf8_lossy(&run.output).into_owned();
        let Some(result) = judge(&output, unit) else { return self.pass_by_process(unit).await.ok_or(run) };
        if result.code.passed()
            && let Some(Ok(id @ 1..)) = property(&output, "MainPID").map(str::parse::<u32>)
            && let Some(process) = running(id).await
        {
            self.processes().insert(unit.to_owned(), process);
        } else {
            self.processes().remove(unit);
        }
        Ok(result)
    }

    async fn pass_by_process(&self, unit: &str) -> Option<ProbeResult> {
        let known = self.processes().get(unit).copied()?;
        if running(known.id).await != Some(known) {
            return None;
        }
        Some(ProbeResult::new(
            Code::ExecOk,
            format!("systemd does not answer, but main process {} runs", known.id),
        ))
    }

    fn processes(&self) -> MutexGuard<'_, HashMap<String, Process>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn running(id: u32) -> Option<Process> {
    timeout(PROC_TIMEOUT, in_background(move || Process::running(id))).await.ok()?.ok()?
}

fn property<'a>(output: &'a str, name: &str) -> Option<&'a str> {
    output.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

/// Returns `None` if the output of `systemctl` lacks the unit's properties.
fn judge(output: &str, unit: &str) -> Option<ProbeResult> {
    let active = property(output, "ActiveState")?;
    let sub = property(output, "SubState")?;
    Some(match (active, property(output, "LoadState")?) {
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
    use crate::child::End;

    /// Whether the unit passes if `systemctl` prints this after so many seconds.
    async fn passes(units: &Units, output: &str, seconds: u64) -> bool {
        let query = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Run { end: End::Status(0), output: output.into() }
        };
        let verdict = units.verdict("web", query, Duration::from_secs(1)).await;
        verdict.is_ok_and(|result| result.code.passed())
    }

    #[tokio::test(start_paused = true)]
    async fn the_main_process_decides_while_systemd_is_silent() {
        let mut server = tokio::process::Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
        let active = format!(
            "LoadState=loaded\nActiveState=active\nSubState=running\nMainPID={}\n",
            server.id().unwrap()
        );
        let stopping = active.replace("=active", "=deactivating");
        let units = Units::default();
        assert!(!passes(&units, "", 2).await, "no process is known");
        assert!(passes(&units, &active, 2).await, "a late answer counts");
        assert!(passes(&units, "", 2).await);
        assert!(passes(&units, "Connection reset by peer", 0).await);

        assert!(!passes(&units, &stopping, 0).await, "an answer counts more than the process");
        assert!(!passes(&units, "", 2).await, "silence does not end a failure");

        assert!(passes(&units, &active, 0).await);
        server.kill().await.unwrap();
        assert!(!passes(&units, "", 2).await);
    }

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
