//! Adds connections to this director's kernel, and with that to its mirror.

use std::collections::BTreeSet;
use std::io;

use failover::BootTime;
use ipvs::sync::{Fields, Record, records};

use super::Context;
use super::mirror::{Replaced, Target};
use super::translations::may_be_translated;
use super::translations::standby::{self, Ended};
use crate::cluster::peers::PeerError;

pub(super) fn parse(bytes: &[u8]) -> Result<Vec<Fields<'_>>, PeerError> {
    let all = records(bytes).map(|record| record.map(Record::fields));
    all.collect::<Result<_, _>>().map_err(|_| PeerError::Malformed)
}

/// Delivers connections whose state is from the time `observed`.
pub(super) async fn deliver(
    context: &Context,
    connections: &[Fields<'_>],
    observed: BootTime,
) -> io::Result<()> {
    let mut ended = Ended::default();
    let bytes = store(context, connections, observed, &mut ended);
    ended.close(context);
    context.backup.lock().await.deliver(records(&bytes).flatten()).await
}

/// Updates the mirror, and returns the records for the kernel.
fn store(context: &Context, connections: &[Fields<'_>], observed: BootTime, ended: &mut Ended) -> Vec<u8> {
    let inputs = context.inputs.borrow();
    let mut mirror = context.feed.mirror();
    let now = BootTime::now();
    let mut bytes = Vec::new();
    let mut targets = BTreeSet::new();
    for fields in connections {
        let target = Target::of(fields);
        let Replaced { is_rescheduled, translation } = if context.is_mirrored(&target.group) {
            mirror.insert(&fields.into_inherited(), observed, now)
        } else {
            Replaced::default()
        };
        if may_be_translated(&inputs, fields) {
            standby::on_record(context, &inputs, &mut mirror, fields, translation, ended);
        }
        if targets.insert(target) && target.destination(&inputs.kernel).is_none() {
            context.unbound().insert(target);
        }
        // The kernel would neither expire a UDP flow without a realserver, nor replace it when the flow moves. After a takeover, the entry
        // would lead to the dead realserver for ever.
        if fields.is_udp() && target.destinations().any(|destination| inputs.removed.contains(&destination)) {
            continue;
        }
        if is_rescheduled && (fields.is_open() || fields.is_half_open()) {
            fields.into_active().append(&mut bytes);
        }
        fields.append(&mut bytes);
    }
    bytes
}

/// Waits until the kernel has all delivered connections.
pub(super) async fn drain(context: &Context) -> io::Result<()> {
    context.backup.lock().await.drain().await
}

/// Delivers the open connections and templates of `targets` again, except those of which a record has passed after `before`.
pub(super) async fn restore(
    context: &Context,
    targets: &BTreeSet<Target>,
    before: BootTime,
) -> io::Result<()> {
    let groups: BTreeSet<_> = targets.iter().map(|target| target.group).collect();
    let mut cursor = context.feed.mirror().cursor(|group| groups.contains(group));
    loop {
        let mut bytes = Vec::new();
        let step = context.feed.visit(&mut cursor, |entry| {
            if entry.is_counted() && entry.observed() <= before && targets.contains(entry.target()) {
                entry.fields().append(&mut bytes);
            }
        });
        if !step.await {
            return drain(context).await;
        }
        context.backup.lock().await.deliver(records(&bytes).flatten()).await?;
    }
}
