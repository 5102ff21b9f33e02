//! Gets the waiting clients of ended connections a reset after a takeover.
//!
//! Only the owner of a VIP can prompt clients. If the VIP moves while the connections of a dead realserver end, the former owner has lost
//! the address, and the next owner has already deleted its copies. Each director therefore remembers these clients for a while.
//! The same applies to the clients of `local_sockets`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use failover::{BootTime, VipId};
use kernel::lease_filter::DROP_RESETS;
use kernel::mirror::Established;
use kernel::segments::Tickle;
use kernel::tickle;
use support::threads;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Context, Ownership};

/// Covers the owner's search (15 s), its flush (30 s), the prompts for a million clients (20 s), and a failover.
pub(super) const MEMORY: Duration = Duration::from_secs(120);
/// The pause between two rounds of tickles. The neighbours learn the new owner meanwhile, and a client answers two tickles per second.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
pub(super) const ROUNDS: usize = 3;
/// How long the tickles wait for a former owner that can still send missing connections.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a prompt looks whether the lease filter lets resets pass again.
const FILTER_CHECK: Duration = Duration::from_millis(100);

/// The connections that lvsd has ended lately.
#[derive(Default)]
pub(super) struct Ended(Mutex<Vec<Batch>>);

struct Batch {
    time: BootTime,
    connections: Box<[Established]>,
}

impl Ended {
    pub(super) fn remember(&self, time: BootTime, connections: Vec<Established>) {
        if !connections.is_empty() {
            threads::lock(&self.0).push(Batch { time, connections: connections.into() });
        }
    }

    pub(super) fn expire(&self, now: BootTime) {
        threads::lock(&self.0).retain(|batch| now < batch.time + MEMORY);
    }

    /// The connections stay remembered, since their VIP can leave and return before all clients are prompted.
    fn at(&self, addresses: &BTreeSet<IpAddr>) -> Vec<Established> {
        let batches = threads::lock(&self.0);
        let all = batches.iter().flat_map(|batch| &batch.connections);
        all.filter(|connection| addresses.contains(&connection.virtual_.address())).copied().collect()
    }
}

/// Prompts the remembered clients of each VIP that this director acquires.
pub(super) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let mut owned = context.owned.clone();
    let mut former = context.owned();
    loop {
        owned.changed().await?;
        let present: BTreeSet<VipId> = owned.borrow_and_update().keys().copied().collect();
        let acquired = context.settings.addresses(&(&present - &former));
        former = present;
        if !acquired.is_empty() {
            let feed = Arc::clone(&context.feed);
            tokio::spawn(reset(&context, move || feed.ended.at(&acquired)));
        }
    }
}

/// Takes the connections that a former owner has ended.
pub(super) fn receive(context: &Arc<Context>, mut connections: Vec<Established>) {
    connections.retain(|connection| context.addresses.contains(&connection.virtual_.address()));
    context.feed.ended.remember(BootTime::now(), connections.clone());
    let shared = Arc::clone(context);
    let of_owned_vips = move || {
        let owned = shared.settings.addresses(&shared.owned());
        connections.retain(|connection| owned.contains(&connection.virtual_.address()));
        connections
    };
    tokio::spawn(reset(context, of_owned_vips));
}

pub(super) async fn inventories_end(context: &Context) {
    let _ = timeout(INVENTORY_TIMEOUT, context.translations.inventories.closed()).await;
}

/// Waits until the lease filter lets resets pass, and prompts the clients that `select` returns then.
pub(super) fn reset<S: FnOnce() -> Vec<Established>>(
    context: &Context,
    select: S,
) -> impl Future<Output = ()> + use<S> {
    let owned = context.owned.clone();
    async move {
        // The VIP may not have arrived yet.
        sleep(DROP_RESETS).await;
        until_resets_pass(&owned).await;
        let connections = select();
        if connections.is_empty() {
            return;
        }
        for _ in 0..ROUNDS {
            send_tickles(connections.clone()).await;
            sleep(PAUSE).await;
            until_resets_pass(&owned).await;
        }
    }
}

/// An inventory extends the time without resets for as long as it runs, at most for [`super::MAX_INVENTORY_DELAY`].
async fn until_resets_pass(owned: &watch::Receiver<BTreeMap<VipId, Ownership>>) {
    let are_dropped =
        || owned.borrow().values().any(|ownership| ownership.lease.drops_resets(BootTime::now()));
    while are_dropped() {
        sleep(FILTER_CHECK).await;
    }
}

/// This kind of tickle does not harm a new connection from the same port.
pub(super) async fn send_tickles(connections: Vec<Established>) {
    let send = move || tickle::send_all(&[Tickle::SynAck], &connections, &BTreeSet::new());
    let _ = tokio::task::spawn_blocking(send).await;
}
