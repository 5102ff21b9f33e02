//! Leases on VIPs: [`Leases`] tracks the leases that this node holds, and [`Grantor`] grants leases to all nodes, this node included.
//!
//! # Why at most one node owns a VIP
//!
//! A node answers for a VIP only while a majority of the voters grants it a lease on that VIP. A node grants a VIP to one node at a
//! time, and two majorities have a node in common. `voting.rs` explains why this also holds while the voters change.
//!
//! In a pair, the gateway can take the place of a third voter; `claims.rs` has the argument.
//!
//! There are two exceptions, and both are reported as unsafe. The policies `freeze` and `ignore`, and a tie-break by ping hosts,
//! let a node own VIPs without a majority. And if the kernel cannot enforce the leases, a daemon that hangs or was killed can
//! leave addresses that answer until it runs again.
//!
//! Heartbeats take time, and the clocks of two nodes may run at rates that differ by 1 %. So the holder counts from the moment at
//! which it *sent* the heartbeat that was acknowledged, the grantor from the later moment at which it *acknowledged* it, and the
//! holder uses less than the requested length, the grantor more:
//!
//! ```text
//!  holder    sends heartbeat                  removes the addresses      they are gone
//!            |--------------------------------|--------------------------|
//!             \        0.89 lease              0.10 lease
//!              \   / acknowledgement
//!  grantor      |--------------------------------------------------------------| may grant it to another node
//!               acknowledges it                                     1.01 lease
//! ```
//!
//! The daemon removes the addresses when [`Core::lease`](super::Core::lease) ends. The kernel also knows the end of the lease, and
//! then drops the traffic of the VIP, even if the daemon does not run.
//!
//! A lease can end earlier: a grantor also frees a VIP when a heartbeat of the holder no longer requests it. Therefore
//!
//! - a holder requests a VIP until its kernel drops the traffic of the VIP, or the addresses are gone from its interface;
//! - if it then requests the VIP again, acknowledgements of heartbeats from before the release do not count;
//! - a grantor ignores the requests in a heartbeat that a later one overtook.
//!
//! A renamed VIP is another VIP with the same addresses. Therefore a grantor begins no grant of a further VIP while another node can
//! still have its grant of a removed VIP. Existing VIPs wait too, because the same change can give them these addresses. The wait ends
//! with the holder's next heartbeat, or after one lease if the holder is silent.
//!
//! A node that restarts has forgotten what it held and granted. It learns from the kernel which of its leases are still valid, and
//! [continues](super::Core::resume) them; the daemon removes all other VIPs before it starts. The node grants nothing for as long as
//! its earlier grants can last; for this, the length of the longest one is on disk. Acknowledgements of heartbeats from before the
//! restart are rejected; see [`channel`](crate::channel).

use std::collections::BTreeMap;
use std::time::Duration;

use super::env::Env;
use super::event::{Notice, Outbox, Output};
use super::quorum::{Grants, Quorum, granted_by};
use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::lease_duration::{address_lease, grantor_lease};
use crate::types::{MAX_NODES, NoQuorumPolicy, NodeId, Placements, VipId};

/// How long a holder uses a lease of this length, counted from the sending of its request.
pub(super) fn usable(env: &Env, lease: Duration) -> Duration {
    if env.guards(Guard::ClockRate) { address_lease(lease) } else { lease }
}

/// The leases that this node requests, holds or releases.
#[derive(Debug, Default)]
pub(super) struct Leases(BTreeMap<VipId, Lease>);

#[derive(Debug)]
struct Lease {
    /// The number of the last heartbeat sent before this lease was requested. Acknowledgements of earlier heartbeats do not count, since
    /// they may belong to an earlier lease on the same VIP. Heartbeat `epoch` itself is safe: if it requested the VIP, no later heartbeat
    /// has made the grantors free the VIP.
    epoch: u64,
    grants: Grants,
    /// Until when the gateway's answers replace the grant of the partner in a pair.
    witnessed: Option<BootTime>,
    state: State,
    /// An operator has made the VIP unmanaged: the lease does not expire, so the VIP stays even if this process stops.
    unmanaged: bool,
    /// This node is the sole voter: the lease does not expire, but the node still releases a VIP that it should not own.
    is_sole: bool,
    /// The end of the lease when the voters last changed.
    former_end: Option<BootTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// No majority has granted the lease yet.
    Requested,
    /// This node holds the lease, and the VIP's addresses are on the interface or are being added.
    Held { since: BootTime },
    /// This node is giving the VIP up, and its addresses are being removed from the interface.
    Releasing,
}

impl Lease {
    fn new(epoch: u64, state: State) -> Self {
        Self {
            epoch,
            grants: Grants::default(),
            witnessed: None,
            state,
            unmanaged: false,
            is_sole: false,
            former_end: None,
        }
    }

    fn is_held(&self) -> bool {
        matches!(self.state, State::Held { .. })
    }

    fn end(&self, quorum: Quorum) -> Option<BootTime> {
        if self.unmanaged || self.is_sole {
            return Some(BootTime::MAX);
        }
        let votes = if self.is_held() { quorum.keep } else { quorum.acquire };
        self.granted_until(quorum, votes).max(self.former_end)
    }

    fn granted_until(&self, quorum: Quorum, votes: usize) -> Option<BootTime> {
        let Some(partner) = quorum.partner else { return granted_by(&self.grants, quorum.voters, votes) };
        let confirmed = self.grant(partner).max(self.witnessed);
        if self.is_held() {
            // An owner needs no grant of its own, which it could not give just after a restart. It grants the VIP to nobody else.
            return confirmed;
        }
        confirmed.min(granted_by(&self.grants, quorum.voters.without(partner), 1))
    }

    fn grant(&self, by: NodeId) -> Option<BootTime> {
        *self.grants.get(by.index())?
    }
}

impl Leases {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, vip: VipId) -> bool {
        self.0.contains_key(&vip)
    }

    /// The VIPs that this node wants to have on its interface, or still has there.
    pub(super) fn requests(&self) -> Vec<VipId> {
        self.0.keys().copied().collect()
    }

    pub(super) fn state(&self, vip: VipId) -> Option<State> {
        self.0.get(&vip).map(|lease| lease.state)
    }

    pub(super) fn is_held(&self, vip: VipId) -> bool {
        self.0.get(&vip).is_some_and(Lease::is_held)
    }

    /// Whether `node` has ever granted the present lease on a VIP. A resumed lease counts as granted by all nodes.
    pub(super) fn was_granted_by(&self, vip: VipId, node: NodeId) -> bool {
        self.0.get(&vip).is_some_and(|lease| lease.grant(node).is_some())
    }

    pub(super) fn is_granted_by(&self, env: &Env, vip: VipId, node: NodeId) -> bool {
        self.0.get(&vip).is_some_and(|lease| lease.grant(node) > Some(env.now))
    }

    /// When the first of the grants of `node` for the held VIPs ends. A missing grant has ended long ago.
    pub(super) fn first_grant_end(&self, node: NodeId) -> Option<BootTime> {
        let held = self.0.values().filter(|lease| lease.is_held());
        held.map(|lease| lease.grant(node).unwrap_or_default()).min()
    }

    /// Whether any requested lease is still waiting for a majority of grants.
    pub(super) fn await_acquisition(&self) -> bool {
        self.0.values().any(|lease| lease.state == State::Requested)
    }

    /// Until when this node may own a VIP.
    pub(super) fn end(&self, vip: VipId, quorum: Quorum) -> Option<BootTime> {
        self.0.get(&vip).filter(|lease| lease.is_held())?.end(quorum)
    }

    /// Releases the VIPs whose leases have expired. Returns whether any lease had expired.
    pub(super) fn expire(&mut self, env: &Env, quorum: Quorum, out: &mut Outbox) -> bool {
        if env.settings.declaration.policy == NoQuorumPolicy::Freeze || !env.guards(Guard::Expiry) {
            return false;
        }
        let expired = |lease: &Lease| lease.is_held() && lease.end(quorum) <= Some(env.now);
        let expired: Vec<VipId> =
            self.0.iter().filter(|(_, lease)| expired(lease)).map(|(vip, _)| *vip).collect();
        for vip in &expired {
            out.notify(Notice::LeaseExpired(*vip));
            self.release(env, *vip, out);
        }
        !expired.is_empty()
    }

    pub(super) fn is_unmanaged(&self, vip: VipId) -> bool {
        self.0.get(&vip).is_some_and(|lease| lease.unmanaged)
    }

    /// Whether this node holds a lease as the sole voter.
    pub(super) fn is_sole(&self, vip: VipId) -> bool {
        self.0.get(&vip).is_some_and(|lease| lease.is_sole)
    }

    /// Lets the held leases last as long as the present voters have granted them, whoever votes next.
    pub(super) fn keep_ends(&mut self, quorum: Quorum) {
        for lease in self.0.values_mut().filter(|lease| lease.is_held()) {
            lease.former_end = lease.former_end.max(lease.granted_until(quorum, quorum.acquire));
        }
    }

    /// Updates which leases never end. `is_unmanaged` returns the value in the committed CIB document.
    pub(super) fn update_endless(
        &mut self,
        now: BootTime,
        quorum: Quorum,
        is_sole_voter: bool,
        is_unmanaged: impl Fn(VipId) -> bool,
    ) {
        for (vip, lease) in &mut self.0 {
            let is_valid = lease.is_held() && lease.end(quorum) > Some(now);
            lease.unmanaged = is_valid && is_unmanaged(*vip);
            lease.is_sole = is_valid && is_sole_voter;
        }
    }

    /// Continues the lease of the previous process of this node. All of its grants last until `end`.
    pub(super) fn resume(&mut self, env: &Env, vip: VipId, end: BootTime) {
        let unmanaged = end == BootTime::MAX;
        let end = match env.guards(Guard::ResumedEnd) {
            true if unmanaged => env.now,
            true => end,
            false => env.now + usable(env, env.settings.deadtime),
        };
        let state = State::Held { since: env.now };
        self.0.insert(vip, Lease { grants: [Some(end); MAX_NODES], unmanaged, ..Lease::new(0, state) });
    }

    /// Requests a lease on each wanted VIP that has no lease or request yet. `epoch` is the number of the last heartbeat.
    pub(super) fn request(&mut self, wanted: &[VipId], epoch: u64, out: &mut Outbox) {
        for vip in wanted {
            self.0.entry(*vip).or_insert_with(|| {
                out.urgent = true;
                Lease::new(epoch, State::Requested)
            });
        }
    }

    /// Records that node `by` grants `vips` up to the time `until`, in reply to this node's heartbeat with the number `heartbeat`.
    pub(super) fn granted(&mut self, env: &Env, by: NodeId, heartbeat: u64, vips: &[VipId], until: BootTime) {
        for vip in vips {
            let Some(lease) = self.0.get_mut(vip) else { continue };
            let is_current = heartbeat >= lease.epoch || !env.guards(Guard::LeaseEpoch);
            if is_current && let Some(grant_end) = lease.grants.get_mut(by.index()) {
                *grant_end = (*grant_end).max(Some(until));
            }
        }
    }

    /// Records that the gateway replaces the partner's grant of a VIP up to the time `until`.
    pub(super) fn witnessed(&mut self, vip: VipId, until: BootTime) {
        if let Some(lease) = self.0.get_mut(&vip) {
            lease.witnessed = lease.witnessed.max(Some(until));
        }
    }

    /// Drops the grants in a slot that has got another member.
    pub(super) fn forget(&mut self, node: NodeId) {
        for lease in self.0.values_mut() {
            if let Some(grant_end) = lease.grants.get_mut(node.index()) {
                *grant_end = None;
            }
        }
    }

    /// Acquires the wanted VIPs that a majority grants, and releases those that are not wanted any more.
    pub(super) fn update(&mut self, env: &Env, wanted: &[VipId], quorum: Quorum, out: &mut Outbox) {
        for vip in self.requests() {
            let Some(lease) = self.0.get_mut(&vip) else { continue };
            let is_wanted = wanted.contains(&vip);
            match lease.state {
                State::Requested if is_wanted && lease.end(quorum) > Some(env.now) => {
                    lease.state = State::Held { since: env.now };
                    out.push(Output::Acquire(vip));
                    out.notify(Notice::Acquired(vip));
                }
                State::Requested if !is_wanted => self.remove(vip, out),
                State::Held { .. } if !is_wanted => self.release(env, vip, out),
                _ => {}
            }
        }
    }

    fn release(&mut self, env: &Env, vip: VipId, out: &mut Outbox) {
        if let Some(lease) = self.0.get_mut(&vip) {
            lease.state = State::Releasing;
            lease.unmanaged = false;
            lease.is_sole = false;
            out.push(Output::Release(vip));
        }
        if !env.guards(Guard::ReadBack) {
            self.remove(vip, out);
        }
    }

    fn remove(&mut self, vip: VipId, out: &mut Outbox) {
        self.0.remove(&vip);
        out.urgent = true;
    }

    /// Stops requesting a released VIP once its addresses are gone from the interface, which lets the grantors free the VIP.
    pub(super) fn released(&mut self, vip: VipId, out: &mut Outbox) {
        if self.state(vip) == Some(State::Releasing) {
            self.remove(vip, out);
            out.notify(Notice::Released(vip));
        }
    }

    /// Whether any lease lacks a majority of grants that last to `until`. Without quorum, new requests are ignored: no majority would grant
    /// them.
    pub(super) fn await_grants(&self, until: BootTime, has_quorum: bool, quorum: Quorum) -> bool {
        let counts = |lease: &Lease| lease.is_held() || has_quorum && lease.state == State::Requested;
        self.0.values().any(|lease| {
            counts(lease) && granted_by(&lease.grants, quorum.voters, quorum.acquire) < Some(until)
        })
    }

    pub(super) fn timeouts(&self, quorum: Quorum) -> impl Iterator<Item = BootTime> {
        self.0.values().filter_map(move |lease| lease.end(quorum))
    }
}

/// Grants leases: each VIP to one node at a time.
#[derive(Clone, Debug)]
pub(super) struct Grantor {
    grants: BTreeMap<VipId, Grant>,
    /// The end of the hold-off after a start, during which grants of the previous process may still be valid.
    hold_off: BootTime,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    /// The holder, or `None` if it is no longer a member.
    to: Option<NodeId>,
    until: BootTime,
}

impl Grantor {
    pub(super) const fn new(hold_off: BootTime) -> Self {
        Self { grants: BTreeMap::new(), hold_off }
    }

    pub(super) const fn hold_off(&self) -> BootTime {
        self.hold_off
    }

    /// Whether all leases that this node granted before its restart have ended.
    pub(super) fn may_grant(&self, now: BootTime) -> bool {
        now >= self.hold_off
    }

    /// The requested VIPs that the cluster leader (DC) has placed on node `to` and that are not granted to another node.
    pub(super) fn grantable(
        &self,
        env: &Env,
        to: NodeId,
        requested: &[VipId],
        placements: &Placements,
    ) -> Vec<VipId> {
        if !self.may_grant(env.now) {
            return Vec::new();
        }
        let is_free = |vip: &VipId| {
            let allows = |grant: &Grant| grant.to == Some(to) || grant.until <= env.now;
            self.grants.get(vip).is_none_or(allows) || !env.guards(Guard::ExclusiveGrant)
        };
        let is_placed = |vip: &VipId| placements.owner(*vip) == Some(to);
        let mut vips: Vec<VipId> =
            requested.iter().copied().filter(|vip| is_placed(vip) && is_free(vip)).collect();
        if self.has_granted_removed_vip(env.now, to, placements) {
            vips.retain(|vip| self.grants.get(vip).is_some_and(|grant| env.now < grant.until));
        }
        vips
    }

    /// Whether a node other than `except` can still have a lease on a VIP that the DC no longer places.
    fn has_granted_removed_vip(&self, now: BootTime, except: NodeId, placements: &Placements) -> bool {
        let mut valid = self.grants.iter().filter(|(_, grant)| now < grant.until);
        valid.any(|(vip, grant)| grant.to != Some(except) && placements.get(*vip).is_none())
    }

    /// Grants `vips` to a node. A shorter lease does not shorten an earlier grant to the same node.
    pub(super) fn grant(&mut self, now: BootTime, to: NodeId, vips: &[VipId], lease: Duration) {
        let until = now + grantor_lease(lease);
        for vip in vips {
            let earlier = self.grants.get(vip).filter(|grant| grant.to == Some(to));
            let until = earlier.map_or(until, |grant| grant.until.max(until));
            self.grants.insert(*vip, Grant { to: Some(to), until });
        }
    }

    /// Lets the grants to a former member expire. The next member in its slot can neither use nor free them.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.grants.values_mut().filter(|grant| grant.to == Some(node)).for_each(|grant| grant.to = None);
    }

    /// Frees the VIPs that their holder no longer requests, and therefore no longer answers for.
    pub(super) fn retain_requested(&mut self, by: NodeId, requested: &[VipId]) {
        self.grants.retain(|vip, grant| grant.to != Some(by) || requested.contains(vip));
    }

    /// When this node can next grant a lease: the end of its waiting time after a start, and the expiry of each grant that keeps a VIP from
    /// its new owner.
    pub(super) fn timeouts(&self, placements: &Placements) -> impl Iterator<Item = BootTime> {
        let is_misplaced = |(vip, grant): &(&VipId, &Grant)| placements.owner(**vip) != grant.to;
        self.grants.iter().filter(is_misplaced).map(|(_, grant)| grant.until).chain([self.hold_off])
    }
}

#[cfg(test)]
mod tests;
