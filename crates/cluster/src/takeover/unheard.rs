//! Leaves a VIP to a director that answers for it, but that no node has ever heard.
//!
//! Such a director runs without the cluster, for example with its former file, so no lease limits it. While one is listed, each takeover
//! begins with ARP probes or neighbour solicitations for the addresses of the VIP and of the director's links. If the same MAC address
//! answers for both, the VIP has a fault on this node, and the probes continue until the answers end or the director is heard.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::time::Duration;

use config::Interface;
use failover::{BootTime, NodeId, VipId};
use kernel::neighbour::MacAddr;
use kernel::neighbour::watch::Claim;

use super::neighbours::{BURST, BURST_INTERVAL, MAX_REPLIES};

/// How often each address is probed in a round.
const PROBES: u32 = 2;
/// The time between the probes of a blocked VIP.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a VIP stays blocked after its director is heard or has removed the address. Meanwhile the DC places the VIP there, and the
/// other directors copy the connections.
const JOIN_TIME: Duration = Duration::from_secs(5);

type Target = (Interface, IpAddr);

#[derive(Debug, Default)]
pub(super) struct UnheardDirectors {
    /// The addresses of the unheard directors on all links.
    pub(super) links: BTreeMap<IpAddr, NodeId>,
    rounds: BTreeMap<VipId, Round>,
    unsent: BTreeSet<Target>,
    next_burst: BootTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The takeover can continue. `released` is the argument of [`UnheardDirectors::probe`].
    Free { released: bool },
    /// This director answers for this address of the VIP.
    Blocked(NodeId, IpAddr),
}

/// The probes for one VIP.
#[derive(Debug)]
struct Round {
    state: State,
    /// The addresses of the VIP and of `links`.
    targets: BTreeSet<Target>,
    /// The unheard directors at the start of the takeover.
    links: BTreeMap<IpAddr, NodeId>,
    replies: BTreeSet<(IpAddr, MacAddr)>,
    remaining: u32,
    gap: Duration,
    due: BootTime,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Acquiring { released: bool },
    Blocked(NodeId),
    Joining,
}

impl Round {
    /// The director that has answered for an address of the VIP, and that address.
    fn owner(&self) -> Option<(NodeId, IpAddr)> {
        for (link, director_mac) in &self.replies {
            let Some(node) = self.links.get(link) else { continue };
            for (address, mac) in &self.replies {
                if mac == director_mac && !self.links.contains_key(address) {
                    return Some((*node, *address));
                }
            }
        }
        None
    }

    /// Whether a target is an address of this round's VIP, and not that of a link.
    fn is_vip_target(&self, target: &Target) -> bool {
        let (_, address) = target;
        self.targets.contains(target) && !self.links.contains_key(address)
    }

    /// The state that follows from the replies after the last probe, or `None` if the VIP is free.
    fn next_state(&self, unheard: &BTreeMap<IpAddr, NodeId>) -> Option<State> {
        match self.state {
            State::Acquiring { .. } => self.owner().map(|(node, _)| State::Blocked(node)),
            // The director is heard now.
            State::Blocked(node) if !unheard.values().any(|other| *other == node) => Some(State::Joining),
            State::Blocked(node) if self.owner().is_some() => Some(State::Blocked(node)),
            // The machine still runs. A daemon that starts with the cluster's file removes the addresses before it is heard.
            State::Blocked(_) if !self.replies.is_empty() => Some(State::Joining),
            State::Blocked(_) | State::Joining => None,
        }
    }

    /// The verdict after the last probe, if a takeover waits for one.
    fn verdict(&self) -> Option<Verdict> {
        let State::Acquiring { released } = self.state else { return None };
        Some(match self.owner() {
            Some((node, address)) => Verdict::Blocked(node, address),
            None => Verdict::Free { released },
        })
    }

    const fn is_blocked(&self) -> bool {
        !matches!(self.state, State::Acquiring { .. })
    }
}

impl UnheardDirectors {
    /// Begins the probes before a takeover. [`update`](Self::update) returns their verdict after `timeout`.
    pub(super) fn probe(&mut self, vip: VipId, addresses: &[Target], released: bool, timeout: Duration) {
        let targets = addresses.iter().flat_map(|(interface, address)| {
            self.links.keys().chain([address]).map(move |address| (interface.clone(), *address))
        });
        let round = Round {
            state: State::Acquiring { released },
            targets: targets.collect(),
            links: self.links.clone(),
            replies: BTreeSet::new(),
            remaining: PROBES,
            gap: timeout / PROBES,
            due: BootTime::default(),
        };
        self.rounds.insert(vip, round);
    }

    /// Aborts the probes before a takeover. A blocked VIP stays blocked.
    pub(super) fn cancel(&mut self, vip: VipId) {
        self.rounds.retain(|probed, round| *probed != vip || round.is_blocked());
    }

    /// Unblocks the VIPs from which a reload has removed an address.
    pub(super) fn retain(&mut self, is_configured: impl Fn(VipId, IpAddr) -> bool) {
        self.rounds.retain(|vip, round| {
            let is_known =
                |(_, address): &Target| round.links.contains_key(address) || is_configured(*vip, *address);
            !round.is_blocked() || round.targets.iter().all(is_known)
        });
    }

    pub(super) fn receive(&mut self, claim: &Claim) {
        let target = (claim.interface.clone(), claim.address);
        for round in self.rounds.values_mut() {
            if claim.is_solicited && round.targets.contains(&target) && round.replies.len() < MAX_REPLIES {
                round.replies.insert((claim.address, claim.mac));
            }
        }
    }

    /// Continues the rounds that are due, and returns the verdicts for waiting takeovers.
    pub(super) fn update(&mut self, now: BootTime) -> Vec<(VipId, Verdict)> {
        let mut verdicts = Vec::new();
        // All rounds wait for the queued probes, since an address that was not probed would look free.
        if !self.unsent.is_empty() {
            return verdicts;
        }

        // A round is kept until its VIP is free.
        self.rounds.retain(|vip, round| {
            if now < round.due {
                return true;
            }
            if round.remaining == 0 {
                if let Some(verdict) = round.verdict() {
                    verdicts.push((*vip, verdict));
                }
                let Some(state) = round.next_state(&self.links) else { return false };
                round.state = state;
                if matches!(state, State::Joining) {
                    round.due = now + JOIN_TIME;
                    return true;
                }
                // The VIP is blocked, so its probes begin again.
                round.gap = INTERVAL;
                round.replies.clear();
                round.remaining = PROBES;
            }

            round.remaining -= 1;
            round.due = now + round.gap;
            self.unsent.extend(round.targets.iter().cloned());
            true
        });
        verdicts
    }

    /// Returns the addresses to probe now.
    pub(super) fn poll(&mut self, now: BootTime) -> Vec<Target> {
        if now < self.next_burst || self.unsent.is_empty() {
            return Vec::new();
        }
        self.next_burst = now + BURST_INTERVAL;
        let burst: Vec<Target> = iter::from_fn(|| self.unsent.pop_first()).take(BURST).collect();
        // A late probe leaves the full time for its reply. The probes for links are left out, since other rounds repeat them.
        for round in self.rounds.values_mut() {
            if burst.iter().any(|target| round.is_vip_target(target)) {
                round.due = round.due.max(now + round.gap);
            }
        }
        burst
    }

    pub(super) fn poll_timeout(&self) -> Option<BootTime> {
        if self.unsent.is_empty() {
            self.rounds.values().map(|round| round.due).min()
        } else {
            Some(self.next_burst)
        }
    }

    pub(super) fn blocked(&self) -> impl Iterator<Item = VipId> {
        self.rounds.iter().filter(|(_, round)| round.is_blocked()).map(|(vip, _)| *vip)
    }
}
