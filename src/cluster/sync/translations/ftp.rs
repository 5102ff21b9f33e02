//! Lists the conntrack entries of FTP while sessions exist. Neither a transfer nor a rewritten command causes a record of the master daemon.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use failover::VipId;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout_at};

use crate::cluster::sync::{Context, Update, schedule};
use crate::kernel::nat::conntrack::transfer::{self, FlowKey, ServiceFlow};
use crate::support::threads;

/// How often unchanged entries are sent again.
const RENEWAL: Duration = Duration::from_secs(60);
/// The lifetime of an open copy in seconds, as IPVS has it by default. No IPVS connection ends the copy of a transfer.
const TIMEOUT: u32 = 900;
/// The pause after a listing is this many times as long as the listing.
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub(super) struct Sessions {
    may_exist: AtomicBool,
    first_session: Notify,
    needs_all: AtomicBool,
    /// The entries that the peers have, without timeouts. The lock keeps listings in their order.
    sent: Mutex<HashMap<FlowKey, ServiceFlow>>,
    /// The open sessions of the last listing, by virtual address.
    open: std::sync::Mutex<BTreeMap<IpAddr, u64>>,
}

impl Sessions {
    /// The entries decide instead of the configuration, because a firewall can also assign the helper.
    pub(super) fn notice(&self, flow: &ServiceFlow) {
        if flow.ftp.is_some() && !self.may_exist.swap(true, Ordering::Relaxed) {
            self.first_session.notify_one();
        }
    }

    fn count(&self, addresses: &BTreeSet<IpAddr>) -> u64 {
        let open = threads::lock(&self.open);
        addresses.iter().filter_map(|address| open.get(address)).sum()
    }

    fn set_counts(&self, flows: &[ServiceFlow]) {
        let mut open = threads::lock(&self.open);
        open.clear();
        for session in flows.iter().filter(|flow| !flow.is_closed && flow.control_connection().is_none()) {
            *open.entry(session.virtual_address()).or_default() += 1;
        }
    }
}

pub(in crate::cluster::sync) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let mut renewed = Instant::now();
    loop {
        let start = Instant::now();
        if start - renewed >= RENEWAL {
            send_all_next(&context);
            renewed = start;
        }
        publish(&context).await;
        let sessions = &context.translations.ftp;
        if sessions.may_exist.load(Ordering::Relaxed) {
            sleep(start.elapsed() * PAUSE_FACTOR).await;
        }
        let _ = timeout_at(schedule::next_read(), sessions.first_session.notified()).await;
    }
}

/// The open sessions at a VIP of this director.
pub(in crate::cluster::sync) fn count_sessions(context: &Context, vip: VipId) -> u64 {
    context.translations.ftp.count(&context.settings.addresses(&[vip].into()))
}

/// Makes the next listing pass unchanged entries on too.
pub(in crate::cluster::sync) fn send_all_next(context: &Context) {
    context.translations.ftp.needs_all.store(true, Ordering::Relaxed);
}

/// Passes the changed entries of the owned VIPs to the sender tasks.
pub(in crate::cluster::sync) async fn publish(context: &Context) {
    let sessions = &context.translations.ftp;
    let mut sent = sessions.sent.lock().await;
    if context.owned().is_empty() || !sessions.may_exist.swap(false, Ordering::Relaxed) {
        sent.clear();
        sessions.set_counts(&[]);
        return;
    }
    let addresses = context.addresses.clone();
    let listed = tokio::task::spawn_blocking(move || transfer::list_ftp(&addresses)).await;
    let listed = listed.unwrap_or_else(|error| Err(error.into()));
    let Some(mut flows) = context.translations.log_failure(listed) else {
        sessions.may_exist.store(true, Ordering::Relaxed);
        return;
    };
    sessions.may_exist.fetch_or(!flows.is_empty(), Ordering::Relaxed);
    sessions.set_counts(&flows);

    let served = context.settings.addresses(&context.owned());
    let needs_all = sessions.needs_all.swap(false, Ordering::Relaxed);
    let former = std::mem::take(&mut *sent);
    flows.retain_mut(|flow| {
        if !served.contains(&flow.virtual_address()) {
            return false;
        }
        let state = ServiceFlow { timeout: 0, ..*flow };
        sent.insert(flow.key(), state);
        if !flow.is_closed {
            flow.timeout = TIMEOUT;
        }
        former.get(&flow.key()) != Some(&state) || needs_all && !flow.is_closed
    });
    if !flows.is_empty() {
        drop(context.updates.send(Update::Translations(flows.into())));
    }
}
