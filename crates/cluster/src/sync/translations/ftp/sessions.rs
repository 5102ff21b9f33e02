//! The FTP sessions in this director's conntrack table, and what the peers know of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use failover::BootTime;
use kernel::nat::conntrack::transfer::{FlowKey, ServiceFlow, in_order_of_creation};

/// How often unchanged entries are sent again.
const RENEWAL: Duration = Duration::from_secs(60);
/// The lifetime of an open copy in seconds, as IPVS has it by default. No IPVS connection ends the copy of a transfer.
const TIMEOUT: u32 = 900;

/// The key of a session is that of its control connection.
#[derive(Default)]
pub(super) struct Sessions {
    by_address: BTreeMap<IpAddr, BTreeMap<FlowKey, Session>>,
    /// The sessions to look up at once, and at the latest before a handover.
    due: BTreeSet<FlowKey>,
    /// The addresses that this director serves, each with the time of its arrival.
    served: BTreeMap<IpAddr, BootTime>,
}

#[derive(Default)]
struct Session {
    transfers: BTreeSet<FlowKey>,
    sent: Option<Sent>,
}

struct Sent {
    at: Instant,
    open_flows: Vec<ServiceFlow>,
}

impl Sessions {
    /// Makes the session due if it or its transfer is new.
    pub(super) fn insert(&mut self, control: FlowKey, transfer: Option<FlowKey>) {
        let session = self.by_address.entry(control.service.ip()).or_default().entry(control).or_default();
        let has_new_transfer = transfer.is_some_and(|key| session.transfers.insert(key));
        if has_new_transfer || session.sent.is_none() {
            self.set_due(control);
        }
    }

    pub(super) fn set_due(&mut self, control: FlowKey) {
        if self.served.contains_key(&control.service.ip()) {
            self.due.insert(control);
        }
    }

    /// The sessions of an address that has arrived are sent again: the helper on the former owner would ignore further commands.
    pub(super) fn set_served(&mut self, served: BTreeMap<IpAddr, BootTime>) {
        for (address, since) in &served {
            if self.served.get(address) != Some(since) {
                self.resend(*address);
            }
        }
        self.served = served;
    }

    pub(super) fn resend(&mut self, address: IpAddr) {
        for (control, session) in self.by_address.get_mut(&address).into_iter().flatten() {
            session.sent = None;
            self.due.insert(*control);
        }
    }

    pub(super) fn take_due(&mut self, limit: usize) -> Vec<FlowKey> {
        std::iter::from_fn(|| self.due.pop_first()).take(limit).collect()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = FlowKey> {
        self.by_address.values().flat_map(BTreeMap::keys).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub(super) fn count(&self, address: IpAddr) -> u64 {
        self.by_address.get(&address).map_or(0, BTreeMap::len) as u64
    }

    /// The keys of a session's conntrack entries.
    pub(super) fn keys(&self, control: FlowKey) -> Vec<FlowKey> {
        let mut keys = vec![control];
        if let Some(session) = self.by_address.get(&control.service.ip()).and_then(|all| all.get(&control)) {
            keys.extend(&session.transfers);
        }
        keys
    }

    /// Takes the entries that the kernel has for the [keys](Self::keys) of a session. Returns the entries to send.
    pub(super) fn update(
        &mut self,
        control: FlowKey,
        entries: Vec<ServiceFlow>,
        now: Instant,
    ) -> Vec<ServiceFlow> {
        let mut flows = in_order_of_creation(entries);
        let mut open_flows = Vec::new();
        for flow in flows.iter_mut().filter(|flow| !flow.is_closed) {
            flow.timeout = TIMEOUT;
            open_flows.push(*flow);
        }

        let sessions = self.by_address.entry(control.service.ip()).or_default();
        let has_ended = open_flows.is_empty();
        let session = sessions.entry(control).or_default();
        session.transfers = open_flows.iter().map(ServiceFlow::key).filter(|key| *key != control).collect();
        let was_sent_lately =
            session.sent.as_ref().is_some_and(|sent| sent.open_flows == flows && now - sent.at < RENEWAL);
        if was_sent_lately || !self.served.contains_key(&control.service.ip()) {
            flows.clear();
        } else {
            session.sent = Some(Sent { at: now, open_flows });
        }
        if has_ended {
            sessions.remove(&control);
        }
        flows
    }
}
