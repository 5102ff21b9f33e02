//! Two voters with a tie-break that do not hear each other: when a director decides alone, and which VIPs it leaves to its partner.
//!
//! Both kinds of [`TieBreak`] exchange [claims](super::claims). With `Ping`, a director that reaches a ping host needs no other vote, and
//! the partner's claims are only a veto. With `Gateway`, a lease needs the partner's grant or the gateway's answers.
//!
//! Only a running daemon sends claims, so a network that answers ARP for a dead machine blocks no failover.
//!
//! A director leaves a group of VIPs to its partner by the first of these rules that applies:
//!
//! 1. Only one director holds a VIP of the group: the other waits, even if it would serve better.
//! 2. One director can serve the clients better: the other gives way.
//! 3. Both directors hold the group, or both request it: the director with the higher id gives way.
//!
//! For example, lb1 owns a VIP, and loses the network of its heartbeats and realservers. lb2 hears that lb1 holds the VIP, and waits. lb1
//! hears that lb2 can serve, and releases the VIP. lb2 then acquires it. If lb2 had no realservers either, the VIP would stay on lb1.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Core;
use super::claims::Claims;
use super::env::Env;
use super::lease::{self, State};
use super::quorum::Quorum;
use super::settings::TieBreak;
use crate::boot_time::BootTime;
use crate::claim::{Claim, Pace, Service, Stake, Tenure};
use crate::coverage::Coverage;
use crate::guard::Guard;
use crate::lease_duration::longest_grant;
use crate::message::Heartbeat;
use crate::placement::Vip;
use crate::reachability::{Assignment, Network};
use crate::types::{Lack, NodeId, NotReady, Placement, PlacementReason, Role, VipId};
use crate::verdicts::Verdicts;

/// The longest time until a ping host that has stopped answering counts as missing.
const PING_LAG: Duration = Duration::from_secs(10);
/// How long a director waits for an election before it elects itself, as a multiple of `deadtime`.
const LONGEST_ELECTION: u32 = 4;

#[derive(Debug)]
pub(super) struct Pair {
    claims: Claims,
    /// The VIPs that this node, as the DC, would place on itself.
    eligible: BTreeSet<VipId>,
    /// The leaders of the groups that belong to the partner, each with the time from which this node leaves them alone.
    ceded: BTreeMap<VipId, BootTime>,
}

/// What a director of a pair knows from claims.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct PairView {
    pub partner: NodeId,
    /// The tie-break is [`TieBreak::Gateway`].
    pub has_gateway: bool,
    /// The partner's claims arrive, so it runs, but heartbeats do not pass in both directions.
    pub is_divided: bool,
    /// The VIPs that both directors hold.
    pub contested: Vec<VipId>,
    pub is_gateway_silent: bool,
    /// Broadcasts did not pass in both directions while heartbeats did.
    pub are_broadcasts_lost: bool,
    /// The partner's kernel does not enforce leases.
    pub is_partner_unenforced: bool,
}

impl Pair {
    pub(super) fn new(env: &Env) -> Self {
        Self { claims: Claims::new(env), eligible: BTreeSet::new(), ceded: BTreeMap::new() }
    }

    pub(super) fn reconfigure(&mut self, env: &Env) {
        self.claims.reconfigure(env);
    }
}

/// Applies the rules in the module's comment.
fn gives_way(env: &Env, partner: NodeId, own: Stake, other: Stake) -> bool {
    if other.tenure == Tenure::Held && own.tenure != Tenure::Held {
        return env.guards(Guard::Veto);
    }
    if own.service != other.service && env.guards(Guard::BetterPartner) {
        return own.service < other.service;
    }
    if own.tenure == other.tenure {
        return own.tenure != Tenure::None && partner < env.settings.me && env.guards(Guard::ClaimOrder);
    }
    own.tenure < other.tenure
}

impl Core {
    /// The other voter, if this node is one of two voters with a tie-break.
    fn partner(&self) -> Option<NodeId> {
        let me = self.env.settings.me;
        let voters = self.env.voters.nodes;
        let is_pair = self.env.quorum_rule().breaks_tie() && voters.contains(me);
        if is_pair { voters.without(me).iter().next() } else { None }
    }

    /// The partner, if the gateway can replace its grants.
    pub(super) fn gateway_partner(&self) -> Option<NodeId> {
        if self.env.settings.tie_break == Some(TieBreak::Gateway) { self.partner() } else { None }
    }

    /// Lowers the quorum of the `majority` as far as the tie-break allows.
    pub(super) fn break_tie(&self, majority: Quorum) -> Quorum {
        let is_alone = self.alone_from().is_some_and(|from| from <= self.env.now);
        let acquire = if is_alone { 1 } else { majority.acquire };
        let keeps_alone =
            self.env.settings.tie_break == Some(TieBreak::Ping) && self.status.connectivity.pings > 0;
        let keep = if keeps_alone { 1 } else { acquire };
        Quorum { acquire, keep, partner: self.gateway_partner(), ..majority }
    }

    /// From when this node decides alone, unless it hears its partner. Silence counts only while this node's network works: a switch port
    /// that begins to forward can pass an answer before the first heartbeat.
    fn alone_from(&self) -> Option<BootTime> {
        let settings = &self.env.settings;
        let claims = &self.pair.claims;
        // Requests begin only after some silence.
        let reached_since = claims.reached_since(&self.env).map(|since| since - settings.keepalive * 2);
        let since = match settings.tie_break? {
            TieBreak::Gateway if self.is_pair_changing() => return None,
            TieBreak::Gateway => {
                self.membership.last_heard_by(&self.env, self.partner()?).max(reached_since?)
            }
            TieBreak::Ping if self.status.connectivity.pings == 0 => return None,
            TieBreak::Ping => {
                let others = self.env.voters.nodes.without(settings.me).iter();
                let heard = others.map(|node| self.membership.last_heard(&self.env, node)).min();
                let Some(heard) = heard else { return Some(self.env.started) };
                // If the ping host has stopped answering ARP, the pings will fail too, but only some seconds later.
                let has_answered = claims.has_answered_near(&self.env, heard);
                let reached_since = reached_since.unwrap_or(if has_answered { BootTime::MAX } else { heard });
                reached_since.clamp(heard, heard + PING_LAG).max(self.membership.pings_since())
            }
        };
        Some(since.max(self.membership.recovered()) + longest_grant(settings.deadtime))
    }

    /// Whether this node is, or becomes, the DC without the vote of a partner that hears it. Over a slow or lossy link, an election may
    /// never end. Changes of the document still need the partner, and leases need the partner or the gateway.
    pub(super) fn leads_without_votes(&self) -> bool {
        let Some(partner) = self.gateway_partner() else { return false };
        let Env { now, settings, .. } = &self.env;
        // This outlasts the wait of `alone_from`, so that a DC whose partner dies needs no election.
        if self.membership.last_heard_by(&self.env, partner) + settings.deadtime * 3 / 2 <= *now {
            return false;
        }
        if self.election.is_dc() {
            return self.env.guards(Guard::LastingLeader);
        }

        let is_overdue = |since: BootTime| since + settings.deadtime * LONGEST_ELECTION <= *now;
        let is_up_to_date = |last: &Heartbeat| last.document.id <= self.replica.accepted();
        self.election.leaderless_since().is_some_and(is_overdue)
            && self.membership.last_heartbeat(partner).is_some_and(is_up_to_date)
            && !self.is_pair_changing()
            && self.env.guards(Guard::BoundedElection)
    }

    /// Whether the lease of an unmanaged VIP may be endless. Claims end with the daemon, so the partner must know the reservation.
    pub(super) fn may_be_endless(&self, vip: VipId) -> bool {
        let Some(partner) = self.gateway_partner() else { return true };
        let committed = self.replica.committed().digest();
        let is_known =
            self.membership.last_heartbeat(partner).is_some_and(|last| last.document.digest == committed);
        is_known || self.leases.is_unmanaged(vip)
    }

    /// Whether a heartbeat comes from a partner that has not heard this node for a whole lease. Such a partner decides alone, and so does
    /// this node. Otherwise a director that receives nothing at all would keep the other from becoming the DC.
    pub(super) fn is_from_deaf_partner(&self, from: NodeId, heartbeat: &Heartbeat) -> bool {
        let env = &self.env;
        self.gateway_partner() == Some(from)
            && !heartbeat.status.peers_heard.contains(env.settings.me)
            && self.membership.last_heard_by(env, from) + longest_grant(env.settings.deadtime) <= env.now
    }

    /// Whether the gateway's answers replace the grants of the partner.
    pub(super) fn has_answering_gateway(&self) -> bool {
        self.gateway_partner().is_some() && !self.is_pair_changing() && !self.pair.claims.is_gateway_silent()
    }

    /// From when heartbeats count as unanswered: the partner's grants arrive too late for a lease, its next heartbeat is overdue, or its
    /// grant of a VIP that this node holds is overdue.
    fn divided_from(&self, partner: NodeId) -> BootTime {
        if let Some(since) = self.heartbeats.late_since(partner)
            && self.gateway_partner().is_some()
            && !self.leases.is_empty()
            && self.env.guards(Guard::LateGrantClaims)
        {
            return since;
        }

        let settings = &self.env.settings;
        // A partner without VIPs can wait a quarter of `keepalive` longer.
        let overdue = self.membership.last_heard_by(&self.env, partner) + settings.keepalive * 3 / 2;
        let Some(grant_end) = self.leases.first_grant_end(partner) else { return overdue };
        let requested = grant_end - lease::usable(&self.env, settings.deadtime);
        overdue.min(requested + settings.keepalive * 5 / 4)
    }

    fn pace(&self, partner: NodeId) -> Pace {
        if self.divided_from(partner) <= self.env.now { Pace::Fast } else { Pace::Slow }
    }

    pub(super) fn on_claim(&mut self, from: NodeId, claim: Claim) {
        if self.partner() == Some(from) {
            self.pair.claims.on_claim(&self.env, claim);
        }
    }

    pub(super) fn on_gateway_answer(&mut self) {
        let Some(confirmed) = self.pair.claims.on_answer(&self.env) else { return };
        let Some(partner) = self.gateway_partner().filter(|_| !self.is_pair_changing()) else { return };
        let until = confirmed.sent + lease::usable(&self.env, self.env.settings.deadtime);
        let lease = self.longest_lease_with(partner);
        for vip in confirmed.vips {
            if self.leases.is_held(vip) || self.pair.claims.is_unclaimed(&self.env, vip, lease) {
                self.leases.witnessed(vip, until);
            }
        }
    }

    /// The longer `deadtime` of the two directors. After a restart, only the disk knows that of a silent partner.
    fn longest_lease_with(&self, partner: NodeId) -> Duration {
        let by_heartbeat = self.membership.last_heartbeat(partner).map(|last| last.lease);
        let by_claim = self.pair.claims.last_claim().map(|claim| claim.lease);
        let known = by_heartbeat.max(by_claim).unwrap_or_else(|| self.election.longest_lease());
        known.max(self.env.settings.deadtime)
    }

    /// Sends the next claim if it is due.
    pub(super) fn send_claim(&mut self) {
        let Some(partner) = self.partner() else { return };
        let pace = self.pace(partner);
        if self.env.now < self.pair.claims.next_round(&self.env, pace) {
            return;
        }

        let mut vips = Vec::new();
        if pace == Pace::Fast {
            // VIPs that have left the file can still have addresses.
            let mut known: BTreeSet<VipId> = self.leases.requests().into_iter().collect();
            known.extend(&self.pair.eligible);
            vips.extend(known.into_iter().map(|vip| (vip, self.stake(vip))));
            vips.retain(|(_, stake)| *stake != Stake::default());
        }
        self.pair.claims.send(&self.env, pace, vips, self.status.enforces_leases, &mut self.out);
    }

    /// This node's interest in a VIP.
    fn stake(&self, vip: VipId) -> Stake {
        let is_kept = self.is_stateful(vip);
        // A node that receives nothing must not keep its partner waiting.
        let is_reached =
            self.pair.claims.reached_since(&self.env).is_some() || !self.env.guards(Guard::DeafClaim);
        // Required monitors can also pass on the former primary of a database, and only the partner knows which director that is.
        let may_acquire = is_reached && !is_kept;
        // With ping hosts, a director acquires a VIP at once or not at all.
        let has_gateway_rule = self.gateway_partner().is_some();
        let is_waiting = has_gateway_rule
            && may_acquire
            && self.leases.is_granted_by(&self.env, vip, self.env.settings.me);
        let tenure = match self.leases.state(vip) {
            Some(State::Held { .. } | State::Releasing) => Tenure::Held,
            Some(State::Requested) if is_waiting => Tenure::Requested,
            Some(State::Requested) | None => Tenure::None,
        };

        let is_held = self.leases.is_held(vip);
        let is_candidate = self.pair.eligible.contains(&vip) && (may_acquire || !has_gateway_rule);
        let has_stalled = self.confirmations.lacks().any(|lack| lack == (vip, Lack::Total));
        let service = if is_held && (is_kept || self.leases.is_unmanaged(vip)) {
            Service::Full
        } else if has_stalled || !(is_held || is_candidate) {
            Service::None
        } else if self.is_fit_for(vip) {
            Service::Full
        } else {
            Service::Impaired
        };
        Stake { tenure, service }
    }

    /// Whether the clients of a VIP would be served here, as far as this node knows without comparing itself with its partner.
    fn is_fit_for(&self, vip: VipId) -> bool {
        let status = &self.status;
        let reachability = status.reachability.of(vip);
        let failing = |vip: &Vip| Verdicts::find(&status.verdicts, vip.id, &vip.declared).failing;
        !matches!(status.not_ready, Some(NotReady::Hung | NotReady::Ipvs))
            && (status.connectivity.pings > 0 || !self.env.settings.pings)
            && Coverage::find(&status.coverage, vip, status.connectivity.realservers).realservers > 0
            && reachability.network != Network::Lost
            && reachability.assignment != Assignment::Failed
            && self.constraints.vip(vip).is_some_and(|vip| failing(vip) == 0)
    }

    /// The partner and its claim, while heartbeats do not pass in both directions.
    fn rival(&self) -> Option<(NodeId, &Claim)> {
        let partner =
            self.partner().filter(|partner| !self.membership.connected(&self.env).contains(*partner))?;
        Some((partner, self.pair.claims.valid_claim(&self.env)?))
    }

    /// Decides which groups this node leaves to its partner.
    pub(super) fn update_ceded(&mut self) {
        if !self.election.is_dc() {
            self.pair.eligible.clear();
        }
        let former = std::mem::take(&mut self.pair.ceded);
        let Some((partner, claim)) = self.rival() else { return };

        let has_other_addresses =
            self.gateway_partner().is_some() && !self.pair.claims.has_same_addresses(claim);
        let mut ceded = BTreeMap::new();
        for leader in self.constraints.leaders().filter(|vip| vip.reserved_for.is_none()) {
            let group = || self.constraints.group(leader);
            let own = combine(group().map(|vip| self.stake(vip)));
            let mut other = combine(group().map(|vip| claim.stake(vip)));
            if has_other_addresses {
                // Each claim of one director restarts all waits of the other, so the two must not divide the VIPs between them.
                other.service = own.service;
                if own.tenure != Tenure::Held {
                    other.tenure = combine(claim.vips.iter().map(|(_, stake)| *stake)).tenure;
                }
            }
            if gives_way(&self.env, partner, own, other) {
                // An owner waits, because its partner may be about to notice the same failure, or to be heard again.
                let settings = &self.env.settings;
                let delay = if own.tenure == Tenure::Held {
                    settings.dampen.max(settings.deadtime)
                } else {
                    Duration::ZERO
                };
                ceded.insert(leader.id, former.get(&leader.id).copied().unwrap_or(self.env.now + delay));
            }
        }
        self.pair.ceded = ceded;
    }

    /// Whether this node leaves a VIP to its partner.
    pub(super) fn cedes(&self, vip: VipId) -> bool {
        if self.pair.ceded.is_empty() {
            return false;
        }
        let leader = self.constraints.vip(vip).map(|vip| self.constraints.leader_of(vip).id);
        leader.and_then(|leader| self.pair.ceded.get(&leader)).is_some_and(|from| *from <= self.env.now)
    }

    /// As the DC, corrects placements that take the partner for dead.
    pub(super) fn respect_claims(&mut self, vips: &mut [Placement]) {
        let Some(partner) = self.partner() else { return };
        let me = self.env.settings.me;
        let placed_here = vips.iter().filter(|placement| placement.owner == Some(me));
        self.pair.eligible = placed_here.map(|placement| placement.vip).collect();
        self.update_ceded();

        for placement in vips.iter_mut().filter(|placement| self.cedes(placement.vip)) {
            let reason = match self.placements.get(placement.vip) {
                Some(present) if present.owner == Some(partner) => present.reason,
                _ if self.leases.is_held(placement.vip) => PlacementReason::Connectivity(me),
                _ => PlacementReason::Unowned,
            };
            *placement = Placement { owner: Some(partner), reason, ..*placement };
        }
    }

    pub(super) fn pair_timeouts(&self) -> impl Iterator<Item = BootTime> {
        let times = self.partner().map(|partner| {
            let claims = &self.pair.claims;
            let pace = self.pace(partner);
            let next_round = claims.next_round(&self.env, pace);
            match pace {
                Pace::Slow => [Some(next_round.min(self.divided_from(partner))), None, None],
                Pace::Fast => [Some(next_round), self.alone_from(), claims.claim_expiry()],
            }
        });
        times.into_iter().flatten().flatten().chain(self.pair.ceded.values().copied())
    }

    pub(super) fn pair_view(&self) -> Option<PairView> {
        let partner = self.partner()?;
        let claims = &self.pair.claims;
        let rival = self.rival();
        let mut contested = Vec::new();
        for (vip, stake) in rival.iter().flat_map(|(_, claim)| &claim.vips) {
            if stake.tenure == Tenure::Held && self.leases.is_held(*vip) {
                contested.push(*vip);
            }
        }
        // A witness sends no claims, and owns no VIP.
        let are_directors =
            [partner, self.env.settings.me].map(|node| self.env.settings.role(node)) == [Role::Director; 2];
        Some(PairView {
            partner,
            has_gateway: self.gateway_partner().is_some(),
            is_divided: rival.is_some()
                && claims.has_claim_after(
                    self.membership.last_heard_by(&self.env, partner) + self.env.settings.keepalive * 2,
                ),
            contested,
            is_gateway_silent: claims.is_gateway_silent(),
            are_broadcasts_lost: are_directors && claims.are_broadcasts_lost(),
            is_partner_unenforced: claims.last_claim().is_some_and(|claim| !claim.is_enforced),
        })
    }
}

/// The stake in a whole group: the highest tenure, and the worst service.
fn combine(stakes: impl Iterator<Item = Stake>) -> Stake {
    let mut combined = Stake { tenure: Tenure::None, service: Service::Full };
    for stake in stakes {
        combined.tenure = combined.tenure.max(stake.tenure);
        combined.service = combined.service.min(stake.service);
    }
    combined
}
