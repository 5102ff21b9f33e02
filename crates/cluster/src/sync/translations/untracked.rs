//! Creates the copies of translated connections again when this director begins to use source NAT.
//!
//! IPVS decides at the creation of an entry whether conntrack sees its packets (`IP_VS_CONN_F_NFCT`), and no record changes that. A copy
//! that has arrived while `net.ipv4.vs.conntrack` was off would therefore lose its source NAT after a takeover. For example, the owner
//! gets a file with `source_nat` before this director does.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ipvs::sync::{Fields, Messages, Record, records};
use kernel::nat::conntrack::transfer::{self, Existing, FlowKey, ServiceFlow};
use support::threads;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{BATCH, flow_key, served, standby};
use crate::sync::Context;
use crate::sync::mirror::{Entry, Translation};

/// How often the end of the peers' copies is checked.
const COPY_CHECK: Duration = Duration::from_millis(100);
/// The time in which the translation of a copy arrives. The owner looks it up a second after the record.
const ARRIVAL: Duration = Duration::from_secs(2);
/// The shortest lifetime in a record, in seconds. With 0, the kernel would use its default.
const LAST_SECOND: u32 = 1;
/// After this time, an entry with that lifetime is gone. The kernel's timers can be late by an eighth.
const EXPIRY: Duration = Duration::from_millis(1200);

pub(in crate::sync) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let mut inputs = context.inputs.clone();
    let report = context.reporter.subscribe();
    loop {
        let recreated_for = *threads::lock(&context.feed.recreated_for);
        let since = inputs.wait_for(|inputs| inputs.tracking_since != recreated_for).await?.tracking_since;
        // After a start, the mirror learns only from the peers which copies the kernel has.
        while report.borrow().awaits_copy() {
            sleep(COPY_CHECK).await;
        }
        let untracked = copies_with_source_nat(&context).await;
        if !untracked.is_empty() {
            sleep(ARRIVAL).await;
            recreate(&context, &untracked).await?;
        }
        *threads::lock(&context.feed.recreated_for) = since;
    }
}

async fn copies_with_source_nat(context: &Context) -> HashSet<FlowKey> {
    let mut keys = HashSet::new();
    let collect = |entry: Entry<'_>| {
        let fields = entry.fields();
        if context.translations.source_kind(&context.inputs.borrow(), &fields).is_some() {
            keys.insert(flow_key(&fields));
        }
    };
    visit_copies(context, collect).await;
    keys
}

async fn recreate(context: &Context, untracked: &HashSet<FlowKey>) -> io::Result<()> {
    // The copies without a translation stay as they are, since their connections are older than the source NAT.
    let mut keys = Vec::new();
    let collect_key = |entry: Entry<'_>| {
        let key = flow_key(&entry.fields());
        if entry.translation() == Translation::Present && untracked.contains(&key) {
            keys.push(key);
        }
    };
    visit_copies(context, collect_key).await;
    if keys.is_empty() {
        return Ok(());
    }
    let flows = translations_of(context, &keys).await;
    let keys: HashSet<_> = keys.into_iter().collect();

    // No later record may renew an entry meanwhile. All streams and handovers wait for this lock.
    let mut backup = context.backup().await?;
    let mut bytes = Vec::new();
    let collect_record = |entry: Entry<'_>| {
        if keys.contains(&flow_key(&entry.fields())) {
            entry.fields().append(&mut bytes);
        }
    };
    visit_copies(context, collect_record).await;
    let copies: Vec<Fields<'_>> = records(&bytes).flatten().map(Record::fields).collect();
    for batch in copies.chunks(BATCH) {
        backup.deliver(messages(batch.iter().map(|copy| Fields { timeout: LAST_SECOND, ..*copy }))).await?;
        yield_now().await;
    }
    backup.drain().await?;
    sleep(EXPIRY).await;
    for batch in copies.chunks(BATCH) {
        backup.deliver(messages(batch.iter().copied())).await?;
        yield_now().await;
    }
    drop(backup);

    // The latest copies were already tracked, so IPVS has deleted their translations with them.
    for batch in flows.chunks(BATCH) {
        standby::install(context, batch, Existing::Keep, usize::MAX);
        yield_now().await;
    }
    tracing::info!(
        "created {} copies of connections again, so that they keep their source NAT",
        copies.len()
    );
    Ok(())
}

/// Visits the open connections of other directors.
async fn visit_copies(context: &Context, mut visit: impl FnMut(Entry<'_>)) {
    let served = served(context);
    let mut cursor =
        context.feed.mirror().cursor(|group| group.is_connection && !served.contains_key(&group.address));
    let mut visit_open = |entry: Entry<'_>| {
        if entry.is_counted() {
            visit(entry);
        }
    };
    while context.feed.visit(&mut cursor, &mut visit_open).await {}
}

async fn translations_of(context: &Context, keys: &[FlowKey]) -> Vec<ServiceFlow> {
    let mut flows = Vec::new();
    for batch in keys.chunks(BATCH) {
        let entries = context.translations.log_failure(transfer::look_up(batch)).unwrap_or_default();
        flows.extend(entries.into_iter().flatten());
        yield_now().await;
    }
    flows
}

fn messages<'a>(copies: impl Iterator<Item = Fields<'a>>) -> Messages {
    let mut messages = Messages::default();
    for copy in copies {
        messages.push(&copy);
    }
    messages
}
