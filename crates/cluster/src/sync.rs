//! Synchronises connections between the directors of a cluster, so that they continue when a VIP moves. The directors also exchange
//! summaries of their status, and deliver alerts for each other.
//!
//! ```text
//!  owner of a VIP                                          another director
//!
//!  kernel: master daemon --+-----------+                   +--> kernel: backup daemon
//!                          v           v                   |
//!  kernel: listing -----> mirror --> sender ==TCP==> receiver --> mirror
//! ```
//!
//! The kernel's daemons use a dummy interface. Each director has a `mirror` of its kernel's connections, which `feed` and `delivery` fill.
//! `counters` compares the mirror with the kernel's counters, and `audit` completes it with a `listing` where needed. A `snapshot`
//! passes the mirror to the next daemon.
//!
//! Each director requests the connections of its peers. It gets a copy of the mirror, and the messages of the master daemon. If any are
//! lost, the mirror is copied again (see `shortfall`). Connections with source NAT also need their `translations`. A quiet director flushes
//! the records that the master daemon has `delayed`.
//!
//! When a VIP moves as planned, its owner stops serving it and flushes the master daemon's buffer. As soon as the next owner has these
//! records, it serves the VIP. The master daemon omits `handshakes`. These follow a little later (see `former_owner`), and until then the new
//! owner does not refuse their packets (see [`Lease::drop_resets`](kernel::lease_filter::Lease)). So do any other connections that
//! the new owner lacks (see `inventory`). The new owner derives the entries of `conntrack` and the templates of `persistence`. Two state
//! machines have the phases of a move: `departure` on the former owner, and `arrival` on the next one.
//!
//! A director without services starts no daemons, and so needs no IPVS. Its streams run as usual, with an empty mirror. The daemons start
//! with the first service, or with the first connection that a peer sends, and then stay.
//!
//! The connections of this machine's own programs cannot move. `local_sockets` closes them, and `ended` gets their clients a reset. Both
//! work without the synchronisation.
//!
//! `SyncThread` controls the `sync` thread, which runs a `sender` and a `receiver` task for each peer and publishes a `SyncReport`. The cluster
//! thread passes changes of ownership and handovers through `Vips`.
//!
//! Only the kernel knows all connections, so lvsd uses the messages of its daemons. TCP streams carry these messages, because the kernel's
//! multicast is not authenticated, and loses messages silently.

mod arrival;
mod arrival_queue;
mod arrivals;
mod audit;
mod connections;
mod conntrack;
mod counters;
mod daemons;
mod delayed;
mod delivery;
mod departure;
mod ended;
mod expiry;
mod feed;
mod former_owner;
mod handshakes;
mod inventory;
mod listing;
mod local_sockets;
mod mirror;
mod own_checks;
mod persistence;
mod receiver;
mod report;
mod schedule;
mod sender;
mod shortfall;
mod snapshot;
mod translations;
mod unbound;
mod uncounted;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use config::{MAX_LINKS, Marks};
use failover::{BootTime, FormatLevel, NodeId, VipId};
use kernel::lease_filter::{DROP_RESETS, Lease, SynLog};
use kernel::mirror::{Established, MirrorHandle, Request as MirrorRequest};
use kernel::nat::ServiceSource;
use kernel::nat::conntrack::transfer::ServiceFlow;
use kernel::{Destinations, KernelState};
use support::events::Events;
use support::threads;
use support::watchdog::{Component, REPORT_INTERVAL, Watchdog};
use tokio::sync::{
    Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard, Notify, broadcast, mpsc, oneshot, watch,
};
use tokio::task::JoinSet;

use super::lost_vips::LostVips;
use super::peers::live::LiveSettings;
use super::peers::message::Message;
use super::peers::{Calls, Settings, Summaries, listener};

pub use arrival::MAX_COMPARISON as MAX_INVENTORY_DELAY;
pub use daemons::Error as DaemonError;
pub use daemons::{foreign_daemons, is_dummy};
pub use mirror::{MAX_ENTRIES as MAX_MIRROR_ENTRIES, Overflow};
pub use report::{Direction, Moved, PeerProgress, State, SyncReport};

use arrival_queue::Arrivals;
use connections::OwnConnections;
use counters::CounterReader;
use daemons::{BackupSocket, Daemons};
use ended::Ended;
pub(crate) use ended::EndedFile;
use feed::Feed;
use local_sockets::LocalSockets;
use mirror::{GroupId, Tally, Target, Untranslated};
use report::Reporter;
use snapshot::Snapshot;
pub(crate) use snapshot::SnapshotFile;
use translations::Translations;

/// How long to wait after a failure of the IPVS sync daemons, of their sockets or of the listing of connections.
const RETRY: Duration = Duration::from_secs(2);
/// How long the kernel may take to stop its IPVS sync daemons.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The handover to a peer that has been silent for this long is skipped, since nobody serves a VIP during the transfer. A working peer
/// answers every second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The capacity of the queue of connection updates. A peer that lags further behind gets a copy of the mirror instead.
const MAX_UPDATES: usize = 1024;
/// How often bulk work looks whether that queue has become short again.
const QUEUE_CHECK: Duration = Duration::from_millis(10);

/// Removes what a stopped daemon has left for the next one: the snapshot of its mirror, and the kernel's sync daemons.
pub fn remove(state_directory: &Path) -> Result<(), DaemonError> {
    SnapshotFile::new(state_directory).remove();
    daemons::remove()
}

/// The next owner of a VIP.
#[derive(Clone, Debug)]
pub(crate) struct Successor {
    pub(crate) node: NodeId,
    /// The format level of the cluster.
    pub(crate) format_level: FormatLevel,
    /// The node's addresses on the links that have just failed, on which no answer will come.
    pub(crate) lost_links: Vec<IpAddr>,
}

/// A planned move of a VIP that this node no longer serves. Dropping the `Handover` lets the new owner acquire the VIP.
pub(crate) struct Handover {
    vip: VipId,
    to: Successor,
    syn_log: Option<&'static SynLog>,
    /// The open FTP sessions at the start of the handover.
    ftp_sessions: u64,
    /// Whether the VIP has had no owner for a time.
    is_postponed: bool,
    done: Option<Box<dyn FnOnce() + Send>>,
}

impl Handover {
    /// Lets the new owner acquire the VIP.
    fn end_wait(&mut self) {
        if let Some(done) = self.done.take() {
            done();
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        self.end_wait();
    }
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Handover({:?} to {})", self.vip, self.to.node)
    }
}

/// What the director tells the sync thread. Unlike new settings, a change does not restart the synchronisation.
#[derive(Debug, Default)]
pub struct Inputs {
    /// `false` until the director has sent its first inputs.
    pub is_set: bool,
    /// The state of the kernel as the director has last read it.
    pub kernel: Arc<KernelState>,
    /// Whether IPVS can have connections at a VIP, so that the kernel's sync daemons are needed.
    pub has_services: bool,
    /// The IPVS destinations whose UDP flows this director does not accept from its peers.
    pub removed: Arc<Destinations>,
    /// The IPVS destinations that this director has deleted because their checks fail.
    pub failed: Arc<Destinations>,
    /// The format level of the cluster.
    pub format_level: FormatLevel,
    /// Whether any of the `sources` is translated. Each record needs this answer, and a search would grow with the services.
    pub has_source_nat: bool,
    /// When the director has last turned `net.ipv4.vs.conntrack` on while IPVS could have connections.
    pub tracking_since: Option<Instant>,
    /// The source of each service, if any service needs NAT rules.
    pub sources: Arc<Vec<ServiceSource>>,
    /// The services whose connections conntrack tracks, and whose source address no other program translates.
    pub tracked_services: Arc<Vec<ServiceSource>>,
    /// The firewall marks that lvsd sets, also for draining services.
    pub marks: Arc<Marks>,
    /// The sources of checks through VIPs. The kernel lists their flows without the mark, like those of clients.
    pub check_sources: Arc<BTreeSet<SocketAddr>>,
}

#[derive(Debug)]
enum Request {
    Acquired {
        vip: VipId,
        lease: Lease,
        was_unowned: bool,
    },
    Released(VipId),
    HandOver(Handover),
    /// The next owner does not wait for this handover, and may have just started.
    HandOverLate(Handover),
    /// Other directors serve these VIPs, which this node may have had.
    Lost(LostVips),
    /// The daemon ends. The sender is dropped when the earlier requests have closed their sockets, and have informed the peers.
    Finish(oneshot::Sender<()>),
}

/// Tells the sync thread which VIPs this node owns. It never blocks.
#[derive(Clone, Debug)]
pub struct Vips(mpsc::UnboundedSender<Request>);

impl Vips {
    /// A handle for tests, whose requests go to the returned receiver instead of the sync thread.
    #[cfg(test)]
    pub(crate) fn channel() -> (Self, mpsc::UnboundedReceiver<impl Sized>) {
        let (requests, inbox) = mpsc::unbounded_channel::<Request>();
        (Self(requests), inbox)
    }

    /// Tells the sync thread with which lease this node owns a VIP, and whether the VIP has had no owner before.
    pub(crate) fn acquire(&self, vip: VipId, lease: Lease, was_unowned: bool) {
        let _ = self.0.send(Request::Acquired { vip, lease, was_unowned });
    }

    pub(crate) fn release(&self, vip: VipId) {
        let _ = self.0.send(Request::Released(vip));
    }

    /// Ends the connections of this machine's programs at VIPs that other directors serve.
    pub(crate) fn report_lost(&self, vips: LostVips) {
        let _ = self.0.send(Request::Lost(vips));
    }

    /// Waits until the connections at all lost VIPs have ended, and each peer was called once.
    pub async fn until_connections_ended(&self) {
        let (done, is_done) = oneshot::channel();
        let _ = self.0.send(Request::Finish(done));
        let _ = is_done.await;
    }

    /// Transfers the connections of a VIP that this node does not serve any more. Calls `done` when the next owner has them, or as soon as
    /// that turns out to be impossible. If the sync thread hangs, `done` is called late or never.
    pub(crate) fn hand_over(&self, vip: VipId, to: Successor, done: impl FnOnce() + Send + 'static) {
        let handover = Handover {
            vip,
            to,
            syn_log: None,
            ftp_sessions: 0,
            is_postponed: false,
            done: Some(Box::new(done)),
        };
        // If the sync thread has ended, the handover is dropped here, which calls `done`.
        let _ = self.0.send(Request::HandOver(handover));
    }

    /// Transfers the connections of a VIP that has had no owner since this node released it.
    pub(crate) fn hand_over_late(&self, vip: VipId, to: Successor) {
        let handover = Handover { vip, to, syn_log: None, ftp_sessions: 0, is_postponed: true, done: None };
        let _ = self.0.send(Request::HandOverLate(handover));
    }
}

/// A handle that ends the sync thread when dropped. The kernel's sync daemons keep running for the next lvsd process.
pub struct SyncThread {
    /// Sends new settings to the sync thread. `None` only during `drop`.
    settings: Option<watch::Sender<Mode>>,
    pub vips: Vips,
    pub mirror: MirrorHandle,
    pub report: watch::Receiver<Arc<SyncReport>>,
    pub summaries: Summaries,
    pub calls: Calls,
    pub inputs: watch::Sender<Inputs>,
    reporter: Reporter,
    thread: Option<JoinHandle<()>>,
}

impl SyncThread {
    pub(crate) fn start(
        events: Events,
        calls: Calls,
        ended_file: EndedFile,
        snapshot_file: SnapshotFile,
        watchdog: Watchdog,
    ) -> io::Result<Self> {
        let (settings, current_settings) = watch::channel(Mode::default());
        let (requests, inbox) = mpsc::unbounded_channel();
        let (mirror, mirror_requests) = MirrorHandle::channel();
        let reporter = Reporter::new(events);
        let report = reporter.subscribe();
        let summaries = Summaries::default();
        let inputs = watch::Sender::default();

        let owned = watch::Sender::default();
        let (arrivals, arrival_events) = Arrivals::channel();
        let ended = Arc::new(Ended::new(owned.subscribe(), arrivals.clone(), calls.clone(), ended_file));
        let connections = watch::Sender::default();
        let drive_arrivals = arrivals::Driver::new(Arc::clone(&ended), owned.subscribe())
            .run(arrival_events, connections.subscribe());
        let serve_ended = Arc::clone(&ended).serve();
        let local_sockets =
            LocalSockets::new(&ended, calls.clone(), inputs.subscribe(), connections.subscribe());
        let snapshot = snapshot_file.open();
        let worker = Worker {
            snapshot_file,
            settings: current_settings,
            requests: inbox,
            mirror_requests,
            feed: None,
            are_daemons_due: false,
            has_started_daemons: false,
            lacks_ipvs: false,
            owned,
            arrivals,
            ended,
            local_sockets: Arc::new(local_sockets),
            closing: JoinSet::new(),
            reporter: reporter.clone(),
            summaries: summaries.clone(),
            calls: calls.clone(),
            inputs: inputs.subscribe(),
            connections,
        };
        let run = async move {
            let reports = tokio::spawn(report_progress(watchdog.clone()));
            tokio::spawn(drive_arrivals);
            tokio::spawn(serve_ended);
            worker.run(snapshot).await;
            reports.abort();
            watchdog.end(Component::Sync);
        };
        let thread = Some(threads::spawn_runtime("sync", threads::runtime()?, run)?);
        Ok(Self {
            settings: Some(settings),
            vips: Vips(requests),
            mirror,
            report,
            summaries,
            calls,
            inputs,
            reporter,
            thread,
        })
    }

    /// Starts, reconfigures or (with `None`) stops the exchange with the other directors. Removes the kernel's sync daemons unless
    /// connections are synchronised. Other nodes, other keys and a further link leave the streams of the remaining nodes alone.
    pub(crate) fn configure(&self, settings: Option<Settings>) {
        let Some(mode) = &self.settings else { return };
        let current = mode.borrow().clone();
        self.calls.configure(settings.clone().map(Arc::new));
        match (current, settings) {
            (Mode::Disabled, None) => {}
            (Mode::Enabled(live), Some(settings)) if live.accepts(&settings) => {
                if settings.connections {
                    self.reporter.set_peers(&settings.peers);
                }
                live.set(settings);
            }
            (_, Some(settings)) => {
                let sync_peers = if settings.connections { Some(&settings.peers[..]) } else { None };
                self.reporter.reset(sync_peers);
                mode.send_replace(Mode::Enabled(settings.into()));
            }
            (_, None) => {
                self.reporter.reset(None);
                mode.send_replace(Mode::Disabled);
            }
        }
    }

    /// Ends connection synchronisation, and waits until the kernel's sync daemons are removed. While they run, the kernel refuses
    /// realservers of another address family than their service.
    pub async fn stop(&mut self) {
        self.configure(None);
        let removed = self.report.wait_for(|report| !report.has_daemons);
        if tokio::time::timeout(STOP_TIMEOUT, removed).await.is_err() {
            tracing::warn!("the synchronisation daemons are not removed yet");
        }
    }
}

/// Reports to the watchdog as long as no task blocks the thread.
async fn report_progress(watchdog: Watchdog) {
    loop {
        watchdog.report(Component::Sync);
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

impl Drop for SyncThread {
    fn drop(&mut self) {
        self.settings = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
enum Mode {
    /// Before the first configuration, the IPVS sync daemons stay as an earlier process left them.
    #[default]
    Starting,
    Disabled,
    Enabled(LiveSettings),
}

#[derive(Clone, Copy)]
struct Ownership {
    lease: Lease,
    since: BootTime,
}

struct Worker {
    settings: watch::Receiver<Mode>,
    requests: mpsc::UnboundedReceiver<Request>,
    mirror_requests: mpsc::UnboundedReceiver<MirrorRequest>,
    /// `None` while connections are not synchronised.
    feed: Option<Arc<Feed>>,
    snapshot_file: SnapshotFile,
    /// Whether the last synchronisation has ended because it needs the kernel's sync daemons.
    are_daemons_due: bool,
    has_started_daemons: bool,
    /// Whether the last start of these daemons has found no IPVS.
    lacks_ipvs: bool,
    owned: watch::Sender<BTreeMap<VipId, Ownership>>,
    arrivals: Arrivals,
    ended: Arc<Ended>,
    local_sockets: Arc<LocalSockets>,
    /// The tasks that end the connections of this machine's programs.
    closing: JoinSet<()>,
    inputs: watch::Receiver<Inputs>,
    reporter: Reporter,
    summaries: Summaries,
    calls: Calls,
    /// The shared state of the sync tasks. `None` while connections are not synchronised.
    connections: watch::Sender<Option<Arc<Context>>>,
}

/// The state that the connection sync tasks of all peers share.
struct Context {
    /// The settings at the start of the synchronisation. Their nodes and keys can be outdated.
    settings: Arc<Settings>,
    owned: watch::Receiver<BTreeMap<VipId, Ownership>>,
    inputs: watch::Receiver<Inputs>,
    updates: broadcast::Sender<Update>,
    /// `None` without the sync daemons.
    backup: Option<AsyncMutex<BackupSocket>>,
    /// Signals that a peer has sent connections to this director, which has no sync daemons.
    needs_daemons: Notify,
    arrivals: Arrivals,
    ended: Arc<Ended>,
    /// The port of the latest dummy connection of [`BackupSocket::flush`] that the master daemon has sent.
    flushed: watch::Sender<u16>,
    /// The addresses of all VIPs.
    addresses: BTreeSet<IpAddr>,
    feed: Arc<Feed>,
    counters: CounterReader,
    translations: Translations,
    /// The VIPs for whose connections this director asks its peers.
    recalled: watch::Sender<BTreeSet<VipId>>,
    /// The targets of the copies that have arrived without their realserver.
    unbound: Mutex<BTreeSet<Target>>,
    /// The latest connection sync stream to each peer.
    streams: Mutex<BTreeMap<NodeId, Stream>>,
    reporter: Reporter,
}

/// A stream on which a peer gets the connections of this director.
#[derive(Clone)]
struct Stream {
    handovers: mpsc::Sender<Handover>,
    last_message: Instant,
    /// The peer's link address.
    remote: Option<IpAddr>,
}

impl Stream {
    fn is_ready(&self) -> bool {
        self.last_message.elapsed() < ANSWER_TIMEOUT
    }
}

/// A connection update that is broadcast to the sender tasks of all peers.
#[derive(Clone, Debug)]
enum Update {
    /// Connections of this director's VIPs that have changed.
    Records(Arc<[u8]>),
    /// Connections that the master daemon has not reported. Their VIPs can have left this director.
    Found(Arc<[u8]>),
    /// Conntrack entries of this director's connections.
    Translations(Arc<[ServiceFlow]>),
    /// Connections of this machine's programs at a VIP that has left, for the peers of a cluster with format level 5.
    Ended(Arc<[Established]>),
    /// The kernel dropped this many messages of the master sync daemon.
    Lost(u64),
    Moved(Moved),
}

impl Worker {
    /// Runs the sync thread until its settings channel is closed.
    async fn run(mut self, snapshot: Option<Snapshot>) {
        if let Some(snapshot) = snapshot {
            self.feed = tokio::task::spawn_blocking(|| Arc::new(snapshot.load())).await.ok();
        }
        let mut mode = Mode::Starting;
        // The listener and status summary tasks keep running when the kernel's sync daemons fail.
        let mut streams = JoinSet::new();
        loop {
            let current = self.settings.borrow_and_update().clone();
            if current != mode {
                streams.abort_all();
                streams = self.start_streams(&current);
                mode = current;
            }

            let result = match &mode {
                Mode::Enabled(live) if live.get().connections => self.synchronise(live.clone()).await,
                Mode::Starting => self.process_requests(None).await,
                Mode::Enabled(_) | Mode::Disabled => match self.remove_daemons().await {
                    Ok(()) => self.process_requests(None).await,
                    error => error,
                },
            };
            self.connections.send_replace(None);

            if let Err(error) = result {
                self.feed = None;
                self.reporter.fail(format!("{error:#}"));
                tokio::select! {
                    Ok(()) = self.process_requests(None) => {}
                    () = tokio::time::sleep(RETRY) => {}
                }
            }
            if self.is_stopping() {
                return;
            }
        }
    }

    /// Whether the [`SyncThread`] was dropped.
    fn is_stopping(&self) -> bool {
        self.settings.has_changed().is_err()
    }

    /// Starts to accept the streams of other nodes, and to receive the status summaries of other directors.
    fn start_streams(&self, mode: &Mode) -> JoinSet<anyhow::Result<()>> {
        let mut tasks = JoinSet::new();
        self.summaries.forget_others();
        let Mode::Enabled(live) = mode else { return tasks };

        let connections = self.connections.subscribe();
        let summaries = self.summaries.clone();
        let calls = self.calls.clone();
        // The first message of a stream says what the peer wants.
        let serve = move |peer, first, reader, writer| {
            let mut connections = connections.clone();
            let summaries = summaries.clone();
            let calls = calls.clone();
            async move {
                let context =
                    if first == Message::Subscribe { connections.borrow_and_update().clone() } else { None };
                if let Some(context) = context {
                    tokio::select! {
                        () = sender::serve(&context, peer, reader, writer) => {}
                        // The IPVS sync daemons have failed, so close the stream. The peer reconnects.
                        _ = connections.changed() => {}
                    }
                } else if first == Message::SubscribeSummaries {
                    let Err(error) = summaries.send(reader, writer).await;
                    tracing::debug!(%error, %peer, "a director receives no more summaries");
                } else {
                    calls.answer(peer, first, reader, writer).await;
                }
            }
        };

        for link in 0..MAX_LINKS {
            let live = live.clone();
            let calls = self.calls.clone();
            let serve = serve.clone();
            tasks.spawn(async move {
                let address = live.own_address(link).await;
                listener::listen(live, address, calls, serve).await
            });
        }
        tasks.spawn(self.summaries.clone().receive_all(live.clone()));
        tasks
    }

    /// Synchronises connections until the settings change, or the IPVS sync daemons fail or become necessary.
    async fn synchronise(&mut self, live: LiveSettings) -> anyhow::Result<()> {
        // The default inputs would remove the daemons at each start of lvsd.
        if !self.inputs.borrow().is_set {
            let mut inputs = self.inputs.clone();
            return tokio::select! {
                result = self.process_requests(None) => result,
                _ = inputs.wait_for(|inputs| inputs.is_set) => Ok(()),
            };
        }

        self.snapshot_file.remove();
        let daemons = self.start_daemons().await?;
        let interface = daemons.as_ref().map(Daemons::interface);
        let feed = match self.feed.take() {
            Some(feed) if feed.interface == interface => feed,
            _ => Arc::new(Feed::open(interface)?),
        };
        self.feed = Some(Arc::clone(&feed));
        let backup = feed.has_daemons().then(BackupSocket::open).transpose()?;

        let settings = live.get();
        let addresses: BTreeSet<_> =
            settings.vips.iter().flat_map(|vip| vip.addresses.iter().copied()).collect();
        feed.doubt(|address| !addresses.contains(address));
        let counters = CounterReader::open(Arc::clone(&feed)).await?;
        // If the kernel has no connections, the mirror cannot lack any.
        if counters.latest().entries == 0 {
            feed.confirm(&addresses);
        }

        let context = Arc::new(Context {
            owned: self.owned.subscribe(),
            inputs: self.inputs.clone(),
            updates: broadcast::Sender::new(MAX_UPDATES),
            backup: backup.map(AsyncMutex::new),
            needs_daemons: Notify::new(),
            arrivals: self.arrivals.clone(),
            ended: Arc::clone(&self.ended),
            flushed: watch::Sender::default(),
            addresses,
            feed,
            counters,
            translations: Translations::default(),
            recalled: watch::Sender::default(),
            unbound: Mutex::default(),
            streams: Mutex::default(),
            reporter: self.reporter.clone(),
            settings,
        });

        // Dropping the `JoinSet` aborts all tasks.
        let mut tasks = JoinSet::new();
        self.reporter.set_needs_copies(daemons.is_some());
        match daemons {
            Some(daemons) => spawn_kernel_tasks(&mut tasks, &context, daemons),
            None => self.reporter.recover(),
        }
        tasks.spawn(receiver::run_all(Arc::clone(&context), live));

        self.connections.send_replace(Some(Arc::clone(&context)));
        let wants_copies = !self.lacks_ipvs;
        tokio::select! {
            result = self.process_requests(Some(&context)) => result?,
            Some(failed) = tasks.join_next() => return failed?,
            () = context.until_daemons_are_needed(wants_copies) => self.are_daemons_due = true,
        }
        if self.is_stopping() {
            self.snapshot_file.save_at_stop(&context, tasks).await;
        }
        Ok(())
    }

    /// Starts the kernel's sync daemons if they are needed. Otherwise removes those of an earlier process.
    async fn start_daemons(&mut self) -> anyhow::Result<Option<Daemons>> {
        let has_services = self.inputs.borrow().has_services;
        let are_due = std::mem::take(&mut self.are_daemons_due);
        // The feed of a snapshot has the daemons of the previous process.
        let are_running =
            self.has_started_daemons && self.feed.as_ref().is_some_and(|feed| feed.has_daemons());
        if has_services || are_due || are_running {
            let started = tokio::task::spawn_blocking(Daemons::start).await?;
            self.lacks_ipvs = matches!(&started, Err(daemons::Error::Ipvs(error)) if error.is_unavailable());
            // Without services, a director that lacks IPVS has no use for the connections of its peers.
            if has_services || !self.lacks_ipvs {
                self.has_started_daemons = true;
                return Ok(Some(started?));
            }
        }
        tokio::task::spawn_blocking(daemons::remove).await??;
        Ok(None)
    }

    async fn remove_daemons(&mut self) -> anyhow::Result<()> {
        self.feed = None;
        self.snapshot_file.remove();
        let removed = tokio::task::spawn_blocking(daemons::remove).await?;
        removed.context("cannot stop the kernel's synchronisation daemons")?;
        self.reporter.removed_daemons();
        Ok(())
    }

    /// Processes VIP ownership changes and handovers until the sync settings change.
    async fn process_requests(&mut self, context: Option<&Arc<Context>>) -> anyhow::Result<()> {
        loop {
            let request = tokio::select! {
                _ = self.settings.changed() => return Ok(()),
                Some(request) = self.requests.recv() => request,
                Some(_) = self.closing.join_next() => continue,
                Some(request) = self.mirror_requests.recv() => {
                    if let Some(context) = context {
                        tokio::spawn(expiry::answer(Arc::clone(context), request));
                    }
                    continue;
                }
            };
            match request {
                Request::Acquired { vip, lease, was_unowned } => {
                    // No connection of IPVS can arrive late, so the clients of the former owner's programs need not wait for a reset.
                    if context.is_some_and(|context| !context.may_get_connections(vip, was_unowned)) {
                        lease.pass_resets();
                    }
                    let since = BootTime::now();
                    self.owned.send_modify(|owned| {
                        owned.insert(vip, Ownership { lease, since });
                    });
                    self.arrivals
                        .send(vip, arrival::Event::Acquired { drops_resets: lease.drops_resets(since) });
                }
                Request::Released(vip) => {
                    self.owned.send_modify(|owned| {
                        owned.remove(&vip);
                    });
                    self.arrivals.send(vip, arrival::Event::Released);
                }
                Request::HandOver(handover) => {
                    if let Some(context) = context {
                        context.hand_over(handover);
                    }
                }
                Request::HandOverLate(handover) => {
                    if let Some(context) = context {
                        tokio::spawn(Arc::clone(context).hand_over_late(handover));
                    }
                }
                Request::Lost(vips) => {
                    self.closing.spawn(Arc::clone(&self.local_sockets).end(vips));
                }
                Request::Finish(done) => {
                    let closing = std::mem::take(&mut self.closing);
                    tokio::spawn(async move {
                        closing.join_all().await;
                        drop(done);
                    });
                }
            }
        }
    }
}

/// Starts the tasks that exchange connections with the kernel.
fn spawn_kernel_tasks(tasks: &mut JoinSet<anyhow::Result<()>>, context: &Arc<Context>, daemons: Daemons) {
    tasks.spawn(feed::relay(Arc::clone(context)));
    tasks.spawn(feed::sweep(Arc::clone(context)));
    tasks.spawn(delayed::run(Arc::clone(context)));
    tasks.spawn(audit::run(Arc::clone(context)));
    tasks.spawn(unbound::run(Arc::clone(context)));
    tasks.spawn(persistence::run(Arc::clone(context)));
    tasks.spawn(watch_daemons(Arc::clone(context), daemons));
    tasks.spawn(counters::repeat(Arc::clone(context)));
    tasks.spawn(translations::owner::run(Arc::clone(context)));
    tasks.spawn(translations::ftp::follow(Arc::clone(context)));
    tasks.spawn(translations::ftp::audit(Arc::clone(context)));
    tasks.spawn(translations::standby::verify(Arc::clone(context)));
    tasks.spawn(translations::untracked::run(Arc::clone(context)));
}

impl Context {
    /// Never returns if the sync daemons run.
    async fn until_daemons_are_needed(&self, wants_copies: bool) {
        if self.feed.has_daemons() {
            return std::future::pending().await;
        }
        let mut inputs = self.inputs.clone();
        tokio::select! {
            true = async { inputs.wait_for(|inputs| inputs.has_services).await.is_ok() } => {}
            () = self.needs_daemons.notified(), if wants_copies => {}
            // The inputs end only with the daemon.
            else => std::future::pending().await,
        }
    }

    async fn backup(&self) -> io::Result<AsyncMutexGuard<'_, BackupSocket>> {
        let backup = self.backup.as_ref().ok_or_else(|| io::Error::other("it does not run"))?;
        Ok(backup.lock().await)
    }

    /// Passes a VIP handover to the task that sends connections to the next owner.
    fn hand_over(self: &Arc<Self>, mut handover: Handover) {
        // Without IPVS, a search for handshakes would send its segments to the programs of this machine.
        if self.feed.has_daemons() {
            handover.syn_log =
                self.owned.borrow().get(&handover.vip).and_then(|ownership| ownership.lease.syn_log());
        }
        handover.ftp_sessions = translations::ftp::count_sessions(self, handover.vip);
        let Handover { vip, to: Successor { node: to, .. }, .. } = handover;
        let stream = self.streams().get(&to).filter(|stream| stream.is_ready()).cloned();
        // A handover that is not queued is dropped, which lets the next owner acquire the VIP.
        if let Some(stream) = stream {
            // The connections are still sent, in case the link returns.
            if stream.remote.is_some_and(|remote| handover.to.lost_links.contains(&remote)) {
                handover.end_wait();
            }
            let is_queued = stream.handovers.try_send(handover).is_ok();
            if is_queued {
                return;
            }
        } else {
            drop(handover);
        }

        let total = self.total(&[vip].into()).all;
        self.report_moved(Moved { vip, to, at: Instant::now(), synced: 0, total, is_verified: total == 0 });
    }

    /// Whether a handover can bring connections for a VIP that has just arrived. After a time without an owner, that needs a service at
    /// the VIP, and another director that runs.
    fn may_get_connections(&self, vip: VipId, was_unowned: bool) -> bool {
        if !was_unowned {
            return self.feed.has_daemons();
        }
        let vip_filter = self.own_connections(&[vip].into());
        let has_service = self.inputs.borrow().kernel.table.keys().any(|id| vip_filter.contains_service(*id));
        has_service && self.reporter.subscribe().borrow().has_running_peer()
    }

    /// Waits for the next owner's stream for as long as that director drops resets. A VIP without connections needs no handover.
    async fn hand_over_late(self: Arc<Self>, handover: Handover) {
        if self.total(&[handover.vip].into()) == Tally::default() {
            return;
        }
        let deadline = Instant::now() + DROP_RESETS;
        let has_stream = || self.streams().get(&handover.to.node).is_some_and(Stream::is_ready);
        while !has_stream() && Instant::now() < deadline {
            tokio::time::sleep(QUEUE_CHECK).await;
        }
        if !self.owned().contains(&handover.vip) {
            self.hand_over(handover);
        }
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<NodeId, Stream>> {
        threads::lock(&self.streams)
    }

    /// Waits until the master daemon has sent all changes of connections until now, and they are in the queues of all peers. Returns
    /// `false` if that takes too long.
    async fn flush(&self) -> io::Result<bool> {
        // With only the services of other addresses, the sysctls for the dummy connections are not set.
        let has_unrelated_services =
            |inputs: &Inputs| !inputs.has_services && !inputs.kernel.table.is_empty();
        if !self.feed.has_daemons() || has_unrelated_services(&self.inputs.borrow()) {
            return Ok(true);
        }
        // Without a service, IPVS sees no packets, and a move would wait for the timeout. Either reading can lack a new service.
        if self.counters.latest().listing.services.is_empty() && self.inputs.borrow().kernel.table.is_empty()
        {
            return Ok(true);
        }
        self.flush_daemons().await
    }

    async fn flush_daemons(&self) -> io::Result<bool> {
        let counters = self.counters.latest();
        let mut flushed = self.flushed.subscribe();
        let mut backup = self.backup().await?;
        self.feed.begin_flush();
        backup.flush(&counters.listing, &mut flushed).await.map_err(io::Error::other)
    }

    /// Reports the connections that a VIP had when it moved away from this node, also to the other directors.
    fn report_moved(&self, mut moved: Moved) {
        if uncounted::has_connections(self, moved.vip) {
            moved.is_verified = false;
        }
        self.reporter.moved(&self.settings, moved.clone());
        let _ = self.updates.send(Update::Moved(moved));
    }

    /// Returns a filter that matches the IPVS connections of the given VIPs.
    fn own_connections(&self, vips: &BTreeSet<VipId>) -> OwnConnections {
        OwnConnections {
            addresses: self.settings.addresses(vips),
            marks: Arc::clone(&self.inputs.borrow().marks),
        }
    }

    /// Whether the mirror keeps the entries of a group. Other addresses never move.
    fn is_mirrored(&self, group: &GroupId) -> bool {
        group.protocol.is_none() || self.addresses.contains(&group.address)
    }

    /// The owned VIPs of which the mirror may lack connections.
    fn doubtful(&self) -> BTreeSet<VipId> {
        let mut vips = self.owned();
        vips.retain(|vip| !self.feed.is_confirmed(&self.settings.addresses(&[*vip].into())));
        vips
    }

    /// The connections that both the mirror and the kernel have.
    fn count(&self, vips: &BTreeSet<VipId>) -> Tally {
        let vip_filter = self.own_connections(vips);
        let mirrored = self.feed.mirror().tally(|group| vip_filter.contains(group));
        mirrored.saturating_sub(self.counters.latest().lacks(&vip_filter))
    }

    /// The connections of [`count`](Self::count) that have no conntrack entry with which they could change their director.
    fn untranslated(&self, vips: &BTreeSet<VipId>) -> Tally {
        self.tally_untranslated(vips, |untranslated| untranslated.missing)
    }

    /// The connections of [`count`](Self::count) that have lost their conntrack entry while this director served them.
    fn absent(&self, vips: &BTreeSet<VipId>) -> Tally {
        self.tally_untranslated(vips, |untranslated| untranslated.absent)
    }

    fn tally_untranslated(&self, vips: &BTreeSet<VipId>, select: fn(Untranslated) -> u32) -> Tally {
        let vip_filter = self.own_connections(vips);
        let counters = self.counters.latest();
        let untranslated = self.feed.mirror().untranslated(|group| vip_filter.contains(group));
        let tallies = untranslated.into_iter().map(|(target, counts)| {
            let ended = counters.lacking.get(&target).copied().unwrap_or_default();
            target.group.tally(select(counts.without_ended(ended)).into())
        });
        tallies.sum()
    }

    /// The connections that only the kernel counts.
    fn surplus(&self, vips: &BTreeSet<VipId>) -> Tally {
        self.own_connections(vips).tally(&self.counters.latest().listing).saturating_sub(self.count(vips))
    }

    /// The open connections. With an incomplete mirror, half-open connections cannot be told from them.
    fn total(&self, vips: &BTreeSet<VipId>) -> Tally {
        if self.feed.is_confirmed(&self.settings.addresses(vips)) {
            return self.count(vips);
        }
        [self.count(vips), self.surplus(vips)].into_iter().sum()
    }

    /// Passes records to the sender tasks of all peers.
    fn broadcast(&self, records: Vec<u8>, update: fn(Arc<[u8]>) -> Update) {
        for part in connections::split(records) {
            // Sending fails only if no peer is connected, and then nobody needs the records.
            let _ = self.updates.send(update(part.into()));
        }
    }

    /// Keeps bulk work from filling the queue of updates. The stream of a peer that accepts nothing ends within seconds.
    async fn until_peers_keep_up(&self) {
        while self.updates.len() > MAX_UPDATES / 32 {
            tokio::time::sleep(QUEUE_CHECK).await;
        }
    }

    fn unbound(&self) -> MutexGuard<'_, BTreeSet<Target>> {
        threads::lock(&self.unbound)
    }

    fn owned(&self) -> BTreeSet<VipId> {
        self.owned.borrow().keys().copied().collect()
    }
}

async fn watch_daemons(context: Arc<Context>, mut daemons: Daemons) -> anyhow::Result<()> {
    // Test the sync daemons with a flush, which fails if the backup daemon does not process its messages.
    context.flush_daemons().await?;
    context.reporter.recover();
    loop {
        tokio::time::sleep_until(schedule::next_read()).await;
        // The check blocks, so another thread takes the daemons and returns them.
        daemons = tokio::task::spawn_blocking(move || daemons.check().map(|()| daemons)).await??;
    }
}
