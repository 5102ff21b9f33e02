//! Merges the placements of a pair whose directors have decided alone, so that the director that has been serving keeps its VIPs.
//!
//! Usually the later revision wins. But a director that is cut off needs some seconds to miss its ping host. Meanwhile it takes its partner
//! for dead, and writes a later revision than the partner, which has nothing to change. Each director knows only its own leases, so each
//! corrects the later revision with what it knows:
//!
//! - The director with the later revision gives up the VIPs that it does not hold, and that its partner asks for.
//! - The other director keeps the VIPs that it holds, if its partner does not ask for them.
//! - Of two owners, the one whose network has been answering keeps the VIP. If that does not decide, the earlier owner keeps it, whose
//!   lease the partner has granted before the split. If neither lease has such a grant, the later revision wins.
//! - An owner whose partner does not hear it gives way, because that partner would keep the VIP too.
//!
//! For example, the switch port of the standby lb2 loses its VLAN for three seconds, and lb2 takes the VIP, which no client notices. When
//! the directors meet, only lb1 reports a network that has been answering, so lb2 releases the VIP.
//!
//! Placements allow no address, so these rules do not affect safety.

use super::Core;
use crate::message::Heartbeat;
use crate::reachability::Network;
use crate::types::{NodeId, Placement, VipId};

/// How long a director waits until its returning partner hears it too, as a multiple of `keepalive`.
const ANSWER_TIME: u32 = 2;

impl Core {
    /// Adopts the placements in a peer's heartbeat if they are later than those of this node.
    pub(super) fn merge_placements(&mut self, from: NodeId, heartbeat: &Heartbeat) {
        let me = self.env.settings.me;
        if self.is_divided_from(from) && heartbeat.placements.vips != self.placements.vips {
            let is_later = (heartbeat.placements.revision, from) > (self.placements.revision, me);
            if !is_later {
                return self.concede_vips(from, heartbeat);
            }
            if heartbeat.status.peers_heard.contains(me) {
                return self.keep_served_vips(from, heartbeat);
            }
            let holds_vip = self.placements.vips.iter().any(|placement| self.leases.is_held(placement.vip));
            if holds_vip && self.awaits_answer(from) {
                return;
            }
        }
        let dc_term = self.election.is_dc().then(|| self.election.term());
        self.placements.merge(&heartbeat.placements, dc_term, &mut self.out);
    }

    /// Whether this node and a peer are the voters of a pair with a tie-break, and did not hear each other until now.
    fn is_divided_from(&self, peer: NodeId) -> bool {
        let voters = self.env.voters.nodes;
        self.env.quorum_rule().breaks_tie()
            && voters.contains(peer)
            && voters.contains(self.env.settings.me)
            && !self.membership.connected(&self.env).contains(peer)
    }

    /// Whether the partner has just returned, and so may not have had the time to hear this node.
    fn awaits_answer(&self, partner: NodeId) -> bool {
        self.membership.has_returned_within(&self.env, partner, self.env.settings.keepalive * ANSWER_TIME)
    }

    fn concede_vips(&mut self, partner: NodeId, heartbeat: &Heartbeat) {
        let me = self.env.settings.me;
        let is_unheard = !heartbeat.status.peers_heard.contains(me) && !self.awaits_answer(partner);
        let gives_way = is_unheard && heartbeat.leader == Some(partner);
        let merge = |own: &Placement| {
            let can_concede =
                own.owner.is_none_or(|owner| owner == me) && (gives_way || !self.leases.is_held(own.vip));
            let is_requested = heartbeat.lease_requests.contains(&own.vip);
            match heartbeat.placements.get(own.vip) {
                Some(other) if other.owner == Some(partner) && is_requested && can_concede => *other,
                _ => *own,
            }
        };
        let vips: Vec<_> = self.placements.vips.iter().map(merge).collect();
        if vips != self.placements.vips {
            self.placements.supersede(heartbeat.placements.revision, vips, &mut self.out);
            // The tie-break has ended with this heartbeat. As the DC, this node would take the VIPs back from a partner that is not
            // connected yet.
            let context = self.election_context();
            self.election.expire(&self.env, &context);
        }
    }

    /// Whether this node has more reason to keep a VIP than its partner, which may hold it too.
    fn has_better_claim(&self, vip: VipId, partner: NodeId, heartbeat: &Heartbeat) -> bool {
        // A required monitor can pass on both directors, and the earlier owner is then the former primary of a database. With the gateway
        // as the witness, there is no later owner of such a VIP.
        if self.is_stateful(vip) {
            return self.gateway_partner().is_some();
        }
        // After an interruption, a network counts as reached only once it has answered for two seconds.
        let is_reached = self.status.reachability.of(vip).network == Network::Reached;
        let is_partner_reached = heartbeat.status.reachability.of(vip).network == Network::Reached;
        if is_reached == is_partner_reached { self.leases.was_granted_by(vip, partner) } else { is_reached }
    }

    fn keep_served_vips(&mut self, partner: NodeId, heartbeat: &Heartbeat) {
        let me = Some(self.env.settings.me);
        let keeps = |vip: VipId| {
            let is_requested = heartbeat.lease_requests.contains(&vip);
            self.leases.is_held(vip) && (!is_requested || self.has_better_claim(vip, partner, heartbeat))
        };
        let merge = |other: &Placement| match self.placements.get(other.vip) {
            Some(own) if own.owner == me && other.owner != me && keeps(own.vip) => *own,
            _ => *other,
        };
        let later = &heartbeat.placements;
        let vips: Vec<_> = later.vips.iter().map(merge).collect();
        if vips == later.vips && later.revision > self.placements.revision {
            self.placements.merge(later, None, &mut self.out);
        } else {
            self.placements.supersede(later.revision, vips, &mut self.out);
        }
    }
}
