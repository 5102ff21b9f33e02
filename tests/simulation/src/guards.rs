//! Shows that each guard is needed: without the guard, a seed violates an invariant.

use std::process::ExitCode;

use failover::Guard;

use crate::checks::Violation;
use crate::setup::{self, FIRST_OF_MEMBERS};

/// A seed that fails without the guard. Finding these seeds takes five times as long as the usual sweep.
#[expect(clippy::match_same_arms, reason = "equal seeds are a coincidence")]
const fn stored_seed(guard: Guard) -> u64 {
    match guard {
        Guard::ReplayWindow => 1,
        Guard::SessionToken => 1,
        Guard::Order => 138,
        Guard::SendTime => 61,
        Guard::ClockRate => 6,
        Guard::Expiry => 6,
        Guard::ExclusiveGrant => 2,
        Guard::ReadBack => 1,
        Guard::LeaseEpoch => 3772,
        Guard::HoldOff => 2724,
        Guard::KernelLease => 4,
        Guard::ResumedEnd => 63,
        Guard::OneVote => 158,
        Guard::DurableVote => 92,
        Guard::PreVote => 5,
        Guard::LeaderStickiness => 1,
        Guard::Dampening => 13,
        Guard::LostConnectivity => 11,
        Guard::Coverage => 1,
        Guard::Monitors => 15,
        Guard::Majority => 4258,
        Guard::Recovery => 11,
        Guard::UpToDate => 12,
        Guard::DurableDocument => 0,
        Guard::CurrentTerm => 512,
        Guard::CompareAndSwap => 2,
        Guard::CommittedVoters => FIRST_OF_MEMBERS + 7,
        Guard::FormerLeases => FIRST_OF_MEMBERS + 38,
        Guard::Abstention => FIRST_OF_MEMBERS + 295,
        Guard::QuietWriter => 0,
        Guard::LateVote => 0,
        Guard::Patience => 0,
        Guard::Deference => 0,
        Guard::TimelyGrants => 0,
        Guard::LastCandidate => 0,
        Guard::Confirmation => 0,
        Guard::Turns => 0,
        Guard::LongerTurns => 0,
        Guard::HungCopy => 0,
        Guard::Resignation => 0,
    }
}

/// Disables each guard in turn. If its stored seed no longer fails, this many other seeds are tried.
pub(crate) fn check(guards: &[Guard], seeds: u64) -> ExitCode {
    let mut status = ExitCode::SUCCESS;
    println!("{:<16} {:<9} {:>16}", "without", "breaks", "seed");
    for &guard in guards {
        let name = format!("{guard:?}");
        let Some((seed, violation)) = find_violation(guard, seeds) else {
            println!("{name:<16} nothing in {seeds} seeds");
            status = ExitCode::FAILURE;
            continue;
        };
        println!("{name:<16} {:<9} {seed:>16}  {}", violation.invariant, violation.what);
        if seed != stored_seed(guard) {
            println!("store this seed in {}, which saves the search", file!());
        }
    }
    status
}

fn find_violation(guard: Guard, seeds: u64) -> Option<(u64, Violation)> {
    let stored = stored_seed(guard);
    let first = if stored >= FIRST_OF_MEMBERS { FIRST_OF_MEMBERS } else { 0 };
    for seed in [stored].into_iter().chain(first..first + seeds) {
        let (mut world, mut scenario) = setup::world(seed, Some(guard));
        let Err(violation) = world.run(&mut scenario) else { continue };
        // A seed that also fails with the guard does not show that the guard is needed.
        let (mut world, mut scenario) = setup::world(seed, None);
        if world.run(&mut scenario).is_ok() {
            return Some((seed, violation));
        }
    }
    None
}
