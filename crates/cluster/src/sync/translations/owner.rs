//! Looks up the conntrack entries of this director's connections, and passes them to the sender tasks.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use failover::BootTime;
use ipvs::sync::{Fields, Record, records};
use kernel::lease_filter::SynLog;
use kernel::nat::conntrack::transfer::{self, FlowKey, ServiceFlow};
use kernel::segments::TEST_CLIENT_PORTS;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::services::SourceKind;
use super::{BATCH, flow_key, mirror_key};
use crate::sync::daemons::MASTER_DELAY;
use crate::sync::mirror::{Entry, LIFETIME_TOLERANCE, Mirror, Translation};
use crate::sync::{Context, Inputs, Update};

/// A TCP connection that ends within this time costs no lookup. No record tells the end of a UDP flow, which is looked up at once.
const MIN_AGE: Duration = Duration::from_secs(1);
/// The lookups of new connections run this long between two steps of a copy.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// The seconds by which the copy of a UDP entry outlasts its renewal. A longer time would hold too many ports after a takeover.
const UDP_MARGIN: u32 = 3;
/// The default of `nf_conntrack_udp_timeout` in seconds. Streams have a longer timeout.
const SINGLE_EXCHANGE: u32 = 30;
/// The seconds by which the copy of a TCP entry outlasts its IPVS connection. Usually, IPVS deletes the entry together with the connection.
const TCP_MARGIN: u32 = 60;

/// Queues the connection of a record that the master daemon has sent, and that is not older than `not_before`.
pub(in crate::sync) fn on_record(
    context: &Context,
    inputs: &Inputs,
    mirror: &mut Mirror,
    fields: &Fields<'_>,
    translation: Translation,
    not_before: BootTime,
) {
    if fields.has_ended() {
        return;
    }
    let translations = &context.translations;
    let due = if fields.is_udp() { not_before } else { not_before + MIN_AGE };
    let mut queue = translations.queue();
    let is_earliest = queue.next_due().is_none_or(|next| due < next);
    let was_handled =
        matches!(translation, Translation::Present | Translation::Missing | Translation::Absent);
    let will_be_copied = if was_handled {
        queue.push_update(flow_key(fields), due)
    } else {
        let Some(kind) = translations.source_kind(inputs, fields) else { return };
        let is_queued = queue.push_first(flow_key(fields), due);
        is_queued && kind != SourceKind::Masqueraded
    };
    if is_earliest {
        translations.queued.notify_one();
    }
    if !will_be_copied {
        mirror.set_translation(fields, Translation::Missing);
    }
}

pub(in crate::sync) async fn run(context: Arc<Context>) -> anyhow::Result<()> {
    let translations = &context.translations;
    let mut resumed = BootTime::now();
    loop {
        let now = BootTime::now();
        let batch = translations.queue().take(now);
        let next_due = translations.queue().next_due();
        if let Some(keys) = batch {
            publish(&context, &keys);
            if BootTime::now().since(resumed) >= TIME_SLICE {
                yield_now().await;
                resumed = BootTime::now();
            }
        } else if let Some(due) = next_due {
            let _ = timeout(due.since(now), translations.queued.notified()).await;
        } else {
            translations.queued.notified().await;
        }
    }
}

/// About how many connections an overloaded director has not looked up in time. A handover would end before their lookups.
pub(in crate::sync) fn backlog(context: &Context) -> u64 {
    let late = BootTime::from_origin(BootTime::now().since_origin().saturating_sub(MIN_AGE));
    let mirror = context.feed.mirror();
    let queue = context.translations.queue();
    // Each sampled connection stands for the full batch before it, so a short queue is no backlog. Most of the queue has usually ended.
    let sample = queue.due_before(late).skip(BATCH).step_by(BATCH);
    let open = sample.filter(|key| mirror.get(&mirror_key(**key), late).is_some_and(Entry::is_counted));
    (open.count() * BATCH) as u64
}

/// Passes the entries of the latest connections to the sender tasks at once, for a handover.
pub(in crate::sync) fn flush(context: &Context, syn_log: Option<&SynLog>) {
    let mut queue = context.translations.queue();
    let mut keys = queue.take_first();
    // No record tells that a realserver has reset a connection. Only its SYN tells the next connection from that port from an update.
    if let Some(log) = syn_log
        && queue.updates().next().is_some()
    {
        let now = BootTime::now();
        let syns = log.read(|at| now.since(at) < MASTER_DELAY).unwrap_or_default();
        let clients: HashSet<_> = syns.iter().map(|syn| syn.client).collect();
        keys.extend(queue.updates().filter(|key| clients.contains(&key.client)));
    }
    drop(queue);
    publish(context, &keys);
}

/// The entries of the connections in some records. Ended connections only reserve their ports.
pub(in crate::sync) fn flows_of(
    context: &Context,
    bytes: &[u8],
    is_wanted: fn(&Fields<'_>) -> bool,
) -> Vec<ServiceFlow> {
    let inputs = context.inputs.borrow();
    if !inputs.has_source_nat {
        return Vec::new();
    }
    let all = records(bytes).flatten().map(Record::fields);
    let connections: Vec<_> = all
        .filter(|fields| is_wanted(fields) && context.translations.source_kind(&inputs, fields).is_some())
        .collect();
    drop(inputs);
    look_up(context, &connections)
}

fn publish(context: &Context, keys: &[FlowKey]) {
    let served = context.settings.addresses(&context.owned());
    let now = BootTime::now();
    let mirror = context.feed.mirror();
    let keys = keys.iter().filter(|key| served.contains(&key.service.ip()));
    let entries = keys.filter_map(|key| mirror.get(&mirror_key(*key), now));
    let connections = entries.map(|entry| Fields { options: &[], ..entry.fields() });
    let connections: Vec<_> = connections.filter(|fields| !fields.has_ended()).collect();
    drop(mirror);
    let flows: Vec<_> = connections.chunks(BATCH).flat_map(|batch| look_up(context, batch)).collect();
    follow_udp(context, &flows, now);
    if !flows.is_empty() {
        let _ = context.updates.send(Update::Translations(flows.into()));
    }
}

/// Queues UDP flows again, and renews their records: the master daemon ignores the packets of realservers.
fn follow_udp(context: &Context, flows: &[ServiceFlow], now: BootTime) {
    let mut mirror = context.feed.mirror();
    let mut renewed = Vec::new();
    for flow in flows.iter().filter(|flow| mirror_key(flow.key()).is_udp()) {
        let Some(entry) = mirror.get(&mirror_key(flow.key()), now) else { continue };
        let is_client_silent = now.since(entry.observed()).as_secs() > LIFETIME_TOLERANCE.into();
        let mut fields = entry.fields();
        if is_client_silent && fields.timeout < flow.timeout {
            fields.timeout = flow.timeout;
            fields.append(&mut renewed);
        }

        // A single exchange is looked up only after its end. The kernel rounds the remaining time down.
        let remaining = flow.timeout.saturating_sub(UDP_MARGIN);
        let pause = if remaining > SINGLE_EXCHANGE { remaining / 2 } else { remaining + 1 };
        let pause = pause.min(fields.timeout.saturating_sub(UDP_MARGIN)).max(1);
        context.translations.queue().push_renewal(flow.key(), now + Duration::from_secs(pause.into()));
    }
    for record in records(&renewed).flatten() {
        mirror.insert(&record.fields(), now, now);
    }
    context.broadcast(renewed, Update::Records);
}

/// Returns the entries with the lifetimes of their copies, and notes in the mirror which entries can move.
fn look_up(context: &Context, connections: &[Fields<'_>]) -> Vec<ServiceFlow> {
    if connections.is_empty() {
        return Vec::new();
    }
    let keys: Vec<_> = connections.iter().map(flow_key).collect();
    let entries = context.translations.log_failure(transfer::look_up(&keys));
    let mut mirror = context.feed.mirror();
    let Some(entries) = entries else {
        for fields in connections {
            mirror.set_translation(fields, Translation::Missing);
        }
        return Vec::new();
    };

    let own_addresses = context.inputs.borrow().kernel.own_addresses();
    let mut flows = Vec::new();
    for (fields, entry) in connections.iter().zip(entries) {
        let kind = context.translations.source_kind(&context.inputs.borrow(), fields);
        let may_be_plain_nat = matches!(kind, None | Some(SourceKind::Draining));
        if may_be_plain_nat && entry.is_none_or(|flow| flow.source == flow.client) {
            continue;
        }
        let Some(mut flow) = entry.filter(|flow| !flow.is_untranslated()) else {
            on_absent(kind, &mut mirror, fields);
            continue;
        };

        // Unlike a program on this director, a drill sends to the next owner.
        let is_program =
            own_addresses.contains(&flow.client.ip()) && !TEST_CLIENT_PORTS.contains(&flow.client.port());
        if is_program || own_addresses.contains(&flow.realserver.ip()) {
            // Without its translation, the flow is invalid, and the peers count it as lost too.
            flow.source = flow.client;
        }
        let can_move = flow.is_valid(&context.addresses);
        mirror.set_translation(fields, if can_move { Translation::Present } else { Translation::Missing });
        context.translations.ftp.notice(&flow);

        if fields.is_udp() {
            flow.timeout = flow.timeout.saturating_add(UDP_MARGIN);
        } else if !flow.is_closed {
            // The timers of IPVS are late by up to an eighth.
            flow.timeout = fields.timeout.saturating_add(fields.timeout / 8 + TCP_MARGIN);
        }
        flows.push(flow);
    }
    flows
}

/// IPVS keeps a UDP flow longer than conntrack does. The client's next packet then gets a new entry on any director.
fn on_absent(kind: Option<SourceKind>, mirror: &mut Mirror, fields: &Fields<'_>) {
    if kind == Some(SourceKind::Masqueraded) {
        mirror.set_translation(fields, Translation::Missing);
    } else if fields.is_open() && !fields.is_udp() {
        mirror.set_translation(fields, Translation::Absent);
    } else if mirror.get(fields, BootTime::now()).map(Entry::translation) == Some(Translation::Present) {
        mirror.set_translation(fields, Translation::Unknown);
    }
}
