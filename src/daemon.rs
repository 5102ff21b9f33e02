//! The life cycle of `lvsd run`: starts the threads, handles signals and shuts down.
//!
//! `run` opens the kernel interfaces, prepares the cluster, binds the control socket, and starts the health checks and the `director`
//! thread. Once the director has applied the configuration, the daemon reports readiness to the service manager. The main thread then runs
//! the control socket, the status page and the history recorder on a single-threaded Tokio runtime.
//!
//! SIGHUP requests a reload. SIGTERM and SIGINT ask the director to stop, and leave it time to hand over its VIPs. The IPVS services stay
//! in the kernel. [`End`] lists the other ways to end.

mod end;
mod page;
mod signals;
pub mod stale_vips;
mod start;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use failover::cib::Xml;
use failover::core::Shutdown;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::api::{Socket, StatusApi};
use crate::cluster::former::Removal;
use crate::cluster::{self, ClusterSettings, Names, sync};
use crate::config::Config;
use crate::director::{ActiveFile, Candidate, Director, DirectorParts, PageSettings, Request};
use crate::kernel::nat::RulesThread;
use crate::kernel::nat::nft::Nft;
use crate::kernel::{self, Linux, NullKernel};
use crate::membership::founding::{Founder, Intent};
use crate::membership::members::tie_break;
use crate::realservers::checks::Checks;
use crate::reconcile::state::{self, Found, Store};
use crate::rollout::{Peers, Rollout};
use crate::status::{Status, history};
use crate::support::events::{Events, Kind};
use crate::support::watchdog::{Component, REPORT_INTERVAL, Watchdog};
use crate::support::{heap, threads};
use end::RemovalWatch;
use page::PageServer;
use signals::Signals;

pub use end::{End, REJOIN_VARIABLE};

/// The timeout for delivering the stop request to the director, and again for open API connections to finish.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for open API connections before a restart. An open status page must not use up the leases that the next process resumes.
const RESTART_TIMEOUT: Duration = Duration::from_millis(50);

/// How often free heap memory is returned to the kernel.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);
/// The pauses before further returns after a start or reload. The larger the table, the later the threads have freed their copies.
const TRIM_DELAYS: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(600), Duration::from_secs(3)];

#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the control socket.
    pub socket: PathBuf,
    /// Whether to take over services and VIPs of the configuration that other programs have added.
    pub adopt: bool,
    /// The name of this node. `None` is the host name.
    pub node: Option<String>,
    pub xml: Xml,
}

/// Runs the daemon until SIGTERM, SIGINT or `lvsd release`, or until a thread fails. Only a release removes the services from the kernel.
pub fn run(file: &Path, store: Store, options: &Options, on_ready: impl FnOnce()) -> anyhow::Result<End> {
    let Options { socket, adopt, node, xml } = options;
    heap::use_small_pages();
    let node = node_name(node.as_deref())?;
    let (Candidate { config, cluster: settings }, choice) =
        start::choose(file, &store, &node, &new_runtime()?)?;
    if let Some(removal) = Removal::check(store.directory(), &config, &node) {
        return Ok(End::Removed(removal));
    }

    let warnings = settings.as_ref().map_or_default(ClusterSettings::warnings);
    let node = settings.as_ref().map_or(node, |settings| settings.node().to_owned());
    let watchdog = Watchdog::start().context("cannot start the thread that detects hung components")?;
    let (kernel, nat) = open_kernel(settings.as_ref(), &store, &watchdog)?;
    stale_vips::release_removed_vips(&store, settings.as_ref())?;
    let events = Events::default();
    let prepare = |mut settings: ClusterSettings| {
        settings.adopt = *adopt && choice.allows_adoption();
        prepare_cluster(settings, &config, &store, &nat, &events, &watchdog)
    };
    let cluster = settings.map(prepare).transpose()?;
    if !config.syncs_connections() {
        // IPVS sync daemons may be left from an earlier configuration, and could make the kernel refuse realservers of the new one.
        sync::remove(store.directory())?;
    }

    let directory = store.directory().to_owned();
    let history = directory.join("history");
    let runtime = new_runtime()?;
    let mut removal = RemovalWatch::new(cluster.as_ref().map(cluster::Handle::inquiry), directory.clone());
    let (director, ending) = runtime.block_on(async {
        let socket =
            Socket::bind(socket).with_context(|| format!("cannot listen at {}", socket.display()))?;
        let own_names = vec![node.clone(), node_name(None)?];
        let mut signals = Signals::register()?;

        for warning in warnings {
            events.record(Kind::Warned, "keys", warning, "start");
        }
        let (requests, inbox) = mpsc::channel(16);
        let path = config.path.clone();
        let peers = cluster.as_ref().map(Peers::of);
        let rollout =
            Rollout::new(node.clone(), path, store.directory(), peers, requests.clone(), events.clone());
        let report = cluster.as_ref().map(|handle| handle.report.clone());
        let founder = Founder::new(&node, store.directory(), rollout.clone(), report);
        let socket = socket.with_founder(Arc::clone(&founder));
        if let Some(cluster) = &cluster {
            spawn_cluster_tasks(cluster);
        }

        let parts = DirectorParts {
            checks: Checks::start(store.directory(), watchdog.clone()).context("cannot start the checks")?,
            store,
            kernel,
            events: events.clone(),
            node,
            adopt: *adopt,
            cluster,
            nat,
            watchdog: watchdog.clone(),
        };
        let active_file = ActiveFile::of(&config);
        let StartedDirector { status, page_settings, thread: director } =
            start_director(config, parts, inbox).await?;
        rollout.start(active_file);
        tokio::spawn(tie_break::run(rollout.clone()));
        choice.report(&rollout);

        let view = StatusApi::new(status, events.clone(), watchdog.clone())
            .with_updates(requests.clone())
            .with_config_history(rollout.public_history());
        let (end, ended) = watch::channel(());
        let mut tasks = JoinSet::new();
        let page = PageServer {
            settings: page_settings,
            own_names,
            status: view.clone(),
            director: requests.clone(),
            events: events.clone(),
        };
        tasks.spawn(page.run());
        let recorder = tokio::spawn(view.clone().record_history(history, until_closed(ended.clone())));
        tokio::spawn(trim_heap(events));
        tasks.spawn(socket.serve(requests.clone(), rollout.clone(), view, *xml, until_closed(ended)));
        notify_manager(&[sd_notify::NotifyState::Ready]);
        on_ready();

        let ending = tokio::select! {
            shutdown = signals.until_stop(&requests, &rollout) => End::Stop(shutdown),
            () = founder.until_restart() => End::Restart,
            () = choice.until_rejoin(&rollout) => End::Rejoin,
            Some(notice) = removal.until_removed() => End::Removed(notice),
        };
        stop_director(&ending, &requests, || watchdog.hung() == Some(Component::Director)).await;
        // This tells the API and the recorder to finish.
        drop(end);
        drop(requests);
        let api_end = timeout(api_timeout(&ending), tasks.join_all());
        let _ = tokio::join!(api_end, timeout(SHUTDOWN_TIMEOUT, recorder));
        Ok::<_, anyhow::Error>((director, ending))
    })?;
    // Dropping the tasks closes the request channel, which also stops the director. Threads blocked on disk I/O are abandoned.
    runtime.shutdown_background();
    removal.finish();
    join(director)?;
    if matches!(ending, End::Rejoin) {
        choice.prepare_rejoin(&directory);
    }
    Ok(ending)
}

fn spawn_cluster_tasks(cluster: &cluster::Handle) {
    tokio::spawn(cluster.check_keys());
    if !cluster.witness {
        tokio::spawn(cluster.inquiry().serve());
    }
}

async fn until_closed<T: Send + Sync>(mut channel: watch::Receiver<T>) {
    while channel.changed().await.is_ok() {}
}

const fn api_timeout(ending: &End) -> Duration {
    if matches!(ending, End::Stop(Shutdown::Restart) | End::Rejoin) {
        RESTART_TIMEOUT
    } else {
        SHUTDOWN_TIMEOUT
    }
}

/// Waits until the director has ended or hangs. A handover can take as long as the configuration allows, but reports to the watchdog.
async fn stop_director(ending: &End, requests: &mpsc::Sender<Request>, is_hung: impl Fn() -> bool) {
    if !matches!(ending, End::Restart | End::Rejoin) {
        notify_manager(&[sd_notify::NotifyState::Stopping]);
    }
    if timeout(SHUTDOWN_TIMEOUT, requests.send(ending.request())).await.is_err() {
        return;
    }
    while !requests.is_closed() && !is_hung() {
        drop(timeout(REPORT_INTERVAL, requests.closed()).await);
    }
}

/// Prepares the cluster thread, after completing `lvsd cluster init` or `lvsd cluster recover`.
fn prepare_cluster(
    mut settings: ClusterSettings,
    config: &Config,
    store: &Store,
    nat: &RulesThread,
    events: &Events,
    watchdog: &Watchdog,
) -> anyhow::Result<cluster::Handle> {
    let directory = store.directory();
    let intent = Intent::read(directory)?;
    if let Some(intent) = &intent {
        intent
            .complete(directory, config, &mut settings)
            .with_context(|| format!("cannot store the new cluster in {}", directory.display()))?;
    }
    let was_standalone = settings.was_standalone;
    let handle = cluster::Handle::prepare(
        settings,
        Names::of(config),
        directory,
        nat.rules.clone(),
        events.clone(),
        watchdog.clone(),
    )?;
    if was_standalone {
        stale_vips::pass_addresses(store, config)?;
    }
    if intent.is_some() {
        Intent::remove(directory)?;
    }
    Ok(handle)
}

/// Returns unused memory to the kernel after each applied configuration, and periodically.
async fn trim_heap(events: Events) {
    let mut trimmer = heap::Trimmer::default();
    let mut last_event = 0;
    loop {
        if timeout(TRIM_INTERVAL, until_applied(&events, &mut last_event)).await.is_err() {
            trimmer.trim();
            continue;
        }
        for delay in TRIM_DELAYS {
            tokio::time::sleep(delay).await;
            trimmer.trim_now();
        }
        heap::release_code();
    }
}

/// Waits until a configuration is applied after the event with the id `last`, which it advances.
async fn until_applied(events: &Events, last: &mut u64) {
    loop {
        events.wait_after(*last).await;
        let new = events.since(*last);
        *last = new.last().map_or(*last, |event| event.id);
        if new.iter().any(|event| event.kind == Kind::Applied) {
            return;
        }
    }
}

/// Opens IPVS, nftables and the interfaces. A witness needs them only to remove what it has left there as a director.
fn open_kernel(
    settings: Option<&ClusterSettings>,
    store: &Store,
    watchdog: &Watchdog,
) -> anyhow::Result<(kernel::Handle, RulesThread)> {
    let start_rules = || RulesThread::start_watched(Nft::watched(watchdog.clone()), watchdog.clone());
    let (kernel, nat) = if !settings.is_some_and(ClusterSettings::is_witness) {
        (kernel::Handle::new(Linux::open()?), start_rules())
    } else if matches!(state::peek(store.directory())?, Found::State(state) if state.has_objects()) {
        let kernel = Linux::open().context(
            "this witness was a director, and cannot remove what it left in the kernel; run `lvsd release` as root",
        )?;
        (kernel::Handle::new(kernel), start_rules())
    } else {
        (kernel::Handle::new(NullKernel), RulesThread::start(NullKernel))
    };
    Ok((kernel, nat.context("cannot start the thread for NAT rules")?))
}

struct StartedDirector {
    status: watch::Receiver<Arc<Status>>,
    page_settings: watch::Receiver<Option<PageSettings>>,
    thread: JoinHandle<anyhow::Result<()>>,
}

/// Starts the director in a thread of its own, since it blocks while it changes the kernel. Returns its status as soon as `config` is
/// in force.
async fn start_director(
    config: Config,
    parts: DirectorParts,
    requests: mpsc::Receiver<Request>,
) -> anyhow::Result<StartedDirector> {
    let runtime = new_runtime()?;
    let (ready, status) = oneshot::channel();
    let run = async move {
        let director = Director::start(config, parts).await?;
        drop(ready.send((director.status(), director.page_settings())));
        Box::pin(director.run(requests)).await
    };
    let thread = threads::spawn_runtime("director", runtime, run)
        .context("cannot start the thread of the director")?;
    let Ok((status, page_settings)) = status.await else {
        join(thread)?;
        bail!("the director ended at its start");
    };
    Ok(StartedDirector { status, page_settings, thread })
}

fn join(director: JoinHandle<anyhow::Result<()>>) -> anyhow::Result<()> {
    director.join().map_err(|_| anyhow!("the director panicked"))?
}

/// Returns the name of this node: `given`, or else the host name.
pub fn node_name(given: Option<&str>) -> anyhow::Result<String> {
    if let Some(given) = given {
        return Ok(given.to_owned());
    }
    let name = nix::unistd::gethostname().context("cannot read the host name")?;
    Ok(name.to_string_lossy().into_owned())
}

fn new_runtime() -> anyhow::Result<Runtime> {
    // Keep idle blocking threads long enough that the history recorder need not spawn a thread for each sample.
    tokio::runtime::Builder::new_current_thread()
        .thread_keep_alive(2 * history::INTERVAL)
        .enable_all()
        .build()
        .context("cannot start a runtime")
}

fn notify_manager(states: &[sd_notify::NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stop_waits_for_a_slow_director_until_it_hangs() {
        let (requests, _inbox) = mpsc::channel(1);
        let start = Instant::now();
        let progress = Duration::from_secs(600);
        let stop = stop_director(&End::Restart, &requests, || start.elapsed() >= progress);
        timeout(progress + 2 * REPORT_INTERVAL, stop).await.unwrap();
        assert!(start.elapsed() >= progress);
    }
}
