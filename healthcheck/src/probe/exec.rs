//! Runs a program that checks the host, like the monitors of mon.

mod slots;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use self::slots::Slots;
use super::{Attempt, ProbeResult, Result};
use crate::child::{End, Program, Run, run};
use crate::shortage::{self, SHORTAGE};
use crate::{CheckContext, Code, Exec, Hosts, Reply, Share, WeightSource};

/// How long a program waits for a slot at most before the wait is reported, and again after each report.
const MAX_SILENT_WAIT: Duration = Duration::from_secs(10);

/// The state shared by all `exec` checks.
#[derive(Debug)]
pub(super) struct Programs {
    slots: Arc<Slots>,
    /// The last run of each program that checks several hosts at once.
    groups: Mutex<HashMap<Exec, Arc<Group>>>,
}

#[derive(Debug, Default)]
struct Group {
    regular: tokio::sync::Mutex<GroupRun>,
    /// The start time and result of the last run for rechecks, which do not wait for an earlier run.
    recheck: Mutex<Option<(Instant, Arc<OnceCell<Run>>)>>,
}

#[derive(Debug, Default)]
struct GroupRun {
    /// The end time and result of the program's last run.
    last: Option<(Instant, Run)>,
    /// The realservers whose checks have used the last run of a shared monitor program. Their next checks need a newer run.
    used_by: HashSet<SocketAddr>,
}

impl Programs {
    pub(super) fn new(max: usize) -> Self {
        Self { slots: Arc::new(Slots::new(max)), groups: Mutex::default() }
    }

    /// Forgets the earlier runs. Programs that run or wait still count towards the limit.
    pub(super) fn with_same_slots(&self) -> Self {
        Self { slots: Arc::clone(&self.slots), groups: Mutex::default() }
    }

    /// Checks a host with a monitor program. The result's detail is how the program ended and the first line of its output, which mon calls
    /// the summary.
    pub(super) async fn check(&self, attempt: &Attempt<'_>, exec: &Exec, context: &CheckContext) -> Result {
        let host = attempt.address.ip();
        let hosts = match &exec.hosts {
            Hosts::None => BTreeSet::new(),
            Hosts::Own => [host].into(),
            Hosts::All(hosts) => return Ok(self.check_group(attempt, exec, hosts, context).await),
        };
        let run = self.run(attempt, exec, &hosts, context).await;
        let mut result = result(&run, &hosts, host);
        if let Some(reply) = exec.weight.and_then(|source| reply(&run, source)) {
            result.code = if reply.is_up == Some(false) { Code::ExecFail } else { Code::ExecOk };
            // Unlike an agent's `down`, a program's is an ordinary failure that is subject to `rise` and `fall`.
            result.reply = Some(Reply { is_up: None, ..reply });
        }
        Ok(result)
    }

    async fn check_group(
        &self,
        attempt: &Attempt<'_>,
        exec: &Exec,
        hosts: &BTreeSet<IpAddr>,
        context: &CheckContext,
    ) -> ProbeResult {
        let group = {
            let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(groups.entry(exec.clone()).or_default())
        };

        if let Some(requested) = context.recheck {
            let shared_run = {
                let mut last = group.recheck.lock().unwrap_or_else(PoisonError::into_inner);
                if last.as_ref().is_some_and(|(start, _)| start.into_std() < requested) {
                    *last = None;
                }
                let (_, run) = last.get_or_insert_with(|| (Instant::now(), Arc::default()));
                Arc::clone(run)
            };
            let run = shared_run.get_or_init(|| self.run(attempt, exec, hosts, context)).await;
            return result(run, hosts, attempt.address.ip());
        }

        // Wait while the shared monitor program runs for another host, since that run checks this host too.
        let mut regular = context.wait(group.regular.lock()).await;
        let is_first_use = regular.used_by.insert(attempt.address);
        let is_usable =
            |end: Instant| end >= attempt.start || (is_first_use && end.elapsed() < attempt.interval);
        if let Some((end, run)) = &regular.last
            && is_usable(*end)
        {
            return result(run, hosts, attempt.address.ip());
        }
        let run = self.run(attempt, exec, hosts, context).await;
        let result = result(&run, hosts, attempt.address.ip());
        *regular = GroupRun { last: Some((Instant::now(), run)), used_by: [attempt.address].into() };
        result
    }

    /// Runs a program as soon as a slot is free.
    pub(super) async fn run(
        &self,
        attempt: &Attempt<'_>,
        exec: &Exec,
        hosts: &BTreeSet<IpAddr>,
        context: &CheckContext,
    ) -> Run {
        let mut slot = pin!(context.wait(self.slots.acquire(exec.service(), context.recheck.is_some())));
        // The program keeps its place in the queue. If it gave up, the same programs could miss their turn in each interval.
        let _slot = loop {
            if let Ok(slot) = timeout(attempt.timeout.min(MAX_SILENT_WAIT), &mut slot).await {
                break slot;
            }
            let detail = format!("no free slot for {}", exec.program.display());
            let waiting = ProbeResult { error: Some(SHORTAGE), ..ProbeResult::new(Code::ExecFail, detail) };
            context.report(attempt.outcome(&waiting)).await;
        };
        let arguments = exec.arguments.iter().cloned().chain(hosts.iter().map(ToString::to_string));
        let environment = exec.environment.iter().map(|(name, value)| (name.clone(), value.expose().clone()));
        let program = Program {
            path: &exec.program,
            arguments: &arguments.collect::<Vec<_>>(),
            environment: &environment.collect::<Vec<_>>(),
            input: &[],
            user: exec.user.as_ref(),
            sandbox: exec.sandbox,
        };
        run(program, attempt.timeout).await
    }
}

/// The weight and state that a program has reported for the realserver. `None` if the program has failed.
fn reply(run: &Run, source: WeightSource) -> Option<Reply> {
    match (source, &run.end) {
        (WeightSource::Output, End::Status(0)) => {
            Some(Reply::parse_output(String::from_utf8_lossy(&run.output).trim()))
        }
        (WeightSource::ExitStatus, End::Status(0)) => Some(Reply::default()),
        (WeightSource::ExitStatus, End::Status(status @ 2..)) => {
            Some(Reply { share: Some(Share::Weight(status.unsigned_abs() - 2)), ..Reply::default() })
        }
        _ => None,
    }
}

/// The result for `host` of a program that has checked `hosts`. If the program fails without naming any of `hosts` in the first line of its
/// output, all hosts have failed.
pub(super) fn result(run: &Run, hosts: &BTreeSet<IpAddr>, host: IpAddr) -> ProbeResult {
    let output = String::from_utf8_lossy(&run.output);
    let summary = output.trim().lines().next().unwrap_or_default();
    let words = summary.split(|c: char| c.is_whitespace() || ",;()".contains(c));
    let failed: Vec<IpAddr> =
        words.filter_map(|word| word.parse().ok()).filter(|address| hosts.contains(address)).collect();
    let others_failed = !failed.is_empty() && !failed.contains(&host);
    // A program that was killed may not have checked all hosts.
    let is_passed = run.end.is_success() || (matches!(run.end, End::Status(_)) && others_failed);
    let code = if is_passed { Code::ExecOk } else { Code::ExecFail };
    let detail = if summary.is_empty() { run.end.to_string() } else { format!("{}: {summary}", run.end) };
    let error = if let End::NotStarted(error) = &run.end { Some(shortage::kind(error)) } else { None };
    ProbeResult { error, ..ProbeResult::new(code, detail) }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use tokio::sync::mpsc;

    use super::*;
    use crate::{
        AgentReport, Check, CheckId, CheckTiming, CheckerHandle, HealthChange, Monitor, Origin, Outcome,
        Prober, Target,
    };

    /// Checks 192.0.2.10 with a shell script.
    async fn run_script(script: &str, append_host: bool) -> Outcome {
        let monitor = script_monitor(script, if append_host { Hosts::Own } else { Hosts::None });
        check(&Prober::new(1), &monitor, 10).await
    }

    async fn check(prober: &Prober, monitor: &Monitor, host: u8) -> Outcome {
        let (reports, _) = mpsc::channel(1);
        let context = CheckContext::new(CheckId::default(), reports);
        prober.check(([192, 0, 2, host], 80).into(), monitor, context).await
    }

    fn script_monitor(script: &str, hosts: Hosts) -> Monitor {
        let exec = Exec {
            program: "/bin/sh".into(),
            arguments: vec!["-c".to_owned(), script.to_owned(), "monitor".to_owned(), "-p".to_owned()],
            hosts,
            environment: vec![("MON_SERVICE".to_owned(), "http".into())],
            user: None,
            sandbox: true,
            weight: None,
        };
        // Long where the answer does not depend on it.
        let timeout = Duration::from_secs(if script.contains("sleep") { 1 } else { 60 });
        Monitor {
            check: Check::Exec(exec),
            address: None,
            port: None,
            origin: Origin::default(),
            timeout,
            pace: CheckTiming {
                interval: timeout,
                fast_interval: timeout,
                down_interval: timeout,
                rise: NonZeroU32::MIN,
                fall: NonZeroU32::MIN,
            },
        }
    }

    #[tokio::test]
    async fn a_program_runs_once_for_all_hosts() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let hosts = Hosts::All([10, 11, 12].map(|host| [192, 0, 2, host].into()).into());
        let runs = || std::fs::read_to_string(&log).unwrap_or_default();
        // (output, exit status, the hosts that fail)
        let table = [
            ("", 0, vec![]),
            ("192.0.2.11, 192.0.2.12", 1, vec![11, 12]),
            ("timeout", 1, vec![10, 11, 12]),
            ("192.0.2.11", 0, vec![]),
            ("192.0.2.11; kill -9 $$; echo", 1, vec![10, 11, 12]),
        ];
        for (output, status, expected) in table {
            let script = format!("echo \"$*\" >>{}; echo {output}; exit {status}", log.display());
            let monitor = script_monitor(&script, hosts.clone());
            let prober = Prober::new(1);
            for round in 1..=2 {
                let checks = [10, 11, 12].map(|host| check(&prober, &monitor, host));
                let [first, second, third] = checks;
                let outcomes = tokio::join!(first, second, third);
                let outcomes = [(10, outcomes.0), (11, outcomes.1), (12, outcomes.2)];
                let failed = outcomes.iter().filter(|(_, outcome)| outcome.code == Code::ExecFail);
                assert_eq!(failed.map(|(host, _)| *host).collect::<Vec<_>>(), expected, "{output}");
                assert_eq!(runs(), "-p 192.0.2.10 192.0.2.11 192.0.2.12\n".repeat(round));
            }
            std::fs::remove_file(&log).unwrap();
        }
    }

    #[tokio::test]
    async fn a_program_that_has_waited_for_a_slot_gets_its_whole_timeout() {
        let prober = Prober::new(0);
        let hangs = script_monitor("exec sleep 600", Hosts::None);
        let slow = Monitor { timeout: 2 * hangs.timeout, ..hangs.clone() };
        let (reports, mut received) = mpsc::channel(100);
        let waits = prober.check(
            ([192, 0, 2, 11], 80).into(),
            &hangs,
            CheckContext::new(CheckId::default(), reports),
        );
        let (_, outcome) = tokio::join!(biased; check(&prober, &slow, 10), waits);
        assert_eq!((outcome.detail.as_str(), outcome.is_inconclusive), ("did not end within 1s", false));
        let report = received.try_recv().unwrap().1;
        assert_eq!((report.detail.as_str(), report.is_inconclusive), ("no free slot for /bin/sh", true));
    }

    /// Checks a target for each monitor, `limit` at a time and without shared slots. Returns when the first target is up.
    async fn watch(monitors: Vec<Monitor>, limit: usize) -> (CheckerHandle<u8>, Changes) {
        let prober = Arc::new(Prober::new(0));
        let (handle, mut changes, task) =
            CheckerHandle::new(1, limit.try_into().unwrap(), move |address, monitor, context| {
                let prober = Arc::clone(&prober);
                async move { prober.check(address, &monitor, context).await }
            });
        tokio::spawn(task);
        handle.watch(targets(monitors)).await;
        changes.recv().await;
        (handle, changes)
    }

    type Changes = mpsc::Receiver<Vec<HealthChange<u8>>>;

    fn targets(monitors: Vec<Monitor>) -> Vec<(u8, Target)> {
        let target = |(host, mut monitor): (u8, Monitor)| {
            monitor.pace.fast_interval = Duration::from_millis(10);
            monitor.timeout = Duration::from_secs(600);
            (host, Target::new(([192, 0, 2, host], 80).into(), vec![Arc::new(monitor)]))
        };
        (10..).zip(monitors).map(target).collect()
    }

    async fn passes_recheck(handle: &CheckerHandle<u8>, changes: &mut Changes) -> Option<bool> {
        handle.recheck(vec![10]).await;
        loop {
            let changes = timeout(Duration::from_secs(20), changes.recv()).await.ok()??;
            if let Some(recheck) = changes.iter().find_map(|it| it.findings.recheck) {
                return recheck.passed;
            }
        }
    }

    #[tokio::test]
    async fn a_recheck_does_not_use_a_run_that_began_before_it() {
        let directory = tempfile::tempdir().unwrap();
        // The first two runs pass, and the second one is slow.
        let script = format!("cd {}; mkdir 1 || {{ mkdir 2 && sleep 2; }}", directory.path().display());
        let monitor = script_monitor(&script, Hosts::All([[192, 0, 2, 10].into()].into()));
        let (handle, mut changes) = watch(vec![monitor], 9).await;
        while !directory.path().join("2").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(passes_recheck(&handle, &mut changes).await, Some(false));
    }

    #[tokio::test]
    async fn programs_that_hang_or_wait_delay_no_recheck() {
        let mut monitors = vec![script_monitor("exit 0", Hosts::None)];
        let (handle, mut changes) = watch(monitors.clone(), 2).await;
        monitors.extend(vec![script_monitor("exec sleep 60", Hosts::None); 3]);
        handle.watch(targets(monitors)).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(passes_recheck(&handle, &mut changes).await, Some(true));
    }

    #[tokio::test]
    async fn a_program_can_tell_the_weight() {
        use WeightSource::{ExitStatus, Output};
        // (script, source, whether it passes, the weight instead of 10)
        let table = [
            ("echo 7", Some(Output), true, 7),
            ("echo 50% busy", Some(Output), true, 5),
            ("echo 7; exit 2", Some(Output), false, 10),
            ("echo down", Some(Output), false, 10),
            ("echo 7", None, true, 10),
            ("exit 0", Some(ExitStatus), true, 10),
            ("exit 1", Some(ExitStatus), false, 10),
            ("exit 5", Some(ExitStatus), true, 3),
        ];
        for (script, source, passes, weight) in table {
            let mut monitor = script_monitor(script, Hosts::None);
            if let Check::Exec(exec) = &mut monitor.check {
                exec.weight = source;
            }
            let outcome = check(&Prober::new(1), &monitor, 10).await;
            let agent_report = AgentReport::default().after(outcome.reply.unwrap_or_default());
            assert_eq!((outcome.code.passed(), agent_report.weight(10)), (passes, weight), "{script}");
        }
    }

    #[tokio::test]
    async fn the_outcome_has_the_exit_status_and_the_first_line() {
        use Code::{ExecFail, ExecOk};
        // (script, host appended, code, detail)
        let table = [
            ("exit 0", true, ExecOk, "exit status 0"),
            ("echo \"$*\"", true, ExecOk, "exit status 0: -p 192.0.2.10"),
            ("echo \"$*\"", false, ExecOk, "exit status 0: -p"),
            ("echo $MON_SERVICE", true, ExecOk, "exit status 0: http"),
            ("echo web1; echo refused; exit 2", true, ExecFail, "exit status 2: web1"),
            ("echo web1 >&2; exit 1", true, ExecFail, "exit status 1: web1"),
            ("kill -9 $$", true, ExecFail, "killed by signal 9"),
            ("exec sleep 600", true, ExecFail, "did not end within 1s"),
        ];
        for (script, append_host, code, detail) in table {
            let outcome = run_script(script, append_host).await;
            assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{script}");
        }
    }
}
