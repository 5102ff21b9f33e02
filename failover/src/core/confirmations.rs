//! An owner proves that it serves: the daemon must confirm an address for each lease, or the VIP goes to another director.
//!
//! The cluster thread renews leases even while the thread that adds addresses hangs or fails. Heartbeats therefore also say what this node
//! [lacks](Lack), and the DC ranks the directors by that.
//!
//! ```text
//!                          lease                  confirmed
//!   Idle --> Requested -----------> Waiting <-----------------> Serving --> Releasing --> Idle
//!    ^                                 |  no address in time, or too many failures
//!    |          VIP has moved          v
//!    +-- Paused <------------------ Stalled
//! ```
//!
//! A stalled owner keeps trying until the DC finds a better director. If all directors fail, they take turns: the VIP moves whenever the
//! pause of another director ends. Each turn of a director has twice the time of its last, so that slow work can finish.

use std::collections::BTreeMap;
use std::time::Duration;

use super::env::Env;
use super::event::{Notice, Outbox, Output};
use super::fail_counts::FailCounts;
use super::lease::{Leases, State};
use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::types::{Lack, VipId};

/// The shortest time in which the daemon must begin a takeover, or remove addresses. This time is otherwise `deadtime`.
const MIN_LIMIT: Duration = Duration::from_secs(1);
/// The first pause, as a multiple of that time.
const FIRST_PAUSE: u32 = 4;
/// How often the pause doubles while nobody serves the VIP. More would delay the turn of a director that was repaired.
const PAUSE_DOUBLINGS: u32 = 2;
/// How often the pause doubles while another director has the addresses, whose clients each turn interrupts. With default timers, the last
/// pauses are nearly as long as `failure_timeout`.
const SERVED_PAUSE_DOUBLINGS: u32 = 7;
/// How often the time of a turn doubles once the daemon has begun. It may have to run `nft`, or to probe and add a thousand addresses.
const BEGUN_DOUBLINGS: u32 = 3;
/// How long an interrupted turn waits for the next lease, as a multiple of `deadtime`.
const INTERRUPTION: u32 = 4;
/// How often the time of a turn doubles. With default timers, the last turns take about a minute.
const TURN_DOUBLINGS: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Confirmations(BTreeMap<VipId, Record>);

#[derive(Debug, Default)]
struct Record {
    /// The state of the lease for which `phase` holds.
    lease: Option<State>,
    phase: Phase,
    /// The daemon has reported a failure under the present lease.
    has_failed: bool,
    /// The daemon works on the takeover, or on one before it.
    has_begun: bool,
    /// How long this turn has waited under earlier leases, which have expired before a slow takeover could end.
    waited: Duration,
    /// When the last of these leases ended.
    interrupted: Option<BootTime>,
    /// How often this node has stalled and lost the VIP since it last served it.
    turns: u32,
    /// Another owner has had an address for a while. A new owner reports no lack at first.
    is_served_elsewhere: bool,
    /// Since when another owner has reported no lack.
    owner_without_lack: Option<BootTime>,
    /// What heartbeats say.
    lack: Option<Lack>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Requested {
        since: BootTime,
    },
    /// This node has the lease, but no address.
    Waiting {
        since: BootTime,
    },
    Serving,
    /// This node cannot get the lease again until the daemon has confirmed the removal of the addresses.
    Releasing {
        since: BootTime,
    },
    Stalled,
    Paused {
        since: BootTime,
    },
}

impl Confirmations {
    /// Adapts the phases to leases that have begun or ended.
    pub(super) fn follow(&mut self, env: &Env, leases: &Leases) {
        for vip in leases.requests() {
            self.0.entry(vip).or_default();
        }
        let is_busy = self.0.values().any(|record| record.has_begun && record.is_waiting());
        for (vip, record) in &mut self.0 {
            let lease = leases.state(*vip);
            if lease != record.lease {
                record.lease = lease;
                record.has_begun = is_busy;
                record.on_lease_changed(env);
            }
        }
    }

    /// Notes that the daemon has begun a takeover. It makes them in order, so the others need more time as well.
    pub(super) fn begun(&mut self) {
        for record in self.0.values_mut().filter(|record| record.is_waiting()) {
            record.has_begun = true;
        }
    }

    pub(super) fn set_serving(&mut self, env: &Env, vip: VipId, is_serving: bool) {
        let held = self.0.get_mut(&vip).filter(|record| matches!(record.lease, Some(State::Held { .. })));
        let Some(record) = held else { return };
        if is_serving {
            record.phase = Phase::Serving;
            record.has_failed = false;
            record.has_begun = false;
            record.turns = 0;
            record.end_interruption();
        } else if record.phase == Phase::Serving {
            record.phase = Phase::Waiting { since: env.now };
        }
    }

    /// Notes which VIPs another director serves. This node forgets its turns for such a VIP together with its fail count.
    pub(super) fn observe(
        &mut self,
        env: &Env,
        owner_has_address: impl Fn(VipId) -> bool,
        has_failures: impl Fn(VipId) -> bool,
    ) {
        for (vip, record) in self.0.iter_mut().filter(|(_, record)| record.turns > 0) {
            let since = record.owner_without_lack.unwrap_or(env.now);
            record.owner_without_lack = owner_has_address(*vip).then_some(since);
            record.is_served_elsewhere = record.owner_without_lack.is_some() && since + limit(env) <= env.now;
            if record.is_served_elsewhere && !has_failures(*vip) {
                record.turns = 0;
            }
        }
    }

    /// Notes that the daemon has failed to add an address.
    pub(super) fn failed(&mut self, vip: VipId) {
        if let Some(record) = self.0.get_mut(&vip) {
            record.has_failed = true;
        }
    }

    /// Ends the phases whose time is up, and updates the lacks. Returns the VIPs that have stalled without a failure.
    pub(super) fn expire(&mut self, env: &Env, fail_counts: &FailCounts, out: &mut Outbox) -> Vec<VipId> {
        let mut timed_out = Vec::new();
        for (vip, record) in &mut self.0 {
            let is_forgotten = |at: BootTime| at + env.settings.deadtime * INTERRUPTION <= env.now;
            if !record.is_waiting() && record.interrupted.is_some_and(is_forgotten) {
                record.end_interruption();
            }
            match record.phase {
                Phase::Waiting { .. } if !env.guards(Guard::Confirmation) => {}
                Phase::Waiting { .. } if record.has_failed && fail_counts.is_exceeded(*vip) => {
                    record.phase = Phase::Stalled;
                }
                Phase::Waiting { since } if since + record.rest_of_turn(env) <= env.now => {
                    record.phase = Phase::Stalled;
                    record.end_interruption();
                    if !record.has_failed {
                        out.notify(Notice::Unconfirmed(*vip, record.turn(env)));
                        timed_out.push(*vip);
                    }
                }
                Phase::Paused { since }
                    if since + record.pause(env) <= env.now && env.guards(Guard::Turns) =>
                {
                    record.phase = Phase::Idle;
                }
                _ => {}
            }
            let lack = record.phase.lack(env);
            if lack != record.lack {
                record.lack = lack;
                out.urgent = true;
                out.push(Output::LacksChanged);
            }
        }
        self.0.retain(|_, record| {
            record.phase != Phase::Idle || record.turns > 0 || record.interrupted.is_some()
        });
        timed_out
    }

    pub(super) fn is_serving(&self, vip: VipId) -> bool {
        self.0.get(&vip).is_some_and(|record| record.phase == Phase::Serving)
    }

    pub(super) fn lacks(&self) -> impl Iterator<Item = (VipId, Lack)> {
        self.0.iter().filter_map(|(vip, record)| Some((*vip, record.lack?)))
    }

    pub(super) fn timeouts(&self, env: &Env) -> impl Iterator<Item = BootTime> {
        let times = self.0.values().flat_map(|record| match record.phase {
            Phase::Requested { since } => [Some(since + grace(env)), None],
            Phase::Waiting { since } => [Some(since + grace(env)), Some(since + record.rest_of_turn(env))],
            Phase::Releasing { since } => [Some(since + limit(env)), None],
            Phase::Paused { since } => [Some(since + record.pause(env)), None],
            Phase::Idle | Phase::Serving | Phase::Stalled => [None, None],
        });
        times.flatten()
    }
}

impl Record {
    fn on_lease_changed(&mut self, env: &Env) {
        if let Phase::Waiting { since } = self.phase
            && env.guards(Guard::InterruptedTurn)
        {
            self.waited += env.now.since(since);
            self.interrupted = Some(env.now);
        }

        let since = env.now;
        self.phase = match (self.lease, self.phase) {
            // The lease has only expired, and the DC has yet to learn that this node is stalled.
            (Some(State::Requested), Phase::Paused { since: paused }) if paused == env.now => {
                self.turns = self.turns.saturating_sub(1);
                Phase::Stalled
            }
            (Some(_), Phase::Stalled) => Phase::Stalled,
            (Some(State::Requested), _) => Phase::Requested { since },
            (Some(State::Held { .. }), _) => {
                self.has_failed = false;
                Phase::Waiting { since }
            }
            (Some(State::Releasing), _) => Phase::Releasing { since },
            (None, Phase::Stalled) => {
                self.turns = self.turns.saturating_add(1);
                Phase::Paused { since }
            }
            (None, _) => Phase::Idle,
        };
    }

    const fn end_interruption(&mut self) {
        self.waited = Duration::ZERO;
        self.interrupted = None;
    }

    const fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting { .. })
    }

    fn pause(&self, env: &Env) -> Duration {
        let Some(earlier_turns) = self.turns.checked_sub(1) else { return Duration::ZERO };
        let most = if self.is_served_elsewhere { SERVED_PAUSE_DOUBLINGS } else { PAUSE_DOUBLINGS };
        limit(env) * (FIRST_PAUSE << earlier_turns.min(most))
    }

    /// The time that the present lease has for an address. It is always enough for a usual takeover.
    fn rest_of_turn(&self, env: &Env) -> Duration {
        self.turn(env).saturating_sub(self.waited).max(grace(env))
    }

    /// The time in which the daemon must add an address. More time helps only if the daemon is slow, and not if it fails.
    fn turn(&self, env: &Env) -> Duration {
        if self.has_failed || !env.guards(Guard::LongerTurns) {
            return limit(env);
        }
        let doublings = self.turns.saturating_add(if self.has_begun { BEGUN_DOUBLINGS } else { 0 });
        limit(env) * (1 << doublings.min(TURN_DOUBLINGS))
    }
}

impl Phase {
    fn lack(self, env: &Env) -> Option<Lack> {
        match self {
            Self::Requested { since } | Self::Waiting { since } => {
                (since + grace(env) <= env.now).then_some(Lack::Pending)
            }
            Self::Releasing { since } => (since + limit(env) <= env.now).then_some(Lack::Total),
            Self::Stalled | Self::Paused { .. } => Some(Lack::Total),
            Self::Idle | Self::Serving => None,
        }
    }
}

/// The time of a first turn that the daemon does not begin, and for the removal of addresses.
fn limit(env: &Env) -> Duration {
    env.settings.deadtime.max(MIN_LIMIT)
}

/// The time in which a usual takeover ends, with two probes. Reporting it earlier would add heartbeats to each move.
fn grace(env: &Env) -> Duration {
    env.settings.deadtime / 4
}
