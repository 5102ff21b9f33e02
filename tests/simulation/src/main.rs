//! Simulates thousands of clusters with faults. A seed determines everything that happens in one of them.
//!
//! `SEED=n` prints everything that happens with one seed, and `GUARD=name` disables a guard. `SECONDS=n` runs for this
//! long, and `SEEDS=n` runs at least this many seeds, beginning at `FIRST`. Afterwards each guard is disabled in turn,
//! and its stored seed must then fail.
//!
//! The members change with one seed in 32, and with all seeds from 10^15 on. Another seed in 32, and all seeds from 2 × 10^15 on, are pairs
//! with a gateway.
//!
//! The changes of the configuration in [`rollout`] need no seeds, and run first. `SEEDS=0` runs only these.

mod attacker;
mod availability;
mod checks;
mod clock;
mod faults;
mod guards;
mod maintenance;
mod members;
mod monitors;
mod network;
mod node;
mod rollout;
mod scenario;
mod segment;
mod setup;
mod sweep;
mod trace;
mod world;

use std::process::ExitCode;
use std::time::Duration;

use failover::Guard;

fn main() -> ExitCode {
    let guard = std::env::var("GUARD").ok();
    let guard = guard.and_then(|name| Guard::ALL.into_iter().find(|guard| format!("{guard:?}") == name));
    if let Some(seed) = number("SEED") {
        return sweep::replay(seed, guard, usize::MAX);
    }
    let (seeds, seconds) = match (number("SEEDS"), number("SECONDS")) {
        (None, None) => (20_000, 60),
        (seeds, seconds) => (seeds.unwrap_or(0), seconds.unwrap_or(0)),
    };
    if let Some(guard) = guard {
        return guards::check(&[guard], seeds);
    }
    if !rollout::sweep() {
        return ExitCode::FAILURE;
    }
    let first = number("FIRST").unwrap_or(0);
    match sweep::sweep(first, seeds, Duration::from_secs(seconds)) {
        Some(seed) => sweep::replay(seed, None, 60),
        None if seeds == 0 => ExitCode::SUCCESS,
        // For some guards, only one in thousands of seeds fails.
        None => guards::check(&Guard::ALL, seeds.max(20_000)),
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}
