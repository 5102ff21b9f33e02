//! Shows that each guard is needed: without the guard, a seed violates an invariant.

use std::process::ExitCode;

use failover::Guard;

use crate::checks::Violation;
use crate::setup::{self, FIRST_OF_MEMBERS, FIRST_OF_PAIRS};

/// A seed that fails without the guard. Finding these seeds takes five times as long as the usual sweep.
#[expect(clippy::match_same_arms, reason = "equal seeds are a coincidence")]
const fn stored_seed(guard: Guard) -> u64 {
    match guard {
        Guard::ReplayWindow => 1,
        Guard::SessionToken => 1,
        Guard::Order => 986,
        Guard::SendTime => 3,
        Guard::ClockRate => 20,
        Guard::Expiry => 6,
        Guard::ExclusiveGrant => 2,
        Guard::ReadBack => 2,
        Guard::LeaseEpoch => 3772,
        Guard::HoldOff => 365,
        Guard::KernelLease => 2,
        Guard::ResumedEnd => 119,
        Guard::OneVote => 240,
        Guard::DurableVote => 67,
        Guard::PreVote => 5,
        Guard::LeaderStickiness => 7,
        Guard::Dampening => 13,
        Guard::LostConnectivity => 8,
        Guard::Coverage => 7,
        Guard::Monitors => 15,
        Guard::Majority => 2050,
        Guard::Recovery => 30,
        Guard::UpToDate => 12,
        Guard::DurableDocument => 1,
        Guard::CurrentTerm => 105,
        Guard::CompareAndSwap => 2,
        Guard::CommittedVoters => FIRST_OF_MEMBERS + 44,
        Guard::FormerLeases => FIRST_OF_MEMBERS + 4,
        Guard::Abstention => FIRST_OF_MEMBERS + 600,
        Guard::QuietWriter => 241,
        Guard::LateVote => 84,
        Guard::FirstCopy => 1091,
        Guard::HungCandidate => 1328,
        Guard::SpareDirector => FIRST_OF_MEMBERS + 978,
        Guard::MissingMonitor => 2759,
        Guard::Patience => 1337,
        Guard::TimelyGrants => 517,
        Guard::RepeatedExpiry => 3094,
        Guard::LastCandidate => 19,
        Guard::Confirmation => 83,
        Guard::Turns => 22,
        Guard::LongerTurns => 10066,
        Guard::InterruptedTurn => 1022,
        Guard::HungCopy => 1083,
        Guard::Resignation => 216,
        Guard::MajorityFile => 11,
        Guard::UnstableLeader => 601_960,
        Guard::ClaimWait => FIRST_OF_PAIRS + 78,
        Guard::HeardClaim => FIRST_OF_PAIRS + 1173,
        Guard::MissedAnswer => FIRST_OF_PAIRS + 5214,
        Guard::PausedWait => FIRST_OF_PAIRS + 78,
        Guard::SecondAnswer => FIRST_OF_PAIRS + 3386,
        Guard::ClaimCopy => FIRST_OF_PAIRS + 57,
        Guard::Veto => FIRST_OF_PAIRS + 31,
        Guard::BetterPartner => FIRST_OF_PAIRS + 172,
        Guard::ClaimOrder => FIRST_OF_PAIRS + 725,
        Guard::DeafClaim => FIRST_OF_PAIRS + 9,
        Guard::LastingLeader => FIRST_OF_PAIRS + 10_421,
        Guard::BoundedElection => FIRST_OF_PAIRS + 26_925,
        Guard::LateGrantClaims => FIRST_OF_PAIRS + 681,
    }
}

/// Disables each guard in turn, and fails unless a seed then violates an invariant. If the stored seed no longer does, this many other
/// seeds are tried.
///
/// Prints the violation only for a single guard. The violations are intended, but a list of them reads like a failed run.
pub(crate) fn check(guards: &[Guard], seeds: u64) -> ExitCode {
    let mut needed = 0;
    for &guard in guards {
        let Some((seed, Violation { invariant, what })) = find_violation(guard, seeds) else {
            println!("error: without the guard {guard:?}, none of {seeds} seeds violates an invariant");
            continue;
        };
        needed += 1;
        if guards.len() == 1 {
            println!("without the guard {guard:?}, seed {seed} violates {invariant} as expected: {what}");
        }
        if seed != stored_seed(guard) {
            println!("store the seed {seed} for the guard {guard:?} in {}, which saves the search", file!());
        }
    }
    println!("guards that a seed shows to be needed: {needed} of {}", guards.len());
    if needed == guards.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn find_violation(guard: Guard, seeds: u64) -> Option<(u64, Violation)> {
    let stored = stored_seed(guard);
    let first = stored - stored % FIRST_OF_MEMBERS;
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
