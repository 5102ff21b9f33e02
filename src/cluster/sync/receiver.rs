//! Receives the connections of another director.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::VipId;
use ipvs::sync::{Record, records};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::Context;
use super::connections::Tally;
use super::inventory::{Comparison, Inventory};
use super::report::{Moved, State};
use super::sender::COMPARE_LEVEL;
use super::unbound::{self, Unbound};
use crate::cluster::peers::live::LiveSettings;
use crate::cluster::peers::message::Message;
use crate::cluster::peers::stream::{self, Reader, Writer};
use crate::cluster::peers::{Peer, PeerError};
use crate::kernel::Destinations;

/// The time between two attempts to connect to another director.
const RETRY: Duration = Duration::from_millis(500);
/// The silence after which a stream counts as dead. The other director sends at least one message each second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a director that has just joined may take to start its daemon.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Receives the connections of all present and future peers.
pub(super) async fn run_all(context: Arc<Context>, live: LiveSettings) -> anyhow::Result<()> {
    live.for_each_peer(
        |live, peer| run(Arc::clone(&context), live, peer),
        |peer| drop(context.streams().remove(&peer.id)),
    )
    .await
}

/// Requests the connections of a director, and again whenever the stream ends.
async fn run(context: Arc<Context>, live: LiveSettings, peer: Peer) -> anyhow::Result<()> {
    let mut first_link = 0;
    let is_new = !context.settings.peers.iter().any(|it| it.is_same(&peer));
    let mut joined = is_new.then(Instant::now);
    loop {
        let mut inventory = Inventory::default();
        let result = async {
            let settings = live.get();
            let (reader, writer) = stream::connect(first_link, &settings, &peer).await?;
            joined = None;
            let revoked = live.until_revoked(reader.keys.clone());
            receive(&context, &peer, &mut inventory, reader, writer, revoked).await
        };
        let Err(error) = result.await else {
            context.reporter.receiving(peer.id, |direction| direction.set_state(State::Copying));
            continue;
        };
        if inventory.vips().next().is_some() {
            inventory.vips().for_each(|vip| context.reporter.uncompared(&context.settings, vip, &peer.name));
            // A part of the inventory still saves connections, but its numbers would be wrong.
            tokio::spawn(add_missing(Arc::clone(&context), inventory));
        }
        if let PeerError::Backup(_) = error {
            return Err(error.into());
        }
        if joined.is_none_or(|at| at.elapsed() > START_TIMEOUT) {
            let why = reason(&context, &error);
            context.reporter.receiving(peer.id, |direction| direction.set_state(State::Failed(why)));
        }
        // Start with the next link: a link that accepts connections can still lose other packets.
        first_link += 1;
        sleep(RETRY).await;
    }
}

/// Describes why the sync stream from a peer failed, with the likely cause of the most frequent errors.
fn reason(context: &Context, error: &PeerError) -> String {
    let port = context.settings.port;
    let PeerError::Io(cause) = error else { return error.to_string() };
    match cause.kind() {
        io::ErrorKind::ConnectionRefused => {
            format!("it refuses TCP port {port}: lvsd is stopped, or is an older version")
        }
        io::ErrorKind::TimedOut => format!("it does not answer on TCP port {port}; does a firewall drop it?"),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            "it has closed the connection: lvsd stops, or does not synchronise connections".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Receives until the stream fails, until its key is `revoked`, or until a new copy is needed because a realserver has returned.
async fn receive(
    context: &Arc<Context>,
    peer: &Peer,
    inventory: &mut Inventory,
    mut reader: Reader,
    mut writer: Writer,
    revoked: impl Future<Output = ()>,
) -> Result<(), PeerError> {
    tokio::pin!(revoked);
    writer.send(&Message::Subscribe).await?;
    let mut unbound = Unbound::default();
    let (mut is_accepted, mut has_offered) = (false, false);
    let mut is_copying = true;
    let (mut handed_over, mut is_moving) = (None, false);
    let (results, mut compared) = mpsc::unbounded_channel();
    loop {
        if !has_offered && context.inputs.borrow().format_level >= COMPARE_LEVEL {
            writer.send(&Message::OfferPoly1305).await?;
            has_offered = true;
        }
        // The stream must last until the former owner has reported the result of a handover.
        let can_copy_again = !unbound.is_empty() && !is_moving;
        let message = tokio::select! {
            message = timeout(SILENCE_TIMEOUT, reader.receive()) => message,
            () = unbound.until_any_returns(&context.inputs), if can_copy_again => return Ok(()),
            () = &mut revoked, if !is_moving => return Ok(()),
            Some(Moved { vip, to, synced, total, .. }) = compared.recv() => {
                writer.send(&Message::Moved { vip, to, synced, total }).await?;
                continue;
            }
        };
        let message = message.map_err(|_| PeerError::Silent(SILENCE_TIMEOUT))??;
        if !is_accepted {
            context.reporter.receiving(peer.id, |direction| direction.begin_stream(reader.keys.clone()));
            is_accepted = true;
        }
        match message {
            Message::Records(records) => {
                // The connections of a realserver that fails for all directors are not worth a copy.
                if is_copying || context.inputs.borrow().misses_realservers {
                    let kernel = Arc::clone(&context.inputs.borrow().kernel);
                    unbound.note(&records, &kernel);
                }
                let own = context.settings.addresses(&context.owned());
                deliver(context, &records, &own).await?;
            }
            Message::Flows(flows) | Message::DetailedFlows(flows) => context.add_service_flows(flows).await?,
            Message::Remaining(records) => deliver(context, &records, &BTreeSet::new()).await?,
            Message::Inventory(records) => {
                if let Some(vip) = handed_over.take() {
                    inventory.begin(context, vip);
                }
                inventory.records.extend(records);
            }
            Message::Compare(vips) => {
                tokio::spawn(finish_handover(Arc::clone(context), inventory.take(&vips), results.clone()));
            }
            Message::CopyComplete => {
                is_copying = false;
                drain(context).await?;
                context.reporter.receiving(peer.id, |direction| direction.set_state(State::Complete));
            }

            Message::Owned { total, vips } => {
                let vips = vips.into_iter().collect();
                let Tally { all: synced, active } =
                    context.own_connections(&vips).tally(&context.listings.latest());
                context
                    .reporter
                    .receiving(peer.id, |direction| direction.set_counts(synced, total, Instant::now()));
                if active != synced && context.inputs.borrow().format_level >= COMPARE_LEVEL {
                    writer.send(&Message::Active(active)).await?;
                }
                writer.send(&Message::Synced(synced)).await?;
            }
            Message::HandOver(vip) => {
                (handed_over, is_moving) = (Some(vip), true);

                drain(context).await?;
                writer.send(&Message::HandedOver(vip)).await?;
                writer.send(&Message::Received { vip, connections: count(context, vip).await }).await?;
            }
            Message::Moved { vip, to, synced, total } => {
                is_moving = inventory.vips().next().is_some();
                let moved = Moved { vip, to, at: Instant::now(), synced, total };
                context.reporter.moved(&context.settings, moved);
            }
            // Ignore other message kinds: only a later lvsd release sends them to the receiving director.
            _ => {}
        }
    }
}

/// Adds the connections of an inventory that the kernel lacks, and returns the result for each VIP.
async fn add_missing(context: Arc<Context>, inventory: Inventory) -> anyhow::Result<Vec<Moved>> {
    let shared = Arc::clone(&context);
    let (Comparison { missing, moved }, inventory) =
        tokio::task::spawn_blocking(move || (inventory.compare(&shared), inventory)).await?;
    deliver(&context, &missing, &BTreeSet::new()).await?;
    drain(&context).await?;
    if records(&missing).flatten().any(Record::is_open_by_nat) {
        context.repaired.notify_one();
    }
    // Resets are dropped as long as the inventory exists.
    drop(inventory);
    Ok(moved)
}

/// Completes a handover and passes its results to the stream. Outlives the stream, because a former owner that stops waits only briefly.
async fn finish_handover(context: Arc<Context>, inventory: Inventory, results: mpsc::UnboundedSender<Moved>) {
    match add_missing(Arc::clone(&context), inventory).await {
        Ok(all) => {
            for unsent in all.into_iter().filter_map(|moved| results.send(moved).err()) {
                context.report_moved(unsent.0);
            }
        }
        Err(error) => tracing::warn!(%error, "cannot add the connections of a VIP's former owner"),
    }
}

/// Delivers a peer's sync records to the kernel, except for the addresses of VIPs that this node owns: it knows their connections better.
async fn deliver(context: &Context, bytes: &[u8], own: &BTreeSet<IpAddr>) -> Result<(), PeerError> {
    let mut all = records(bytes).collect::<Result<Vec<_>, _>>().map_err(|_| PeerError::Malformed)?;
    let removed = Arc::clone(&context.inputs.borrow().removed);
    all.retain(|record| !own.contains(&record.virtual_address()) && !is_dead_flow(*record, &removed));
    context.backup.lock().await.deliver(all.into_iter()).await.map_err(PeerError::Backup)
}

/// The kernel would neither expire a UDP flow without a realserver, nor replace it when the flow moves (`ip_vs_proc_conn`). After a
/// takeover, the entry would lead to the dead realserver for ever.
fn is_dead_flow(record: Record<'_>, removed: &Destinations) -> bool {
    record.flow().is_some()
        && unbound::destinations(record).iter().flatten().any(|destination| removed.contains(destination))
}

async fn drain(context: &Context) -> Result<(), PeerError> {
    context.backup.lock().await.drain().await.map_err(PeerError::Backup)
}

async fn count(context: &Context, vip: VipId) -> u64 {
    let listing = context.listings.read().await.unwrap_or_else(|_| context.listings.latest());
    context.own_connections(&BTreeSet::from([vip])).count(&listing)
}
