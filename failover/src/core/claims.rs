//! The gateway as the witness of a pair. While heartbeats are lost, each director asks in rounds for the gateway's MAC address. The request
//! is a broadcast, and carries a [`Claim`]. So one frame tells the partner which VIPs are taken, and lets the gateway confirm that the
//! frame has reached the network.
//!
//! # Why at most one director owns a VIP
//!
//! Without a grant of its partner, a director follows two rules:
//!
//! 1. It *keeps* a VIP for one lease after the sending of a claim, once the gateway has answered that claim and a later one.
//! 2. It *acquires* a VIP only if, in addition, the gateway has answered each of its requests for more than a lease, and the partner has not
//!    claimed the VIP in that time. It claims a VIP only after its own grants to the partner have ended.
//!
//! ```text
//!  owner      claim    claim    (power loss)                 the lease ends
//!             |--------|-------------------------------------|
//!              \        \       0.89 lease
//!  standby      |        |--------|--------|--------|--------|--------|--------|  acquires the VIP
//!                        hears    1.02 leases of answered requests    claim    claim
//! ```
//!
//! Suppose that lb2 acquires a VIP by an answer that arrives at the time T. A lease of lb1 that is valid at T rests on two answered claims
//! from the last lease before T. lb2 has been listening all that time, so it has heard one of them, and has not acquired the VIP. lb1 cannot
//! acquire the VIP after T either: one of lb2's two claims has arrived by T, and so restarts the wait of lb1. Neither director grants a VIP
//! that it holds, so grants and claims can take turns.
//!
//! # Assumptions
//!
//! - Once two claims have been answered, one of them has reached the partner, provided that the gateway answers each request of that
//!   partner. That is wrong with isolated switch ports, and if a gateway answers on both sides of a split. It is also wrong if a port drops
//!   all claims and passes all answers; each claim has a unicast copy to make that unlikely.
//! - An answer returns within two rounds. ARP has no sequence numbers, which is why an answer confirms only the claim before it. That also
//!   renders a single answer to a request of the kernel harmless.
//! - The daemon passes claims and answers to the core in the order of their arrival.
//! - The kernel enforces leases.
//! - Both directors use this rule, and know each other's [tag](crate::claim::SenderTag). An unknown tag suffices if the file has no third
//!   node, and both directors have the same VIPs, all with `arp_probe`.
//! - While heartbeats are lost, no operator changes `deadtime` or moves an address between VIPs.
//!
//! While heartbeats work, slow rounds without VIPs verify that broadcasts arrive in both directions, and that the gateway answers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::env::Env;
use super::event::{Outbox, Output};
use crate::boot_time::BootTime;
use crate::claim::{AddressDigest, Claim, Pace, Stake};
use crate::guard::Guard;
use crate::lease_duration::{claim_interval, longest_grant};
use crate::types::VipId;

/// The interval of the slow rounds, as a multiple of `deadtime`.
const SLOW_INTERVAL: u32 = 2;
/// After so many unanswered rounds, the gateway counts as silent.
const SILENT_AFTER: u32 = 3;
/// After so many slow rounds without a proof, broadcasts count as lost. The proof needs two rounds of the partner.
const UNVERIFIED_AFTER: u32 = 5;

#[derive(Debug)]
pub(super) struct Claims {
    addresses: AddressDigest,
    round: Option<Round>,
    /// The latest round that the gateway has answered.
    answered: Option<Round>,
    /// The rounds that have ended since then.
    misses: u32,
    /// Since when the gateway has answered each request.
    listening_since: Option<BootTime>,
    /// Since when the gateway has answered at least every other request.
    reached_since: BootTime,
    /// The partner's latest claim, and its arrival.
    partner: Option<(BootTime, Claim)>,
    /// When the partner last claimed each VIP.
    claimed: BTreeMap<VipId, BootTime>,
    last_broadcast: Option<BootTime>,
    /// The slow rounds since a broadcast of the partner said that it hears this node's broadcasts.
    unverified_rounds: u32,
}

#[derive(Clone, Debug)]
struct Round {
    sent: BootTime,
    claimed: Vec<VipId>,
    is_answered: bool,
}

/// What an answer of the gateway confirms.
#[derive(Debug)]
pub(super) struct Confirmed {
    pub(super) vips: Vec<VipId>,
    /// When these VIPs were claimed.
    pub(super) sent: BootTime,
}

impl Pace {
    fn interval(self, env: &Env) -> Duration {
        match self {
            Self::Slow => env.settings.deadtime * SLOW_INTERVAL,
            Self::Fast => claim_interval(env.settings.deadtime, env.settings.keepalive),
        }
    }
}

impl Claims {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            addresses: AddressDigest::of(&env.settings.declaration),
            round: None,
            answered: None,
            misses: 0,
            listening_since: None,
            reached_since: env.now,
            partner: None,
            claimed: BTreeMap::new(),
            last_broadcast: None,
            unverified_rounds: 0,
        }
    }

    /// Follows a reload. The partner can have claimed the address of a new VIP under another name, so all waits begin again.
    pub(super) fn reconfigure(&mut self, env: &Env) {
        let addresses = AddressDigest::of(&env.settings.declaration);
        if addresses != self.addresses {
            self.addresses = addresses;
            self.listening_since = None;
        }
    }

    pub(super) fn next_round(&self, env: &Env, pace: Pace) -> BootTime {
        self.round.as_ref().map_or(env.now, |round| round.sent + pace.interval(env))
    }

    /// Sends the next request.
    pub(super) fn send(
        &mut self,
        env: &Env,
        pace: Pace,
        vips: Vec<(VipId, Stake)>,
        is_enforced: bool,
        out: &mut Outbox,
    ) {
        self.end_round(env);
        if pace == Pace::Slow {
            self.unverified_rounds = self.unverified_rounds.saturating_add(1);
        }

        let is_recent = |at: BootTime| env.now < at + Pace::Slow.interval(env) * 3;
        let claim = Claim {
            lease: env.settings.deadtime,
            addresses: self.addresses,
            is_unicast: false,
            hears_broadcasts: self.last_broadcast.is_some_and(is_recent),
            is_enforced,
            vips,
        };
        let claimed: Vec<VipId> = claim.claimed().collect();
        // A switch would flood the copies for a partner that is off.
        let is_partner_running = self.partner.as_ref().is_some_and(|(at, _)| is_recent(*at));
        if is_partner_running && !claimed.is_empty() && env.guards(Guard::ClaimCopy) {
            out.push(Output::Claim(Claim { is_unicast: true, ..claim.clone() }, pace));
        }
        out.push(Output::Claim(claim, pace));
        self.round = Some(Round { sent: env.now, claimed, is_answered: false });
    }

    fn end_round(&mut self, env: &Env) {
        let Some(round) = &self.round else { return };
        if !round.is_answered {
            self.misses = self.misses.saturating_add(1);
        }
        let is_missed = !round.is_answered && env.guards(Guard::MissedAnswer);
        // Nothing shows that the network has worked while this node was frozen.
        let was_paused = round.sent + Pace::Fast.interval(env) * 2 < env.now && env.guards(Guard::PausedWait);
        if is_missed || was_paused {
            self.listening_since = None;
        }
    }

    /// Handles an answer of the gateway. Only the first answer of a round counts.
    pub(super) fn on_answer(&mut self, env: &Env) -> Option<Confirmed> {
        let was_reached = self.reached_since(env).is_some();
        let round = self.round.as_mut().filter(|round| !round.is_answered)?;
        round.is_answered = true;
        self.misses = 0;
        self.listening_since.get_or_insert(env.now);
        if !was_reached {
            self.reached_since = env.now;
        }

        let former = self.answered.replace(round.clone());
        let mut confirmed = if env.guards(Guard::SecondAnswer) { former? } else { round.clone() };
        confirmed.claimed.retain(|vip| round.claimed.contains(vip));
        Some(Confirmed { vips: confirmed.claimed, sent: confirmed.sent })
    }

    pub(super) fn on_claim(&mut self, env: &Env, claim: Claim) {
        if !claim.is_unicast {
            self.last_broadcast = Some(env.now);
            if claim.hears_broadcasts {
                self.unverified_rounds = 0;
            }
        }

        if claim.addresses != self.addresses && claim.claimed().next().is_some() {
            // With another file, any VIP of the partner can have any address.
            self.listening_since = None;
        } else if env.guards(Guard::HeardClaim) {
            let is_declared =
                |vip: VipId| env.settings.declaration.vips.iter().any(|it| VipId::of(&it.name) == vip);
            for vip in claim.claimed() {
                if self.claimed.contains_key(&vip) || is_declared(vip) {
                    self.claimed.insert(vip, env.now);
                }
            }
        }
        self.partner = Some((env.now, claim));
    }

    /// Whether the partner has left a VIP alone for a whole `lease`, up to the latest answered request.
    pub(super) fn is_unclaimed(&self, env: &Env, vip: VipId, lease: Duration) -> bool {
        let (Some(listening_since), Some(round)) = (self.listening_since, &self.answered) else {
            return false;
        };
        let since = self.claimed.get(&vip).map_or(listening_since, |at| listening_since.max(*at));
        since + longest_grant(lease) <= round.sent || !env.guards(Guard::ClaimWait)
    }

    /// Since when the gateway answers. A single missing answer is no interruption.
    pub(super) fn reached_since(&self, env: &Env) -> Option<BootTime> {
        let until = self.answered.as_ref()?.sent + Pace::Fast.interval(env) * 5 / 2;
        (env.now < until).then_some(self.reached_since)
    }

    /// Whether the gateway has answered after `time`, or in the last slow round before it.
    pub(super) fn has_answered_near(&self, env: &Env, time: BootTime) -> bool {
        self.answered.as_ref().is_some_and(|round| time < round.sent + Pace::Slow.interval(env) * 3 / 2)
    }

    /// The partner's latest claim, however old it is.
    pub(super) fn last_claim(&self) -> Option<&Claim> {
        self.partner.as_ref().map(|(_, claim)| claim)
    }

    /// The partner's latest claim, as long as a lease can rest on it.
    pub(super) fn valid_claim(&self, env: &Env) -> Option<&Claim> {
        self.last_claim().filter(|_| Some(env.now) < self.claim_expiry())
    }

    pub(super) fn claim_expiry(&self) -> Option<BootTime> {
        self.partner.as_ref().map(|(at, claim)| *at + longest_grant(claim.lease))
    }

    pub(super) fn has_claim_after(&self, time: BootTime) -> bool {
        self.partner.as_ref().is_some_and(|(at, _)| *at > time)
    }

    pub(super) fn has_same_addresses(&self, claim: &Claim) -> bool {
        claim.addresses == self.addresses
    }

    pub(super) const fn is_gateway_silent(&self) -> bool {
        self.misses >= SILENT_AFTER
    }

    pub(super) const fn are_broadcasts_lost(&self) -> bool {
        self.unverified_rounds >= UNVERIFIED_AFTER
    }
}
