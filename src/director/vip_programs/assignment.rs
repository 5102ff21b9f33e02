//! Decides when to request a provider's assignment of a VIP, and when to verify it. This module does no I/O.
//!
//! The director's thread keeps this state, and heartbeats tell the DC whether the assignment holds.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use failover::Assignment;

use crate::config::Vip;

/// The pause after a failure doubles from the shortest to the longest.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Runs `on_acquire`.
    Request,
    /// Runs `verify`.
    Verify,
}

/// What `verify` has found out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Here,
    Elsewhere,
    NoAnswer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Belief {
    /// An earlier process or an earlier program may have got the assignment.
    #[default]
    Unknown,
    Holds,
    Lacks,
}

#[derive(Debug, Default)]
pub(super) struct AssignmentState {
    belief: Belief,
    is_owned: bool,
    /// `None` while a step runs, while the VIP is not owned, and after a success that nothing verifies.
    next: Option<(Step, Instant)>,
    /// The failures since the assignment was last known to hold. They outlast a release, since they decide the rank for a return.
    failures: u32,
    last_failure: Option<Instant>,
}

impl AssignmentState {
    /// Begins after the VIP has arrived. An assignment that may still hold is verified first.
    pub(super) fn begin(&mut self, vip: &Vip, now: Instant) {
        let may_hold = self.belief == Belief::Unknown;
        let step = if may_hold && vip.verify.is_some() { Step::Verify } else { Step::Request };
        self.failures = self.recent_failures(vip, now);
        self.is_owned = true;
        self.next = Some((step, now));
    }

    pub(super) fn end(&mut self) {
        if self.belief == Belief::Holds {
            self.forget_failures();
        }
        self.belief = Belief::Lacks;
        self.is_owned = false;
        self.next = None;
    }

    /// Forgets what former programs have done. Only for the same addresses can the assignment still hold.
    pub(super) fn reset(&mut self, has_same_addresses: bool) {
        let may_hold = has_same_addresses && self.belief != Belief::Lacks;
        *self = Self { belief: if may_hold { Belief::Unknown } else { Belief::Lacks }, ..Self::default() };
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<Step> {
        self.next.take_if(|(_, due)| *due <= now).map(|(step, _)| step)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.next.map(|(_, due)| due)
    }

    pub(super) fn on_requested(&mut self, vip: &Vip, has_succeeded: bool, now: Instant) {
        if !has_succeeded {
            self.fail(now);
            return;
        }
        self.belief = Belief::Holds;
        match &vip.verify {
            // A program can succeed without an effect, so only a verification forgets the failures.
            Some(verify) => self.next = Some((Step::Verify, now + verify.interval)),
            None => self.forget_failures(),
        }
    }

    pub(super) fn on_verified(&mut self, vip: &Vip, verdict: Verdict, now: Instant) {
        match verdict {
            Verdict::Elsewhere => {
                self.belief = Belief::Lacks;
                self.fail(now);
                return;
            }
            Verdict::NoAnswer if self.belief != Belief::Holds => {
                self.next = Some((Step::Request, now));
                return;
            }
            Verdict::NoAnswer => {}
            Verdict::Here => {
                self.belief = Belief::Holds;
                self.forget_failures();
            }
        }
        self.next = vip.verify.as_ref().map(|verify| (Step::Verify, now + verify.interval));
    }

    fn fail(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.last_failure = Some(now);
        let backoff = MIN_BACKOFF.saturating_mul(2_u32.saturating_pow(self.failures - 1));
        self.next = Some((Step::Request, now + backoff.min(MAX_BACKOFF)));
    }

    /// Follows `lvsd vip cleanup`: forgets the failures, and ends the pause.
    pub(super) fn clean_up(&mut self, now: Instant) {
        self.forget_failures();
        if let Some((Step::Request, due)) = &mut self.next {
            *due = now;
        }
    }

    const fn forget_failures(&mut self) {
        self.failures = 0;
        self.last_failure = None;
    }

    /// The failures of an owner do not expire, since one attempt can take longer than `failure_timeout`.
    fn recent_failures(&self, vip: &Vip, now: Instant) -> u32 {
        let is_recent = self.last_failure.is_some_and(|last| now < last + vip.failure_timeout);
        if is_recent || self.is_owned { self.failures } else { 0 }
    }

    /// What heartbeats say. A VIP whose assignment may hold never moves for failures: during an outage of the provider, its next owner
    /// could not get the assignment either.
    pub(super) fn report(&self, vip: &Vip, now: Instant) -> Assignment {
        match self.belief {
            Belief::Holds => Assignment::Holds,
            Belief::Lacks if self.recent_failures(vip, now) >= vip.migration_threshold => Assignment::Failed,
            Belief::Lacks | Belief::Unknown => Assignment::Pending,
        }
    }
}
