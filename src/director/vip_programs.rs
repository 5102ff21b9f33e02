//! Runs a VIP's programs when this director has acquired or released the VIP, cannot own it, or stops.
//!
//! With `retry`, `on_acquire` requests an `assignment` at a provider. That program and `verify` run only while this director has the lease.

mod assignment;
mod occasion;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Instant;

use failover::{Reachabilities, Reachability, VipId};
use futures_util::future::join_all;
use healthcheck::child::{self, End, Program, executor};
use healthcheck::passwords::redact_arguments;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::config::{Name, Vip, VipProgram};
use crate::support::events::Cause;
use crate::support::faults::{FaultKind, Faults};
use crate::support::object::Object;

use assignment::{AssignmentState, Step, Verdict};
use occasion::Occasion;
pub(super) use occasion::Situation;

/// The exit status with which `verify` says that the provider sends the VIP's packets to another machine.
const ELSEWHERE: i32 = 1;

pub(super) struct VipPrograms {
    vips: BTreeMap<Name, VipState>,
    /// Each result is `None` if its program was cancelled.
    running: JoinSet<(Name, Option<Result<(), Failure>>)>,
    faults: Faults,
}

struct VipState {
    /// The VIP's last configuration, kept so that `on_release` still runs after a reload has removed the VIP.
    vip: Vip,
    /// The occasion of the last update that was acted on. `None`, as at start-up, makes the next update run a program in any case.
    occasion: Option<Occasion>,
    job: Option<Job>,
    assignment: AssignmentState,
    /// Why the VIP's last program failed.
    failure: Option<String>,
}

/// What runs for a VIP.
enum Job {
    /// The programs of this key, which run to their end. `verify` and `on_acquire` with `retry` are no hooks.
    Hook(&'static str),
    Assignment {
        step: Step,
        /// Dropping the sender kills the program, and makes its result irrelevant.
        cancel: Option<oneshot::Sender<()>>,
    },
}

struct Failure {
    why: String,
    is_elsewhere: bool,
}

impl VipPrograms {
    pub(super) fn new(faults: Faults) -> Self {
        Self { vips: BTreeMap::new(), running: JoinSet::new(), faults }
    }

    /// Starts the programs of VIPs whose occasion has changed, and of all VIPs at start-up. Each VIP has one job at a time. A failed
    /// hook is retried when the VIP's configuration changes.
    pub(super) fn update(&mut self, configured: &[Vip], situation: Situation<'_>) {
        for vip in configured {
            let state = self.vips.entry(vip.name.clone()).or_insert_with(|| VipState::new(vip));
            if state.vip != *vip {
                state.configure(vip);
            }
        }

        for (name, state) in &mut self.vips {
            let occasion = situation.occasion(&state.vip);
            let is_owned = occasion == Occasion::Acquired;
            if !is_owned {
                state.end_assignment();
                // The VIP can return before the cancelled program has ended, and then needs a new assignment.
                if state.is_owned() && state.vip.retry {
                    state.occasion = None;
                }
            }
            if state.job.is_some() || state.occasion == Some(occasion) {
                continue;
            }

            state.occasion = Some(occasion);
            state.failure = None;
            if is_owned && state.vip.retry {
                state.assignment.begin(&state.vip, Instant::now());
                continue;
            }
            if is_owned {
                // A reload can add `retry` to a program that has already run.
                state.assignment = AssignmentState::default();
            }
            let programs = occasion.programs(&state.vip).to_vec();
            if !programs.is_empty() {
                state.job = Some(Job::Hook(occasion.key()));
                let name = name.clone();
                let environment = occasion.environment(&state.vip);
                self.running.spawn(async move { (name, Some(run_all(&programs, &environment).await)) });
            }
        }

        // A VIP that has left the configuration is kept until its `on_release` has ended.
        self.vips.retain(|name, state| {
            state.job.is_some() || state.is_owned() || configured.iter().any(|vip| vip.name == *name)
        });
        self.report_faults();
    }

    /// Starts the due programs of assignments, for the VIPs whose lease this director is known to have.
    pub(super) fn continue_assignments(&mut self, leased: &[VipId], now: Instant) {
        for (name, state) in &mut self.vips {
            let may_start =
                state.vip.retry && state.job.is_none() && leased.contains(&VipId::of(name.as_str()));
            if !may_start {
                continue;
            }
            let Some(step) = state.assignment.take_due(now) else { continue };
            let program = match step {
                Step::Request => state.vip.on_acquire.first().cloned(),
                Step::Verify => state.vip.verify.as_ref().map(|verify| verify.program.clone()),
            };
            let Some(program) = program else { continue };

            let (cancel, cancelled) = oneshot::channel();
            state.job = Some(Job::Assignment { step, cancel: Some(cancel) });
            let name = name.clone();
            let environment = Occasion::Acquired.environment(&state.vip);
            self.running.spawn(async move {
                tokio::select! {
                    biased;
                    _ = cancelled => (name, None),
                    result = run(&program, &environment) => (name, Some(result)),
                }
            });
        }
    }

    /// Ends the programs of all assignments, since the daemon stops. The next process continues with the VIPs that stay.
    pub(super) fn cancel_assignments(&mut self) {
        self.vips.values_mut().for_each(VipState::cancel_job);
    }

    /// Forgets the failed assignments of the VIPs that an operator has cleaned up.
    pub(super) fn clean_up(&mut self, vips: &[VipId]) {
        for (name, state) in &mut self.vips {
            if vips.contains(&VipId::of(name.as_str())) {
                state.assignment.clean_up(Instant::now());
            }
        }
    }

    /// The state of each assignment, for heartbeats.
    pub(super) fn assignments(&self, now: Instant) -> Reachabilities {
        let mut reachabilities = Reachabilities::default();
        for (name, state) in self.vips.iter().filter(|(_, state)| state.vip.retry) {
            let assignment = state.assignment.report(&state.vip, now);
            let reachability = Reachability { assignment, ..reachabilities.usual };
            reachabilities.exceptions.push((VipId::of(name.as_str()), reachability));
        }
        reachabilities
    }

    /// When the next program of an assignment becomes due. A program that is due already waits for a change of the cluster.
    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        self.vips.values().filter_map(|state| state.assignment.next_timeout()).filter(|due| *due > now).min()
    }

    /// Waits until a program ends, forever if none runs.
    pub(super) async fn next_end(&mut self) {
        let Some(Ok((name, result))) = self.running.join_next().await else { return pending().await };
        let Some(state) = self.vips.get_mut(&name) else { return };
        let Some(job) = state.job.take() else { return };
        let Some(result) = result else { return };
        state.failure = match job {
            Job::Hook(key) => result.err().map(|failure| format!("`{key}` failed: {}", failure.why)),
            Job::Assignment { step, cancel: Some(_) } => state.on_step(step, result),
            // The program was cancelled after it had ended.
            Job::Assignment { cancel: None, .. } => return,
        };
        self.report_faults();
    }

    /// Whether a program of a VIP runs, other than `verify`.
    pub(super) fn runs_hook(&self, vip: &Name) -> bool {
        let job = self.vips.get(vip).and_then(|state| state.job.as_ref());
        matches!(job, Some(Job::Hook(_) | Job::Assignment { step: Step::Request, .. }))
    }

    #[must_use]
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// States the VIPs whose last program has failed.
    fn report_faults(&self) {
        let failures = self.vips.iter().filter_map(|(name, state)| {
            let reason = state.failure.clone()?;
            Some((Object::Vip(name.to_string()), reason))
        });
        self.faults.replace(FaultKind::VipProgram, failures, Cause::Cluster);
    }
}

impl VipState {
    fn new(vip: &Vip) -> Self {
        prepare_executor(vip);
        Self {
            vip: vip.clone(),
            occasion: None,
            job: None,
            assignment: AssignmentState::default(),
            failure: None,
        }
    }

    fn is_owned(&self) -> bool {
        self.occasion == Some(Occasion::Acquired)
    }

    fn configure(&mut self, vip: &Vip) {
        prepare_executor(vip);
        let former = std::mem::replace(&mut self.vip, vip.clone());
        let have_programs_changed = former.on_acquire != vip.on_acquire || former.verify != vip.verify;
        let has_network_changed = former.addresses != vip.addresses || former.interface != vip.interface;
        let has_other_assignment =
            former.retry != vip.retry || (vip.retry && (have_programs_changed || has_network_changed));
        if has_other_assignment {
            self.cancel_job();
            self.assignment.reset(former.addresses == vip.addresses);
        }

        let is_owned = self.is_owned();
        let retries_by_itself = vip.retry && is_owned;
        let has_failed_hook = self.failure.is_some() && !retries_by_itself;
        if has_failed_hook || (has_other_assignment && is_owned) {
            // Makes the next update run the VIP's program again.
            self.occasion = None;
        }
    }

    fn end_assignment(&mut self) {
        self.assignment.end();
        self.cancel_job();
    }

    /// Kills the running program of an assignment.
    fn cancel_job(&mut self) {
        if let Some(Job::Assignment { cancel, .. }) = &mut self.job {
            *cancel = None;
        }
    }

    /// Takes the result of `on_acquire` or `verify`, and describes a failure.
    fn on_step(&mut self, step: Step, result: Result<(), Failure>) -> Option<String> {
        let now = Instant::now();
        if step == Step::Request {
            self.assignment.on_requested(&self.vip, result.is_ok(), now);
            return result
                .err()
                .map(|failure| format!("`on_acquire` failed, and lvsd runs it again: {}", failure.why));
        }
        let (verdict, what) = match result {
            Ok(()) => (Verdict::Here, None),
            Err(Failure { why, is_elsewhere: true }) => (
                Verdict::Elsewhere,
                Some(format!("`verify` reports that the address is not assigned to this director: {why}")),
            ),
            Err(Failure { why, is_elsewhere: false }) => (
                Verdict::NoAnswer,
                Some(format!("`verify` could not tell where the address is assigned: {why}")),
            ),
        };
        self.assignment.on_verified(&self.vip, verdict, now);
        what
    }
}

/// Starts the executor if the stop of the daemon can need it.
fn prepare_executor(vip: &Vip) {
    let mut programs = vip.on_release.iter().chain(vip.on_fault.programs()).chain(vip.on_stop.programs());
    if programs.any(|program| !program.sandbox) {
        tokio::spawn(executor::activate());
    }
}

/// Runs programs at the same time, so that a stopping daemon waits no longer for several programs than for one.
async fn run_all(programs: &[VipProgram], environment: &[(String, String)]) -> Result<(), Failure> {
    let results = join_all(programs.iter().map(|program| run(program, environment))).await;
    for (VipProgram { program, .. }, result) in programs.iter().zip(results) {
        let Err(mut failure) = result else { continue };
        if programs.len() > 1 {
            failure.why = format!("{} ({})", failure.why, program.path.display());
        }
        return Err(failure);
    }
    Ok(())
}

async fn run(
    VipProgram { program, sandbox, timeout }: &VipProgram,
    environment: &[(String, String)],
) -> Result<(), Failure> {
    let program = Program {
        path: &program.path,
        arguments: &program.arguments,
        environment,
        input: &[],
        user: program.user.as_ref(),
        sandbox: *sandbox,
    };
    let run = child::run(program, *timeout).await;
    let is_elsewhere = matches!(run.end, End::Status(ELSEWHERE));
    run.into_result().map_err(|why| Failure { why: redact_arguments(&why, program.arguments), is_elsewhere })
}
