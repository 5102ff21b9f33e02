//! Receives the connections of another director.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::{BootTime, Feature, NodeId, VipId};
use ipvs::sync::Fields;
use kernel::lease_filter::DROP_RESETS;
use kernel::nat::conntrack::transfer::ServiceFlow;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;
use tokio::time::{sleep, timeout};

use super::inventory::{ArrivalTimes, Inventory};
use super::mirror::{GroupId, Tally};
use super::report::{Moved, State};
use super::translations::{dump, local, standby};
use super::{Context, Update, delivery};
use crate::peers::live::LiveSettings;
use crate::peers::message::Message;
use crate::peers::stream::{self, Reader, Writer};
use crate::peers::{Peer, PeerError};

/// The time between two attempts to connect to another director.
const RETRY: Duration = Duration::from_millis(500);
/// The time for a director that has closed its streams to begin them again, as it does when it gets its first service.
const RESTART: Duration = Duration::from_millis(100);
/// The silence after which a stream counts as dead. The other director sends at least one message each second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a director that has just joined may take to start its daemon.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Receives the connections of all present and future peers.
pub(super) async fn run_all(context: Arc<Context>, live: LiveSettings) -> anyhow::Result<()> {
    live.for_each_peer(
        |live, peer| run(Arc::clone(&context), live, peer),
        |peer| {
            context.streams().remove(&peer.id);
        },
    )
    .await
}

/// Requests the connections of a director, and again whenever the stream ends.
async fn run(context: Arc<Context>, live: LiveSettings, peer: Peer) -> anyhow::Result<()> {
    let mut first_link = 0;
    let is_new = !context.settings.peers.iter().any(|configured| configured.is_same(&peer));
    // `Some` only for a peer that has joined a running synchronisation, until the first connection to it succeeds.
    let mut joined_at = is_new.then(Instant::now);
    let mut failed_at: Option<Instant> = None;
    loop {
        let mut inventory = Inventory::default();
        let session = async {
            let settings = live.get();
            let (reader, writer) = stream::connect(first_link, &settings, settings.current(&peer)).await?;
            joined_at = None;
            let revoked = live.until_outdated(&reader);
            receive(&context, &peer, &mut inventory, reader, writer, revoked).await
        };
        let Err(error) = session.await else {
            // The key or the address of the stream was revoked, so connect again at once.
            context.reporter.receiving(peer.id, |direction| direction.set_state(State::Copying));
            continue;
        };

        for vip in inventory.vips() {
            context.reporter.uncompared(&context.settings, vip, &peer.name);
        }
        if let PeerError::Backup(_) = error {
            return Err(error.into());
        }
        let is_first_failure = failed_at.replace(Instant::now()).is_none_or(|at| at.elapsed() > RETRY * 2);
        if is_first_failure && is_closed(&error) {
            context.reporter.receiving(peer.id, |direction| direction.set_state(State::Copying));
            sleep(RESTART).await;
            continue;
        }
        let may_be_starting = joined_at.is_some_and(|at| at.elapsed() <= START_TIMEOUT);
        if !may_be_starting {
            let why = reason(&context, &error);
            context.reporter.receiving(peer.id, |direction| direction.set_state(State::Failed(why)));
        }
        // Start with the next link: a link that accepts connections can still lose other packets.
        first_link += 1;
        sleep(RETRY).await;
    }
}

fn is_closed(error: &PeerError) -> bool {
    let PeerError::Io(cause) = error else { return false };
    matches!(cause.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Describes why the sync stream from a peer failed, with the likely cause of the most frequent errors.
fn reason(context: &Context, error: &PeerError) -> String {
    let port = context.settings.port;
    let PeerError::Io(cause) = error else { return error.to_string() };
    match cause.kind() {
        io::ErrorKind::ConnectionRefused => {
            format!("the node refuses TCP port {port}; start or upgrade lvsd there")
        }
        io::ErrorKind::TimedOut => {
            format!("the node does not answer on TCP port {port}; check whether a firewall drops it")
        }
        _ if is_closed(error) => {
            "the node closed the stream, because lvsd is stopping there or has [sync] turned off".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Receives until the stream fails, or until its key or its address is `revoked`.
async fn receive(
    context: &Arc<Context>,
    peer: &Peer,
    inventory: &mut Inventory,
    mut reader: Reader,
    mut writer: Writer,
    revoked: impl Future<Output = ()>,
) -> Result<(), PeerError> {
    tokio::pin!(revoked);
    writer.limit_queues()?;
    writer.send(&Message::Subscribe).await?;
    let (results, mut compared) = mpsc::unbounded_channel();
    let mut receiver = Receiver {
        context,
        peer: peer.id,
        writer,
        inventory,
        results,
        arrivals: ArrivalTimes::default(),
        unrecorded: Vec::new(),
        vips: BTreeSet::new(),
        recalled: BTreeSet::new(),
        record_bytes: 0,
        handed_over: None,
        is_moving: false,
        has_offered: false,
    };

    let mut is_accepted = false;
    loop {
        receiver.send_requests().await?;
        let message = tokio::select! {
            message = timeout(SILENCE_TIMEOUT, reader.receive()) => message,
            () = &mut revoked, if !receiver.is_moving => return Ok(()),
            Some(Moved { vip, to, synced, total, .. }) = compared.recv() => {
                receiver.writer.send(&Message::Moved { vip, to, synced, total, is_lower_bound: false }).await?;
                continue;
            }
        };
        let message = message.map_err(|_| PeerError::Silent(SILENCE_TIMEOUT))??;
        if !is_accepted {
            context.reporter.receiving(peer.id, |direction| direction.begin_stream(reader.keys.clone()));
            is_accepted = true;
        }
        receiver.on_message(message).await?;
    }
}

struct Receiver<'a> {
    context: &'a Arc<Context>,
    peer: NodeId,
    writer: Writer,
    inventory: &'a mut Inventory,
    /// Takes the results of finished inventories.
    results: mpsc::UnboundedSender<Moved>,
    arrivals: ArrivalTimes,
    /// The translations whose records follow with the next message.
    unrecorded: Vec<ServiceFlow>,
    /// The VIPs that the peer owns.
    vips: BTreeSet<VipId>,
    /// The VIPs whose connections this director has recalled on this stream.
    recalled: BTreeSet<VipId>,
    /// The size of all `Records` on this stream.
    record_bytes: u64,
    /// The VIP of the last `HandOver`, until its inventory begins.
    handed_over: Option<VipId>,
    /// Whether the stream must last, because the former owner has not reported the result of a handover yet.
    is_moving: bool,
    has_offered: bool,
}

impl Receiver<'_> {
    /// Sends the requests that the cluster's format level allows by now.
    async fn send_requests(&mut self) -> Result<(), PeerError> {
        let level = self.context.inputs.borrow().format_level;
        if !self.has_offered && level.has(Feature::ComparedMoves) {
            self.writer.send(&Message::OfferPoly1305).await?;
            self.has_offered = true;
        }
        let wanted = self.context.recalled.borrow().clone();
        if !wanted.is_subset(&self.recalled) && level.has(Feature::Mirror) {
            self.writer.send(&Message::Recall(wanted.iter().copied().collect())).await?;
            self.recalled = wanted;
        }
        Ok(())
    }

    async fn on_message(&mut self, message: Message) -> Result<(), PeerError> {
        let context = self.context;
        match message {
            Message::Records(records) => {
                self.record_bytes += records.len() as u64;
                // This director knows the connections of its own VIPs better.
                let owned_addresses = context.settings.addresses(&context.owned());
                let mut connections = delivery::parse(&records)?;
                if !owned_addresses.is_empty() {
                    connections.retain(|fields| !owned_addresses.contains(&fields.virtual_.ip()));
                }
                delivery::deliver(context, &connections, BootTime::now()).await.map_err(PeerError::Backup)?;
            }
            // A peer with format level 5 sends these before the VIP arrives.
            Message::Ended(connections) => context.ended.receive(connections, DROP_RESETS),
            Message::Recalled(records) => self.on_recalled(&records).await?,
            Message::Flows(flows) | Message::DetailedFlows(flows) => dump::receive(context, flows).await?,
            Message::Translations(flows) => {
                let unrecorded = standby::receive(context, flows).await.map_err(PeerError::Backup)?;
                self.unrecorded.extend(unrecorded);
                tokio::task::yield_now().await;
            }
            Message::Remaining(records) => self.deliver_late(delivery::parse(&records)?).await?,
            Message::Inventory(records) => {
                if let Some(vip) = self.handed_over.take() {
                    self.inventory.begin(context, vip);
                }
                let part = delivery::parse(&records)?;
                self.inventory.count(context, &self.arrivals, &part);
                self.deliver_late(part).await?;
                tokio::task::yield_now().await;
            }
            Message::Compare(vips) => {
                let inventory = self.inventory.take(&vips);
                tokio::spawn(finish_handover(Arc::clone(context), inventory, self.results.clone()));
            }
            Message::CopyComplete => {
                delivery::drain(context).await.map_err(PeerError::Backup)?;
                let copied_vips = &self.vips - &context.owned();
                context.feed.confirm(&context.settings.addresses(&copied_vips));
                context.reporter.receiving(self.peer, |direction| direction.end_copy(State::Complete));
            }
            Message::CopyIncomplete => {
                context.reporter.receiving(self.peer, |direction| direction.end_copy(State::Copying));
            }
            Message::Owned { total, vips } => {
                self.unrecorded.clear();
                self.vips = vips.into_iter().collect();
                self.report(total).await?;
            }
            Message::HandOver(vip) => self.on_handover(vip).await?,
            Message::Moved { vip, to, synced, total, is_lower_bound } => {
                self.is_moving = self.inventory.vips().next().is_some();
                let moved =
                    Moved { vip, to, at: Instant::now(), synced, total, is_verified: !is_lower_bound };
                context.reporter.moved(&context.settings, moved);
            }
            // Ignore other message kinds: only a later lvsd release sends them to the receiving director.
            _ => {}
        }
        Ok(())
    }

    async fn deliver_late(&mut self, connections: Vec<Fields<'_>>) -> Result<(), PeerError> {
        let flows = std::mem::take(&mut self.unrecorded);
        let installed = standby::installed(self.context, &flows);
        let connections = connections.into_iter().map(|fields| installed.pin(fields)).collect();
        self.arrivals.deliver_news(self.context, connections).await?;
        standby::receive(self.context, flows).await.map(drop).map_err(PeerError::Backup)
    }

    /// Adds the peer's copies to the mirror. They are older than anything else in the mirror, and the kernel has the originals.
    async fn on_recalled(&self, records: &[u8]) -> Result<(), PeerError> {
        tokio::task::yield_now().await;
        let vip_filter = self.context.own_connections(&(&self.recalled & &self.context.owned()));
        let now = BootTime::now();
        let mut mirror = self.context.feed.mirror();
        let mut news = Vec::new();
        for fields in delivery::parse(records)? {
            if vip_filter.contains(&GroupId::of(&fields)) && mirror.get(&fields, now).is_none() {
                mirror.insert(&fields, BootTime::default(), now);
                fields.append(&mut news);
            }
        }
        self.context.broadcast(news, Update::Found);
        Ok(())
    }

    /// Earlier releases compare the result with their kernel's counters, which can include closed connections.
    fn count(&self, vips: &BTreeSet<VipId>) -> Tally {
        if !self.context.inputs.borrow().format_level.has(Feature::Mirror) {
            return self.context.own_connections(vips).tally(&self.context.counters.latest().listing);
        }
        self.context.count(vips).saturating_sub(self.context.untranslated(vips))
    }

    async fn report(&mut self, total: u64) -> Result<(), PeerError> {
        let Tally { all: copies, active, .. } = self.count(&self.vips);
        let local = local::count(self.context, &self.vips);
        // The kernel lacks the local UDP flows on purpose, which no repair should change.
        let local_udp_flows = local.all - local.active;
        let synced = copies + local_udp_flows;
        // An earlier release does not always report the end of its copy.
        let reports_end = self.context.inputs.borrow().format_level.has(Feature::Mirror);
        self.context.reporter.receiving(self.peer, |direction| {
            direction.set_counts(synced.saturating_sub(local.all), total, Instant::now());
            if reports_end {
                direction.set_received(self.record_bytes);
            }
        });

        if active != synced && self.context.inputs.borrow().format_level.has(Feature::ComparedMoves) {
            self.writer.send(&Message::Active(active)).await?;
        }
        if local.all > 0 && self.context.inputs.borrow().format_level.has(Feature::Mirror) {
            self.writer.send(&Message::Local(local.all)).await?;
        }
        self.writer.send(&Message::Synced(synced)).await
    }

    async fn on_handover(&mut self, vip: VipId) -> Result<(), PeerError> {
        self.handed_over = Some(vip);
        self.is_moving = true;
        delivery::drain(self.context).await.map_err(PeerError::Backup)?;
        self.arrivals.insert(self.context, vip);
        self.writer.send(&Message::HandedOver(vip)).await?;
        // If the counters cannot be read, the previous reading serves.
        let _ = self.context.counters.read().await;
        let connections = self.count(&[vip].into()).all;
        self.writer.send(&Message::Received { vip, connections }).await
    }
}

/// Completes a handover and passes its results to the stream. Outlives the stream, because a former owner that stops waits only briefly.
async fn finish_handover(context: Arc<Context>, inventory: Inventory, results: mpsc::UnboundedSender<Moved>) {
    match inventory.finish(&context).await {
        Ok(moves) => {
            for moved in moves {
                if let Err(SendError(unsent)) = results.send(moved) {
                    // Only the former owner knows whether its inventory had all connections.
                    context.report_moved(Moved { is_verified: false, ..unsent });
                }
            }
        }
        Err(error) => tracing::warn!(%error, "cannot add the connections of a VIP's former owner"),
    }
}
