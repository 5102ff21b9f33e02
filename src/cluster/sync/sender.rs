//! Sends the connections of this director to another one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;
use std::time::{Duration, Instant};

use failover::{NodeId, VipId};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc};
use tokio::time::sleep;

use super::report::{Moved, State};
use super::{Context, Handover, Stream, Update, schedule};
use crate::cluster::peers::PeerError;
use crate::cluster::peers::message::{MAX_FLOWS, Message};
use crate::cluster::peers::stream::{Reader, Writer};

/// The silence after which a sync stream counts as dead. The receiving director answers every second, but only after processing all earlier
/// messages.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two copies of the connection table. Reading it takes a long time on kernels before 6.14.
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// The receiving director may lack this many connections, or 1 % if that is more, because some begin and end all the time.
const TOLERANCE: u64 = 64;
/// The connection table is copied again after this many consecutive reports in which the peer lacks more connections than tolerated.
const MAX_INCOMPLETE: u32 = 5;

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
        remaining: None,
        last_copy: now,
        last_message: now,
        needs_copy: false,
        missing: Missing::default(),
    };
    let Err(error) = sender.run(reader, requests).await;
    for vip in sender.pending.keys() {
        context.reporter.unconfirmed(&context.settings, *vip, peer, &error.to_string());
    }
    tracing::debug!(%error, %peer, "a director has disconnected");
    let is_current = sender.deregister();
    if is_current {
        context.reporter.sending(peer, |direction| direction.set_state(State::Connecting));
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
    /// Yields the sync records while a full copy of the connection table is in progress.
    copy: Option<mpsc::Receiver<Vec<u8>>>,
    /// A running table scan for those connections of moved VIPs that the master daemon has not sent.
    remaining: Option<mpsc::Receiver<Vec<u8>>>,
    /// When the last full copy of the connection table began.
    last_copy: Instant,
    last_message: Instant,
    /// Whether the peer needs another full copy of the connection table, because it has missed updates.
    needs_copy: bool,
    missing: Missing,
}

/// Decides whether the peer lacks so many connections that a copy of the table can help.
#[derive(Default)]
struct Missing {
    /// How many times in a row the peer's connection count was too low.
    reports: u32,
    /// The shortfall that copying does not fix: the connections missing before the last copy, lowered once their number has halved. For
    /// example, the kernel counts half-open connections as active, but does not synchronise them.
    persistent: u64,
}

impl Missing {
    /// Records the peer's connection count. Returns whether to copy the table again.
    fn report(&mut self, synced: u64, total: u64) -> bool {
        let missing = total.saturating_sub(synced);
        if missing < self.persistent / 2 {
            self.persistent = missing;
        }
        let is_complete = missing <= 2 * self.persistent + TOLERANCE.max(total / 100);
        self.reports = if is_complete { 0 } else { self.reports + 1 };
        let needs_copy = self.reports >= MAX_INCOMPLETE;
        if needs_copy {
            *self = Self { reports: 0, persistent: missing };
        }
        needs_copy
    }
}

impl Sender<'_> {
    async fn run(
        &mut self,
        mut reader: Reader,
        mut requests: mpsc::Receiver<Handover>,
    ) -> Result<Infallible, PeerError> {
        let mut report = pin!(sleep(Duration::ZERO));
        self.begin_copy();
        loop {
            tokio::select! {
                biased;
                Some(handover) = requests.recv() => self.hand_over(handover, &mut requests).await?,
                message = reader.receive() => self.on_message(message?).await?,
                () = &mut report => {
                    report.as_mut().reset(schedule::next_report());
                    self.report().await?;
                }
                records = next_records(&mut self.remaining) => match records {
                    Some(records) => self.writer.send(&Message::Remaining(records)).await?,
                    None => self.remaining = None,
                },
                records = next_records(&mut self.copy) => self.on_copied(records).await?,
                update = self.updates.recv() => self.on_update(update).await?,
            }
        }
    }

    fn begin_copy(&mut self) {
        let owned = self.context.own_connections(&self.context.owned());
        self.copy = Some(owned.copy(self.context.listings.latest(), false));
        (self.last_copy, self.needs_copy) = (Instant::now(), false);
        self.context.reporter.sending(self.peer, |direction| direction.set_state(State::Copying));
    }

    /// Sends the next records of a connection table copy, or completes the copy if `records` is `None`.
    async fn on_copied(&mut self, records: Option<Vec<u8>>) -> Result<(), PeerError> {
        if let Some(records) = records {
            return self.writer.send(&Message::Records(records)).await;
        }
        self.copy = None;
        self.writer.send(&Message::CopyComplete).await?;
        self.context.reporter.sending(self.peer, |direction| direction.set_state(State::Complete));
        self.update_stream(|stream| stream.is_complete = true);
        Ok(())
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
            Ok(Update::Records(records)) => self.writer.send(&Message::Records(records.to_vec())).await,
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
            Message::Synced(synced) => {
                let total = self.total();
                self.context
                    .reporter
                    .sending(self.peer, |direction| direction.set_counts(synced, total, now));
                // The peer's connection count is meaningless while a full table copy is in progress.
                self.needs_copy |= self.copy.is_none() && self.missing.report(synced, total);
            }
            Message::HandedOver(vip) => drop(self.pending.remove(&vip)),
            Message::Received { vip, connections: synced } => {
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

    fn total(&self) -> u64 {
        self.context.own_connections(&self.context.owned()).count(&self.context.listings.latest())
    }

    async fn report(&mut self) -> Result<(), PeerError> {
        if self.last_message.elapsed() > SILENCE_TIMEOUT {
            return Err(PeerError::Silent(SILENCE_TIMEOUT));
        }
        if self.needs_copy && self.copy.is_none() && self.last_copy.elapsed() >= COPY_INTERVAL {
            self.begin_copy();
        }
        let vips = self.context.owned().into_iter().collect();
        self.writer.send(&Message::Owned { total: self.total(), vips }).await
    }

    /// Sends the connections of VIPs that this node does not serve any more.
    async fn hand_over(
        &mut self,
        first: Handover,
        requests: &mut mpsc::Receiver<Handover>,
    ) -> Result<(), PeerError> {
        let mut handovers = vec![first];
        while let Ok(handover) = requests.try_recv() {
            handovers.push(handover);
        }
        let vips = handovers.iter().map(|handover| handover.vip).collect();
        let (flushed, flows) = tokio::join!(self.context.flush(), self.context.service_flows(&vips));
        let is_flushed = flushed.map_err(PeerError::Backup)?;
        for flows in flows.chunks(MAX_FLOWS) {
            self.writer.send(&Message::Flows(flows.to_vec())).await?;
        }
        loop {
            match self.updates.try_recv() {
                Ok(update) => self.on_update(Ok(update)).await?,
                Err(TryRecvError::Lagged(count)) => self.on_update(Err(RecvError::Lagged(count))).await?,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        for handover in handovers {
            self.writer.send(&Message::HandOver(handover.vip)).await?;
            self.pending.insert(handover.vip, handover);
        }
        // The master daemon has not sent half-open connections, and may have left out more if the flush timed out. Send them after the
        // handover, since scanning the table can take longer than the VIP may go unserved.
        let connections = self.context.own_connections(&vips);
        self.remaining = Some(connections.copy(self.context.listings.latest(), is_flushed));
        Ok(())
    }
}

/// Returns the next records of a connection table copy. Never completes if no copy is in progress.
async fn next_records(copy: &mut Option<mpsc::Receiver<Vec<u8>>>) -> Option<Vec<u8>> {
    match copy {
        Some(copy) => copy.recv().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of copies while the peer lacks so many of 10,000 connections, each for ten reports.
    fn copies(missing: &[u64]) -> usize {
        let mut state = Missing::default();
        let reports = missing.iter().flat_map(|missing| [10_000 - missing; 10]);
        reports.filter(|synced| state.report(*synced, 10_000)).count()
    }

    #[test]
    fn a_copy_is_repeated_only_if_it_can_help() {
        assert_eq!(copies(&[0, 100, 50]), 0, "some connections begin and end all the time");
        assert_eq!(copies(&[500, 0, 500, 0]), 2, "each copy helped");
        assert_eq!(copies(&[500, 550, 450, 500, 550]), 1, "half-open connections remain");
        assert_eq!(copies(&[500, 500, 5000, 5000]), 2, "many more are missing");
    }
}
