//! Simulates changes of the configuration file, with each fault after each step of the protocol.
//!
//! `failover::rollout` makes the decisions, as for `src/rollout`. `daemon` carries them out on simulated disks. The CIB is a compare-and-swap
//! register: the seeds check that the failover core provides one (I5), and the core would be too slow for so many cases.

mod cases;
mod cluster;
mod daemon;
mod invariants;

use std::time::Instant;

use failover::NodeId;

use crate::checks::Violation;
use cases::{CHANGES, Change, FAULTS, Fault, PAIR, REPAIRS, SHAPES, Shape};
use cluster::Cluster;

/// A fault that begins after a number of steps.
#[derive(Clone, Copy, Debug)]
struct Injection {
    steps: usize,
    fault: Fault,
    /// `None` stands for all nodes.
    victim: Option<NodeId>,
}

/// Runs all cases, and prints the trace of the first case that fails. Returns whether all have passed.
pub(crate) fn sweep() -> bool {
    let began = Instant::now();
    let mut cases = 0;
    let groups = SHAPES.into_iter().map(|shape| (shape, CHANGES)).chain([(PAIR, REPAIRS)]);
    for (shape, changes) in groups {
        for change in changes {
            let Some(steps) = check(shape, change, None) else { return false };
            // Further directors would only repeat the cases of the first three.
            let victims = || shape.ids().take(3).map(Some).chain([None]);
            let faults = FAULTS.iter().flat_map(|fault| victims().map(|victim| (*fault, victim)));
            for (fault, victim) in faults {
                // The register would not survive a mishap on all nodes, and an old file on all of them is an operator's change.
                if fault.mishap.is_some() && victim.is_none() {
                    continue;
                }
                if !(0..=steps)
                    .all(|steps| check(shape, change, Some(Injection { steps, fault, victim })).is_some())
                {
                    return false;
                }
                cases += steps + 1;
            }
        }
    }
    println!("{cases} changes of the configuration with a fault in {:.1} s", began.elapsed().as_secs_f64());
    true
}

/// Returns the number of steps of a case, or prints why the case fails.
fn check(shape: Shape, change: &'static Change, injection: Option<Injection>) -> Option<usize> {
    let mut cluster = Cluster::new(shape, change);
    let Err(Violation { invariant, what }) = run(&mut cluster, injection) else { return Some(cluster.steps) };
    let mut cluster = Cluster::new(shape, change);
    cluster.trace.wanted = true;
    drop(run(&mut cluster, injection));
    println!("{}\n{shape:?}, {injection:?}", cluster.trace.lines.join("\n"));
    println!("the change {:?} violates {invariant}: {what}", change.name);
    None
}

/// The nodes take one step each in turn. Time passes only when no node has anything to do.
fn run(cluster: &mut Cluster, mut injection: Option<Injection>) -> Result<(), Violation> {
    let has_fault = injection.is_some();
    loop {
        let before = cluster.steps;
        for id in cluster.shape.ids() {
            if let Some(Injection { fault, victim, .. }) = injection.take_if(|it| it.steps <= cluster.steps) {
                cluster.inject(fault, victim);
            }
            cluster.turn(id);
        }
        cluster.check_progress()?;
        if cluster.steps == before {
            cluster.check_rest()?;
            if !cluster.advance() {
                return cluster.check_end(has_fault);
            }
        }
    }
}
