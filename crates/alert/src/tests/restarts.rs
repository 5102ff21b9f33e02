//! A daemon continues and resolves the incidents of its predecessor.

use std::fs;
use std::sync::Arc;

use balancer::reconcile::state::Store;
use config::{Config, WebhookFormat};
use failover::{NodeId, NodeState};
use support::events::{Events, Kind};
use support::faults::{FaultKind, Faults};
use support::object::Object;
use tempfile::{TempDir, tempdir};

use super::incidents::{down, unserved};
use super::{Clock, alerts_with_store, config, sample, seconds};
use crate::webhook::body;
use crate::{Alerts, Delivery, DirectorState, Directors, Reach, ServiceSample};

const PAGERDUTY: &str = "format = 'pagerduty'\nrouting_key = 'R0UTING'";

struct Daemon {
    alerts: Alerts,
    clock: Clock,
    directors: Option<Directors>,
}

/// The state directory. It stays open, because the child process of another test could inherit its lock for a moment.
struct Machine {
    store: Arc<Store>,
    directory: TempDir,
}

impl Machine {
    fn new() -> Self {
        let directory = tempdir().unwrap();
        Self { store: Arc::new(Store::open(directory.path()).unwrap()), directory }
    }

    fn start(&self, keys: &str) -> Daemon {
        self.start_after(Events::default(), keys)
    }

    fn start_after(&self, events: Events, keys: &str) -> Daemon {
        self.start_with(events, &webhook(keys))
    }

    fn start_with(&self, events: Events, config: &Config) -> Daemon {
        self.store.flush(seconds(60)).unwrap();
        let mut alerts = alerts_with_store("a", events, &self.store);
        alerts.reload(config);
        Daemon { alerts, clock: Clock::start(), directors: None }
    }
}

impl Daemon {
    fn begin(&mut self, kinds: &[FaultKind]) {
        let faults = Faults::new(self.alerts.events.clone());
        for kind in kinds {
            faults.set(*kind, "part", Some("fails".into()), "test");
        }
        let problems: Vec<_> =
            faults.all().into_iter().map(|fault| (fault.kind.start(), fault.object)).collect();
        self.alerts.set_lasting_problems(&problems);
    }

    fn deliveries(&mut self, second: u64, samples: &[ServiceSample]) -> Vec<Delivery> {
        let now = self.clock.after(seconds(second));
        self.alerts.track_outages(&now, samples);
        self.alerts.due(&now, samples, self.directors.as_ref())
    }

    fn due(&mut self, second: u64, samples: &[ServiceSample]) -> Vec<&'static str> {
        self.deliveries(second, samples).iter().map(|delivery| delivery.message.occasion.name()).collect()
    }

    /// Makes this the second of two directors.
    fn behind(self, first: NodeState) -> Self {
        let id = |index| NodeId::new(index).unwrap();
        let director = |index, state| DirectorState {
            id: id(index),
            state,
            restarts: 0,
            reach: Reach::default(),
            has_settled: true,
        };
        let states = vec![director(0, first), director(1, NodeState::Online)];
        let directors = Directors {
            me: id(1),
            states,
            deadtime: seconds(1),
            is_isolated: false,
            sampled_by_owners: [].into(),
        };
        Self { directors: Some(directors), ..self }
    }
}

fn webhook(keys: &str) -> Config {
    config(&format!("[[alert]]\nwebhook = 'https://example.com/'\n{keys}"))
}

fn healthy() -> ServiceSample {
    sample("http", &[], 0)
}

#[test]
fn an_inherited_outage_is_repeated_until_checks_show_its_end() {
    let machine = Machine::new();
    machine.start("format = 'alertmanager'\nheaders = { Authorization = 'old' }").due(0, &[unserved("http")]);
    let mut daemon =
        machine.start("format = 'alertmanager'\nheaders = { Authorization = 'new' }\nafter = '1h'");
    assert!(daemon.due(0, &[ServiceSample { is_known: false, ..healthy() }]).is_empty());
    assert_eq!(daemon.due(1, &[down("http")]), ["service_up"]);
    assert_eq!(daemon.due(60, &[down("http")]), ["down"]);
    assert_eq!(machine.start("format = 'alertmanager'").due(0, &[]), ["up"]);
    assert!(machine.start("format = 'alertmanager'").due(0, &[]).is_empty());
}

#[test]
fn incidents_outlast_starts_without_a_recipient_of_incidents() {
    for without in [config(""), webhook("")] {
        let machine = Machine::new();
        machine.start(PAGERDUTY).due(0, &[down("http")]);
        machine.start_with(Events::default(), &without).due(0, &[healthy()]);
        let mut daemon = machine.start_with(Events::default(), &without);
        daemon.alerts.reload(&webhook(PAGERDUTY));
        assert_eq!(daemon.due(0, &[healthy()]), ["up"]);
    }
}

#[test]
fn a_resolution_that_may_be_undelivered_is_sent_again() {
    let machine = Machine::new();
    let mut daemon = machine.start(PAGERDUTY);
    daemon.due(0, &[down("http")]);
    assert_eq!(daemon.due(1, &[healthy()]), ["up"]);
    daemon = machine.start(PAGERDUTY);
    assert_eq!(daemon.due(0, &[healthy()]), ["up"]);
    assert!(daemon.due(3600, &[healthy()]).is_empty());
    assert!(machine.start(PAGERDUTY).due(0, &[healthy()]).is_empty());
}

#[test]
fn an_inherited_fault_is_resolved_unless_it_is_found_again() {
    let machine = Machine::new();
    let keys = format!("{PAGERDUTY}\non = ['kernel_error', 'rules_error', 'sync_failed']");
    let mut daemon = machine.start(&keys);
    daemon.begin(&[FaultKind::Kernel, FaultKind::Rules]);
    daemon.alerts.events.record(Kind::SyncFailed, "node b", "fails", "test");
    daemon.due(0, &[]);
    daemon = machine.start(&keys);
    daemon.begin(&[FaultKind::Rules]);
    assert_eq!(daemon.due(0, &[]), ["rules_error", "kernel_recovered"]);
    assert_eq!(daemon.due(300, &[]), ["sync_complete"]);
}

#[test]
fn an_incident_ends_when_its_object_leaves_the_file() {
    let keys = format!("{PAGERDUTY}\non = ['vip_fault', 'node_standby', 'path_broken']\n");
    let file = |vip: &str, node: &str| {
        webhook(&format!(
            "{keys}[[vip]]\nname = '{vip}'\naddresses = ['192.0.2.99/24']\ninterface = 'eth0'\n[cluster]\nname = 'web'\nnodes = [\
             {{ name = 'a', links = ['192.0.2.1'] }}, {{ name = 'b', links = ['192.0.2.2'] }}, {{ name = '{node}', links = ['192.0.2.3'] }}]"
        ))
    };
    let machine = Machine::new();
    let mut daemon = machine.start_with(Events::default(), &file("former", "c"));
    for (kind, object) in
        [(Kind::VipFault, "vip former"), (Kind::NodeStandby, "node c"), (Kind::PathBroken, "http/web1")]
    {
        daemon.alerts.events.record(kind, object, "begins", "test");
    }
    assert_eq!(daemon.due(0, &[healthy()]), ["node_standby", "path_broken", "vip_fault"]);
    assert!(daemon.due(1, &[healthy()]).is_empty());

    daemon.alerts.reload(&file("renamed", "c"));
    assert_eq!(daemon.due(2, &[healthy()]), ["vip_fault"]);
    daemon.alerts.reload(&file("renamed", "d"));
    assert_eq!(daemon.due(3, &[healthy()]), ["node_online"]);
    assert_eq!(daemon.due(4, &[ServiceSample { realservers: Vec::new(), ..healthy() }]), ["path_restored"]);
}

#[test]
fn a_standby_resolves_only_what_it_has_reported() {
    for (first, expected) in [(NodeState::Dead, &["up"][..]), (NodeState::Online, &[])] {
        let machine = Machine::new();
        let mut daemon = machine.start(PAGERDUTY).behind(first);
        daemon.due(0, &[]);
        daemon.due(10, &[down("http")]);
        daemon = machine.start(PAGERDUTY).behind(NodeState::Online);
        assert!((0..=10).all(|second| daemon.due(second, &[healthy()]).is_empty()));
        assert_eq!(daemon.due(11, &[healthy()]), expected);
    }
}

#[test]
fn a_new_cluster_resolves_the_incident_of_its_founder() {
    let labels = |mut daemon: Daemon| -> Vec<_> {
        let deliveries = daemon.deliveries(0, &[down("http")]);
        let origin = daemon.alerts.incidents.origin.borrowed();
        deliveries
            .iter()
            .map(|sent| body(&WebhookFormat::Alertmanager, origin, &sent.message)[0]["labels"].clone())
            .collect()
    };
    let machine = Machine::new();
    let before = labels(machine.start(PAGERDUTY));
    let cluster = "[cluster]\nname = 'new'\nnodes = [{ name = 'a', links = ['192.0.2.1'] }, { name = 'b', links = ['192.0.2.2'] }, { name = 'c', links = ['192.0.2.3'] }]";
    let after = labels(machine.start(&format!("{PAGERDUTY}\n{cluster}")));
    assert_eq!(after[0]["cluster"], "new");
    assert_eq!(after[1..], before);
}

#[test]
fn the_file_has_no_secret_and_may_be_damaged() {
    let machine = Machine::new();
    machine.start(PAGERDUTY).due(0, &[unserved("http")]);
    let file = machine.directory.path().join("incidents.json");
    machine.store.flush(seconds(60)).unwrap();
    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("R0UTING") && !text.contains("example.com"), "{text}");
    fs::write(&file, &text[..text.len() / 2]).unwrap();
    assert!(machine.start(PAGERDUTY).due(0, &[]).is_empty());
    fs::write(&file, text.replace("service_down", "of_a_later_release")).unwrap();
    assert_eq!(machine.start(PAGERDUTY).due(0, &[]), ["up"]);
}

#[test]
fn an_inherited_problem_without_a_new_event_stays_open_while_it_lasts() {
    let keys = format!(
        "{PAGERDUTY}\non = ['node_standby', 'node_dead', 'link_down', 'quorum_lost', 'vip_monitor_failed']"
    );
    for (kind, object, end) in [
        (Kind::NodeStandby, Object::Node("b".into()), "node_online"),
        (Kind::NodeDead, Object::Node("b".into()), "node_up"),
        (Kind::LinkDown, Object::Link(1, "b".into()), "link_up"),
        (Kind::QuorumLost, Object::from("cluster"), "quorum_gained"),
        (
            Kind::VipMonitorFailed,
            Object::Named("monitor /bin/primary of vip db".into()),
            "vip_monitor_passed",
        ),
    ] {
        let machine = Machine::new();
        let mut daemon = machine.start(&keys);
        daemon.alerts.events.record(kind, object.clone(), "begins", "test");
        daemon.due(0, &[]);
        daemon = machine.start(&keys);
        daemon.alerts.set_lasting_problems(&[(kind, object)]);
        assert!(daemon.due(300, &[]).is_empty());
        daemon.alerts.set_lasting_problems(&[]);
        assert_eq!(daemon.due(301, &[]), [end]);
    }
}

#[test]
fn an_inherited_fault_that_is_found_during_the_start_stays_open() {
    let machine = Machine::new();
    let keys = format!("{PAGERDUTY}\non = ['rules_error']");
    let mut daemon = machine.start(&keys);
    daemon.alerts.events.record(Kind::RulesError, "rules", "cannot be written", "test");
    assert_eq!(daemon.due(0, &[]), ["rules_error"]);
    let events = Events::default();
    events.record(Kind::RulesError, "rules", "cannot be written", "test");
    assert!(machine.start_after(events, &keys).due(300, &[]).is_empty());
}

#[test]
fn a_kernel_error_that_a_release_has_saved_is_resolved() {
    let machine = Machine::new();
    let keys = format!("{PAGERDUTY}\non = ['kernel_error']");
    let mut daemon = machine.start(&keys);
    daemon.begin(&[FaultKind::Kernel]);
    assert_eq!(daemon.due(0, &[]), ["kernel_error"]);

    machine.store.flush(seconds(60)).unwrap();
    let mut saved: Vec<serde_json::Value> = machine.store.incidents();
    saved[0].as_object_mut().unwrap().remove("is_of_fault").unwrap();
    machine.store.save_incidents(&saved);
    assert_eq!(machine.start(&keys).due(0, &[]), ["kernel_recovered"]);
}

#[test]
fn the_incident_of_a_removed_monitor_is_resolved() {
    let mut daemon = Machine::new().start(&format!("{PAGERDUTY}\non = ['vip_monitor_failed']"));
    let monitor = Object::from("monitor /bin/primary of vip db");
    daemon.alerts.events.record(Kind::VipMonitorFailed, monitor.clone(), "down", "exec");
    daemon.alerts.set_lasting_problems(&[(Kind::VipMonitorFailed, monitor)]);
    assert_eq!(daemon.due(0, &[]), ["vip_monitor_failed"]);
    assert!(daemon.due(1, &[]).is_empty());
    daemon.alerts.set_lasting_problems(&[]);
    assert_eq!(daemon.due(2, &[]), ["vip_monitor_passed"]);
}

#[test]
fn a_lookup_that_fails_now_and_then_is_one_incident() {
    let mut daemon = Machine::new().start(&format!("{PAGERDUTY}\non = ['lookup_failed']"));
    for second in [0, 200] {
        daemon.begin(&[FaultKind::RejectedLookup]);
        assert_eq!(daemon.due(second, &[]), ["lookup_failed"]);
        daemon.begin(&[]);
        assert!(daemon.due(second + 199, &[]).is_empty());
    }
    assert_eq!(daemon.due(500, &[]), ["lookup_failed"], "the resolution");
    assert!(daemon.due(1000, &[]).is_empty());
}

#[test]
fn an_error_of_the_file_of_incidents_does_not_write_that_file() {
    let machine = Machine::new();
    let mut daemon = machine.start(&format!("{PAGERDUTY}\non = ['state_error']"));
    Faults::new(daemon.alerts.events.clone()).set(
        FaultKind::Storage,
        "incidents",
        Some("hangs".into()),
        "disk",
    );
    assert_eq!(daemon.due(0, &[]), ["state_error"]);
    machine.store.flush(seconds(60)).unwrap();
    assert!(machine.store.incidents::<serde_json::Value>().is_empty());
}
