//! Keeps the conntrack entries of other directors' connections in this kernel.
//!
//! The copies leave a tenth of the table free, and a full table evicts them for this director's own flows. The counts of connections
//! then fall, which causes a repair.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::BootTime;
use ipvs::Protocol;
use ipvs::sync::Fields;
use kernel::nat::TIME_WAIT;
use kernel::nat::conntrack::transfer::{self, Existing, FlowKey, ServiceFlow};
use kernel::tables;
use support::pacer::Pacer;
use tokio::time::{sleep, sleep_until};

use super::dump::TransferredFlows;
use super::services::SourceKind;
use super::{flow_key, local, mirror_key, served};
use crate::sync::mirror::{Entry, Mirror, Translation};
use crate::sync::{Context, Inputs, schedule};

/// Two ticks of the slowest kernel. IPVS ends a rescheduled connection with a timer, and deletes any entry with the same tuple.
const RESCHEDULE_TIME: Duration = Duration::from_millis(20);
/// The backup daemon has processed a record that is older than this.
const DELIVERY_TIME: Duration = Duration::from_millis(200);
/// The copies are verified in 1 % of the time, or in 10 % if the size of the table suggests a loss.
const VERIFY_PACER: Pacer = Pacer::new(100);
const URGENT_PACER: Pacer = Pacer::new(10).at_least(Duration::from_secs(4));

/// The connections in a batch of records that have ended, with the remaining seconds of their entries.
#[derive(Default)]
pub(in crate::sync) struct Ended(Vec<(FlowKey, u32)>);

impl Ended {
    /// An established entry would make IPVS drop the first SYN of a client that uses its port again.
    pub(in crate::sync) fn close(self, context: &Context) {
        context.translations.log_failure(transfer::close(&self.0));
    }
}

/// Follows the record of a peer, which the mirror has just got.
pub(in crate::sync) fn on_record(
    context: &Context,
    inputs: &Inputs,
    mirror: &mut Mirror,
    fields: &Fields<'_>,
    translation: Translation,
    ended: &mut Ended,
) {
    if translation == Translation::Present {
        if fields.has_ended() {
            ended.0.push((flow_key(fields), fields.timeout.min(TIME_WAIT)));
            mirror.set_translation(fields, Translation::Unknown);
        }
    } else if fields.is_open()
        && context.translations.source_kind(inputs, fields) == Some(SourceKind::Masqueraded)
    {
        mirror.set_translation(fields, Translation::Missing);
    } else if translation == Translation::Missing && fields.is_udp() {
        // If the owner still has an entry, it follows the record.
        mirror.set_translation(fields, Translation::Unknown);
    }
}

/// The flows of a peer, by what may be done with them.
#[derive(Default)]
struct Received {
    copies: Vec<ServiceFlow>,
    /// The open flows of VIPs that this director serves already.
    late: Vec<ServiceFlow>,
    /// The late flows whose client has sent here without an entry. They have survived only if they got the same port.
    used: Vec<ServiceFlow>,
    closed: Vec<ServiceFlow>,
    /// The late flows whose record this director lacks.
    unrecorded: Vec<ServiceFlow>,
}

impl Received {
    fn new(context: &Context, flows: Vec<ServiceFlow>) -> Self {
        let served = served(context);
        let own_addresses = context.inputs.borrow().kernel.own_addresses();
        let now = BootTime::now();
        let mut mirror = context.feed.mirror();
        let mut received = Self::default();
        for flow in flows {
            let key = mirror_key(flow.key());
            let is_transfer = flow.control_connection().is_some();
            let served_since = served.get(&flow.virtual_address());
            let is_standby = served_since.is_none();
            let has_local_end = || {
                own_addresses.contains(&flow.realserver.ip())
                    || (is_standby && own_addresses.contains(&flow.client.ip()))
            };
            let entry = mirror.get(&key, now);
            // The entry, if it has changed since this director acquired the VIP.
            let used = entry.filter(|entry| served_since.is_some_and(|since| entry.observed() > *since));

            if !flow.is_valid(&context.addresses) {
                mirror.set_translation(&key, Translation::Missing);
            } else if has_local_end() {
                if !flow.is_closed && !is_transfer {
                    context.translations.deferred().insert(flow.key(), flow);
                }
                mirror.set_translation(&key, Translation::Unknown);
            } else if flow.is_closed && !(is_standby && is_transfer) {
                received.closed.push(flow);
            } else if is_standby {
                received.copies.push(flow);
            } else if matches!(used.map(Entry::translation), Some(Translation::Missing | Translation::Absent))
            {
                received.used.push(flow);
            } else if used.is_none_or(|entry| !entry.fields().has_ended()) {
                received.late.push(flow);
                if !is_transfer && entry.is_none_or(|entry| entry.target().realserver != flow.realserver) {
                    received.unrecorded.push(flow);
                } else if entry.map(Entry::translation) != Some(Translation::Present) {
                    // The other standbys lack the entry too.
                    context.translations.queue().push_update(flow.key(), now);
                    context.translations.queued.notify_one();
                }
            }
        }
        received
    }
}

/// Creates or renews the entries of a peer. Returns the flows to pass again after their records, which can delete the entries.
pub(in crate::sync) async fn receive(
    context: &Context,
    flows: Vec<ServiceFlow>,
) -> io::Result<Vec<ServiceFlow>> {
    if flows.is_empty() {
        return Ok(flows);
    }
    let now = BootTime::now();
    let served = served(context);
    let is_ending = |entry: Entry<'_>| {
        if entry.translation() != Translation::Rescheduled {
            return false;
        }
        // A late record has the time of its handover, so the age of a record at a served address says nothing.
        now.since(entry.observed()) < DELIVERY_TIME || served.contains_key(&entry.target().group.address)
    };
    let is_at_risk = |flow: &ServiceFlow| {
        !flow.is_closed && context.feed.mirror().get(&mirror_key(flow.key()), now).is_some_and(is_ending)
    };
    if flows.iter().any(is_at_risk) {
        context.backup().await?.drain().await?;
        sleep(RESCHEDULE_TIME).await;
    }

    let Received { copies, late, used, mut closed, unrecorded } = Received::new(context, flows);
    let room = room();
    install(context, &copies, Existing::Replace, room);
    install(context, &late, Existing::Keep, usize::MAX);
    // A room of 0 creates no entry, so a used flow counts as present only if the kernel already has its translation.
    install(context, &used, Existing::Keep, 0);
    closed.truncate(room.saturating_sub(copies.len()));
    // Without its reservation, a port delays at most one handshake.
    let _ = transfer::add_missing(&closed);
    Ok(unrecorded)
}

/// The flows whose realserver the kernel has in its entry.
pub(in crate::sync) fn installed(context: &Context, flows: &[ServiceFlow]) -> TransferredFlows {
    let keys: Vec<_> = flows.iter().map(ServiceFlow::key).collect();
    let entries = context.translations.log_failure(transfer::look_up(&keys)).unwrap_or_default();
    let mut installed = TransferredFlows::default();
    for (flow, entry) in flows.iter().zip(entries) {
        if entry.is_some_and(|entry| entry.realserver == flow.realserver) {
            installed.add(&[*flow]);
        }
    }
    installed
}

pub(super) fn install(context: &Context, flows: &[ServiceFlow], existing: Existing, room: usize) {
    let installed = context.translations.log_failure(transfer::install(flows, existing, room));
    let installed = installed.unwrap_or_else(|| vec![false; flows.len()]);
    let mut mirror = context.feed.mirror();
    let mut lost_sessions = Vec::new();
    for (flow, is_installed) in flows.iter().zip(installed) {
        let translation = if is_installed { Translation::Present } else { Translation::Missing };
        mirror.set_translation(&mirror_key(flow.key()), translation);
        context.translations.ftp.notice(flow);
        // A transfer of FTP has no connection of its own, so its session counts as lost.
        if let Some((client, service)) = flow.control_connection()
            && !is_installed
            && !flow.is_closed
        {
            lost_sessions.push(FlowKey { client, service, ..flow.key() });
        }
    }
    for session in lost_sessions {
        mirror.set_translation(&mirror_key(session), Translation::Missing);
    }
}

fn room() -> usize {
    let Some(usage) = tables::conntrack().filter(|usage| usage.limit > 0) else { return usize::MAX };
    (usage.limit - usage.limit / 10).saturating_sub(usage.entries) as usize
}

/// Notices copies that the kernel has evicted, or that another program has deleted. The owner renews the copies of UDP anyway.
pub(in crate::sync) async fn verify(context: Arc<Context>) -> anyhow::Result<()> {
    let mut last_end = Instant::now();
    let mut last_duration = Duration::ZERO;
    let mut present = 0;
    loop {
        sleep_until(schedule::next_read()).await;
        let pause = last_end.elapsed();
        if !context.inputs.borrow().has_source_nat || pause < URGENT_PACER.pause_after(last_duration) {
            continue;
        }
        let suggests_loss = |usage: tables::Usage| usage.entries < present || usage.is_nearly_full();
        if pause >= VERIFY_PACER.pause_after(last_duration) || tables::conntrack().is_some_and(suggests_loss)
        {
            let start = Instant::now();
            local::remove_ended(&context).await;
            present = verify_copies(&context).await;
            last_end = Instant::now();
            last_duration = last_end - start;
        }
    }
}

/// Marks the TCP copies that conntrack has lost as `Missing`. Returns the number of copies that it still has.
async fn verify_copies(context: &Context) -> u32 {
    let served = served(context);
    let mut cursor = context.feed.mirror().cursor(|group| {
        group.is_connection && group.protocol == Some(Protocol::Tcp) && !served.contains_key(&group.address)
    });
    let mut present = 0;
    loop {
        let mut keys = Vec::new();
        let step = context.feed.visit(&mut cursor, |entry| {
            if entry.is_counted() && entry.translation() == Translation::Present {
                keys.push(flow_key(&entry.fields()));
            }
        });
        if !step.await {
            return present;
        }
        let found = context.translations.log_failure(transfer::exist(&keys)).unwrap_or_default();
        for (key, exists) in keys.into_iter().zip(found) {
            if exists {
                present += 1;
            } else {
                context.feed.mirror().set_translation(&mirror_key(key), Translation::Missing);
            }
        }
    }
}
