//! Gets the waiting clients of ended connections a reset after a takeover.
//!
//! Only the owner of a VIP can prompt clients. If the VIP moves while the connections of a dead realserver end, the former owner has lost
//! the address, and the next owner has already deleted its copies. Each director therefore remembers these clients for a while.
//! The same applies to the clients of `local_sockets`, which `file` also passes to the next daemon.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover::{BootTime, VipId};
use kernel::lease_filter::DROP_RESETS;
use kernel::mirror::Established;
use kernel::segments::Tickle;
use kernel::tickle;
use model::Call;
use support::threads;
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use self::file::EndedFile;
use super::Ownership;
use crate::peers::message::Message;
use crate::peers::{Calls, Topic};

/// Covers the owner's search (15 s), its flush (30 s), the prompts for a million clients (20 s), and a failover.
pub(super) const MEMORY: Duration = Duration::from_secs(120);
/// The pause between two rounds of tickles. The neighbours learn the new owner meanwhile, and a client answers two tickles per second.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
pub(super) const ROUNDS: usize = 3;
/// How often a prompt looks whether the lease filter lets resets pass again.
const FILTER_CHECK: Duration = Duration::from_millis(100);
/// How often connections that are older than `MEMORY` are forgotten.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The connections that lvsd has ended lately.
pub(super) struct Ended {
    batches: Mutex<Vec<Batch>>,
    owned: watch::Receiver<BTreeMap<VipId, Ownership>>,
    calls: Calls,
    file: EndedFile,
}

#[derive(Debug, PartialEq, Eq)]
struct Batch {
    time: BootTime,
    connections: Box<[Established]>,
}

impl Batch {
    fn new(time: BootTime, connections: Vec<Established>) -> Self {
        Self { time, connections: connections.into() }
    }

    /// Whether these are connections of local programs, which the file has too.
    fn is_local(&self) -> bool {
        self.connections.iter().all(|connection| connection.realserver == connection.virtual_)
    }
}

impl Ended {
    pub(super) fn new(
        owned: watch::Receiver<BTreeMap<VipId, Ownership>>,
        calls: Calls,
        file: EndedFile,
    ) -> Self {
        Self { batches: Mutex::new(file.load()), owned, calls, file }
    }

    pub(super) fn remember(&self, time: BootTime, connections: Vec<Established>) {
        if connections.is_empty() {
            return;
        }
        let batch = Batch::new(time, connections);
        self.file.append(&batch);
        threads::lock(&self.batches).push(batch);
    }

    fn expire(&self, now: BootTime) {
        let mut batches = threads::lock(&self.batches);
        let expired: Vec<_> = batches.extract_if(.., |batch| batch.time + MEMORY <= now).collect();
        if expired.iter().any(Batch::is_local) {
            self.file.replace(&batches);
        }
    }

    /// The connections stay remembered, since their VIP can leave and return before all clients are prompted.
    fn at(&self, addresses: &BTreeSet<IpAddr>) -> Vec<Established> {
        let batches = threads::lock(&self.batches);
        let all = batches.iter().flat_map(|batch| &batch.connections);
        all.filter(|connection| addresses.contains(&connection.virtual_.address())).copied().collect()
    }

    pub(super) fn owned(&self) -> BTreeSet<VipId> {
        self.owned.borrow().keys().copied().collect()
    }

    pub(super) fn addresses(&self, vips: &BTreeSet<VipId>) -> BTreeSet<IpAddr> {
        self.calls.settings().map_or_default(|settings| settings.addresses(vips))
    }

    /// Prompts the remembered clients of each VIP that this director acquires, and answers the calls of former owners.
    pub(super) async fn run(self: Arc<Self>) {
        let mut calls = self.calls.incoming(Topic::Ended);
        let mut owned = self.owned.clone();
        let mut former = BTreeSet::new();
        loop {
            tokio::select! {
                Ok(()) = owned.changed() => {}
                Some(call) = calls.recv() => self.answer(call),
                () = sleep(EXPIRY_INTERVAL) => {}
            }
            self.expire(BootTime::now());
            let present = self.owned();
            let acquired = self.addresses(&(&present - &former));
            former = present;
            if !acquired.is_empty() {
                // The addresses have not arrived yet.
                tokio::spawn(Arc::clone(&self).prompt_after(DROP_RESETS, move |ended| ended.at(&acquired)));
            }
        }
    }

    fn answer(self: &Arc<Self>, call: Call) {
        if let Some(Message::Ended(connections)) = Message::decode(call.request) {
            self.receive(connections, Duration::ZERO);
            let _ = call.reply.send(vec![true.into()]);
        }
    }

    /// Takes the connections that a former owner has ended. After `delay`, prompts the clients of this director's VIPs among them.
    pub(super) fn receive(self: &Arc<Self>, mut connections: Vec<Established>, delay: Duration) {
        let Ok(settings) = self.calls.settings() else { return };
        let vips: BTreeSet<_> = settings.vips.iter().flat_map(|vip| &vip.addresses).collect();
        connections.retain(|connection| vips.contains(&connection.virtual_.address()));
        self.remember(BootTime::now(), connections.clone());
        let of_owned_vips = move |ended: &Self| {
            let owned = ended.addresses(&ended.owned());
            connections.retain(|connection| owned.contains(&connection.virtual_.address()));
            connections
        };
        tokio::spawn(Arc::clone(self).prompt_after(delay, of_owned_vips));
    }

    /// Waits for `delay`, and until the lease filter lets resets pass. Prompts the clients that `select` returns then.
    pub(super) async fn prompt_after(
        self: Arc<Self>,
        delay: Duration,
        select: impl FnOnce(&Self) -> Vec<Established>,
    ) {
        sleep(delay).await;
        self.until_resets_pass().await;
        let connections = select(&self);
        if connections.is_empty() {
            return;
        }
        for _ in 0..ROUNDS {
            send_tickles(connections.clone()).await;
            sleep(PAUSE).await;
            self.until_resets_pass().await;
        }
    }

    /// An inventory extends the time without resets for as long as it runs, at most for [`super::MAX_INVENTORY_DELAY`].
    async fn until_resets_pass(&self) {
        let are_dropped =
            || self.owned.borrow().values().any(|ownership| ownership.lease.drops_resets(BootTime::now()));
        while are_dropped() {
            sleep(FILTER_CHECK).await;
        }
    }
}

/// This kind of tickle does not harm a new connection from the same port.
pub(super) async fn send_tickles(connections: Vec<Established>) {
    let send = move || tickle::send_all(&[Tickle::SynAck], &connections, &BTreeSet::new());
    let _ = tokio::task::spawn_blocking(send).await;
}
