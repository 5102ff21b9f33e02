//! Runs the checks in a thread of their own.

mod local_drops;
mod port_shortage;
mod programs;
pub mod trial;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::{Arc, Mutex};

use config::{Config, VirtualService};
use failover::BootTime;
use healthcheck::{Code, HealthChange, Monitor, Outcome, Prober};
use kernel::KernelState;
use kernel::host::{REMOTE, next_hop};
use model::vip_monitors::MonitorResults;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use support::threads;
use support::watchdog::{Component, IDLE_REPORT_INTERVAL, Watchdog};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

pub use self::local_drops::LocalDrops;
use self::programs::{MAX_PROGRAMS, with_state_directory};
use super::health::{HealthTracker, Key, PathMonitors, neighbours, routers, targets};
use super::vip_monitors::Passes;

/// The maximum number of concurrent checks if this process may open enough files.
const MAX_CHECKS: u64 = 16_000;

/// Broken forwarding paths, as pairs of VIP and realserver.
pub type BrokenPaths = BTreeSet<(SocketAddr, SocketAddr)>;

/// The thread that checks realservers and hosts.
pub struct Checks {
    pub checker: healthcheck::CheckerHandle<Key>,
    pub changes: mpsc::Receiver<Vec<HealthChange<Key>>>,
    pub local_drops: Arc<LocalDrops>,
    /// The runtime of the thread, for trials.
    pub runtime: Handle,
    prober: Arc<Mutex<Arc<Prober>>>,
    passes: Arc<Mutex<Passes>>,
    /// The forwarding paths to realservers that the owners of VIPs report as broken. An owner's checks detect failures that other directors
    /// cannot see.
    broken_at_owners: Arc<Mutex<BrokenPaths>>,
}

impl Checks {
    /// Starts the health check thread without any checks. Monitors that are programs may keep files in a subdirectory of `state_directory`.
    pub fn start(state_directory: &Path, watchdog: Watchdog) -> io::Result<Self> {
        let state_directory = state_directory.to_owned();
        let prober = Arc::new(Mutex::new(Arc::new(Prober::new(MAX_PROGRAMS))));
        let shared_prober = Arc::clone(&prober);
        let passes = Arc::<Mutex<Passes>>::default();
        let shared_passes = Arc::clone(&passes);
        let broken_at_owners = Arc::<Mutex<BrokenPaths>>::default();
        let broken_paths = Arc::clone(&broken_at_owners);
        let local_drops = Arc::<LocalDrops>::default();
        let drops = Arc::clone(&local_drops);

        // Directors that were started together must not send their health checks at the same moments.
        let seed = u64::from(std::process::id());
        let feed_watchdog = move || watchdog.report(Component::Checks);
        let feed_from_check = feed_watchdog.clone();
        let (checker, changes, run) = healthcheck::CheckerHandle::new(
            seed,
            max_checks(),
            move |address, configured_monitor, context| {
                let prober = Arc::clone(&threads::lock(&shared_prober));
                let passes = Arc::clone(&shared_passes);
                let monitor = with_state_directory(Arc::clone(&configured_monitor), &state_directory);
                // Each check also feeds the watchdog: on a busy thread, the periodic task below waits behind all checks.
                let feed_watchdog = feed_from_check.clone();
                let broken_vip = vip_of_broken_path(&monitor, &broken_paths);
                let drops = Arc::clone(&drops);
                async move {
                    feed_watchdog();
                    let mut outcome = prober.check(address, &monitor, context).await;
                    if outcome.may_be_packet_loss(&monitor) {
                        let has_local_drops =
                            Box::pin(drops.occurred_during(&monitor, &outcome, address)).await;
                        outcome.is_inconclusive |= has_local_drops;
                    }
                    feed_watchdog();

                    if !outcome.is_inconclusive {
                        threads::lock(&passes).record(&configured_monitor, outcome.code.passed());
                    }
                    if let Some(vip) = broken_vip
                        && outcome.code.passed()
                    {
                        let detail = format!("the owner of the vip fails via {vip}");
                        return Outcome::new(Code::L4Connection, detail, outcome.took);
                    }
                    outcome
                }
            },
        );

        let runtime = tokio::runtime::Builder::new_current_thread()
            .on_thread_unpark(feed_watchdog.clone())
            .enable_all()
            .build()?;
        // A spawned tokio task wakes without a system call, unlike the future that the runtime blocks on.
        let run = runtime.spawn(run);
        runtime.spawn(async move {
            loop {
                feed_watchdog();
                tokio::time::sleep(IDLE_REPORT_INTERVAL).await;
            }
        });
        let handle = runtime.handle().clone();
        threads::spawn("checks", move || runtime.block_on(run))?;
        Ok(Self { checker, changes, local_drops, runtime: handle, prober, passes, broken_at_owners })
    }

    /// A stand-in that runs no health checks, so that tests determine the results.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub fn fake() -> Self {
        let (checker, changes, run) =
            healthcheck::CheckerHandle::new(0, NonZeroUsize::MIN, |_, _, _| std::future::pending());
        tokio::spawn(run);
        let prober = Arc::new(Mutex::new(Arc::new(Prober::new(0))));
        Self {
            checker,
            changes,
            local_drops: Arc::default(),
            runtime: Handle::current(),
            prober,
            passes: Arc::default(),
            broken_at_owners: Arc::default(),
        }
    }

    /// Replaces the running checks by the checks that `config` requires.
    pub async fn watch(
        &self,
        config: &Config,
        health: &HealthTracker,
        kernel: &KernelState,
        paths: &PathMonitors,
    ) {
        self.replace_prober(Prober::with_same_authorities);
        threads::lock(&self.passes).configure(config, BootTime::now());
        self.local_drops.ports.configure(config);

        let own_addresses = kernel.own_addresses();
        let mut targets = targets(config, health, paths);
        for (_, target) in &mut targets {
            target.is_local = own_addresses.contains(&target.address.ip());
        }
        let is_remote = |address: IpAddr| !own_addresses.contains(&address) && !address.is_loopback();
        let mut hosts = neighbours(config, kernel);
        let mut servers = config.services.iter().flat_map(VirtualService::servers);
        if servers.any(|(endpoint, _)| !is_remote(endpoint.address())) {
            let hops: Vec<_> = REMOTE.into_iter().filter_map(|to| next_hop(to, None)).collect();
            hosts.extend(routers(&hops, kernel));
        }
        hosts.retain(|host| is_remote(host.address.ip()));
        self.checker.set_neighbours(hosts).await;
        self.checker.watch(targets).await;
    }

    /// Makes the checks read their CA certificates again. Only a reload may do this, since only a reload validates these files.
    pub fn reload_authorities(&self) {
        self.replace_prober(Prober::with_new_authorities);
    }

    #[must_use]
    pub fn vip_results(&self, config: &Config, health: &HealthTracker) -> MonitorResults {
        threads::lock(&self.passes).results(config, health)
    }

    fn replace_prober(&self, new: impl FnOnce(&Prober) -> Prober) {
        let mut prober = threads::lock(&self.prober);
        *prober = Arc::new(new(&prober));
    }

    /// Sets the forwarding paths that the owners of VIPs report as broken. From now on, checks of these paths also fail on this director.
    pub fn set_broken_at_owners(&self, paths: BrokenPaths) {
        *threads::lock(&self.broken_at_owners) = paths;
    }
}

/// The VIP through which `monitor` checks its realserver, if that path is among the `broken_paths`.
fn vip_of_broken_path(monitor: &Monitor, broken_paths: &Mutex<BrokenPaths>) -> Option<SocketAddr> {
    let path = monitor.origin.path.as_ref()?;
    let is_broken = threads::lock(broken_paths).contains(&(path.vip, path.realserver));
    is_broken.then_some(path.vip)
}

/// Tries to raise `RLIMIT_NOFILE` to the hard limit. Returns the limit in force, or 0 if that is unknown.
fn raise_file_limit() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 0 };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(_) => soft,
    }
}

/// The maximum number of concurrent checks. Raises `RLIMIT_NOFILE` to the hard limit, and uses at most half of it: the rest of the daemon
/// needs files, too.
fn max_checks() -> NonZeroUsize {
    let files = raise_file_limit();
    let half = usize::try_from((files / 2).min(MAX_CHECKS)).unwrap_or(usize::MAX);
    NonZeroUsize::new(half).unwrap_or(NonZeroUsize::MIN)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use healthcheck::{Check, Health};

    use super::*;

    #[test]
    fn compatibility_facts_are_still_true() {
        fixtures::releases::assert_still_true("programs.txt", "monitor ", facts());
    }

    /// What monitor programs get.
    fn facts() -> impl Iterator<Item = String> {
        let text = "[[pool]]\nname = 'web'\nrealservers = ['192.0.2.10']\n\
                    [[service]]\nname = 'http'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\npool = 'web'\n\
                    monitor = { type = 'exec', command = ['/bin/true', '-p'] }";
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
        let monitor = Arc::clone(&config.services[0].monitors[0]);
        let monitor = with_state_directory(monitor, Path::new("/var/lib/lvsd"));
        let Check::Exec(exec) = &monitor.check else { panic!("{monitor:?}") };
        let arguments = format!("arguments {:?}, hosts {:?}", exec.arguments, exec.hosts);
        let variables = exec.environment.iter().map(|(name, value)| format!("{name}={}", value.expose()));
        let facts: Vec<_> = variables.chain([arguments]).collect();
        facts.into_iter().map(|fact| format!("monitor program {fact}"))
    }

    #[tokio::test]
    async fn only_a_reload_reads_ca_certificates_again() {
        let ca = tempfile::NamedTempFile::new().unwrap();
        fs::write(&ca, rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem()).unwrap();
        let text = format!(
            "[[service]]\nname = 's'\naddress = '192.0.2.1'\nport = 443\nforward = 'nat'\nrealservers = ['192.0.2.10']\n\
             monitor = {{ type = 'tls', ca = '{}', timeout = '30s', interval = '60s' }}",
            ca.path().display()
        );
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let checks = Checks::fake();
        tokio::spawn(async move { while server.accept().await.is_ok() {} });
        let lacks_file = async || {
            let prober = Arc::clone(&checks.prober.lock().unwrap());
            let held = healthcheck::CheckContext::new(healthcheck::CheckId::default(), mpsc::channel(1).0);
            prober.check(address, &config.services[0].monitors[0], held).await.detail.contains("cannot read")
        };
        assert!(!lacks_file().await);
        drop(ca);
        checks.watch(&config, &HealthTracker::default(), &KernelState::default(), &PathMonitors::new()).await;
        assert!(!lacks_file().await);
        checks.reload_authorities();
        assert!(lacks_file().await);
    }

    #[tokio::test]
    async fn programs_get_the_state_directory_of_mon() {
        // The program may run as another user than this test.
        let state = tempfile::tempdir().unwrap();
        fs::set_permissions(state.path(), Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(state.path().join("mon")).unwrap();
        fs::set_permissions(state.path().join("mon"), Permissions::from_mode(0o777)).unwrap();
        let text = "[[service]]\nname = 's'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nrealservers = ['192.0.2.10']\n\
                    monitor = { type = 'exec', command = ['/bin/sh', '-c', 'touch \"${MON_STATEDIR:?}/seen\"'], rise = 1, fall = 1 }";
        let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
        let mut checks = Checks::start(state.path(), Watchdog::default()).unwrap();
        checks.watch(&config, &HealthTracker::default(), &KernelState::default(), &PathMonitors::new()).await;
        let changes = checks.changes.recv().await.unwrap();
        assert_eq!(changes[0].to, Health::Up, "{:?}", changes[0].cause);
        assert!(state.path().join("mon/seen").exists());
    }
}
