//! Changes of health and overrides with a fake kernel.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use healthcheck::{AgentReport, Code, FailureKind, Health, LastCheck, Outcome, Streak};
use ipvs::{Endpoint, ServiceId, Table, Weight};

use super::*;
use crate::config::Config;
use crate::director::DirectorParts;
use crate::kernel;
use crate::kernel::fake::Fake;
use crate::model::Action;
use crate::realservers::checks::Checks;
use crate::reconcile::state::Store;
use crate::support::events::Events;
use crate::support::watchdog::Watchdog;

/// A service with three monitored realservers and additional keys.
struct Machine {
    directory: TempDir,
    kernel: Fake,
    events: Events,
    scheduler: &'static str,
    keys: &'static str,
}

impl Machine {
    fn new(keys: &'static str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { directory, kernel: Fake::default(), events: Events::default(), scheduler: "rr", keys }
    }

    async fn start(&self) -> Director {
        let path = self.directory.path().join("lvsd.toml");
        let text = format!(
            "[[service]]\nname = \"web\"\naddress = \"192.0.2.1\"\nport = 80\nscheduler = \"{}\"\nforward = \"nat\"\n\
             monitor = \"tcp\"\n{}\nrealservers = [\"10.0.0.1\", \"10.0.0.2\", {{ address = \"10.0.0.3\", weight = 5 }}]\n",
            self.scheduler, self.keys
        );
        std::fs::write(&path, text).unwrap();
        self.restart().await
    }

    /// Starts with the file as it is.
    async fn restart(&self) -> Director {
        let path = self.directory.path().join("lvsd.toml");
        let parts = DirectorParts {
            store: Store::open(self.directory.path()).unwrap(),
            kernel: kernel::Handle::new(self.kernel.clone()),
            events: self.events.clone(),
            checks: Checks::fake(),
            node: "lb1".to_owned(),
            adopt: false,
            cluster: None,
            nat: RulesThread::start(kernel::nat::fake::Fake::default()).unwrap(),
            watchdog: Watchdog::default(),
        };
        Director::start(Config::load(&path).unwrap(), parts).await.unwrap()
    }

    /// The realservers in the kernel, by the last number of their address, with their weights.
    fn table(&self) -> Vec<(u8, u32)> {
        let table: Table = self.kernel.world().actual.table.clone();
        let last = |endpoint: &Endpoint| match endpoint.address() {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(_) => 0,
        };
        let destinations = table.values().flat_map(|bound| &bound.destinations);
        destinations.map(|(endpoint, it)| (last(endpoint), it.weight.get())).collect()
    }

    fn events(&self, kind: Kind) -> Vec<String> {
        let events = self.events.since(0);
        events.iter().filter(|it| it.kind == kind).map(|it| format!("{}: {}", it.object, it.what)).collect()
    }
}

fn change(director: &Director, number: u8, to: Health) -> HealthChange<Key> {
    let service = &director.config.services[0];
    let code = if to == Health::Up { Code::L4Ok } else { Code::L4Connection };
    let outcome = Arc::new(Outcome::new(code, "connection refused", Duration::from_millis(2)));
    let streak = Streak { passed: to == Health::Up, length: 3, of: 3.try_into().unwrap() };
    let realserver = &service.realservers[usize::from(number) - 1];
    HealthChange {
        findings: healthcheck::Findings::default(),
        key: Key::Realserver(service.name.clone(), realserver.name.clone()),
        from: Health::Unknown,
        to,
        cause: Some(LastCheck {
            monitor: Arc::clone(&service.monitors[0]),
            outcome,
            streak,
            at: Instant::now(),
            failing_since: None,
        }),
    }
}

fn set_health(director: &mut Director, number: u8, to: Health) {
    director.on_health_changes(&[change(director, number, to)]);
}

fn set_health_of_all(director: &mut Director, to: Health) {
    let changes = [1, 2, 3].map(|number| change(director, number, to));
    director.on_health_changes(&changes);
}

#[tokio::test]
async fn a_failed_realserver_is_removed_until_it_recovers() {
    let machine = Machine::new("");
    let mut director = machine.start().await;
    assert_eq!(machine.table(), [(1, 1), (2, 1), (3, 5)]);
    set_health_of_all(&mut director, Health::Up);
    set_health(&mut director, 2, Health::Down);
    assert_eq!(machine.table(), [(1, 1), (3, 5)]);
    let events = machine.events(Kind::RealserverDown);
    assert_eq!(
        events,
        ["web/10.0.0.2: the check returned L4CON connection refused after 2 ms (3 failures in a row); lvsd \
          removed the realserver"]
    );
    set_health(&mut director, 2, Health::Up);
    assert_eq!(machine.table(), [(1, 1), (2, 1), (3, 5)]);
}

#[tokio::test]
async fn quiescing_a_realserver_of_a_hashing_service_is_no_drift() {
    let machine = Machine { scheduler: "mh", ..Machine::new("on_failure = \"quiesce\"") };
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_health(&mut director, 3, Health::Down);
    assert_eq!(machine.table(), [(1, 1), (2, 1), (3, 0)]);
    assert_eq!(machine.events(Kind::DriftRepaired), [""; 0]);
}

#[tokio::test]
async fn failures_are_handled_as_the_service_is_configured() {
    // (additional keys, the realservers that fail, the table, the service's state)
    type Case<'a> = (&'a str, &'a [u8], &'a [(u8, u32)], &'a str);
    let cases: [Case<'_>; 6] = [
        ("", &[1, 2, 3], &[], "down"),
        ("on_failure = \"quiesce\"", &[1, 3], &[(1, 0), (2, 1), (3, 0)], "degraded"),
        ("min_serving = 2", &[1, 2, 3], &[(2, 1), (3, 5)], "panic"),
        ("min_serving = \"100%\"", &[1, 3], &[(1, 1), (2, 1), (3, 5)], "panic"),
        ("fallback = \"10.0.0.9:80\"", &[1, 2, 3], &[(9, 1)], "fallback"),
        ("fallback = \"10.0.0.9:80\"", &[1, 2], &[(3, 5)], "degraded"),
    ];
    for (keys, failing, expected, state) in cases {
        let machine = Machine::new(keys);
        let mut director = machine.start().await;
        set_health_of_all(&mut director, Health::Up);
        for number in failing {
            set_health(&mut director, *number, Health::Down);
        }
        assert_eq!(machine.table(), expected, "{keys}");
        assert_eq!(
            director
                .realservers
                .health()
                .service(&director.config.services[0].name)
                .unwrap()
                .state
                .into_str(),
            state,
            "{keys}"
        );
        set_health_of_all(&mut director, Health::Up);
        director.publish_status().await;
        let snapshot = director.status.latest();
        assert_eq!(snapshot.services[0].realservers.len(), 3, "{keys}");
    }
}

#[tokio::test]
async fn overrides_outrank_checks_and_survive_a_restart() {
    let machine = Machine::new("");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    director.set("web", "10.0.0.1", Action::Drain).await.unwrap();
    director.set("web", "10.0.0.2", Action::Disable).await.unwrap();
    assert_eq!(machine.table(), [(1, 0), (3, 5)]);
    drop(director);

    let mut director = machine.start().await;
    assert_eq!(machine.table(), [(1, 0), (3, 5)]);
    set_health_of_all(&mut director, Health::Up);
    assert_eq!(machine.table(), [(1, 0), (3, 5)]);
    director.set("web", "10.0.0.1", Action::Enable).await.unwrap();
    director.set("web", "10.0.0.2", Action::Enable).await.unwrap();
    assert_eq!(machine.table(), [(1, 1), (2, 1), (3, 5)]);

    let unknown = [
        ("wob", "10.0.0.1", "there is no service \"wob\"; the services are web"),
        ("web", "rs", "there is no realserver"),
    ];
    for (service, realserver, expected) in unknown {
        let refusal = director.set(service, realserver, Action::Drain).await.unwrap_err();
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
}

#[tokio::test]
async fn the_health_of_realservers_survives_a_restart() {
    let machine = Machine::new("");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_health(&mut director, 2, Health::Down);
    director.realservers.save_health(&director.storage.store);
    drop(director);
    let writes = machine.kernel.world().writes;
    let director = machine.start().await;
    assert_eq!(machine.table(), [(1, 1), (3, 5)]);
    assert_eq!(machine.kernel.world().writes, writes);
    drop(director);
}

#[tokio::test]
async fn a_recovered_realserver_drains_when_it_leaves_the_file() {
    let machine = Machine::new("");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_health(&mut director, 2, Health::Down);
    set_health(&mut director, 2, Health::Up);
    let path = machine.directory.path().join("lvsd.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("\"10.0.0.2\", ", "")).unwrap();
    let endpoint: Endpoint = "10.0.0.2:80".parse().unwrap();
    let id: ServiceId = "tcp 192.0.2.1:80".parse().unwrap();
    machine.kernel.world().actual.connections.insert((id, endpoint), 1);
    director.reload_file(false).await.unwrap();
    let weight = || machine.kernel.world().actual.table[&id].destinations[&endpoint].weight;
    assert_eq!(weight(), Weight::QUIESCED);

    // When it returns, it keeps its connections until its first check.
    std::fs::write(&path, text).unwrap();
    director.reload_file(false).await.unwrap();
    assert_eq!(weight(), Weight::QUIESCED);
    set_health(&mut director, 2, Health::Up);
    assert_eq!(weight(), Weight::ONE);
}

#[tokio::test]
async fn each_address_family_keeps_its_old_realservers_until_a_new_one_is_up() {
    let machine = Machine::new("");
    let path = machine.directory.path().join("lvsd.toml");
    let write = |number: u8| {
        let text = format!(
            "[[vip]]\nname = \"web\"\naddresses = [\"192.0.2.1/24\", \"2001:db8::1/64\"]\ninterface = \"eth0\"\n\
             [[service]]\nname = \"web\"\nvip = \"web\"\nport = 80\nscheduler = \"rr\"\nforward = \"nat\"\nmonitor = \"tcp\"\n\
             realservers = [\"10.0.0.{number}\", \"fd00::{number}\"]\n"
        );
        std::fs::write(&path, text).unwrap();
    };
    write(1);
    let mut director = machine.restart().await;
    write(2);
    director.reload_file(false).await.unwrap();
    set_health(&mut director, 2, Health::Up);
    let table: Table = machine.kernel.world().actual.table.clone();
    let weights = table.values().flat_map(|entry| &entry.destinations);
    let weights: Vec<_> = weights.map(|(endpoint, it)| format!("{endpoint} {}", it.weight)).collect();
    assert_eq!(weights, ["10.0.0.1:80 1", "[fd00::2]:80 1"]);
}

#[tokio::test]
async fn replaced_realservers_serve_until_a_new_one_is_up() {
    // (additional keys, whether the old ones are cut, the table after the reload, after all failed, after the first one is up)
    type Table<'a> = &'a [(u8, u32)];
    let cases: [(&str, bool, Table<'_>, Table<'_>, Table<'_>); 4] = [
        ("", false, &[(1, 1), (2, 1), (3, 5)], &[(1, 1), (2, 1), (3, 5)], &[(1, 0), (2, 0), (3, 0), (4, 1)]),
        ("drain_timeout = \"0s\"", false, &[(1, 1), (2, 1), (3, 5)], &[(1, 1), (2, 1), (3, 5)], &[(4, 1)]),
        ("", true, &[(4, 1), (5, 1), (6, 5)], &[], &[(4, 1)]),
        (
            "fallback = \"10.0.0.9:80\"",
            false,
            &[(1, 1), (2, 1), (3, 5)],
            &[(1, 0), (2, 0), (3, 0), (9, 1)],
            &[(1, 0), (2, 0), (3, 0), (4, 1)],
        ),
    ];
    for (keys, cut, reloaded, failed, recovered) in cases {
        let machine = Machine::new(keys);
        let mut director = machine.start().await;
        set_health_of_all(&mut director, Health::Up);
        let id: ServiceId = "tcp 192.0.2.1:80".parse().unwrap();
        for number in 1..=3 {
            let endpoint = format!("10.0.0.{number}:80").parse().unwrap();
            machine.kernel.world().actual.connections.insert((id, endpoint), 1);
        }
        let path = machine.directory.path().join("lvsd.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        let text =
            text.replace("0.0.1\"", "0.0.4\"").replace("0.0.2\"", "0.0.5\"").replace("0.0.3\"", "0.0.6\"");
        std::fs::write(&path, &text).unwrap();
        let preview = director.preview(&Config::load(&path).unwrap()).unwrap();
        assert_eq!(preview.summary, "6 changes after the first checks", "{:?}", preview.changes);
        director.reload_file(cut).await.unwrap();
        assert_eq!(machine.table(), reloaded, "{keys}, {cut}");
        assert_eq!(machine.events(Kind::DrainStarted).len(), 0, "{keys}, {cut}");
        // A second reload and a restart in the middle change nothing.
        director.reload_file(cut).await.unwrap();
        drop(director);
        let mut director = machine.restart().await;
        assert_eq!(machine.table(), reloaded, "{keys}, {cut}");
        set_health_of_all(&mut director, Health::Down);
        assert_eq!(machine.table(), failed, "{keys}, {cut}");
        set_health(&mut director, 1, Health::Up);
        assert_eq!(machine.table(), recovered, "{keys}, {cut}");
    }
}

#[tokio::test]
async fn a_preview_respects_slow_start_and_changes_nothing() {
    let machine = Machine::new("slow_start = \"1h\"");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_health(&mut director, 3, Health::Down);
    set_health(&mut director, 3, Health::Up);
    assert_eq!(machine.table(), [(1, 1), (2, 1), (3, 1)]);

    let config = director.config.clone();
    let preview = director.preview(&config).unwrap();
    assert_eq!((preview.changes, preview.summary.as_str()), (Vec::new(), "nothing to change"));

    let writes = machine.kernel.world().writes;
    let text = String::from_utf8(config.text.expose().clone()).unwrap().replace("\"10.0.0.2\", ", "");
    let other = Config::parse(&config.path, text.as_bytes()).unwrap();
    let preview = director.preview(&other).unwrap();
    assert_eq!(preview.summary, "1 realserver changed", "{:?}", preview.changes);
    assert_eq!(machine.kernel.world().writes, writes);
    assert_eq!(director.config.services[0].realservers.len(), 3);
}

#[tokio::test]
async fn a_refused_file_changes_neither_weights_nor_health() {
    let machine = Machine::new("slow_start = \"1h\"");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    let path = machine.directory.path().join("lvsd.toml");
    // Replaces a realserver that serves by an unknown one, and selects a scheduler that the kernel does not have.
    let text =
        std::fs::read_to_string(&path).unwrap().replace("10.0.0.3", "10.0.0.4").replace("\"rr\"", "\"lc\"");
    std::fs::write(&path, text).unwrap();
    machine.kernel.world().missing_schedulers.insert("lc".into());
    director.reload_file(false).await.unwrap_err();

    assert_eq!(director.realservers.health().connectivity(None).1, None);
    set_health(&mut director, 1, Health::Down);
    assert_eq!(machine.table(), [(2, 1), (3, 5)]);
}

fn set_dead(director: &mut Director, number: u8, death: FailureKind) {
    let mut change = change(director, number, Health::Down);
    change.findings.failure_kind = Some(death);
    director.on_health_changes(&[change]);
}

/// Lets the director end connections. Returns the realservers that kept theirs, each time that it did.
async fn expire(machine: &Machine, director: &mut Director, seconds: u64) -> Vec<Vec<String>> {
    for _ in 0..2 {
        director.on_timeout(Instant::now() + Duration::from_secs(seconds)).await;
    }
    let tables = std::mem::take(&mut machine.kernel.world().expiries);
    let kept = |table: &Table| {
        table.values().flat_map(|it| it.destinations.keys()).map(|it| it.address().to_string()).collect()
    };
    tables.iter().map(kept).collect()
}

#[tokio::test]
async fn only_the_connections_of_dead_realservers_end() {
    let machine = Machine::new("");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_dead(&mut director, 1, FailureKind::BadResponse);
    assert!(expire(&machine, &mut director, 1).await.is_empty());
    set_dead(&mut director, 2, FailureKind::Unreachable);
    assert_eq!(expire(&machine, &mut director, 1).await, [["10.0.0.1", "10.0.0.3"]]);
    assert_eq!(machine.table(), [(3, 5)]);
    assert_eq!(expire(&machine, &mut director, 31).await, [["10.0.0.3"]]);
    assert!(expire(&machine, &mut director, 600).await.is_empty());
    assert_eq!(machine.events(Kind::ConnectionsExpired).len(), 2);
    assert_eq!(machine.events(Kind::DriftRepaired), [""; 0]);
}

#[tokio::test]
async fn a_quiesced_realserver_stays_in_the_table_after_its_connections_have_ended() {
    let machine =
        Machine { scheduler: "mh", ..Machine::new("on_failure = 'quiesce'\nexpire_quiesced_after = '1m'") };
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_dead(&mut director, 1, FailureKind::Unreachable);
    assert!(expire(&machine, &mut director, 50).await.is_empty());
    assert_eq!(expire(&machine, &mut director, 61).await, [["10.0.0.2", "10.0.0.3"]]);
    assert_eq!(machine.table(), [(1, 0), (2, 1), (3, 5)]);
    assert!(expire(&machine, &mut director, 600).await.is_empty());
}

#[tokio::test]
async fn the_connections_of_the_fallback_end_when_a_realserver_returns() {
    let machine = Machine::new("fallback = '10.0.0.9'");
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Down);
    assert!(expire(&machine, &mut director, 600).await.is_empty());
    set_health(&mut director, 1, Health::Up);
    assert_eq!(expire(&machine, &mut director, 1).await, [["10.0.0.1", "10.0.0.2", "10.0.0.3"]]);
    assert_eq!(machine.table(), [(1, 1)]);
    set_dead(&mut director, 2, FailureKind::Unreachable);
    assert_eq!(
        expire(&machine, &mut director, 1).await,
        [["10.0.0.1"]],
        "the third has no connections to keep"
    );
}

/// Starts a director whose kernel needs `flush_time` to end the connections of the first realserver.
async fn start_flush(machine: &Machine, flush_time: Duration) -> Director {
    machine.kernel.world().flush_time = flush_time;
    let mut director = machine.start().await;
    set_health_of_all(&mut director, Health::Up);
    set_dead(&mut director, 1, FailureKind::Unreachable);
    assert_eq!(expire(machine, &mut director, 1).await.len(), 1);
    director
}

#[tokio::test]
async fn no_destination_is_deleted_during_a_long_flush() {
    for scheduler in ["rr", "mh"] {
        let machine = Machine { scheduler, ..Machine::new("") };
        let mut director = Box::pin(start_flush(&machine, Duration::from_secs(20))).await;
        let writes = machine.kernel.world().writes;
        set_dead(&mut director, 2, FailureKind::BadResponse);
        set_health(&mut director, 1, Health::Up);
        director.reload_file(false).await.unwrap();
        assert_eq!(machine.table(), [(2, 0), (3, 5)]);
        assert_eq!(machine.kernel.world().writes, writes + 1);

        expire(&machine, &mut director, 21).await;
        assert_eq!(machine.table(), [(1, 1), (3, 5)]);
        assert_eq!(machine.events(Kind::ConnectionsExpired).len(), 1);
        assert_eq!(machine.events(Kind::DriftRepaired), [""; 0]);
    }
}

#[tokio::test]
async fn the_only_server_returns_during_a_flush_for_which_a_stop_waits() {
    let machine = Machine::new("");
    let mut director = Box::pin(start_flush(&machine, Duration::from_secs(2))).await;
    set_health(&mut director, 1, Health::Up);
    set_dead(&mut director, 2, FailureKind::BadResponse);
    set_dead(&mut director, 3, FailureKind::BadResponse);
    assert_eq!(machine.table(), [(1, 1), (2, 0), (3, 0)]);
    let (mirror, mut requests) = kernel::mirror::MirrorHandle::channel();
    director.reconciler.set_mirror(mirror);
    director.hand_over(Shutdown::Stop).await;
    assert_eq!(machine.table(), [(1, 1)]);
    assert!(matches!(requests.try_recv(), Ok(kernel::mirror::Request::Doubt(_))));
}

#[tokio::test]
async fn a_second_dead_realserver_is_deleted_during_a_flush_unless_its_clients_must_be_listed() {
    for (keys, table) in [("protocol = 'udp'", vec![(3, 5)]), ("", vec![(2, 0), (3, 5)])] {
        let machine = Machine::new(keys);
        let mut director = Box::pin(start_flush(&machine, Duration::from_secs(20))).await;
        set_dead(&mut director, 2, FailureKind::Unreachable);
        assert_eq!(machine.table(), table);
    }
}

fn checked_file(services: Services<'_>) -> String {
    file(services).replacen("\"none\"", "\"tcp\"", 1)
}

#[tokio::test]
async fn a_failed_check_compares_only_its_service() {
    let machine = super::Machine::new();
    let mut director = machine.start_with(&checked_file(&[(1, &[1, 2]), (2, &[1])])).await.unwrap();
    machine.kernel.world().actual.table.remove(&id(2));
    set_health(&mut director, 1, Health::Down);
    assert_eq!(machine.table(), desired_table(&[(1, &[2])]));
    director.reconciler.on_change(&director.config, director.realservers.health().decisions());
    assert_eq!(machine.table(), desired_table(&[(1, &[2]), (2, &[1])]));
}

#[tokio::test]
async fn drift_that_is_read_back_after_a_failed_check_is_repaired() {
    let changes: [fn(&mut kernel::KernelState); 2] = [|it| it.addresses.clear(), |it| it.table.clear()];
    for change in changes {
        let machine = super::Machine::new();
        let mut director = machine.start_with(&checked_file(&[(1, &[1, 2])])).await.unwrap();
        machine.kernel.world().foreign_change = Some(change);
        set_health(&mut director, 1, Health::Down);
        assert_eq!(machine.table(), desired_table(&[(1, &[2])]));
        assert_eq!(machine.kernel.world().actual.addresses.len(), 1);
        assert!(machine.kinds().contains(&Kind::DriftRepaired));
    }
}

#[tokio::test]
async fn a_failed_check_interrupts_the_build_of_a_large_status() {
    let machine = super::Machine::new();
    let realservers = (1..=250).collect::<Vec<_>>();
    let services: Vec<_> = (1..=9).map(|service| (service, &realservers[..])).collect();
    let config = Config::parse(&machine.path(), checked_file(&services).as_bytes()).unwrap();
    let (results, changes) = mpsc::channel(1);
    let mut parts = machine.parts();
    parts.checks.changes = changes;
    let mut director = Director::start(config, parts).await.unwrap();
    results.try_send(vec![change(&director, 1, Health::Down)]).unwrap();
    let status = new_status(&mut director).await;
    assert!(status.services.iter().map(|it| it.name.clone()).eq((1..=9).map(|it| format!("s{it}"))));
    assert!(!machine.table()[&id(1)].destinations.contains_key(&realserver(1)));
}

#[tokio::test]
async fn a_prediction_agrees_with_the_table_after_the_command() {
    // (additional keys, the health and the agent's report of 10.0.0.1, two commands for 10.0.0.3, a part of the second's prediction)
    let cases = [
        ("min_serving = 2", Health::Down, "100%", [Action::Enable, Action::Drain], "despite failing checks"),
        ("slow_start = '10m'", Health::Up, "100%", [Action::Drain, Action::Enable], "slow start"),
        ("", Health::Up, "400%", [Action::Drain, Action::Enable], "have 50%"),
    ];
    for (keys, health, report, [first, action], part) in cases {
        let machine = Machine::new(keys);
        let mut director = machine.start().await;
        set_health_of_all(&mut director, Health::Up);
        let mut change = change(&director, 1, health);
        change.findings.agent_report = AgentReport::default().after(healthcheck::Reply::parse(report));
        director.on_health_changes(&[change]);
        director.set("web", "10.0.0.3", first).await.unwrap();
        let command = OverrideCommand { action, ..overrides::drain(Some("web"), "10.0.0.3") };
        let text = format!("{:?}", director.predict(OperatorCommand::Override(vec![command])).unwrap());

        director.set("web", "10.0.0.3", action).await.unwrap();
        let weights: Vec<_> = machine.table().into_iter().map(|(_, weight)| weight).collect();
        let serving = weights.iter().filter(|it| **it > 0).count();
        let share = 100 * weights[2] / weights.iter().sum::<u32>();
        for part in [&format!("{serving} of 3"), &format!("have {share}%"), part] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
