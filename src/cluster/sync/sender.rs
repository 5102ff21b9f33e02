//! Sends the connections of this director to another one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::iter;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use failover::{NodeId, VipId};
use ipvs::Listing;
use ipvs::sync::append;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc};
use tokio::time::{sleep, sleep_until};

use super::connections::Tally;
use super::handshakes::TransferredFlows;
use super::report::{Moved, State};
use super::scan::{Scan, Scanned, Selection, Updated};
use super::shortfall::{Copied, Counts, Shortfall};
use super::{Context, Handover, Stream, Update, schedule};
use crate::cluster::peers::PeerError;
use crate::cluster::peers::message::{MAX_FLOWS, Message};
use crate::cluster::peers::stream::{Reader, Writer};
use crate::kernel::is_path_check;
use crate::kernel::nat::conntrack::transfer::ServiceFlow;

/// The silence after which a sync stream counts as dead. The receiving director answers every second, but only after processing all earlier
/// messages.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two copies after lost updates. Reading the connection table takes a long time on kernels before 6.14.
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// How long the scan after a handover waits for the peer's acknowledgement, which it would delay on a busy processor.
const SCAN_DELAY: Duration = Duration::from_millis(10);
/// The lowest [format level](failover::wire) at which the next owner of a VIP answers the message `Compare`, and
/// peers send `Active` and `OfferPoly1305`.
pub const COMPARE_LEVEL: u8 = 4;

/// Sends the connections of this director to another one, until the stream ends.
pub(super) async fn serve(context: &Context, peer: NodeId, reader: Reader, writer: Writer) {
    let (handovers, requests) = mpsc::channel(failover::MAX_VIPS);
    let now = Instant::now();
    let stream = Stream { handovers: handovers.clone(), is_complete: false, last_message: now };
    context.streams().insert(peer, stream);
    let updates = context.updates.subscribe();
    let mut sender = Sender {
        context,
        peer,
        writer,
        updates,
        handovers,
        pending: BTreeMap::new(),
        copy: None,
        updated: Updated::default(),
        postponed: None,
        remaining: None,
        inventory: None,
        moved: BTreeSet::new(),
        unsent: BTreeSet::new(),
        transferred: TransferredFlows::default(),
        can_compare: false,
        last_copy: Copied { start: now, end: now, long_lived: 0, is_repair: false },
        last_message: now,
        needs_copy: false,
        shortfall: Shortfall::default(),
        active_shortfall: Shortfall::default(),
        long_lived_active: 0,
        synced_active: None,
        compared: Weak::new(),
    };
    let Err(error) = sender.run(reader, requests).await;
    for vip in sender.pending.keys() {
        context.reporter.unconfirmed(&context.settings, *vip, peer, &error.to_string());
    }
    tracing::debug!(%error, %peer, "a director has disconnected");
    context.reporter.sending(peer, |direction| direction.uncompared.clear());
    let is_current = sender.deregister();
    if is_current {
        context.reporter.sending(peer, |direction| {
            direction.set_state(State::Connecting);
            direction.missing = 0;
        });
    }
}

struct Sender<'a> {
    context: &'a Context,
    peer: NodeId,
    writer: Writer,
    updates: broadcast::Receiver<Update>,
    /// The channel for VIP handovers to this peer. It also identifies this stream in `Context::streams`.
    handovers: mpsc::Sender<Handover>,
    /// The VIP handovers that the peer has not acknowledged yet.
    pending: BTreeMap<VipId, Handover>,
    /// A running copy of the connection table.
    copy: Option<Scan>,
    updated: Updated,
    /// When `remaining` starts at the latest, and what it selects.
    postponed: Option<(Instant, Selection)>,
    /// A running table scan for those connections of moved VIPs that the master daemon has not sent.
    remaining: Option<Scan>,
    /// A running table scan for all connections of the VIPs in `moved`, which follows `remaining`.
    inventory: Option<Scan>,
    /// The VIPs that were handed over, and whose scans have not ended.
    moved: BTreeSet<VipId>,
    /// The VIPs that `remaining` scans. Records of VIPs that moved earlier would overwrite newer states on the next owner.
    unsent: BTreeSet<VipId>,
    /// The conntrack entries that were sent for the VIPs in `unsent`.
    transferred: TransferredFlows,
    /// Whether the peer compares the connections of moved VIPs with its own table.
    can_compare: bool,
    /// The running or last copy of the connection table.
    last_copy: Copied,
    last_message: Instant,
    /// Whether the peer needs another full copy of the connection table, because it has missed updates.
    needs_copy: bool,
    shortfall: Shortfall,
    /// Compares only the active connections. In the total, a loss can hide behind UDP flows and closed connections of fwmark services,
    /// whose copies expire later than the originals.
    active_shortfall: Shortfall,
    /// How many long-lived connections of `last_copy` were active.
    long_lived_active: u64,
    /// The peer's message `Active`, until the next `Synced`.
    synced_active: Option<u64>,
    /// The listing of the last comparison of counts. A large IPVS table is listed less often than the peer reports.
    compared: Weak<Listing>,
}

impl Sender<'_> {
    async fn run(
        &mut self,
        mut reader: Reader,
        mut requests: mpsc::Receiver<Handover>,
    ) -> Result<Infallible, PeerError> {
        let mut report = pin!(sleep(Duration::ZERO));
        self.begin_copy(false);
        loop {
            tokio::select! {
                biased;
                Some(handover) = requests.recv() => self.hand_over(handover, &mut requests).await?,
                message = reader.receive() => self.on_message(message?).await?,
                () = &mut report => {
                    report.as_mut().reset(schedule::next_report());
                    self.report().await?;
                }
                () = until(self.postponed.map(|(at, _)| at)) => self.scan_remaining(),
                scanned = next(&mut self.remaining) => self.on_remaining(scanned).await?,
                scanned = next(&mut self.inventory) => self.on_inventory(scanned).await?,
                scanned = next(&mut self.copy) => self.on_copied(scanned).await?,
                update = self.updates.recv() => self.on_update(update).await?,
            }
        }
    }

    /// Begins to copy the connection table. A repair is routine on a busy director, so the state of the stream stays complete.
    fn begin_copy(&mut self, is_repair: bool) {
        let selection = if is_repair { Selection::Synchronised } else { Selection::All };
        self.copy = Some(self.context.scan(&self.context.owned(), selection));
        self.last_copy = Copied { start: Instant::now(), is_repair, ..self.last_copy };
        if !is_repair {
            self.needs_copy = false;
            self.context.reporter.sending(self.peer, |direction| direction.set_state(State::Copying));
        }
    }

    async fn on_copied(&mut self, scanned: Option<Scanned>) -> Result<(), PeerError> {
        match scanned {
            Some(Scanned::Records(scanned)) => {
                let (own, mut current) = (self.context.own_connections(&self.context.owned()), Vec::new());
                for record in self.updated.others(&scanned) {
                    // If a VIP has moved during a repair, the peer gets newer states from the next owner.
                    if !self.last_copy.is_repair
                        || own.contains(record.virtual_address(), record.is_mark_template())
                    {
                        append(&mut current, record);
                    }
                }
                self.writer.send(&Message::Records(current)).await?;
            }
            Some(Scanned::Pass(long_lived)) => {
                (self.last_copy.long_lived, self.long_lived_active) = (long_lived.all, long_lived.active);
                self.update_stream(|stream| stream.is_complete = true);
            }
            None => {
                (self.copy, self.last_copy.end) = (None, Instant::now());
                self.updated = Updated::default();
                self.shortfall.on_copied(self.last_copy);
                self.active_shortfall
                    .on_copied(Copied { long_lived: self.long_lived_active, ..self.last_copy });
                self.writer.send(&Message::CopyComplete).await?;
                self.context.reporter.sending(self.peer, |direction| direction.set_state(State::Complete));
            }
        }
        Ok(())
    }

    fn scan_remaining(&mut self) {
        if let Some((_, selection)) = self.postponed.take() {
            self.remaining = Some(self.context.scan(&self.unsent, selection));
        }
    }

    async fn on_remaining(&mut self, scanned: Option<Scanned>) -> Result<(), PeerError> {
        match scanned {
            Some(Scanned::Records(records)) => {
                self.writer.send(&Message::Remaining(self.transferred.pin_handshakes(&records))).await?
            }
            Some(Scanned::Pass(_)) => {}
            None => {
                self.remaining = None;
                self.unsent.clear();
                self.transferred = TransferredFlows::default();
                if self.can_compare {
                    // If the services cannot be listed, the scan uses the last listing.
                    drop(self.context.listings.read().await);
                    self.inventory = Some(self.context.scan(&self.moved, Selection::Synchronised));
                } else {
                    self.moved.clear();
                }
            }
        }
        Ok(())
    }

    async fn on_inventory(&mut self, scanned: Option<Scanned>) -> Result<(), PeerError> {
        match scanned {
            Some(Scanned::Records(records)) => self.writer.send(&Message::Inventory(records)).await,
            Some(Scanned::Pass(_)) => Ok(()),
            None => {
                self.inventory = None;
                let vips = std::mem::take(&mut self.moved).into_iter().collect();
                self.writer.send(&Message::Compare(vips)).await
            }
        }
    }

    fn on_synced(&mut self, synced: u64, now: Instant) {
        let (listing, Tally { all: total, active }) = (self.context.listings.latest(), self.total());
        let synced_active = self.synced_active.take().unwrap_or(synced);
        self.context.reporter.sending(self.peer, |direction| direction.set_counts(synced, total, now));
        // The peer's connection count is meaningless while a table copy is in progress.
        if self.copy.is_some() || self.compared.as_ptr() == Arc::as_ptr(&listing) {
            return;
        }
        self.compared = Arc::downgrade(&listing);
        let services = listing.services.iter().filter(|service| !is_path_check(service.id));
        let scheduled = services.map(|service| service.statistics.connections).sum();
        let missing = self.shortfall.compare(Counts { synced, total, scheduled });
        let active = Counts { synced: synced_active, total: active, scheduled };
        let missing = missing.max(self.active_shortfall.compare(active));
        self.context.reporter.sending(self.peer, |direction| direction.missing = missing);
    }

    /// Changes what other tasks know of this sync stream, unless a later one to the same peer has replaced it.
    fn update_stream(&self, change: impl FnOnce(&mut Stream)) {
        let mut streams = self.context.streams();
        if let Some(stream) = streams.get_mut(&self.peer).filter(|stream| self.is_same(stream)) {
            change(stream);
        }
    }

    fn is_same(&self, stream: &Stream) -> bool {
        stream.handovers.same_channel(&self.handovers)
    }

    /// Removes this sync stream from the shared list of streams. Returns `false` if a later stream to the same peer has already replaced
    /// it.
    fn deregister(&self) -> bool {
        let mut streams = self.context.streams();
        let is_current = streams.get(&self.peer).is_some_and(|stream| self.is_same(stream));
        if is_current {
            streams.remove(&self.peer);
        }
        is_current
    }

    async fn on_update(&mut self, update: Result<Update, RecvError>) -> Result<(), PeerError> {
        match update {
            Ok(Update::Records(records)) => {
                if self.copy.is_some() {
                    self.updated.add(&records);
                }
                self.writer.send(&Message::Records(records.to_vec())).await
            }
            Ok(Update::Moved(Moved { vip, to, synced, total, .. })) => {
                self.writer.send(&Message::Moved { vip, to, synced, total }).await
            }
            Ok(Update::Lost(count)) | Err(RecvError::Lagged(count)) => {
                self.needs_copy = true;
                self.context.reporter.sending(self.peer, |direction| direction.lost += count);
                Ok(())
            }
            // Unreachable: the sync tasks' shared `Context` keeps the broadcast channel open.
            Err(RecvError::Closed) => Err(PeerError::Malformed),
        }
    }

    async fn on_message(&mut self, message: Message) -> Result<(), PeerError> {
        let now = Instant::now();
        self.last_message = now;
        self.update_stream(|stream| stream.last_message = now);
        match message {
            Message::OfferPoly1305 => self.writer.use_poly1305().await?,
            Message::Active(active) => self.synced_active = Some(active),
            Message::Synced(synced) => self.on_synced(synced, now),
            Message::HandedOver(vip) => {
                self.pending.remove(&vip);
                if self.pending.is_empty() {
                    self.scan_remaining();
                }
            }
            Message::Moved { vip, synced, total, .. } => {
                self.context.report_moved(Moved { vip, to: self.peer, at: Instant::now(), synced, total });
                self.context
                    .reporter
                    .sending(self.peer, |direction| direction.uncompared.retain(|it| *it != vip));
            }
            Message::Received { vip, connections: synced } if !self.can_compare => {
                // This node does not serve the VIP, so its connection count has not changed since the move.
                let listing =
                    self.context.listings.read().await.unwrap_or_else(|_| self.context.listings.latest());
                let total = self.context.own_connections(&BTreeSet::from([vip])).count(&listing);
                let synced = synced.min(total);
                self.context.report_moved(Moved { vip, to: self.peer, at: Instant::now(), synced, total });
            }
            // Ignore other message kinds: only a later lvsd release sends them to the sending director.
            _ => {}
        }
        Ok(())
    }

    fn total(&self) -> Tally {
        self.context.own_connections(&self.context.owned()).tally(&self.context.listings.latest())
    }

    async fn report(&mut self) -> Result<(), PeerError> {
        if self.last_message.elapsed() > SILENCE_TIMEOUT {
            return Err(PeerError::Silent(SILENCE_TIMEOUT));
        }
        let is_due = if self.needs_copy {
            self.last_copy.start.elapsed() >= COPY_INTERVAL
        } else {
            [&self.shortfall, &self.active_shortfall].iter().any(|it| it.needs_repair(Instant::now()))
        };
        if is_due && self.copy.is_none() {
            self.begin_copy(!self.needs_copy);
        }
        let vips = self.context.owned().into_iter().collect();
        self.writer.send(&Message::Owned { total: self.total().all, vips }).await
    }

    async fn send_flows(&mut self, flows: &[ServiceFlow], vips: &BTreeSet<VipId>) -> Result<(), PeerError> {
        let (detailed, mut plain): (Vec<ServiceFlow>, Vec<_>) =
            flows.iter().partition(|it| it.is_closed || it.ftp.is_some());
        if self.can_compare {
            for flows in detailed.chunks(MAX_FLOWS) {
                self.writer.send(&Message::DetailedFlows(flows.to_vec())).await?;
            }
        } else {
            // Earlier releases get the flows without details. A firewall may have assigned the helper for FTP.
            let addresses = self.context.settings.addresses(vips);
            plain.extend(
                detailed
                    .into_iter()
                    .map(|it| ServiceFlow { ftp: None, ..it })
                    .filter(|it| it.is_valid(&addresses)),
            );
        }
        for flows in plain.chunks(MAX_FLOWS) {
            self.writer.send(&Message::Flows(flows.to_vec())).await?;
        }
        Ok(())
    }

    /// Sends the connections of VIPs that this node does not serve any more.
    async fn hand_over(
        &mut self,
        first: Handover,
        requests: &mut mpsc::Receiver<Handover>,
    ) -> Result<(), PeerError> {
        self.can_compare = first.format_level >= COMPARE_LEVEL;
        let mut handovers = Vec::new();
        let (mut closed, mut is_flushed, mut next) = (Vec::new(), true, Some(first));
        // Closed flows outnumber the others, and only reserve ports. They go last, so that open connections survive a handover that times
        // out. They also wait for the open flows of VIPs that have begun to move meanwhile.
        while let Some(handover) = next {
            let batch: Vec<_> =
                iter::once(handover).chain(iter::from_fn(|| requests.try_recv().ok())).collect();
            let new = batch.iter().map(|it| it.vip).collect();
            handovers.extend(batch);
            let (flushed, mut flows) = tokio::join!(self.context.flush(), self.context.service_flows(&new));
            is_flushed &= flushed.map_err(PeerError::Backup)?;
            closed.extend(flows.extract_if(.., |it| it.is_closed));
            self.send_flows(&flows, &new).await?;
            self.transferred.add(&flows);
            next = if closed.is_empty() { None } else { requests.try_recv().ok() };
        }
        loop {
            match self.updates.try_recv() {
                Ok(update) => self.on_update(Ok(update)).await?,
                Err(TryRecvError::Lagged(count)) => self.on_update(Err(RecvError::Lagged(count))).await?,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        let vips = handovers.iter().map(|it| it.vip).collect();
        self.send_flows(&closed, &vips).await?;
        for handover in handovers {
            self.writer.send(&Message::HandOver(handover.vip)).await?;
            self.pending.insert(handover.vip, handover);
            if self.can_compare {
                // An empty part announces the inventory, so that the peer drops resets until it has the rest.
                self.writer.send(&Message::Inventory(Vec::new())).await?;
            }
        }
        // The master daemon has not sent half-open connections, and may have left out more if the flush timed out. Send them after the
        // handover, since scanning the table can take longer than the VIP may go unserved.
        let selection = if is_flushed { Selection::HalfOpen } else { Selection::All };
        self.moved.extend(&vips);
        self.unsent.extend(&vips);
        (self.remaining, self.inventory) = (None, None);
        self.postponed = Some((Instant::now() + SCAN_DELAY, selection));
        // Without a comparison, a stopping daemon does not wait for the scan. After a failed flush, established connections depend on it.
        if !self.can_compare || !is_flushed {
            self.scan_remaining();
        }
        if self.can_compare {
            self.context.reporter.sending(self.peer, |direction| direction.uncompared.extend(vips));
        }
        Ok(())
    }
}

/// Never completes without a deadline.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(at) => sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Returns the next result of a table scan, or `None` at its end. Never completes if no scan is in progress.
async fn next(scan: &mut Option<Scan>) -> Option<Scanned> {
    match scan {
        Some(scan) => scan.recv().await,
        None => std::future::pending().await,
    }
}
