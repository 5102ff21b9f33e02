//! Runs many seeds.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use failover::Guard;

use crate::checks::Violation;
use crate::scenario::number;
use crate::setup;

const THREADS: usize = 2;

/// The sums over all seeds.
#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    simulated: Duration,
    messages: u64,
    attacks: u64,
    voter_changes: u64,
    faults: BTreeMap<&'static str, u64>,
    longest_gap: Duration,
    message_rate: f64,
    /// The sum of all digests.
    digest: u64,
    failed: Option<(u64, Violation)>,
}

fn run(seed: u64, totals: &mut Totals) -> Result<(), Violation> {
    let (mut world, mut scenario) = setup::world(seed, None);
    let outcome = world.run(&mut scenario);
    totals.seeds += 1;
    totals.voter_changes += u64::from(world.generation);
    totals.simulated += world.now;
    totals.messages += world.checks.sent;
    totals.attacks += world.attacker.attacks;
    totals.longest_gap = totals.longest_gap.max(world.checks.longest_gap);
    totals.message_rate += scenario.message_rate;
    totals.digest = totals.digest.wrapping_add(world.digest.finish());
    scenario.faults.iter().for_each(|name| *totals.faults.entry(name).or_default() += 1);
    outcome
}

/// Runs at least this many seeds, and for at least this long. Returns the first seed that fails.
pub(crate) fn sweep(first: u64, seeds: u64, time: Duration) -> Option<u64> {
    let began = Instant::now();
    let next = AtomicU64::new(first);
    let failed = AtomicBool::new(false);
    let all = Mutex::new(Totals::default());
    let work = || {
        let mut totals = Totals::default();
        while !failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + seeds && began.elapsed() >= time {
                break;
            }
            if let Err(violation) = run(seed, &mut totals) {
                failed.store(true, Ordering::Relaxed);
                totals.failed = Some((seed, violation));
            }
        }
        all.lock().expect("the lock is not poisoned").add(totals);
    };
    thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    let totals = all.into_inner().expect("the lock is not poisoned");
    totals.print(began.elapsed());
    totals.failed.map(|(seed, _)| seed)
}

impl Totals {
    fn add(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.voter_changes += other.voter_changes;
        self.simulated += other.simulated;
        self.messages += other.messages;
        self.attacks += other.attacks;
        self.longest_gap = self.longest_gap.max(other.longest_gap);
        self.message_rate += other.message_rate;
        self.digest = self.digest.wrapping_add(other.digest);
        other.faults.into_iter().for_each(|(name, count)| *self.faults.entry(name).or_default() += count);
        let earlier = |known: &(u64, Violation), new: &(u64, Violation)| known.0 < new.0;
        if let Some(new) = other.failed
            && !self.failed.as_ref().is_some_and(|known| earlier(known, &new))
        {
            self.failed = Some(new);
        }
    }

    fn print(&self, took: Duration) {
        println!(
            "{} seeds, {:.1} hours simulated in {:.1} s, {} messages, {} attacks, {} changes of voters",
            self.seeds,
            self.simulated.as_secs_f64() / 3600.0,
            took.as_secs_f64(),
            self.messages,
            self.attacks,
            self.voter_changes,
        );
        let faults: Vec<String> = self.faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
        println!("injected faults: {}", faults.join(", "));
        println!("longest gap of a graceful move: {:?}", self.longest_gap);
        println!(
            "messages per keepalive interval and pair of nodes, without faults: {:.2}",
            self.message_rate / number(self.seeds.max(1))
        );
        println!("digest of the directors' outputs: {:016x}", self.digest);
    }
}

/// Runs one seed again and prints the last lines of its trace.
pub(crate) fn replay(seed: u64, without: Option<Guard>, lines: usize) -> ExitCode {
    let (mut world, mut scenario) = setup::world(seed, without);
    world.trace.wanted = true;
    let outcome = world.run(&mut scenario);
    let skipped = world.trace.lines.len().saturating_sub(lines);
    for line in world.trace.lines.iter().skip(skipped) {
        println!("{line}");
    }
    println!("{:#?}", world.config);
    match outcome {
        Ok(()) => {
            println!("seed {seed} violates no invariant");
            ExitCode::SUCCESS
        }
        Err(Violation { invariant, what }) => {
            println!("seed {seed} violates {invariant} at {:?}: {what}", world.now);
            println!("SEED={seed} prints the whole trace");
            ExitCode::FAILURE
        }
    }
}
