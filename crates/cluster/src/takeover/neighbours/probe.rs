//! The probe that asks who has the addresses of a VIP, by ARP (RFC 5227) or by neighbour solicitation, and what its answers mean.
//!
//! A director that no node has ever heard may run without the cluster, for example with its former file, so no lease limits it. A probe
//! therefore also asks for the link addresses of such directors. If one MAC address answers for both, that director has the VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use config::Interface;
use failover::{BootTime, NodeId};
use kernel::neighbour::MacAddr;
use kernel::neighbour::watch::AddressClaim;

use super::requests::KnownHosts;

/// How often a probe asks for each address.
const REQUESTS: u32 = 2;
/// How many answers to one probe are kept.
const MAX_ANSWERS: usize = 256;

/// An address, and the interface on which a probe asks for it.
pub(crate) type Target = (Interface, IpAddr);

/// Which host has an address that this node wants to acquire. The most serious case is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProbeResult {
    /// No host has answered.
    Free,
    /// The addresses are free, but the machine of an unheard director has answered for its link.
    UnheardRuns,
    /// A direct-routing realserver has answered, although it should not answer ARP for the address.
    Realserver(IpAddr, MacAddr),
    /// Another director has answered, although it should have released the address.
    Director(IpAddr, MacAddr),
    /// A host that is not known as a director or realserver has answered.
    Unknown(IpAddr, MacAddr),
    /// A director that no node has ever heard has answered.
    Unheard(IpAddr, MacAddr, NodeId),
}

impl ProbeResult {
    pub(crate) const fn is_free(self) -> bool {
        matches!(self, Self::Free | Self::UnheardRuns)
    }
}

#[derive(Debug)]
pub(super) struct Probe {
    /// The addresses of the VIP and of `unheard`, each with the number of requests that are still to be sent.
    unsent: BTreeMap<Target, u32>,
    /// The link addresses of the directors that were unheard when the probe began.
    unheard: BTreeMap<IpAddr, NodeId>,
    /// The time between two requests for an address, and the time to wait for answers after the last.
    gap: Duration,
    end: BootTime,
    answers: BTreeSet<Answer>,
}

/// See [`AddressClaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Answer {
    address: IpAddr,
    mac: MacAddr,
    is_solicited: bool,
}

impl Probe {
    pub(super) fn new(
        now: BootTime,
        addresses: &[Target],
        unheard: &BTreeMap<IpAddr, NodeId>,
        timeout: Duration,
    ) -> Self {
        let mut unsent = BTreeMap::new();
        for (interface, address) in addresses {
            for target in unheard.keys().chain([address]) {
                unsent.insert((interface.clone(), *target), REQUESTS);
            }
        }
        let end = if unsent.is_empty() { now } else { now + timeout };
        Self { unsent, unheard: unheard.clone(), gap: timeout / REQUESTS, end, answers: BTreeSet::new() }
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.unsent.keys()
    }

    /// Whether the probe needs another request for a target.
    pub(super) fn awaits(&self, target: &Target) -> bool {
        self.unsent.get(target).is_some_and(|count| *count > 0)
    }

    pub(super) const fn gap(&self) -> Duration {
        self.gap
    }

    /// Records that a request was sent. A late request extends the probe, to leave time for the answer.
    pub(super) fn sent(&mut self, now: BootTime, target: &Target) {
        if let Some(count) = self.unsent.get_mut(target).filter(|count| **count > 0) {
            *count -= 1;
            self.end = self.end.max(now + self.gap);
        }
    }

    pub(super) fn received(&mut self, claim: &AddressClaim) {
        let is_asked = self.unsent.contains_key(&(claim.interface.clone(), claim.address));
        if is_asked && self.answers.len() < MAX_ANSWERS {
            let AddressClaim { address, mac, is_solicited, .. } = *claim;
            self.answers.insert(Answer { address, mac, is_solicited });
        }
    }

    /// When the probe ends. `None` while there are requests to send.
    pub(super) fn end(&self) -> Option<BootTime> {
        self.unsent.values().all(|count| *count == 0).then_some(self.end)
    }

    /// The most serious of the answers.
    pub(super) fn result(&self, directors: &KnownHosts, realservers: &KnownHosts) -> ProbeResult {
        let mut unheard_macs = BTreeMap::new();
        for answer in self.answers.iter().filter(|answer| answer.is_solicited) {
            if let Some(node) = self.unheard.get(&answer.address) {
                unheard_macs.insert(answer.mac, *node);
            }
        }

        let judge = |&Answer { address, mac, is_solicited }: &Answer| {
            let is_link = self.unheard.contains_key(&address);
            match unheard_macs.get(&mac) {
                Some(_) if is_link => ProbeResult::UnheardRuns,
                Some(node) if is_solicited => ProbeResult::Unheard(address, mac, *node),
                // IPv6 addresses are probed only to find unheard directors.
                _ if is_link || address.is_ipv6() => ProbeResult::Free,
                _ if directors.contains(mac) && is_solicited => ProbeResult::Director(address, mac),
                // The last announcement of a director can arrive after it has released the address.
                _ if directors.contains(mac) => ProbeResult::Free,
                _ if realservers.contains(mac) => ProbeResult::Realserver(address, mac),
                _ => ProbeResult::Unknown(address, mac),
            }
        };
        self.answers.iter().map(judge).max().unwrap_or(ProbeResult::Free)
    }
}
