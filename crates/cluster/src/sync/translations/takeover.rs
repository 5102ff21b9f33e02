//! Makes the copies of a VIP's conntrack entries this director's own, and prompts the clients that have none.
//!
//! Such a client can wait for ever for data that no longer reaches it. Its answer to a tickle passes the rules like a new flow. With the
//! former source and port, the connection continues. Otherwise, the realserver resets it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use failover::{BootTime, VipId};
use kernel::lease_filter::DROP_RESETS;
use kernel::mirror::Established;
use kernel::nat::conntrack::transfer::{self, Existing, FlowKey};
use tokio::time::{sleep, timeout};

use super::services::SourceKind;
use super::{flow_key, local, standby};
use crate::sync::Context;
use crate::sync::ended::{PAUSE, ROUNDS, send_tickles};
use crate::sync::mirror::{STEP, Translation};

/// How long the tickles wait for a former owner that can still send missing connections.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(30);

struct Client {
    key: FlowKey,
    connection: Established,
}

pub(in crate::sync) async fn inherit(context: &Context, vips: &BTreeSet<VipId>) {
    standby::install(context, &local::take_clients(context, vips), Existing::Keep, usize::MAX);
    sleep(PAUSE).await;
    if !context.inputs.borrow().has_source_nat {
        return;
    }
    let _ = timeout(INVENTORY_TIMEOUT, context.translations.inventories.closed()).await;
    let ended = local::end_connections(context, vips).await;
    let ended = context.translations.log_failure(ended).unwrap_or_default();
    // The task outlives this function, which the arrival of another VIP cancels.
    tokio::spawn(Arc::clone(&context.ended).prompt_after(DROP_RESETS, move |_| ended));
    let waiting = adopt(context, vips).await;
    prompt(context, waiting).await;
}

async fn prompt(context: &Context, mut waiting: Vec<Client>) {
    for _ in 0..ROUNDS {
        if waiting.is_empty() {
            return;
        }
        send_tickles(waiting.iter().map(|client| client.connection).collect()).await;
        sleep(PAUSE).await;
        let mut prompted = std::mem::take(&mut waiting);
        while !prompted.is_empty() {
            let step = prompted.split_off(prompted.len().saturating_sub(STEP));
            waiting.extend(assure(context, step));
            tokio::task::yield_now().await;
        }
    }
}

/// Queues the lookups that the former owner would have made. Returns the TCP clients without an entry.
async fn adopt(context: &Context, vips: &BTreeSet<VipId>) -> Vec<Client> {
    let translations = &context.translations;
    let vip_filter = context.own_connections(vips);
    let mut cursor = context.feed.mirror().cursor(|group| group.is_connection && vip_filter.contains(group));
    let mut waiting = Vec::new();
    loop {
        let now = BootTime::now();
        let mut clients = Vec::new();
        let step = context.feed.visit(&mut cursor, |entry| {
            let fields = entry.fields();
            let is_present = entry.translation() == Translation::Present;
            if fields.has_ended() || fields.is_half_open() {
                return;
            }
            let kind = translations.source_kind(&context.inputs.borrow(), &fields);
            if !is_present && matches!(kind, None | Some(SourceKind::Draining)) {
                return;
            }
            let key = flow_key(&fields);
            if fields.is_udp() || !is_present {
                translations.queue().push_update(key, now);
            }
            if fields.is_tcp()
                && let Some(connection) = Established::of(&fields)
            {
                clients.push(Client { key, connection });
            }
        });
        if !step.await {
            return waiting;
        }
        translations.queued.notify_one();
        waiting.extend(assure(context, clients));
        context.until_peers_keep_up().await;
    }
}

/// Protects the entries of idle connections from eviction. Returns the clients without an entry.
fn assure(context: &Context, clients: Vec<Client>) -> impl Iterator<Item = Client> {
    let keys: Vec<_> = clients.iter().map(|client| client.key).collect();
    let found = context.translations.log_failure(transfer::assure(&keys)).unwrap_or_default();
    clients.into_iter().zip(found).filter(|(_, exists)| !exists).map(|(client, _)| client)
}
