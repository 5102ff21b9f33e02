//! All forms of the status of two directors with problems, compared with the files in `golden`.
//!
//! `UPDATE=1 cargo test --lib golden` writes them again after an intended change.

use failover::core::{LeaseState, LinkView};
use failover::{BootTime, NodeState, NotReady, PlacementReason, VipFault, VipId};
use healthcheck::{Health, HealthChange};
use regex::Regex;

use super::*;
use crate::cluster::Announced;
use crate::config::Interface;
use crate::kernel::neighbour::conflicts::Conflict;
use crate::kernel::neighbour::watch::AddressClaim;
use crate::realservers::health::Key;
use crate::status::explain::Subject;
use crate::status::history::{History, Range};
use crate::status::sample::{before, now};
use crate::status::text::{self, Style};
use crate::status::{metrics, page};

/// The status without what differs between runs and versions.
async fn fixed_status(machine: &Machine, director: &mut Director) -> Status {
    let built = new_status(director).await;
    let mut json = serde_json::to_string(&*built).unwrap();
    for (pattern, fixed) in [
        (r"\d{4}-\d\d-\d\dT[\d:.]+Z", &*before(60).to_string()),
        (r#"("(age|last_heard)_seconds":)[\d.e-]+"#, "${1}3.0"),
        (r#"(or in )[^"]+"#, "${1}5m"),
        (&regex::escape(machine.directory.path().to_str().unwrap()), "/etc/lvsd"),
    ] {
        json = Regex::new(pattern).unwrap().replace_all(&json, fixed).into_owned();
    }
    let mut status: Status = serde_json::from_str(&json).unwrap();
    // The JSON lacks the kinds of the reasons.
    let realservers = status.services.iter_mut().flat_map(|it| &mut it.realservers);
    for (it, built) in realservers.zip(built.services.iter().flat_map(|it| &it.realservers)) {
        it.reason_kind = built.reason_kind;
    }
    // On a slow machine, the first check has started by now.
    status.findings.retain(|finding| finding.code != "checks_limited");
    let checks = &mut status.checks;
    (checks.in_flight, checks.lateness.count, checks.lateness.sum_seconds) = (0, 0, 0.0);
    checks.lateness.buckets.iter_mut().for_each(|(_, count)| *count = 0);
    Status { version: "1.0.0".into(), generated_at: now(), ..status }
}

fn compare(name: &str, status: &Status, objects: &[&str]) {
    let explain = |object: &&str| {
        text::explain(status, &Subject::of(&object.into()).unwrap(), &[], now(), Style::default()).unwrap()
    };
    let view = page::View::Overview { filter: String::new(), range: Range::default() };
    for (extension, actual) in [
        ("json", serde_json::to_string_pretty(status).unwrap()),
        ("txt", text::render(status, now(), Style::default())),
        ("explain", objects.iter().map(explain).collect()),
        ("metrics", metrics::render(status, &[].into()).unwrap()),
        (
            "html",
            page::content(&page::Context::new(status, &History::default(), &[], now()), &view).unwrap().body,
        ),
    ] {
        fixtures::assert_golden(&format!("src/director/tests/golden/{name}.{extension}"), &actual);
    }
}

#[tokio::test]
async fn a_standalone_director() {
    let machine = Machine::new();
    let file = include_str!("golden/standalone.toml");
    let former = file.replace("\"10.0.0.1\"", "\"10.0.0.1\", \"10.0.0.4\"")
        + "[[service]]\nname = 'old'\naddress = '192.0.2.9'\nport = 80\nforward = 'nat'\nmonitor = 'none'\nrealservers = ['10.0.0.4']";
    let mut director = machine.start_with(&former).await.unwrap();
    let service = director.config.services[0].clone();
    for (it, to) in service.realservers.iter().zip([Health::Up, Health::Up, Health::Down, Health::Up]) {
        let key = Key::Realserver(service.name.clone(), it.name.clone());
        director.on_health_changes(&[HealthChange {
            findings: healthcheck::Findings::default(),
            key,
            from: Health::Unknown,
            to,
            cause: None,
        }]);
    }
    let connections = [(5, 1, 7), (5, 4, 2), (9, 4, 1)];
    let connections = connections.map(|(service, it, count)| ((id(service), realserver(it)), count));
    machine.kernel.world().actual.connections.extend(connections);
    director.reconciler.on_claims(&[AddressClaim {
        interface: Interface::new("eth0").unwrap(),
        address: [192, 0, 2, 5].into(),
        mac: [2, 0, 0, 0, 0, 9],
        is_solicited: true,
    }]);
    machine.kernel.world().actual.links.values_mut().for_each(|link| link.carrier = false);
    machine.reload_with(&mut director, file, false).await.unwrap();
    director.set("http", "large", Action::Drain).await.unwrap();
    machine.reload_with(&mut director, "[[servise]]", false).await.unwrap_err();
    let objects = ["service http", "realserver http/10.0.0.2", "vip web", "vip anycast"];
    compare("standalone", &fixed_status(&machine, &mut director).await, &objects);
}

#[tokio::test]
async fn a_director_of_a_cluster() {
    let machine = Machine::new();
    let web = VipId::of("web");
    let state = cluster_state(TEXT, |view| {
        view.vips[0].lease = LeaseState::Held { since: BootTime::default(), until: BootTime::MAX };
        view.vips[0].reason = Some(PlacementReason::Preferred);
        view.vips[1].owner = None;
        view.nodes[1].links = vec![LinkView { up: false, received: 9, lost: 1 }];
        view.nodes[1].status.config_digest = 8;
        view.nodes[1].status.not_ready = Some(NotReady::Checks);
        view.nodes[1].status.faults = vec![(web, VipFault::FailedTooOften)];
        view.nodes[2].state = NodeState::Dead;
    });
    let mut report = Arc::unwrap_or_clone(state.report);
    let asked = vec![[192, 0, 2, 1].into()];
    report.announced = vec![(web, Announced { times: 5, asked, confirmed: Vec::new() })];
    let reason = "No space left on device".into();
    report.storage_errors = vec![crate::cluster::StorageError { object: "vote", file: "vote.json", reason }];
    let (mut director, _) = machine.join_as_a(report).await;
    director.on_cluster_event(NextEvent::Cluster(ClusterEvent::AddressConflict(Conflict {
        address: [192, 0, 2, 5].into(),
        mac: [2, 0, 0, 0, 0, 9],
        hold_time: Duration::from_secs(600),
        is_reported: true,
    })));
    let objects = ["vip web", "vip mail", "vip anycast", "node b", "node c"];
    compare("cluster", &fixed_status(&machine, &mut director).await, &objects);
}
