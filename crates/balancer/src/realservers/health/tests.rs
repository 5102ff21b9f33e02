//! Which realservers serve, and what is saved.

use std::path::Path;

use super::*;

fn config(services: &str) -> Config {
    Config::parse(Path::new("lvsd.toml"), services.as_bytes()).unwrap()
}

fn service(name: &str, octet: u8, more: &str) -> String {
    format!(
        "[[service]]\nname = \"{name}\"\naddress = \"192.0.2.{octet}\"\nport = 80\nscheduler = \"rr\"\nforward = \"nat\"\n\
         monitor = \"tcp\"\nrealservers = [\"10.0.0.1\"]\n{more}\n"
    )
}

fn down(key: Key) -> HealthChange<Key> {
    HealthChange {
        findings: healthcheck::Findings::default(),
        key,
        from: Health::Up,
        to: Health::Down,
        cause: None,
    }
}

#[test]
fn no_alert_is_sent_for_a_failure_while_a_dependency_is_down() {
    let text = [
        service("db", 1, "depends = [\"ping 192.0.2.254\"]"),
        service("app", 2, "depends = [\"db\"]"),
        service("web", 3, "depends = [\"app\"]"),
    ];
    let config = config(&text.concat());
    let [db, app, web] = [0, 1, 2].map(|index| &config.services[index]);
    let realserver =
        |service: &VirtualService| Key::Realserver(service.name.clone(), service.realservers[0].name.clone());
    // (what is down, whether alerts of db, app and web are suppressed)
    let cases = [
        (None, [false, false, false]),
        (Some(Key::Ping("192.0.2.254".parse().unwrap())), [true, true, true]),
        (Some(realserver(db)), [false, true, true]),
        (Some(realserver(app)), [false, false, true]),
        (Some(realserver(web)), [false, false, false]),
    ];
    for (broken, expected) in cases {
        let now = Instant::now();
        let mut health = HealthTracker::default();
        if let Some(key) = broken.clone() {
            health.record(&down(key), now);
        }
        health.update(now, &config.services, &Overrides::default());
        let suppressed = [db, app, web].map(|service| health.suppressed_by(&config, service).is_some());
        assert_eq!(suppressed, expected, "{broken:?}");
    }
}

#[test]
fn health_is_restored_by_name_for_configured_realservers() {
    let both = config(&(service("a", 1, "") + &service("b", 2, "")));
    let one = config(&service("a", 1, ""));
    let now = Instant::now();
    let mut health = HealthTracker::default();
    for service in &both.services {
        let key = Key::Realserver(service.name.clone(), service.realservers[0].name.clone());
        health.record(&down(key), now);
    }
    let saved = health.to_saved();
    assert_eq!(saved.up.len(), 2);

    let mut later = HealthTracker::default();
    later.restore(&saved, &one, |_, _| true, now);
    assert_eq!(later.to_saved().up.keys().collect::<Vec<_>>(), ["a"]);
    let mut moved = HealthTracker::default();
    moved.restore(&saved, &one, |_, _| false, now);
    assert!(moved.to_saved().up.is_empty(), "the realserver has another address now");
    let initial: Vec<_> =
        targets(&both, &later, &PathMonitors::new()).into_iter().map(|(_, target)| target.initial).collect();
    assert_eq!(initial, [Health::Down, Health::Unknown]);

    health.retain(&one);
    assert_eq!(health.to_saved(), later.to_saved());
}

#[test]
fn a_new_realserver_waits_for_its_first_checks_for_a_limited_time() {
    let one = config(&service("a", 1, ""));
    let two = config(&service("a", 1, "").replace("[\"10.0.0.1\"]", "[\"10.0.0.1\", \"10.0.0.2\"]"));
    let name = &two.services[0].name;
    let [old, new] = [0, 1].map(|index| &two.services[0].realservers[index].name);
    let up = HealthChange {
        findings: healthcheck::Findings::default(),
        key: Key::Realserver(name.clone(), old.clone()),
        from: Health::Unknown,
        to: Health::Up,
        cause: None,
    };
    let start = Instant::now();
    let mut health = HealthTracker::default();
    health.record(&up, start);
    health.update(start, &one.services, &Overrides::default());
    let mut serves = |at| {
        health.update(at, &two.services, &Overrides::default());
        matches!(health.realserver(name, new).unwrap().entry, TableEntry::Serving { .. })
    };
    let grace = two.services[0].policy.first_check_grace;
    assert!(!serves(start));
    assert!(!serves(start + grace / 2));
    assert!(serves(start + grace));
}

#[test]
fn a_change_of_state_is_reported_once() {
    let config = config(&service("a", 1, ""));
    let name = &config.services[0].name;
    let key = Key::Realserver(name.clone(), config.services[0].realservers[0].name.clone());
    let mut health = HealthTracker::default();
    let update = |health: &mut HealthTracker| -> Vec<_> {
        let changes = health.update(Instant::now(), &config.services, &Overrides::default());
        changes
            .into_iter()
            .map(|change| (change.before.map(|before| before.state), change.after.state))
            .collect()
    };
    assert_eq!(update(&mut health), [(None, ServiceState::Up)]);
    assert_eq!(update(&mut health), []);
    health.record(&down(key), Instant::now());
    assert_eq!(update(&mut health), [(Some(ServiceState::Up), ServiceState::Down)]);
    assert_eq!(update(&mut health), []);
}

#[test]
fn a_realserver_without_monitor_counts_towards_min_serving() {
    let realservers = "[\"10.0.0.1\", \"10.0.0.2\", { address = \"10.0.0.3\", monitor = \"none\" }]";
    let config = config(&service("a", 1, "min_serving = 2").replace("[\"10.0.0.1\"]", realservers));
    let service = &config.services[0];
    let change = |index: usize, from, to| {
        let key = Key::Realserver(service.name.clone(), service.realservers[index].name.clone());
        HealthChange { findings: healthcheck::Findings::default(), key, from, to, cause: None }
    };
    let statuses = |health: &mut HealthTracker, at| {
        health.update(at, &config.services, &Overrides::default());
        let status = |it: &Realserver| health.realserver(&service.name, &it.name).unwrap().status;
        service.realservers.iter().map(status).collect::<Vec<_>>()
    };
    let start = Instant::now();
    let mut health = HealthTracker::default();
    for index in [0, 1] {
        health.record(&change(index, Health::Unknown, Health::Down), start);
    }
    assert_eq!(statuses(&mut health, start), [Status::Held, Status::Down, Status::Up]);
    health.record(&change(1, Health::Down, Health::Up), start);
    assert_eq!(statuses(&mut health, start), [Status::Held, Status::Up, Status::Up]);
    let proven = start + service.policy.release_delay;
    assert_eq!(statuses(&mut health, proven), [Status::Down, Status::Up, Status::Up]);

    statuses(&mut health, proven + service.policy.release_delay);
    let key = Key::Realserver(service.name.clone(), service.realservers[0].name.clone());
    let released = health.get(&key).unwrap();
    assert_eq!(released.since, start);
    assert_eq!(released.hold_changed_at, Some(proven), "`down` does not continue the age of `held`");
}

#[test]
fn a_realserver_with_a_broken_path_is_removed_only_if_another_one_serves() {
    let text = service("web", 1, "").replace("\"10.0.0.1\"", "'10.0.0.1', '10.0.0.2'");
    let config = config(&text.replace("\"tcp\"", "{ type = 'tcp', via = 'vip' }"));
    let web = &config.services[0];
    let broken = |is_confirmed| {
        (Health::Down, Some(PathHealth::Broken { vip: ([192, 0, 2, 1], 80).into(), is_confirmed }))
    };
    let works = (Health::Up, Some(PathHealth::Works));
    let dead = (Health::Down, None);
    let steps = [
        ("the other one may fail next", [broken(false), works], [Status::Held, Status::Up]),
        ("it has answered", [broken(true), works], [Status::Down, Status::Up]),
        ("a firewall undoes no removal", [broken(true), broken(false)], [Status::Down, Status::Held]),
        ("it is the last one", [broken(true), dead], [Status::Held, Status::Down]),
        ("the other one returns", [broken(true), works], [Status::Down, Status::Up]),
        ("it wants no clients", [broken(true), works], [Status::Held, Status::Up]),
        ("the other one is this machine", [broken(false), (Health::Up, None)], [Status::Down, Status::Up]),
    ];
    let mut health = HealthTracker::default();
    let now = Instant::now();
    for (name, found, expected) in steps {
        health.own_addresses.extend(name.ends_with("this machine").then_some(IpAddr::from([10, 0, 0, 2])));
        for (realserver, (to, path)) in web.realservers.iter().zip(found) {
            let change = down(Key::Realserver(web.name.clone(), realserver.name.clone()));
            let says = if name == "it wants no clients" && to == Health::Up { "0%" } else { "" };
            let findings = healthcheck::Findings {
                path,
                agent_report: AgentReport::default().after(Reply::parse(says)),
                ..change.findings
            };
            health.record(&HealthChange { from: Health::Unknown, to, findings, ..change }, now);
        }
        health.update(now, &config.services, &Overrides::default());
        let states = health.decisions()[&web.name].members.values().map(|member| member.status);
        assert_eq!(states.collect::<Vec<_>>(), expected, "{name}");
    }
}

#[test]
fn maintenance_keeps_connections_unless_other_clients_would_fail() {
    use healthcheck::TableEntry::{Absent, Quiesced};
    let table = [
        ("scheduler = 'rr'", Health::Up, Quiesced),
        ("scheduler = 'rr'", Health::Down, Quiesced),
        ("persistent = '5m'", Health::Up, Quiesced),
        ("persistent = '5m'", Health::Down, Absent),
        ("protocol = 'udp'", Health::Up, Absent),
        ("scheduler = 'mh'\nflags = ['mh-fallback']", Health::Up, Quiesced),
        ("scheduler = 'mh'\nflags = []", Health::Up, Absent),
        ("scheduler = 'sh'", Health::Up, Quiesced),
        ("scheduler = 'dh'", Health::Up, Absent),
        ("fwmark = 1", Health::Up, Quiesced),
        ("fwmark = 1\nexpire_after = '0s'", Health::Up, Absent),
    ];
    for (keys, to, entry) in table {
        let file = service("web", 1, "").replace("scheduler = \"rr\"", keys);
        let file = file.replace("address = \"192.0.2.1\"\nport = 80\nfwmark", "fwmark");
        let config = config(&file.replace("\"tcp\"", "\"ping\""));
        let (web, realserver) = config.realservers().next().unwrap();
        let mut change = down(Key::Realserver(web.name.clone(), realserver.name.clone()));
        change.from = Health::Unknown;
        change.to = to;
        change.findings.agent_report = AgentReport::default().after(Reply::parse("maint"));
        let mut health = HealthTracker::default();
        let now = Instant::now();
        health.record(&change, now);
        health.update(now, &config.services, &Overrides::default());
        let member = health.decisions()[&web.name].members[&realserver.name];
        assert_eq!((member.entry, member.status), (entry, Status::Disabled), "{keys} {to:?}");
    }
}

#[test]
fn downtime_adds_up_the_failures_but_not_the_time_in_another_role() {
    let key = Key::Realserver(Name::new("db").unwrap(), Name::new("db1").unwrap());
    let failure = down(key.clone());
    let recovery = HealthChange { from: Health::Down, to: Health::Up, ..down(key.clone()) };
    let mut replica = HealthChange { from: Health::Down, ..down(key.clone()) };
    replica.findings.has_other_role = Some(true);

    let mut now = Instant::now();
    let mut health = HealthTracker::default();
    for (change, expected) in [(&failure, 10), (&recovery, 10), (&failure, 20), (&replica, 20)] {
        health.record(change, now);
        now += Duration::from_secs(10);
        assert_eq!(health.get(&key).unwrap().downtime(now).as_secs(), expected);
    }
}

#[test]
fn a_service_recovers_only_from_a_state_in_which_clients_fail() {
    use ServiceState::{Degraded, Down, Up};
    let name = Name::new("web").unwrap();
    let mut health = HealthTracker::default();
    let has_recovered = [Degraded, Up, Down, Degraded, Up].map(|state| {
        let after = ServiceHealth { state, reason: String::new(), since: Instant::now(), recovered_at: None };
        health.update_service(&name, after).unwrap().after.recovered_at.is_some()
    });
    assert_eq!(has_recovered, [false, false, false, true, true]);
}
