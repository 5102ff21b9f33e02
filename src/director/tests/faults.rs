//! Each kind of lasting fault appears in the events, the status and the incidents, and disappears again.

use axum::Json;
use axum::routing::post;
use jiff::ZonedDateTime;
use serde_json::Value;
use strum::VariantArray as _;

use super::*;
use crate::alert::Moment;
use crate::cluster::StorageError;
use crate::cluster::sync::{PeerProgress, SyncReport};
use crate::kernel::Link;
use crate::kernel::nat::RuleSet;
use crate::realservers::discovery::{self, Error};

/// A director, and the requests that its receiver of incidents gets.
struct Setup {
    machine: Machine,
    director: Director,
    nft: kernel::nat::fake::Fake,
    eth0: Link,
    requests: mpsc::UnboundedReceiver<Value>,
}

/// Starts a receiver on loopback, and returns an alert that sends it this kind of event.
async fn pagerduty(kind: Kind) -> (String, mpsc::UnboundedReceiver<Value>) {
    let (sender, requests) = mpsc::unbounded_channel();
    let receive = move |Json(body): Json<Value>| async move { sender.send(body).unwrap() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().route("/", post(receive))).into_future());
    let alert = format!(
        "[[alert]]\nwebhook = 'http://{address}/'\nformat = 'pagerduty'\nrouting_key = 'K'\non = ['{kind}']\n"
    );
    (alert, requests)
}

impl Setup {
    async fn new(kind: FaultKind) -> Self {
        let machine = Machine::new();
        let nft = kernel::nat::fake::Fake::default();
        let (alert, requests) = pagerduty(kind.start()).await;
        let director = if matches!(kind, FaultKind::ClusterStorage | FaultKind::Sync | FaultKind::Stream) {
            let report = ClusterReport::clone(&cluster_state(TEXT, |_| {}).report);
            let (mut director, _) = machine.join_as_a(report).await;
            let text = file(&[]) + &alert;
            director.alerts.reload(&Config::parse(&machine.path(), text.as_bytes()).unwrap());
            director
        } else {
            let text = file(&[(1, &[1])])
                .replace("\"10.0.0.1\"", "{ file = 'list' }")
                .replace("interface", "routes = [{ to = '10.9.0.0/16', via = '192.0.2.254' }]\ninterface");
            std::fs::write(machine.path(), text + &alert).unwrap();
            let parts = DirectorParts { nat: RulesThread::start(nft.clone()).unwrap(), ..machine.parts() };
            Box::pin(Director::start(Config::load(&machine.path()).unwrap(), parts)).await.unwrap()
        };
        let eth0 = *machine.kernel.world().actual.links.values().next().unwrap();
        let mut setup = Self { machine, director, nft, eth0, requests };
        // The service needs a realserver.
        Box::pin(setup.set_fault(FaultKind::RejectedLookup, false)).await;
        setup
    }

    /// Causes or removes a fault, and lets the director notice that.
    async fn set_fault(&mut self, kind: FaultKind, fails: bool) {
        let reason = fails.then(|| "it fails".to_owned());
        match kind {
            FaultKind::Kernel => {
                self.machine.kernel.world().failing_reads = if fails { usize::MAX } else { 0 };
                self.compare_kernel();
            }
            FaultKind::Interface => {
                let eth0 = (Interface::new("eth0").unwrap(), self.eth0);
                self.machine.kernel.world().actual.links = (!fails).then_some(eth0).into_iter().collect();
                self.compare_kernel();
            }
            FaultKind::Route => {
                self.machine.kernel.world().refuses_routes = fails;
                self.director.on_timeout(Instant::now() + Duration::from_secs(3600)).await;
            }
            FaultKind::Storage => self.set_disk_fault(fails),
            FaultKind::Rules => self.set_rules_fault(reason).await,
            FaultKind::Page => {
                let request = Request::SetPageError(reason, Cause::Reload);
                assert!(Box::pin(self.director.on_request(request)).await.is_continue());
            }
            FaultKind::RejectedLookup if fails => self.look_up(Err(Error::Failed("it fails".into()))).await,
            FaultKind::RejectedLookup | FaultKind::IncompleteLookup => {
                let servers = vec![Server::new([10, 0, 0, 1].into(), None)];
                self.look_up(Ok(discovery::Found { servers, warning: reason })).await;
            }
            FaultKind::VipProgram => self.run_program(if fails { "false" } else { "true" }).await,
            FaultKind::ClusterStorage => {
                let handle = &mut self.director.cluster.as_mut().unwrap().handle;
                let mut report = ClusterReport::clone(&handle.report.borrow());
                let error = reason.map(|reason| StorageError { object: "vote", file: "vote.json", reason });
                report.storage_errors = Vec::from_iter(error);
                handle.report = watch::channel(Arc::new(report)).1;
            }
            FaultKind::Sync => self.set_sync_report(SyncReport { error: reason, ..SyncReport::default() }),
            // The stream ends without a complete copy, as when its peer becomes a witness.
            FaultKind::Stream => {
                let peer = failover::NodeId::new(1).unwrap();
                let peers =
                    reason.map(|why| (peer, PeerProgress::failed(peer, "b", why))).into_iter().collect();
                self.set_sync_report(SyncReport { peers, ..SyncReport::default() });
            }
        }
    }

    fn set_sync_report(&mut self, report: SyncReport) {
        self.director.cluster.as_mut().unwrap().handle.sync.report = watch::channel(Arc::new(report)).1;
    }

    fn compare_kernel(&mut self) {
        let Director { config, realservers, reconciler, .. } = &mut self.director;
        reconciler.on_change(config, realservers.health().decisions());
    }

    fn set_disk_fault(&mut self, fails: bool) {
        let obstacle = self.machine.directory.path().join("discovered.json.new");
        if fails {
            std::fs::create_dir(obstacle).unwrap();
        } else {
            std::fs::remove_dir(obstacle).unwrap();
        }
        let store = &self.director.storage.store;
        store.save_discovered(&self.director.config.discovered);
        while store.failures().next().is_some() != fails {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    async fn set_rules_fault(&mut self, error: Option<String>) {
        let text = file(&[(1, &[1])]) + "source_nat = true\n";
        let config = Config::parse(&self.machine.path(), text.as_bytes()).unwrap();
        let fails = error.is_some();
        self.nft.kernel().error = error;
        let _revision = self.director.nat.rules.configure(RuleSet::new(&config));
        while self.director.faults.all().is_empty() == fails {
            let event = self.director.nat.events.recv().await.unwrap();
            event.record(&self.director.events, &self.director.faults);
        }
    }

    async fn look_up(&mut self, result: Result<discovery::Found, Error>) {
        let source = Source::File(self.machine.directory.path().join("list"));
        Box::pin(self.director.use_lookup((source, result))).await;
    }

    async fn run_program(&mut self, name: &str) {
        let text = format!(
            "[cluster]\nname = 'c'\nnodes = [{{ name = 'a', links = ['192.0.2.1'] }}, {{ name = 'b', links = ['192.0.2.2'] }}]\n\
             [[vip]]\nname = 'vip'\naddresses = ['192.0.2.200/24']\ninterface = 'eth0'\non_release = {{ run = '/bin/{name}' }}"
        );
        let config = Config::parse(&self.machine.path(), text.as_bytes()).unwrap();
        self.director.vip_programs.update(&config.vips, vip_programs::Situation::default());
        self.director.vip_programs.next_end().await;
    }

    async fn problems(&mut self) -> BTreeSet<String> {
        let status = new_status(&mut self.director).await;
        status.problems.iter().map(|problem| format!("{}: {}", problem.object, problem.what)).collect()
    }

    /// Lets the alerts see the faults at this time, and returns the next request to the receiver.
    async fn next_request(&mut self, instant: Instant) -> Value {
        let problems = self.director.lasting_problems();
        self.director.alerts.set_lasting_problems(&problems);
        self.director.alerts.observe(&Moment { instant, wall: ZonedDateTime::now() }, &[], None);
        let request = tokio::time::timeout(Duration::from_secs(60), self.requests.recv()).await;
        request.expect("PagerDuty gets a request").unwrap()
    }

    fn count(&self, kind: Kind) -> u64 {
        self.machine.events.totals()[&kind]
    }
}

#[tokio::test]
async fn each_fault_begins_and_ends_in_events_status_and_incidents() {
    for &kind in FaultKind::VARIANTS {
        let mut setup = Box::pin(Setup::new(kind)).await;
        let usual_problems = setup.problems().await;
        let earlier_events = setup.count(kind.start());

        Box::pin(setup.set_fault(kind, true)).await;
        let problems = setup.problems().await;
        assert!(problems.difference(&usual_problems).next().is_some(), "{kind:?}: {problems:?}");
        assert_eq!(setup.count(kind.start()), earlier_events + 1, "{kind:?}");
        let trigger = setup.next_request(Instant::now()).await;
        assert_eq!(trigger["event_action"], "trigger", "{kind:?}");

        let last_id = setup.machine.events.last_id();
        Box::pin(setup.set_fault(kind, false)).await;
        assert_eq!(setup.problems().await, usual_problems, "{kind:?}");
        if let Some((end, _)) = kind.end() {
            assert!(setup.machine.events.since(last_id).iter().any(|event| event.kind == end), "{kind:?}");
        }
        let resolution = setup.next_request(Instant::now() + Duration::from_secs(300)).await;
        assert_eq!(resolution["event_action"], "resolve", "{kind:?}");
        assert_eq!(resolution["dedup_key"], trigger["dedup_key"], "{kind:?}");
    }
}
