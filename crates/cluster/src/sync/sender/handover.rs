//! Hands the connections of VIPs over to the peer that owns them next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use failover::{BootTime, Feature, VipId};
use ipvs::sync::records;
use kernel::mirror::Established;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Sender;
use super::translations::Transfer;
use crate::peers::PeerError;
use crate::peers::message::{MAX_ENDED, Message};
use crate::sync::Handover;
use crate::sync::departure::{Count, Departures, Event, Output};
use crate::sync::former_owner::{Expected, FormerOwner};
use crate::sync::mirror::{Cursor, Forwardable, GroupId, Translation};
use crate::sync::report::Moved;
use crate::sync::translations::dump::{self, TransferredFlows};
use crate::sync::translations::{ftp, owner};

/// The moves of VIPs to one peer.
#[derive(Default)]
pub(super) struct Moves {
    pub(super) departures: Departures,
    /// The tasks that find the connections which the master daemon has not reported.
    pub(super) handshake_searches: JoinSet<anyhow::Result<BTreeMap<VipId, Expected>>>,
    /// The position in the running inventory.
    pub(super) inventory: Option<Cursor>,
    /// The conntrack entries that were sent for the running searches.
    transferred: TransferredFlows,
    /// Whether the peer compares the connections of moved VIPs with its own.
    pub(super) can_compare: bool,
}

impl Sender<'_> {
    /// Sends the connections of VIPs that this node does not serve any more.
    pub(super) async fn hand_over(
        &mut self,
        first: Handover,
        requests: &mut mpsc::Receiver<Handover>,
    ) -> Result<(), PeerError> {
        self.moves.can_compare = first.to.format_level.has(Feature::ComparedMoves);
        let syn_log = first.syn_log;
        let mut handovers = Vec::new();
        let mut closed = Vec::new();
        let mut is_flushed = true;
        let mut next = Some(first);
        // The closed flows of a dump outnumber the others, and only reserve ports. They go last, so that open connections survive a
        // handover that times out. They also wait for the open flows of VIPs that have begun to move meanwhile.
        while let Some(handover) = next {
            let mut batch = vec![handover];
            while let Ok(queued) = requests.try_recv() {
                batch.push(queued);
            }
            let batch_vips = batch.iter().map(|handover| handover.vip).collect();
            handovers.extend(batch);

            let context = self.context;
            let needs_dump = matches!(self.transfer, Transfer::Dump | Transfer::Both);
            let dumped =
                async { if needs_dump { dump::list(context, &batch_vips).await } else { Vec::new() } };
            let (flushed, mut flows) = tokio::join!(context.flush(), dumped);
            is_flushed &= flushed.map_err(PeerError::Backup)?;
            closed.extend(flows.extract_if(.., |flow| flow.is_closed));
            self.send_dump(&flows, &batch_vips).await?;
            self.moves.transferred.add(&flows);
            // Without closed flows, nothing slow follows, so the loop ends and leaves further handovers to the next call.
            next = if closed.is_empty() { None } else { requests.try_recv().ok() };
        }

        if matches!(self.transfer, Transfer::Continuous | Transfer::Both) {
            // Each flush only queues updates. Those so far are sent before the flush of FTP, which can wait for a listing of conntrack.
            owner::flush(self.context, syn_log);
            self.send_updates().await?;
            ftp::flush(self.context).await;
        }
        self.send_updates().await?;
        let vips = handovers.iter().map(|handover| handover.vip).collect();
        self.send_dump(&closed, &vips).await?;

        self.depart(Event::HandedOver(handovers)).await?;
        for vip in &vips {
            self.writer.send(&Message::HandOver(*vip)).await?;
            if self.moves.can_compare {
                // An empty part announces the inventory, so that the peer drops resets until it has the rest.
                self.writer.send(&Message::Inventory(Vec::new())).await?;
            }
        }
        let former_owner = FormerOwner { vips, is_flushed, syn_log };
        self.moves.handshake_searches.spawn(former_owner.run(Arc::clone(self.context)));
        Ok(())
    }

    /// Passes an event to the departures, and carries out their outputs.
    pub(super) async fn depart(&mut self, event: Event) -> Result<(), PeerError> {
        self.moves.departures.handle(event);
        while let Some(output) = self.moves.departures.poll_output() {
            match output {
                Output::Release(handover) => drop(handover),
                Output::BeginInventory(vips) => self.moves.inventory = Some(self.cursor(&vips)),
                Output::CancelInventory => self.moves.inventory = None,
                Output::Compare(vips) => {
                    self.writer.send(&Message::Compare(vips.into_iter().collect())).await?
                }
                Output::Report(count) => self.report_move(&count),
            }
        }
        let uncompared = self.moves.departures.uncompared();
        self.context.reporter.sending(self.peer, |direction| direction.uncompared = uncompared);
        Ok(())
    }

    pub(super) async fn on_handed_over(&mut self, vip: VipId) -> Result<(), PeerError> {
        // A VIP is released after this acknowledgement, or after a timeout.
        let is_late = !self.context.owned().contains(&vip);
        self.depart(Event::Acknowledged { vip, is_late }).await
    }

    /// Sends connections that the master daemon has not reported. The next owner of their VIP would ignore them as `Records`.
    pub(super) async fn on_found(&mut self, found: &[u8]) -> Result<(), PeerError> {
        let owned = self.context.own_connections(&self.context.owned());
        let handed_over = self.context.own_connections(&self.moves.departures.all());
        let mut current = Vec::new();
        let mut remaining = Vec::new();
        for record in records(found).flatten() {
            let fields = record.fields();
            if owned.contains(&GroupId::of(&fields)) {
                fields.append(&mut current);
            } else if handed_over.contains(&GroupId::of(&fields)) {
                self.moves.transferred.pin(fields).append(&mut remaining);
            }
        }
        self.send_copies(current).await?;
        self.send_late(remaining, Message::Remaining).await
    }

    pub(super) async fn send_ended(&mut self, connections: &[Established]) -> Result<(), PeerError> {
        if self.context.inputs.borrow().format_level.has(Feature::Mirror) {
            for part in connections.chunks(MAX_ENDED) {
                self.writer.send(&Message::Ended(part.to_vec())).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn on_searched(
        &mut self,
        result: anyhow::Result<BTreeMap<VipId, Expected>>,
    ) -> Result<(), PeerError> {
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot find the last connections of a VIP that has moved");
        }
        self.send_updates().await?;
        let expected = result.unwrap_or_default();
        self.depart(Event::Searched { expected, can_compare: self.moves.can_compare }).await?;
        if !self.moves.departures.is_searching() {
            self.moves.transferred = TransferredFlows::default();
        }
        Ok(())
    }

    pub(super) async fn continue_inventory(&mut self, mut cursor: Cursor) -> Result<(), PeerError> {
        let (counted, absent) = self.read_inventory(&mut cursor);
        self.send_late(counted, Message::Inventory).await?;
        self.send_late(absent, Message::Remaining).await?;
        self.context.reporter.sending(self.peer, |direction| direction.last_inventory = Some(Instant::now()));
        if cursor.is_at_end() {
            return self.depart(Event::Listed).await;
        }
        self.moves.inventory = Some(cursor);
        Ok(())
    }

    /// Returns the next records that the peer counts, and those with [`Translation::Absent`], which it only adds.
    fn read_inventory(&self, cursor: &mut Cursor) -> (Vec<u8>, Vec<u8>) {
        let kernel = Arc::clone(&self.context.inputs.borrow().kernel);
        let forwardable = Forwardable::new(&kernel);
        let mut counted = Vec::new();
        let mut absent = Vec::new();
        self.context.feed.mirror().visit(cursor, BootTime::now(), |entry| {
            // The peer would count the other connections as lost, although they were dead before the move.
            if forwardable.contains(entry.target()) {
                let records =
                    if entry.translation() == Translation::Absent { &mut absent } else { &mut counted };
                entry.fields().append(records);
            }
        });
        (counted, absent)
    }

    fn report_move(&self, count: &Count) {
        let Count { vip, synced, total, expected, late_ftp_sessions, is_postponed } = *count;
        let mut moved = match expected {
            // An entry does not show whether its client has outlasted the time without an owner.
            _ if is_postponed => {
                Moved { vip, to: self.peer, at: Instant::now(), synced: 0, total: 0, is_verified: false }
            }
            Some(expected) => expected.result(self.context, vip, self.peer, total.saturating_sub(synced)),
            None => Moved { vip, to: self.peer, at: Instant::now(), synced, total, is_verified: false },
        };
        moved.synced = moved.synced.saturating_sub(late_ftp_sessions);
        if late_ftp_sessions > 0 {
            moved.is_verified = false;
        }
        self.context.report_moved(moved);
    }

    /// Reports a move to a peer that only counts its connections.
    pub(super) fn on_received(&self, vip: VipId, connections: u64) {
        if !self.moves.can_compare {
            let total = self.context.total(&[vip].into()).all;
            let untranslated = self.context.untranslated(&[vip].into()).all;
            let synced = connections.min(total.saturating_sub(untranslated));
            self.context.report_moved(Moved {
                vip,
                to: self.peer,
                at: Instant::now(),
                synced,
                total,
                is_verified: true,
            });
        }
    }
}
