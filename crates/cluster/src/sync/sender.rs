//! Sends the connections of this director to another one.

mod handover;
mod translations;

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use failover::{BootTime, Feature, NodeId, VipId};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc};
use tokio::task::yield_now;
use tokio::time::sleep_until;

use super::connections::split;
use super::counters::Counters;
use super::departure::Event;
use super::mirror::{Cursor, Tally, Target};
use super::report::{Moved, State};
use super::shortfall::{Copied, Counts, Shortfall};
use super::translations::{ftp, owner};
use super::{Context, Handover, Stream, Update, schedule};
use crate::peers::PeerError;
use crate::peers::message::Message;
use crate::peers::stream::{Reader, Writer};

use handover::Moves;
use translations::Transfer;

/// The silence after which a sync stream counts as dead. The receiving director answers every second, but only after processing all earlier
/// messages.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum pause between two copies for a peer that cannot keep up with the updates.
const COPY_PAUSE: Duration = Duration::from_secs(10);

/// Sends the connections of this director to another one, until the stream ends.
pub(super) async fn serve(context: &Arc<Context>, peer: NodeId, reader: Reader, writer: Writer) {
    let (handovers, requests) = mpsc::channel(failover::MAX_VIPS);
    let now = Instant::now();
    let stream =
        Stream { handovers: handovers.clone(), last_message: now, remote: reader.peer_address().ok() };
    context.streams().insert(peer, stream);
    let updates = context.updates.subscribe();
    let mut sender = Sender {
        context,
        peer,
        writer,
        updates,
        handovers,
        moves: Moves::default(),
        transfer: Transfer::Continuous,
        copy: None,
        recall: None,
        last_copy: Copied { start: now, end: now, is_repair: false },
        last_message: now,
        needs_copy: false,
        is_complete: false,
        shortfall: Shortfall::default(),
        active_shortfall: Shortfall::default(),
        totals: VecDeque::new(),
        synced_active: None,
        synced_local: 0,
        compared: Weak::new(),
    };
    let Err(error) = sender.run(reader, requests).await;

    for vip in sender.moves.departures.unacknowledged() {
        context.reporter.unconfirmed(&context.settings, vip, peer, &error.to_string());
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

/// The connections of the owned VIPs at an `Owned`.
struct Reported {
    total: u64,
    /// The connections that a repair can copy: fewer than `total` with an incomplete mirror.
    mirrored: Tally,
    /// The connections whose translation the peer cannot have, even if it counts their copies.
    untranslated: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyKind {
    /// For a peer that is new, or has missed updates or translations.
    Full,
    /// For a peer that has got everything, but counts too few connections.
    Repair,
}

struct Sender<'a> {
    context: &'a Arc<Context>,
    peer: NodeId,
    writer: Writer,
    updates: broadcast::Receiver<Update>,
    /// The channel for VIP handovers to this peer. It also identifies this stream in `Context::streams`.
    handovers: mpsc::Sender<Handover>,
    moves: Moves,
    transfer: Transfer,
    /// The position of a running copy of the mirror.
    copy: Option<Cursor>,
    /// The position in the copies that the peer has recalled.
    recall: Option<Cursor>,
    /// The running or last copy.
    last_copy: Copied,
    last_message: Instant,
    /// Whether the peer needs another copy, because it has missed updates.
    needs_copy: bool,
    /// Whether the peer was last told that it has all connections.
    is_complete: bool,
    shortfall: Shortfall,
    /// Compares only the active connections. In the total, a loss can hide behind UDP flows, whose copies expire later than the originals.
    active_shortfall: Shortfall,
    /// The counts of each `Owned` that the peer has not answered yet. The peer counts at the same position in the stream.
    totals: VecDeque<Reported>,
    /// The peer's message `Active`, until the next `Synced`.
    synced_active: Option<u64>,
    /// The same for `Local`.
    synced_local: u64,
    /// The counters of the last comparison of counts. With many services, a reading is rarer than the peer's reports.
    compared: Weak<Counters>,
}

impl Sender<'_> {
    async fn run(
        &mut self,
        mut reader: Reader,
        mut requests: mpsc::Receiver<Handover>,
    ) -> Result<Infallible, PeerError> {
        self.writer.limit_queues()?;
        self.context.reporter.sending(self.peer, |direction| direction.set_state(State::Copying));
        self.begin_copy(CopyKind::Full);
        self.report().await?;
        let mut report = pin!(sleep_until(schedule::next_report()));
        let mut confirmed = self.context.feed.subscribe();
        loop {
            tokio::select! {
                biased;
                Some(handover) = requests.recv() => self.hand_over(handover, &mut requests).await?,
                message = reader.receive() => self.on_message(message?).await?,
                () = &mut report => {
                    report.as_mut().reset(schedule::next_report());
                    self.report().await?;
                }
                Some(result) = self.moves.handshake_searches.join_next() => {
                    self.on_searched(result.unwrap_or_else(|error| Err(error.into()))).await?;
                }
                Ok(()) = confirmed.changed() => self.announce_state().await?,
                // Each step also sends the updates, so that neither kind of work starves the other.
                () = yield_now(), if self.has_bulk_work() => self.step().await?,
                update = self.updates.recv(), if !self.has_bulk_work() => self.on_update(update).await?,
            }
        }
    }

    /// Bulk work pauses during a handover and the search for its handshakes, for which clients wait.
    fn has_bulk_work(&self) -> bool {
        let has_cursor = self.moves.inventory.is_some() || self.recall.is_some() || self.copy.is_some();
        has_cursor && !self.moves.departures.is_searching()
    }

    async fn step(&mut self) -> Result<(), PeerError> {
        self.send_updates().await?;
        if let Some(cursor) = self.moves.inventory.take() {
            self.continue_inventory(cursor).await?;
        } else if let Some(mut cursor) = self.recall.take() {
            let records = self.read(&mut cursor, |_| true);
            if !cursor.is_at_end() {
                self.recall = Some(cursor);
            }
            self.send_records(records, Message::Recalled).await?;
        } else if let Some(cursor) = self.copy.take() {
            self.continue_copy(cursor).await?;
        }
        Ok(())
    }

    fn cursor(&self, vips: &BTreeSet<VipId>) -> Cursor {
        let vip_filter = self.context.own_connections(vips);
        self.context.feed.mirror().cursor_with_open_first(|group| vip_filter.contains(group))
    }

    /// The records of a cursor's next step. An older update of a connection can follow them, but then the newer update follows too.
    fn read(&self, cursor: &mut Cursor, is_selected: impl Fn(&Target) -> bool) -> Vec<u8> {
        let mut records = Vec::new();
        self.context.feed.mirror().visit(cursor, BootTime::now(), |entry| {
            if is_selected(entry.target()) {
                entry.fields().append(&mut records);
            }
        });
        records
    }

    async fn send_records(
        &mut self,
        records: Vec<u8>,
        message: fn(Vec<u8>) -> Message,
    ) -> Result<(), PeerError> {
        for part in split(records) {
            self.writer.send(&message(part)).await?;
        }
        Ok(())
    }

    /// Begins to copy the mirror. During a repair, the state of the stream stays complete, and the counts show what is missing.
    fn begin_copy(&mut self, kind: CopyKind) {
        let is_repair = kind == CopyKind::Repair;
        self.copy = Some(self.cursor(&self.context.owned()));
        self.last_copy = Copied { start: Instant::now(), is_repair, ..self.last_copy };
        self.needs_copy = false;
    }

    async fn continue_copy(&mut self, mut cursor: Cursor) -> Result<(), PeerError> {
        let records = if self.last_copy.is_repair {
            // If a VIP has moved during a repair, the peer gets newer states from the next owner.
            let vip_filter = self.context.own_connections(&self.context.owned());
            let kernel = Arc::clone(&self.context.inputs.borrow().kernel);
            self.read(&mut cursor, |target| {
                vip_filter.contains(&target.group) && !target.lacks_realserver(&kernel)
            })
        } else {
            self.read(&mut cursor, |_| true)
        };
        self.send_copies(records).await?;
        if !cursor.is_at_end() {
            self.copy = Some(cursor);
            return Ok(());
        }

        ftp::resend_all(self.context);
        self.last_copy.end = Instant::now();
        self.shortfall.on_copied(self.last_copy);
        self.active_shortfall.on_copied(self.last_copy);
        self.announce_state().await?;
        // A rotation of the key waits for the end of this copy, even if the mirror is incomplete.
        if !self.is_complete && self.context.inputs.borrow().format_level.has(Feature::Mirror) {
            self.writer.send(&Message::CopyIncomplete).await?;
        }
        Ok(())
    }

    /// Sends the queued updates, and tells the peer when it has all connections, or no longer has them.
    async fn announce_state(&mut self) -> Result<(), PeerError> {
        let has_complete_mirror = self.context.doubtful().is_empty();
        self.send_updates().await?;
        let has_copy = !self.needs_copy && (self.copy.is_none() || self.last_copy.is_repair);
        let is_complete = has_complete_mirror && has_copy;
        if is_complete == self.is_complete {
            return Ok(());
        }

        self.is_complete = is_complete;
        let state = if is_complete { State::Complete } else { State::Copying };
        self.context.reporter.sending(self.peer, |direction| direction.set_state(state));
        if is_complete {
            self.writer.send(&Message::CopyComplete).await?;
        } else if self.context.inputs.borrow().format_level.has(Feature::Mirror) {
            self.writer.send(&Message::CopyIncomplete).await?;
        }
        Ok(())
    }

    fn on_synced(&mut self, synced: u64, now: Instant) {
        let Some(Reported { total, mirrored, untranslated }) = self.totals.pop_front() else { return };
        // The peer omits `Active` if that count equals `Synced`, or if the format level lacks the message.
        let synced_active = self.synced_active.take().unwrap_or(synced);
        let synced_local = std::mem::take(&mut self.synced_local);
        // The peer can have copies of connections that `total` leaves out.
        let translated = synced.min(total.saturating_sub(untranslated));
        let surviving = translated.saturating_sub(synced_local);
        self.context.reporter.sending(self.peer, |direction| direction.set_counts(surviving, total, now));

        let counters = self.context.counters.latest();
        let is_compared = self.compared.as_ptr() == Arc::as_ptr(&counters);
        // A repair helps only a peer that has got the whole mirror before.
        if self.copy.is_some() || self.needs_copy || is_compared {
            return;
        }
        self.compared = Arc::downgrade(&counters);

        let scheduled = counters.scheduled();
        let missing = self.shortfall.compare(Counts { synced, total: mirrored.all, scheduled });
        let active = Counts { synced: synced_active, total: mirrored.active, scheduled };
        let missing_active = self.active_shortfall.compare(active);
        self.context.reporter.sending(self.peer, |direction| direction.missing = missing.max(missing_active));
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

    /// Sends the updates that are queued now.
    async fn send_updates(&mut self) -> Result<(), PeerError> {
        for _ in 0..self.updates.len() {
            match self.updates.try_recv() {
                Ok(update) => self.on_update(Ok(update)).await?,
                Err(TryRecvError::Lagged(count)) => self.on_update(Err(RecvError::Lagged(count))).await?,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        Ok(())
    }

    async fn on_update(&mut self, update: Result<Update, RecvError>) -> Result<(), PeerError> {
        match update {
            Ok(Update::Records(records)) => self.writer.send(&Message::Records(records.to_vec())).await,
            Ok(Update::Found(records)) => self.on_found(&records).await,
            Ok(Update::Ended(connections)) => self.send_ended(&connections).await,
            Ok(Update::Translations(flows)) => self.send_translations(&flows).await,
            Ok(Update::Moved(Moved { vip, to, synced, total, is_verified, .. })) => {
                let is_lower_bound =
                    !is_verified && self.context.inputs.borrow().format_level.has(Feature::Mirror);
                self.writer.send(&Message::Moved { vip, to, synced, total, is_lower_bound }).await
            }
            // What the kernel has dropped is not in the mirror either, so a copy would not help. A listing finds it.
            Ok(Update::Lost(count)) => {
                self.context.reporter.sending(self.peer, |direction| direction.lost += count);
                Ok(())
            }
            Err(RecvError::Lagged(count)) => {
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
            Message::Local(local) => self.synced_local = local,
            Message::Synced(synced) => self.on_synced(synced, now),
            Message::Recall(vips) => self.recall = Some(self.cursor(&vips.into_iter().collect())),
            Message::HandedOver(vip) => self.on_handed_over(vip).await?,
            Message::Moved { vip, synced, total, .. } => {
                self.depart(Event::Counted { vip, synced, total }).await?
            }
            Message::Received { vip, connections } => self.on_received(vip, connections),
            // Ignore other message kinds: only a later lvsd release sends them to the sending director.
            _ => {}
        }
        Ok(())
    }

    async fn report(&mut self) -> Result<(), PeerError> {
        if self.last_message.elapsed() > SILENCE_TIMEOUT {
            return Err(PeerError::Silent(SILENCE_TIMEOUT));
        }
        self.follow_format_level();
        let is_copy_due = if self.needs_copy {
            self.last_copy.end.elapsed() >= COPY_PAUSE
        } else {
            self.shortfall.needs_repair(Instant::now()) || self.active_shortfall.needs_repair(Instant::now())
        };
        if is_copy_due && self.copy.is_none() {
            self.begin_copy(if self.needs_copy { CopyKind::Full } else { CopyKind::Repair });
        }
        self.announce_state().await?;

        let vips = self.context.owned();
        // No repair can give the peer a conntrack entry that this director lacks.
        let absent = self.context.absent(&vips);
        let total = self.context.total(&vips).all.saturating_sub(absent.all);
        let untranslated = self.context.untranslated(&vips);
        let mirrored = self.context.count(&vips).saturating_sub(untranslated).saturating_sub(absent);
        // The peer counts when it gets `Owned`, so it first needs all updates that these counts include.
        self.send_updates().await?;
        self.totals.push_back(Reported {
            total,
            mirrored,
            untranslated: untranslated.all + owner::backlog(self.context),
        });
        self.writer.send(&Message::Owned { total, vips: vips.into_iter().collect() }).await
    }
}
