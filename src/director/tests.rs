//! The director with a fake kernel.

mod alerts;
mod faults;
mod golden;
mod health;
mod limits;
mod overrides;
mod routed_vips;
mod shared_drains;
mod summaries;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use failover::core::Shutdown;
use ipvs::{Destination, Endpoint, Forward, Op, ServiceId, Table, Weight};
use proptest::prelude::*;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::*;
use crate::cluster::cib::sample::{TEXT, cluster_state};
use crate::cluster::{ClusterEvent, ClusterReport, Names};
use crate::config::{Interface, Server, Source};
use crate::kernel::fake::Fake;
use crate::kernel::{InterfaceAddress, Routes, Sysctl};
use crate::model::Action;
use crate::realservers::discovery::Lookup;
use crate::realservers::health::Decisions;
use crate::reconcile::desired::desired;
use crate::reconcile::state::{Found, State, read_discovered};
use crate::reconcile::{DRAIN_CHECK, RETRY};
use crate::rollout::admit::{Input, Site};
use crate::support::events::{Kind, Subkind};
use crate::support::watchdog::Watchdog;

/// Realservers by service: service `n` is 192.0.2.n:80, realserver `n` is 10.0.0.n.
type Services<'a> = &'a [(u8, &'a [u8])];

fn file(services: Services<'_>) -> String {
    let mut text =
        "[[vip]]\nname = \"vip\"\naddresses = [\"192.0.2.200/24\"]\ninterface = \"eth0\"\n".to_owned();
    for (service, realservers) in services {
        let list: Vec<_> = realservers.iter().map(|it| format!("\"10.0.0.{it}\"")).collect();
        writeln!(
            text,
            "[[service]]\nname = \"s{service}\"\naddress = \"192.0.2.{service}\"\nport = 80\nscheduler = \"rr\"\n\
             forward = \"nat\"\nmonitor = \"none\"\nrealservers = [{}]",
            list.join(", ")
        )
        .unwrap();
    }
    text
}

/// The files, the kernel and the events of a machine. They remain when its director restarts.
struct Machine {
    directory: TempDir,
    kernel: Fake,
    events: Events,
}

impl Machine {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), kernel: Fake::default(), events: Events::default() }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("lvsd.toml")
    }

    fn store(&self) -> Store {
        Store::open(self.directory.path()).unwrap()
    }

    fn parts(&self) -> DirectorParts {
        DirectorParts {
            store: self.store(),
            kernel: kernel::Handle::new(self.kernel.clone()),
            events: self.events.clone(),
            checks: Checks::fake(),
            node: "lb1".to_owned(),
            adopt: false,
            cluster: None,
            nat: RulesThread::start(kernel::nat::fake::Fake::default()).unwrap(),
            watchdog: Watchdog::default(),
        }
    }

    async fn start(&self, services: Services<'_>) -> Result<Director, RequestError> {
        self.start_with(&file(services)).await
    }

    async fn start_with(&self, file: &str) -> Result<Director, RequestError> {
        std::fs::write(self.path(), file).unwrap();
        let config = Config::load(&self.path()).unwrap();
        Director::start(config, self.parts()).await
    }

    /// Starts a director of a cluster, which ends when the sender is dropped.
    async fn join(&self) -> (Director, mpsc::Sender<ClusterEvent>) {
        let nodes =
            ["lb1", "lb2"].map(|name| format!("{{ name = '{name}', links = ['10.1.0.{}'] }}", &name[2..]));
        let text = format!("[cluster]\nname = 'web'\nnodes = [{}]\n{}", nodes.join(", "), file(&[(1, &[1])]));
        let config = Config::parse(&self.path(), text.as_bytes()).unwrap();
        let (handle, cluster) = cluster_thread::fake::handle();
        let parts = DirectorParts { cluster: Some(handle), ..self.parts() };
        (Director::start(config, parts).await.unwrap(), cluster)
    }

    /// Starts the director `a` of the sample's cluster. The sender replaces the report of its cluster thread.
    async fn join_as_a(&self, report: ClusterReport) -> (Director, watch::Sender<Arc<ClusterReport>>) {
        let config = Config::parse(&self.path(), include_bytes!("tests/golden/cluster.toml")).unwrap();
        let (mut handle, _) = cluster_thread::fake::handle();
        let reports = watch::Sender::new(Arc::new(report));
        (handle.names, handle.report) = (Names::of(&config), reports.subscribe());
        let parts = DirectorParts { cluster: Some(handle), node: "a".into(), ..self.parts() };
        (Box::pin(Director::start(config, parts)).await.unwrap(), reports)
    }

    /// The saved addresses of the cluster's VIPs.
    fn cluster_addresses(&self) -> Vec<String> {
        let Found::State(state) = crate::reconcile::state::peek(self.directory.path()).unwrap() else {
            panic!("no state")
        };
        state.cluster_addresses.iter().map(ToString::to_string).collect()
    }

    async fn reload(
        &self,
        director: &mut Director,
        services: Services<'_>,
        cut: bool,
    ) -> Result<String, RequestError> {
        self.reload_with(director, &file(services), cut).await
    }

    async fn reload_with(
        &self,
        director: &mut Director,
        file: &str,
        cut: bool,
    ) -> Result<String, RequestError> {
        std::fs::write(self.path(), file).unwrap();
        director.reload_file(cut).await
    }

    fn table(&self) -> Table {
        self.kernel.world().actual.table.clone()
    }

    fn kinds(&self) -> Vec<Kind> {
        self.events.since(0).iter().map(|event| event.kind).collect()
    }
}

impl Director {
    fn on_health_changes(&mut self, changes: &[HealthChange<Key>]) {
        self.realservers.on_health_changes(&self.config, &mut self.reconciler, changes);
    }

    pub(in crate::director) async fn reload_file(&mut self, cut: bool) -> Result<String, RequestError> {
        let (reply, result) = oneshot::channel();
        let kind = LoadKind::Reload(if cut { Removal::Cut } else { Removal::Drain });
        let site =
            Site { node: self.node.clone(), state_directory: self.storage.store.directory().to_owned() };
        self.loader.load(&self.config, Job::Load { kind, reply }, site.admission_of(Input::Reload));
        self.finish_jobs().await;
        result.await.unwrap().map(|activated| activated.applied.message)
    }

    async fn use_lookup(&mut self, lookup: Lookup) {
        self.loader.on_lookup(&self.config, lookup);
        self.finish_jobs().await;
    }

    /// Also waits for the disk, so that tests can read the files.
    async fn finish_jobs(&mut self) {
        while !self.loader.is_idle() {
            let (job, step) = self.loader.next(&self.config).await;
            Box::pin(self.on_step(job, step)).await;
        }
        drop(self.storage.store.flush(Duration::from_secs(60)));
    }
}

/// Publishes a status, although the last one is recent.
async fn new_status(director: &mut Director) -> Arc<Status> {
    director.status.expire();
    director.publish_status().await;
    director.status.latest()
}

fn id(service: u8) -> ServiceId {
    format!("tcp 192.0.2.{service}:80").parse().unwrap()
}

fn realserver(number: u8) -> Endpoint {
    format!("10.0.0.{number}:80").parse().unwrap()
}

fn desired_table(services: Services<'_>) -> Table {
    let config = Config::parse(Path::new("lvsd.toml"), file(services).as_bytes()).unwrap();
    desired(
        &config,
        &crate::reconcile::paths::Paths::default(),
        &crate::reconcile::state::PathSlots::new(),
        &Decisions::new(),
        Routes::default(),
    )
    .table
}

#[tokio::test]
async fn a_start_configures_the_kernel_and_a_restart_writes_nothing() {
    let machine = Machine::new();
    drop(machine.start(&[(1, &[1, 2])]).await.unwrap());
    assert_eq!(machine.table(), desired_table(&[(1, &[1, 2])]));
    let writes = machine.kernel.world().writes;
    drop(machine.start(&[(1, &[1, 2])]).await.unwrap());
    assert_eq!(machine.kernel.world().writes, writes);
}

#[tokio::test]
async fn a_problem_keeps_its_start_when_its_text_changes() {
    let report = |vips: &[&str]| {
        let faults = vips.iter().map(|vip| (failover::VipId::of(vip), failover::VipFault::LinkDown));
        cluster_state(TEXT, |view| view.nodes[1].status.faults = faults.collect()).report
    };
    let machine = Machine::new();
    let (mut director, reports) = machine.join_as_a(ClusterReport::clone(&report(&[]))).await;
    let mut problem_with = async |vips| {
        reports.send_replace(report(vips));
        new_status(&mut director).await.problems.iter().find(|it| it.object == "node b".into()).cloned()
    };
    let first = problem_with(&["web"]).await.unwrap();
    let worse = problem_with(&["web", "mail"]).await.unwrap();
    assert_ne!(worse.what, first.what);
    assert_eq!(worse.since, first.since);
    assert_eq!(problem_with(&[]).await, None);
    assert_ne!(problem_with(&["web"]).await.unwrap().since, first.since, "it had ended");
}

#[tokio::test]
async fn the_end_of_a_fault_names_a_vip_that_was_removed_meanwhile() {
    let machine = Machine::new();
    let (mut director, _) =
        machine.join_as_a(ClusterReport::clone(&cluster_state(TEXT, |_| {}).report)).await;
    let member = director.cluster.as_mut().unwrap();
    let event =
        |fault| ClusterEvent::Notice(failover::core::Notice::VipFault(failover::VipId::of("web"), fault));
    member.on_event(event(Some(failover::VipFault::LinkDown)));
    member.handle.names = Names::default();
    member.on_event(event(None));
    let end = machine.events.latest(1).remove(0);
    assert_eq!((end.object.to_string().as_str(), end.subkind), ("vip web", Some(Subkind::FaultEnded)));
}

#[tokio::test]
async fn a_change_during_a_repair_is_repaired_too() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    let before = machine.kernel.world().actual.clone();
    machine.kernel.world().actual.table.clear();
    machine.kernel.world().foreign_change = Some(|actual| actual.addresses.clear());
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(machine.kernel.world().actual, before);
    let repaired = machine.kinds().into_iter().filter(|kind| *kind == Kind::DriftRepaired).count();
    assert_eq!(repaired, 2);
}

#[tokio::test]
async fn a_reload_that_the_kernel_refuses_is_rolled_back() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    machine.kernel.world().missing_schedulers.insert("rr".into());
    let before = machine.kernel.world().actual.clone();
    let refusal = machine.reload(&mut director, &[(1, &[2]), (2, &[1])], false).await.unwrap_err();
    assert!(refusal.to_string().contains("tcp 192.0.2.2:80"), "{refusal}");
    assert_eq!(machine.kernel.world().actual, before);

    machine.kernel.world().missing_schedulers.clear();
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(machine.kernel.world().actual, before, "the old configuration must stay active");
    assert_eq!(machine.kinds(), [Kind::Applied, Kind::Refused]);
}

#[tokio::test]
async fn a_failed_start_leaves_the_kernel_unchanged() {
    let machine = Machine::new();
    machine.kernel.world().missing_schedulers.insert("rr".into());
    assert!(machine.start(&[(1, &[1])]).await.is_err());
    let world = machine.kernel.world();
    assert_eq!(world.actual.table, Table::new());
    assert!(world.actual.addresses.is_empty());
    assert_eq!(world.actual.sysctls.get(&Sysctl::Ipv4Forward), Some(&false.into()));
    drop(world);
    assert_eq!(machine.store().load().unwrap(), Found::State(State::default()));
}

#[tokio::test]
async fn a_foreign_service_is_refused_unless_it_matches_the_file() {
    for (name, present, refused) in [("equal", vec![1], false), ("different", vec![2], true)] {
        let machine = Machine::new();
        machine.kernel.world().actual.table = desired_table(&[(1, &present)]);
        let outcome = machine.start(&[(1, &[1])]).await;
        assert_eq!(matches!(outcome, Err(RequestError::Foreign(_))), refused, "{name}");
        assert_eq!(machine.kernel.world().actual.table, desired_table(&[(1, &present)]), "{name}");
    }
}

#[tokio::test]
async fn drift_is_repaired_and_reported_once() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    machine.kernel.world().actual.table.clear();
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(machine.table(), desired_table(&[(1, &[1, 2])]));
    assert_eq!(machine.kinds(), [Kind::Applied, Kind::DriftRepaired]);
}

#[tokio::test]
async fn a_kernel_read_error_is_reported_once_and_retried() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    machine.kernel.world().actual.table.clear();
    machine.kernel.world().failing_reads = 3;
    for _ in 0..3 {
        director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    }
    assert!(director.reconciler.next_timeout().is_some());
    director.on_timeout(Instant::now() + RETRY).await;
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
    assert_eq!(machine.kinds(), [Kind::Applied, Kind::KernelError, Kind::KernelRecovered]);
}

#[tokio::test]
async fn a_reload_reports_which_clients_get_another_realserver() {
    let file = |realservers| file(&[(1, realservers)]).replace("\"rr\"", "\"mh\"");
    let machine = Machine::new();
    let mut director = machine.start_with(&file(&[1, 2])).await.unwrap();
    let cases: [(&[u8], _); 3] = [
        (&[1, 2], "nothing to change"),
        (&[1, 2, 3], "service s1: 32.8 % of clients get another realserver\n1 realserver added"),
        (&[1, 2, 3], "nothing to change"),
    ];
    for (realservers, expected) in cases {
        let message = machine.reload_with(&mut director, &file(realservers), false).await.unwrap();
        assert_eq!(message, expected, "{realservers:?}");
    }
}

#[tokio::test]
async fn a_failed_lookup_of_routes_is_repeated() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    machine.kernel.world().actual.routes += 1;
    machine.kernel.world().egress = None;
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());

    let eth1 = Interface::new("eth1").unwrap();
    machine.kernel.world().egress = Some(eth1.clone());
    director.on_timeout(Instant::now() + RETRY).await;
    assert_eq!(machine.kernel.world().actual.sysctls.get(&Sysctl::SendRedirects(eth1)), Some(&false.into()));
}

#[tokio::test]
async fn realservers_of_a_file_are_followed() {
    let machine = Machine::new();
    let list = machine.directory.path().join("list");
    let write = |numbers: &[u8]| {
        let lines: Vec<String> = numbers.iter().map(|number| format!("10.0.0.{number}\n")).collect();
        std::fs::write(&list, lines.concat()).unwrap();
    };
    let text = file(&[(1, &[1])]).replace("\"10.0.0.1\"", "{ file = \"list\" }");
    let source = Source::File(list.clone());
    let mut director = machine.start_with(&text).await.unwrap();
    assert!(machine.table()[&id(1)].destinations.is_empty());

    let servers = |numbers: &[u8]| {
        numbers.iter().map(|number| Server::new([10, 0, 0, *number].into(), None)).collect::<Vec<_>>().into()
    };
    director.use_lookup((source.clone(), Ok(servers(&[1, 2, 3])))).await;
    assert_eq!(machine.table(), desired_table(&[(1, &[1, 2, 3])]));
    assert_eq!(read_discovered(machine.directory.path()), director.config.discovered);

    // Fewer than half are not accepted before a reload.
    director.use_lookup((source.clone(), Ok(servers(&[1])))).await;
    director.use_lookup((Source::Host("other".to_owned()), Ok(servers(&[4])))).await;
    assert_eq!(machine.table(), desired_table(&[(1, &[1, 2, 3])]));
    assert_eq!(machine.events.latest(1)[0].kind, Kind::LookupFailed);
    assert_eq!(director.faults.all().len(), 1);
    director.reload_file(true).await.unwrap();
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
    assert!(director.faults.all().is_empty());

    director
        .use_lookup((source.clone(), Err(crate::realservers::discovery::Error::Failed("unreadable".into()))))
        .await;
    assert_eq!(director.faults.all().len(), 1);
    director.use_lookup((source, Ok(servers(&[1])))).await;
    assert!(director.faults.all().is_empty());

    // A reload looks up new sources, and is refused without a result.
    write(&[5, 6]);
    let other = machine.directory.path().join("other");
    std::fs::rename(&list, &other).unwrap();
    let new = text.replace("\"list\"", "\"other\"");
    machine.reload_with(&mut director, &new, true).await.unwrap();
    assert_eq!(machine.table(), desired_table(&[(1, &[5, 6])]));
    let refusal = machine.reload_with(&mut director, &text, true).await.unwrap_err().to_string();
    assert!(refusal.contains("list: No such file"), "{refusal}");
    assert_eq!(machine.table(), desired_table(&[(1, &[5, 6])]));
}

#[tokio::test]
async fn a_drain_continues_after_a_crash() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(2)), 1);
    machine.reload(&mut director, &[(1, &[1])], false).await.unwrap();
    drop(director);
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    let weight =
        |machine: &Machine| machine.table()[&id(1)].destinations.get(&realserver(2)).map(|it| it.weight);
    assert_eq!(weight(&machine), Some(Weight::QUIESCED));

    machine.kernel.world().actual.connections.clear();
    director.on_timeout(Instant::now() + DRAIN_CHECK).await;
    assert_eq!(weight(&machine), None);
    let expected = [Kind::Applied, Kind::DrainStarted, Kind::Applied, Kind::Applied, Kind::DrainEnded];
    assert_eq!(machine.kinds(), expected);
}

#[tokio::test]
async fn the_end_of_a_drain_is_not_reported_as_drift() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2]), (2, &[1])]).await.unwrap();
    for connection in [(id(1), realserver(2)), (id(2), realserver(1))] {
        machine.kernel.world().actual.connections.insert(connection, 1);
    }
    machine.reload(&mut director, &[(1, &[1])], false).await.unwrap();
    machine.kernel.world().actual.connections.clear();
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
    let kinds = machine.kinds();
    assert!(!kinds.contains(&Kind::DriftRepaired), "{kinds:?}");
    assert_eq!(kinds.iter().filter(|kind| **kind == Kind::DrainEnded).count(), 2);
}

#[tokio::test]
async fn only_the_file_keeps_expire_nodest_conn_and_a_start_reports_no_drift() {
    for (host, expected) in [("", false), ("[host]\nexpire_nodest_conn = true", true)] {
        let machine = Machine::new();
        // The second start finds the state of the first.
        for _ in 0..2 {
            machine.kernel.world().actual.sysctls.insert(Sysctl::ExpireNodestConn, true.into());
            let mut director = machine.start_with(&(file(&[(1, &[1])]) + host)).await.unwrap();
            director.reconciler.on_change(&director.config, director.realservers.health().decisions());
            director.finish_jobs().await;
            assert_eq!(machine.kernel.world().actual.sysctls[&Sysctl::ExpireNodestConn], expected.into());
        }
        assert!(!machine.kinds().contains(&Kind::DriftRepaired), "{host}");
    }
}

#[tokio::test]
async fn sysctls_are_restored_after_the_last_drain() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(1)), 1);
    machine.reload(&mut director, &[], false).await.unwrap();
    let forwards = || machine.kernel.world().actual.sysctls.get(&Sysctl::Ipv4Forward).cloned();
    assert_eq!(forwards(), Some(true.into()));

    machine.kernel.world().actual.connections.clear();
    director.on_timeout(Instant::now() + DRAIN_CHECK).await;
    assert_eq!((machine.table(), forwards()), (Table::new(), Some(false.into())));
    assert!(!machine.kinds().contains(&Kind::DriftRepaired));
}

#[tokio::test]
async fn drift_found_by_a_drain_check_is_reported() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(2)), 1);
    machine.reload(&mut director, &[(1, &[1])], false).await.unwrap();

    let weight = |machine: &Machine| machine.table()[&id(1)].destinations[&realserver(2)].weight;
    if let Some(bound) = machine.kernel.world().actual.table.get_mut(&id(1)) {
        bound.destinations.insert(realserver(2), Destination::new(Forward::Masquerade));
    }
    assert_eq!(weight(&machine), Weight::ONE);
    director.on_timeout(Instant::now() + DRAIN_CHECK).await;
    assert_eq!(weight(&machine), Weight::QUIESCED);
    assert_eq!(machine.kinds().last(), Some(&Kind::DriftRepaired));
}

#[tokio::test]
async fn a_failed_drain_check_is_retried() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(2)), 1);
    machine.reload(&mut director, &[(1, &[1])], false).await.unwrap();

    machine.kernel.world().failing_reads = 1;
    let due = Instant::now() + DRAIN_CHECK;
    director.on_timeout(due).await;
    assert!(director.reconciler.next_timeout().unwrap() > due);
    machine.kernel.world().actual.connections.clear();
    director.on_timeout(due + RETRY).await;
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
}

#[tokio::test]
async fn an_immediate_removal_reports_no_start_of_a_drain() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(2)), 1);
    machine.reload(&mut director, &[(1, &[1])], true).await.unwrap();
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
    assert!(!machine.kinds().contains(&Kind::DrainStarted));
}

#[tokio::test]
async fn a_release_removes_everything_except_foreign_services() {
    let machine = Machine::new();
    let foreign = desired_table(&[(9, &[1])]);
    machine.kernel.world().actual.table.clone_from(&foreign);
    let before = machine.kernel.world().actual.clone();
    let mut director = machine.start(&[(1, &[1, 2]), (2, &[1])]).await.unwrap();
    director.release().await.unwrap();
    let mut after = machine.kernel.world().actual.clone();
    assert_eq!(after.sysctls.remove(&Sysctl::Ipv4Forward), Some(false.into()));
    after.sysctls.clear();
    assert_eq!(after, before);
    drop(director);
    assert_eq!(machine.store().load().unwrap(), Found::State(State::default()));
}

#[tokio::test]
async fn a_failed_start_leaves_the_rules_of_the_last_daemon() {
    let machine = Machine::new();
    let rules = kernel::nat::fake::Fake::default();
    let left = vec![kernel::nat::fake::listed_rule("vip web 00000000", "snat ip to 192.0.2.9")];
    rules.kernel().rules.clone_from(&left);
    machine.kernel.world().missing_schedulers.insert("rr".into());
    let parts = DirectorParts { nat: RulesThread::start(rules.clone()).unwrap(), ..machine.parts() };
    let config = Config::parse(&machine.path(), file(&[(1, &[1])]).as_bytes()).unwrap();
    assert!(Director::start(config, parts).await.is_err());
    assert_eq!(rules.kernel().rules, left);
}

const VIP: &str = "192.0.2.200/24 on eth0";

#[tokio::test]
async fn cluster_addresses_are_recorded_until_their_removal() {
    let machine = Machine::new();
    let (director, _cluster) = machine.join().await;
    assert!(machine.kernel.world().actual.addresses.is_empty(), "only the cluster thread adds them");
    assert_eq!(machine.cluster_addresses(), [VIP]);
    drop(director);

    machine.kernel.world().missing_schedulers.insert("rr".into());
    assert!(machine.start(&[(2, &[1])]).await.is_err());
    assert_eq!(machine.cluster_addresses(), [VIP], "after a start that was refused");
    machine.kernel.world().missing_schedulers.clear();

    // (whether the address is on the interface when the daemon ends, the addresses that are saved then)
    for (present, recorded) in [(true, &[VIP][..]), (false, &[])] {
        let (director, _cluster) = machine.join().await;
        machine.kernel.world().actual.addresses = present.then(|| VIP.parse().unwrap()).into_iter().collect();
        let (_, no_requests) = mpsc::channel(1);
        Box::pin(director.run(no_requests)).await.unwrap();
        assert_eq!(machine.cluster_addresses(), recorded);
    }
}

#[tokio::test]
async fn a_release_without_a_daemon_removes_cluster_addresses() {
    let machine = Machine::new();
    drop(machine.join().await);
    let foreign: InterfaceAddress = "192.0.2.201/24 on eth0".parse().unwrap();
    let left = "192.0.2.200/32 on eth0".parse().unwrap();
    machine.kernel.world().actual.addresses = BTreeSet::from([foreign.clone(), left]);
    let DirectorParts { kernel, store, events, nat, .. } = machine.parts();
    let mut reconciler =
        Reconciler::new(kernel, nat.rules.clone(), Arc::new(store), events, Faults::default()).unwrap();
    let summary = reconciler.release().await.unwrap();
    assert!(summary.contains("1 address removed"), "{summary}");
    drop(reconciler);
    assert_eq!(machine.kernel.world().actual.addresses, BTreeSet::from([foreign]));
    assert_eq!(machine.store().load().unwrap(), Found::State(State::default()));
}

#[tokio::test]
async fn a_failed_release_ends_a_daemon_that_left_its_cluster() {
    let machine = Machine::new();
    let (director, _cluster) = machine.join().await;
    machine.kernel.world().failing_reads = usize::MAX;
    let (requests, inbox) = mpsc::channel(1);
    let (reply, verdict) = oneshot::channel();
    assert!(requests.send(Request::Release { reply }).await.is_ok());
    drop(requests);
    let end = Box::pin(director.run(inbox)).await;
    assert!(verdict.await.unwrap().is_err());
    assert!(end.unwrap_err().to_string().contains("left the cluster"));
}

#[tokio::test]
async fn only_new_addresses_are_announced() {
    let machine = Machine::new();
    let mut director = machine.start(&[]).await.unwrap();
    director.on_timeout(Instant::now()).await;
    assert_eq!(machine.kernel.world().announced.len(), 1);
    drop(director);
    let mut director = machine.start(&[]).await.unwrap();
    director.on_timeout(Instant::now()).await;
    assert_eq!(machine.kernel.world().announced.len(), 1);
}

#[tokio::test]
async fn an_address_that_the_kernel_refuses_is_not_announced() {
    let machine = Machine::new();
    let mut director = machine.start(&[]).await.unwrap();
    {
        let mut world = machine.kernel.world();
        world.refused_addresses = std::mem::take(&mut world.actual.addresses);
        assert_eq!(world.refused_addresses.len(), 1);
    }
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    // Longer than the intervals between announcements and between attempts to add the address.
    let later = |hours| Instant::now() + Duration::from_secs(3600) * hours;
    director.on_timeout(later(1)).await;
    assert_eq!(machine.kernel.world().announced, []);

    machine.kernel.world().refused_addresses.clear();
    director.on_timeout(later(2)).await;
    director.on_timeout(later(3)).await;
    assert!(!machine.kernel.world().announced.is_empty());
}

#[tokio::test]
async fn an_address_that_the_kernel_refuses_prevents_neither_a_start_nor_a_reload() {
    let machine = Machine::new();
    let refused: InterfaceAddress = VIP.parse().unwrap();
    machine.kernel.world().refused_addresses.insert(refused.clone());
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    assert_eq!(machine.table(), desired_table(&[(1, &[1])]));
    assert!(director.reconciler.has_error());
    machine.reload(&mut director, &[(1, &[1, 2])], false).await.unwrap();
    assert_eq!(machine.table(), desired_table(&[(1, &[1, 2])]));

    machine.kernel.world().refused_addresses.clear();
    director.on_timeout(Instant::now() + RETRY).await;
    assert!(machine.kernel.world().actual.has_address(&refused));
    assert!(!director.reconciler.has_error());
}

#[tokio::test]
async fn a_reload_can_change_the_prefix_of_an_ipv6_address() {
    let machine = Machine::new();
    let vip =
        |address| format!("[[vip]]\nname = \"vip\"\naddresses = [\"{address}\"]\ninterface = \"eth0\"\n");
    let present = || {
        let world = machine.kernel.world();
        world.actual.addresses.iter().map(|it| it.net.to_string()).collect::<Vec<_>>()
    };
    let mut director = machine.start_with(&vip("2001:db8::10/64")).await.unwrap();
    assert_eq!(present(), ["2001:db8::10/64"]);

    for address in ["2001:db8::10/128", "2001:db8::10/64"] {
        machine.reload_with(&mut director, &vip(address), false).await.unwrap();
        assert_eq!(present(), [address]);
        let writes = machine.kernel.world().writes;
        director.reconciler.on_change(&director.config, director.realservers.health().decisions());
        assert_eq!(machine.kernel.world().writes, writes, "there must be no further changes");
    }
    director.release().await.unwrap();
    assert_eq!(present(), [""; 0]);
}

#[tokio::test]
async fn a_refused_file_does_not_change_the_watched_sysctls() {
    let machine = Machine::new();
    machine.kernel.world().actual.sysctls.insert(Sysctl::Ipv4Forward, true.into());
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    let refused = file(&[]).replace("eth0", "eth7");
    machine.reload_with(&mut director, &refused, false).await.unwrap_err();

    let forwards = || machine.kernel.world().actual.sysctls[&Sysctl::Ipv4Forward].clone();
    machine.kernel.world().actual.sysctls.insert(Sysctl::Ipv4Forward, false.into());
    let repaired = async {
        while forwards() != true.into() {
            assert_eq!(director.reconciler.changed().await, Some(true));
            director.reconciler.on_change(&director.config, director.realservers.health().decisions());
        }
    };
    tokio::time::timeout(Duration::from_secs(60), repaired).await.expect("the change is noticed");
}

#[tokio::test]
async fn the_director_fails_when_one_of_its_threads_ends() {
    type EndThread = fn(&mut DirectorParts);
    // A thread that ends drops its end of the channel.
    let cases: [(&str, EndThread); 3] = [
        ("checks", |parts| parts.checks.changes = mpsc::channel(1).1),
        ("kernel", |parts| parts.kernel.changes = watch::channel(()).1),
        ("rules", |parts| parts.nat.events = mpsc::channel(1).1),
    ];
    for (name, end) in cases {
        let machine = Machine::new();
        let mut parts = machine.parts();
        end(&mut parts);
        let config = Config::parse(&machine.path(), file(&[(1, &[1])]).as_bytes()).unwrap();
        let director = Director::start(config, parts).await.unwrap();
        let (_requests, inbox) = mpsc::channel(1);
        let ended = tokio::time::timeout(Duration::from_secs(20), Box::pin(director.run(inbox))).await;
        let error = ended.expect("the director ends").unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
        assert_eq!(machine.table(), desired_table(&[(1, &[1])]), "the kernel must keep the services");
    }
}

/// A step of a random test.
#[derive(Clone, Debug)]
enum Step {
    /// The operator changes the realservers of three services. A service without realservers is removed.
    Reload { services: [u8; 3], cut: bool },
    /// Another program changes the table.
    ExternalChanges(Vec<ExternalChange>),
    /// The daemon is killed and started again.
    Crash,
    /// Realservers have these connections, and no others.
    Connect(Vec<(u8, u8)>),
    /// The next read of the kernel fails.
    ReadError,
    /// Time passes.
    Wait,
}

#[derive(Clone, Debug)]
enum ExternalChange {
    Flush,
    DeleteService(u8),
    DeleteDestination(u8, u8),
    SetDestination(u8, u8, u32),
}

fn external_change() -> impl Strategy<Value = ExternalChange> {
    prop_oneof![
        Just(ExternalChange::Flush),
        (1..4_u8).prop_map(ExternalChange::DeleteService),
        (1..4_u8, 1..4_u8).prop_map(|(service, it)| ExternalChange::DeleteDestination(service, it)),
        (1..4_u8, 1..6_u8, 0..9_u32)
            .prop_map(|(service, it, weight)| ExternalChange::SetDestination(service, it, weight)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (prop::array::uniform3(0..8_u8), any::<bool>())
            .prop_map(|(services, cut)| Step::Reload { services, cut }),
        3 => prop::collection::vec(external_change(), 1..4).prop_map(Step::ExternalChanges),
        1 => Just(Step::Crash),
        2 => prop::collection::vec((1..4_u8, 1..4_u8), 0..4).prop_map(Step::Connect),
        1 => Just(Step::ReadError),
        2 => Just(Step::Wait),
    ]
}

/// Realserver sets as bits: 0b101 is realservers 1 and 3.
fn members(services: [u8; 3]) -> Vec<(u8, Vec<u8>)> {
    let realservers = |bits: u8| (1..4).filter(|it| bits & (1 << (it - 1)) != 0).collect::<Vec<_>>();
    (1..4)
        .zip(services)
        .filter(|(_, bits)| *bits != 0)
        .map(|(service, bits)| (service, realservers(bits)))
        .collect()
}

fn change_table(table: &mut Table, changes: &[ExternalChange]) {
    for change in changes {
        let op = match *change {
            ExternalChange::Flush => {
                table.retain(|it, _| *it == id(9));
                continue;
            }
            ExternalChange::DeleteService(service) => Op::DeleteService(id(service)),
            ExternalChange::DeleteDestination(service, it) => {
                Op::DeleteDestination { service: id(service), endpoint: realserver(it) }
            }
            ExternalChange::SetDestination(service, it, weight) => {
                let destination =
                    Destination { weight: Weight::new(weight).unwrap(), ..Destination::new(Forward::Route) };
                if let Some(bound) = table.get_mut(&id(service)) {
                    bound.destinations.insert(realserver(it), destination);
                }
                continue;
            }
        };
        // The object may not exist.
        let _ = ipvs::apply(table, &op);
    }
}

fn run_steps(steps: &[Step]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let machine = Machine::new();
        let foreign = desired_table(&[(9, &[1])]);
        machine.kernel.world().actual.table.clone_from(&foreign);
        let mut wanted = Vec::new();
        let mut director = machine.start(&[]).await.unwrap();
        for step in steps {
            match step {
                Step::Reload { services, cut } => {
                    wanted = members(*services);
                    let borrowed: Vec<_> = wanted.iter().map(|(it, list)| (*it, list.as_slice())).collect();
                    machine.reload(&mut director, &borrowed, *cut).await.unwrap();
                }
                Step::ExternalChanges(changes) => {
                    change_table(&mut machine.kernel.world().actual.table, changes)
                }
                Step::Crash => {
                    drop(director);
                    let borrowed: Vec<_> = wanted.iter().map(|(it, list)| (*it, list.as_slice())).collect();
                    director = machine.start(&borrowed).await.unwrap();
                }
                Step::Connect(connections) => {
                    let mut world = machine.kernel.world();
                    let table = world.actual.table.clone();
                    let exists = |(service, it): &(u8, u8)| {
                        table
                            .get(&id(*service))
                            .is_some_and(|bound| bound.destinations.contains_key(&realserver(*it)))
                    };
                    let keys = connections.iter().filter(|it| exists(it));
                    world.actual.connections =
                        keys.map(|(service, it)| ((id(*service), realserver(*it)), 1)).collect();
                }
                Step::ReadError => {
                    machine.kernel.world().failing_reads = 1;
                    director
                        .reconciler
                        .on_change(&director.config, director.realservers.health().decisions());
                }
                Step::Wait => director.on_timeout(Instant::now() + RETRY).await,
            }
            director.reconciler.on_change(&director.config, director.realservers.health().decisions());

            let table = machine.table();
            assert_eq!(table.get(&id(9)), foreign.get(&id(9)), "the foreign service must not change");
            for (service, bound) in
                desired_table(&wanted.iter().map(|(it, list)| (*it, list.as_slice())).collect::<Vec<_>>())
            {
                let present = table.get(&service).expect("a service of the file is in the kernel");
                for (endpoint, destination) in &bound.destinations {
                    assert_eq!(present.destinations.get(endpoint), Some(destination), "{service} {endpoint}");
                }
                let others =
                    present.destinations.iter().filter(|(it, _)| !bound.destinations.contains_key(it));
                for (endpoint, destination) in others {
                    assert_eq!(
                        destination.weight,
                        Weight::QUIESCED,
                        "{service} {endpoint} is not in the file"
                    );
                }
            }
        }
        machine.kernel.world().actual.connections.clear();
        for _ in 0..3 {
            director.on_timeout(Instant::now() + RETRY).await;
        }
        let mut expected =
            desired_table(&wanted.iter().map(|(it, list)| (*it, list.as_slice())).collect::<Vec<_>>());
        expected.extend(foreign);
        assert_eq!(machine.table(), expected, "all drains have ended");
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_kernel_matches_the_file_after_any_events(steps in prop::collection::vec(step(), 1..24)) {
        run_steps(&steps);
    }
}

/// A file with routed VIPs. The first realserver of each service has this weight.
fn routed_file(vips: &[&str], weight: u8) -> String {
    let mut text = String::new();
    for (number, name) in (1..).zip(vips) {
        writeln!(
            text,
            "[[vip]]\nname = '{name}'\nrouted = true\naddresses = ['192.0.2.{number}']\nwithdraw_delay = '0s'\n\
             [[service]]\nname = '{name}'\nvip = '{name}'\nport = 80\nforward = 'dr'\nmonitor = 'none'\n\
             realservers = [{{ address = '10.0.0.1', weight = {weight} }}]"
        )
        .unwrap();
    }
    text
}

fn routes(accepted: &[u8], advertised: &[u8]) -> Routes {
    let addresses = |numbers: &[u8]| numbers.iter().map(|it| [192, 0, 2, *it].into()).collect();
    Routes { accepted: addresses(accepted), advertised: addresses(advertised) }
}

#[tokio::test]
async fn routed_vips_follow_the_file() {
    let machine = Machine::new();
    let present = || machine.kernel.world().actual.routes();
    let mut director = machine.start_with(&routed_file(&["web"], 1)).await.unwrap();
    assert_eq!(present(), routes(&[1], &[1]));
    machine.reload_with(&mut director, &routed_file(&["web", "mail"], 0), false).await.unwrap();
    director.update_routes();
    assert_eq!(present(), routes(&[1, 2], &[1]), "a new one without a realserver waits for other directors");

    // Another program changes something.
    machine.kernel.world().actual.local_routes.clear();
    machine.kernel.world().actual.addresses.clear();
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(present(), routes(&[1, 2], &[1]));

    machine.kernel.world().missing_schedulers.insert("mh".into());
    let other_port = routed_file(&["new"], 1).replace("= 80", "= 81");
    machine.reload_with(&mut director, &other_port, false).await.unwrap_err();
    assert_eq!(present(), routes(&[1, 2], &[1]), "after a reload that failed");

    machine.reload_with(&mut director, &file(&[]), false).await.unwrap();
    assert_eq!(present(), Routes::default());
}

#[tokio::test]
async fn a_restart_keeps_routed_vips() {
    let machine = Machine::new();
    let present = || machine.kernel.world().actual.routes();
    let director = machine.start_with(&routed_file(&["web"], 1)).await.unwrap();
    let (requests, inbox) = mpsc::channel(1);
    requests.send(Request::Stop(Shutdown::Unknown)).await.unwrap();
    Box::pin(director.run(inbox)).await.unwrap();
    assert_eq!(present(), routes(&[1], &[1]));

    let mut director = machine.start_with(&routed_file(&["web"], 1)).await.unwrap();
    assert_eq!(present(), routes(&[1], &[1]));
    director.set_standby(true).unwrap();
    director.update_routes();
    assert_eq!(present(), Routes::default());
    drop(director);
    let mut director = machine.start_with(&routed_file(&["web"], 1)).await.unwrap();
    assert_eq!(present(), Routes::default(), "standby survives a restart");
    director.set_standby(false).unwrap();
    assert_eq!(present(), routes(&[1], &[1]));
}

#[tokio::test]
async fn a_realserver_at_a_former_address_of_its_service_is_not_called_deleted() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    machine.kernel.world().actual.connections.insert((id(1), realserver(1)), 1);
    let moved = file(&[(1, &[1])]).replace("192.0.2.1", "192.0.2.7");
    machine.reload_with(&mut director, &moved, false).await.unwrap();
    director.status.expire();
    director.publish_status().await;
    let status = director.status.latest();
    let reason = &status.services[0].realservers.iter().find(|it| !it.in_file).unwrap().reason;
    assert!(reason.starts_with("the service has other addresses or ports now; "), "{reason}");
}
