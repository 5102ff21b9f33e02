mod deaths;
mod paths;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::{CheckId, Checker, DueCheck, Target};
use crate::{Agent, AgentReport, Check, CheckTiming, Code, Contact, Health, Monitor, Origin, Outcome, Reply};

const SECOND: Duration = Duration::from_secs(1);
const MILLI: Duration = Duration::from_millis(1);

/// Interval 2 s, fast interval 500 ms, down interval 5 s, rise 2, fall 3.
fn monitor(check: Check) -> Arc<Monitor> {
    Arc::new(Monitor {
        check,
        address: None,
        port: None,
        origin: Origin::default(),
        timeout: SECOND,
        pace: CheckTiming {
            interval: 2 * SECOND,
            fast_interval: 500 * MILLI,
            down_interval: 5 * SECOND,
            rise: NonZeroU32::new(2).unwrap(),
            fall: NonZeroU32::new(3).unwrap(),
        },
    })
}

fn server(number: u16) -> SocketAddr {
    let [high, low] = number.to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 80))
}

fn target(number: u16, monitors: &[Arc<Monitor>]) -> Target {
    Target::new(server(number), monitors.to_vec())
}

fn target_with(number: u16, monitors: &[Arc<Monitor>], initial: Health) -> Target {
    Target { initial, ..target(number, monitors) }
}

fn outcome(passed: bool) -> Outcome {
    let code = if passed { Code::L4Ok } else { Code::L4Connection };
    Outcome::new(code, "", MILLI)
}

/// A checker, a clock, and the running checks.
struct World {
    now: Instant,
    checker: Checker<&'static str>,
    running: BTreeSet<(Instant, CheckId)>,
}

impl World {
    fn new(seed: u64, targets: &[(&'static str, Target)]) -> Self {
        let now = Instant::now();
        let mut checker = Checker::new(seed);
        checker.watch(now, targets.iter().cloned());
        Self { now, checker, running: BTreeSet::new() }
    }

    fn watch(&mut self, targets: &[(&'static str, Target)]) {
        self.checker.watch(self.now, targets.iter().cloned());
    }

    /// Lets time pass and returns the checks that started. Each takes `took`, and passes if `passes` returns true.
    fn run(
        &mut self,
        time: Duration,
        took: Duration,
        passes: impl Fn(&DueCheck) -> bool,
    ) -> Vec<(Instant, DueCheck)> {
        let end = self.now + time;
        let mut started = Vec::new();
        let mut results = BTreeMap::new();
        loop {
            while let Some(check) = self.checker.poll(self.now) {
                assert!(check.due <= self.now);
                results.insert(check.id, passes(&check));
                self.running.insert((self.now + took, check.id));
                started.push((self.now, check));
            }
            let ends = self.running.first().map(|&(at, _)| at);
            let Some(next) = [self.checker.poll_timeout(), ends].into_iter().flatten().min() else { break };
            if next > end {
                break;
            }
            self.now = next;
            while let Some(&(at, id)) = self.running.first().filter(|(at, _)| *at <= self.now) {
                self.running.remove(&(at, id));
                self.checker.finish(self.now, id, outcome(results.get(&id).copied().unwrap_or(true)));
            }
        }
        self.now = end;
        started
    }

    fn changes(&mut self) -> Vec<(&'static str, Health, Health)> {
        std::iter::from_fn(|| self.checker.poll_change()).map(|it| (it.key, it.from, it.to)).collect()
    }

    fn health(&self, key: &'static str) -> Health {
        self.checker.target_health(&key).unwrap().health
    }
}

#[test]
fn equal_checks_run_once_and_update_all_their_targets() {
    let tcp = monitor(Check::Tcp);
    // Equal, but not the same allocation.
    let again = Arc::new(Monitor::clone(&tcp));
    let mut world = World::new(
        1,
        &[
            ("http", target(1, &[Arc::clone(&tcp)])),
            ("https", target(1, &[again, tcp.clone()])),
            ("other", target(2, &[tcp])),
        ],
    );
    let started = world.run(500 * MILLI, MILLI, |check| check.address == server(1));
    assert_eq!(started.iter().filter(|(_, check)| check.address == server(1)).count(), 1);
    assert_eq!(
        world.changes(),
        [("http", Health::Unknown, Health::Up), ("https", Health::Unknown, Health::Up)]
    );
    world.run(10 * SECOND, MILLI, |_| false);
    let expected = ["other", "http", "https"].map(|key| (key, Health::Down));
    let downs: BTreeSet<_> = world.changes().iter().map(|&(key, _, to)| (key, to)).collect();
    assert_eq!(downs, BTreeSet::from(expected));
}

#[test]
fn a_target_is_as_healthy_as_the_worst_of_its_checks() {
    use Health::{Down, Unknown, Up};
    let probes = [monitor(Check::Tcp), monitor(Check::Ping)];
    // (name, results of the first and the second, expected health, check that explains it)
    let cases = [
        ("no results", "", "", Unknown, None),
        ("one is up, the other unknown", "p", "", Unknown, Some("tcp")),
        ("both are up: the latest", "p", "p", Up, Some("ping")),
        ("the first fails, but is not down", "pf", "p", Up, Some("tcp")),
        ("the second fails, but is not down", "p", "pf", Up, Some("ping")),
        ("one is down, the other unknown", "", "fff", Down, Some("ping")),
        ("down before failing", "pf", "pfff", Down, Some("ping")),
        ("both are down: the first", "fff", "fff", Down, Some("tcp")),
    ];
    for (name, first, second, expected, decides) in cases {
        let mut world = World::new(1, &[("one", target(1, &probes))]);
        world.now += SECOND;
        let starts: Vec<_> = std::iter::from_fn(|| world.checker.poll(world.now)).collect();
        for (check_type, results) in [("tcp", first), ("ping", second)] {
            let id = starts.iter().find(|check| check.monitor.check.name() == check_type).unwrap().id;
            for result in results.chars() {
                world.now += MILLI;
                world.checker.report(world.now, id, outcome(result == 'p'));
            }
        }
        let target_health = world.checker.target_health(&"one").unwrap();
        assert_eq!(target_health.health, expected, "{name}");
        assert_eq!(target_health.last_check.map(|it| it.monitor.check.name()), decides, "{name}");
    }
}

#[test]
fn a_target_without_monitors_is_up() {
    let world = World::new(1, &[("one", target_with(1, &[], Health::Up))]);
    assert_eq!(world.health("one"), Health::Up);
    assert_eq!(world.checker.poll_timeout(), None);
}

#[test]
fn a_reload_keeps_the_health_of_unchanged_targets() {
    let tcp = monitor(Check::Tcp);
    let ping = monitor(Check::Ping);
    let mut world = World::new(1, &[("a", target(1, from_ref(&tcp))), ("b", target(2, from_ref(&tcp)))]);
    let before = world.run(10 * SECOND, MILLI, |_| true);
    world.changes();
    let since = world.checker.target_health(&"a").unwrap().since;
    let due = world.checker.poll_timeout();

    // The same targets again: nothing happens, whatever their initial health.
    let target_health = world.checker.target_health(&"a");
    for initial in [Health::Down, Health::Unknown, Health::Up] {
        let tcp = from_ref(&tcp);
        world.watch(&[("a", target_with(1, tcp, initial)), ("b", target_with(2, tcp, initial))]);
        assert_eq!((world.changes(), world.checker.poll_timeout()), (vec![], due), "{initial:?}");
        assert_eq!(world.checker.target_health(&"a"), target_health, "{initial:?}");
    }

    // Another monitor for one, another address for the other, and one that shares an existing check.
    world.watch(&[
        ("a", target(1, from_ref(&ping))),
        ("b", target_with(3, from_ref(&tcp), Health::Up)),
        ("c", target(1, from_ref(&tcp))),
    ]);
    assert_eq!(world.changes(), [("a", Health::Up, Health::Unknown), ("c", Health::Unknown, Health::Up)]);
    assert!(world.checker.target_health(&"a").unwrap().since > since);
    assert_eq!(world.health("b"), Health::Up);
    let gone = before.iter().find(|(_, check)| check.address == server(2)).unwrap().1.id;
    assert!(!world.checker.has(gone));
    let started = world.run(10 * SECOND, MILLI, |_| true);
    assert!(started.iter().all(|(_, check)| check.address != server(2)));

    world.watch(&[]);
    assert_eq!((world.checker.poll_timeout(), world.checker.target_health(&"a")), (None, None));
}

#[test]
fn a_target_whose_port_changes_gets_the_health_of_its_checks_again() {
    let http = [Arc::new(Monitor { port: Some(9000), ..Monitor::clone(&monitor(Check::Tcp)) })];
    let mut world = World::new(1, &[("a", target(1, &http))]);
    world.run(SECOND, MILLI, |_| true);
    world.changes();
    world.watch(&[("a", Target { address: SocketAddr::new(server(1).ip(), 8080), ..target(1, &http) })]);
    assert_eq!(world.changes(), [("a", Health::Unknown, Health::Up)]);
}

#[test]
fn a_target_that_moves_to_a_checked_address_gets_its_health() {
    let tcp = [monitor(Check::Tcp)];
    let mut world = World::new(1, &[("a", target(1, &tcp)), ("b", target(2, &tcp))]);
    world.run(10 * SECOND, MILLI, |_| true);
    world.changes();
    world.watch(&[("a", target(2, &tcp)), ("b", target_with(2, &tcp, Health::Up))]);
    assert_eq!(world.changes(), [("a", Health::Unknown, Health::Up)]);
}

#[test]
fn a_running_check_survives_a_reload_unless_its_target_is_gone() {
    let tcp = [monitor(Check::Tcp)];
    let mut world = World::new(1, &[("a", target(1, &tcp))]);
    world.now += SECOND;
    let check = world.checker.poll(world.now).unwrap();
    world.watch(&[("a", target(1, &tcp)), ("b", target(2, &tcp))]);
    world.checker.finish(world.now, check.id, outcome(true));
    assert_eq!(world.changes(), [("a", Health::Unknown, Health::Up)]);

    world.watch(&[("b", target(2, &tcp))]);
    world.watch(&[("a", target(1, &tcp)), ("b", target(2, &tcp))]);
    world.checker.finish(world.now, check.id, outcome(true));
    assert_eq!((world.health("a"), world.changes()), (Health::Unknown, vec![]));

    // A second result of the same execution is ignored as well.
    world.now += SECOND;
    let starts: Vec<_> = std::iter::from_fn(|| world.checker.poll(world.now)).collect();
    let a = starts.iter().find(|check| check.address == server(1)).unwrap();
    world.checker.finish(world.now, a.id, outcome(false));
    let due = world.checker.poll_timeout();
    world.checker.finish(world.now, a.id, outcome(true));
    world.checker.report(world.now, a.id, outcome(true));
    assert_eq!((world.health("a"), world.checker.poll_timeout()), (Health::Unknown, due));
}

#[test]
fn a_shared_check_starts_up_if_any_of_its_targets_was_up() {
    let tcp = monitor(Check::Tcp);
    let ping = monitor(Check::Ping);
    let both = [tcp.clone(), ping];
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let keys = ["x", "y", "z"];
        let targets = [
            target_with(1, &both, Health::Down),
            target_with(1, from_ref(&tcp), Health::Up),
            target_with(1, from_ref(&tcp), Health::Unknown),
        ];
        let named: Vec<_> = order.iter().zip(keys).map(|(&it, key)| (key, targets[it].clone())).collect();
        let world = World::new(1, &named);
        for (key, target) in named {
            let expected = if target.monitors.len() == 2 { Health::Down } else { Health::Up };
            assert_eq!(world.health(key), expected, "{order:?} {key}");
        }
    }
}

#[test]
fn a_held_connection_is_up_until_it_is_lost() {
    let mut world = World::new(1, &[("a", target(1, &[monitor(Check::Idle)]))]);
    world.now += SECOND;
    let check = world.checker.poll(world.now).unwrap();
    world.checker.report(world.now, check.id, outcome(true));
    assert_eq!(world.changes(), [("a", Health::Unknown, Health::Up)]);
    world.now += 3600 * SECOND;
    assert!(world.checker.poll(world.now).is_none());
    world.checker.finish(world.now, check.id, outcome(false));
    let again = world.checker.poll_timeout().unwrap();
    assert!(again <= world.now + 500 * MILLI + 500 * MILLI / 16, "checked again after the fast interval");
    let last_check = world.checker.target_health(&"a").unwrap().last_check.unwrap();
    assert_eq!((last_check.streak.to_string(), last_check.at), ("1 of 3 failures".to_owned(), world.now));
}

#[test]
fn a_change_has_its_cause() {
    let mut world = World::new(1, &[("a", target_with(1, &[monitor(Check::Tcp)], Health::Up))]);
    world.run(10 * SECOND, MILLI, |_| false);
    let change = world.checker.poll_change().unwrap();
    let cause = change.cause.unwrap();
    assert_eq!((change.to, cause.outcome.code), (Health::Down, Code::L4Connection));
    assert_eq!(cause.streak.to_string(), "3 failures in a row");
}

#[test]
fn checks_keep_the_interval_of_their_health_without_drift() {
    // (name, the initial health, whether checks pass, how long they take, the interval)
    let cases = [
        ("up", Health::Up, true, 5 * MILLI, 2 * SECOND),
        ("down", Health::Down, false, 5 * MILLI, 5 * SECOND),
        ("almost an interval long", Health::Up, true, 1800 * MILLI, 2 * SECOND),
        ("longer than an interval: every other phase is skipped", Health::Up, true, 2500 * MILLI, 4 * SECOND),
    ];
    for (name, initial, passes, took, interval) in cases {
        let mut world = World::new(7, &[("a", target_with(1, &[monitor(Check::Tcp)], initial))]);
        let begin = world.now;
        let started = world.run(200 * SECOND, took, |_| passes);
        let first = started[0].0;
        assert!(first < begin + 500 * MILLI, "{name}");
        for (count, &(at, _)) in (0..).zip(&started) {
            let phase = first + interval * count;
            assert!(
                phase <= at + 20 * MILLI && at <= phase + interval / 16 + 20 * MILLI,
                "{name}: check {count}"
            );
        }
        assert!(started.len() >= usize::try_from(200_000 / interval.as_millis()).unwrap() - 1, "{name}");
    }
}

#[test]
fn a_thousand_checks_never_start_together() {
    let tcp = [monitor(Check::Tcp)];
    let keys: Vec<&'static str> = (0..1000).map(|it| &*format!("{it:04}").leak()).collect();
    let targets: Vec<_> = (0..).zip(&keys).map(|(number, &key)| (key, target(number, &tcp))).collect();
    let mut world = World::new(3, &targets);
    // All fail at the same time, from the 20th to the 25th second.
    let begin = world.now;
    let mut started = world.run(20 * SECOND, MILLI, |_| true);
    started.extend(world.run(5 * SECOND, MILLI, |_| false));
    started.extend(world.run(20 * SECOND, MILLI, |_| true));
    let mut counts = BTreeMap::<u128, usize>::new();
    for (at, _) in started {
        *counts.entry((at - begin).as_millis() / 20).or_default() += 1;
    }
    // A thousand in 500 ms are 40 in 20 ms.
    assert!(counts.values().all(|&count| count <= 120), "{:?}", counts.values().max());
}

#[test]
fn checks_that_are_due_in_the_same_tick_start_together() {
    // (interval, whether it has enough ticks)
    for (interval, together) in [(320 * MILLI, true), (319 * MILLI, false)] {
        let pace = CheckTiming {
            interval,
            fast_interval: interval,
            down_interval: interval,
            ..monitor(Check::Tcp).pace
        };
        let monitors = [Arc::new(Monitor { pace, ..Monitor::clone(&monitor(Check::Tcp)) })];
        let keys: Vec<&'static str> = (0..64).map(|it| &*format!("{it:02}").leak()).collect();
        let targets: Vec<_> =
            (0..).zip(&keys).map(|(number, &key)| (key, target(number, &monitors))).collect();
        let mut world = World::new(3, &targets);
        let started = world.run(10 * SECOND, MILLI, |_| true);
        let moments: BTreeSet<Instant> = started.iter().map(|&(at, _)| at).collect();
        assert!(started.len() > 1900, "{}", started.len());
        assert_eq!(moments.len() <= 500, together, "{} in {}", started.len(), moments.len());
    }
}

#[test]
fn few_checks_share_longer_ticks() {
    // (checks with an interval of 2 s, moments at which they start in 4 s)
    for (count, expected) in [(800, 50), (801, 200)] {
        let tcp = monitor(Check::Tcp);
        let pace = CheckTiming { fast_interval: 2 * SECOND, ..tcp.pace };
        let tcp = [Arc::new(Monitor { pace, ..Monitor::clone(&tcp) })];
        let targets: Vec<_> = (0..count).map(|it| (&*format!("{it}").leak(), target(it, &tcp))).collect();
        let mut world = World::new(3, &targets);
        world.run(4 * SECOND, Duration::ZERO, |_| true);
        let started = world.run(4 * SECOND, Duration::ZERO, |_| true);
        assert_eq!(started.iter().map(|&(at, _)| at).collect::<BTreeSet<_>>().len(), expected, "{count}");
    }
}

#[test]
fn the_same_seed_gives_the_same_schedule() {
    let schedule = |seed| {
        let mut world = World::new(seed, &[("a", target(1, &[monitor(Check::Tcp)]))]);
        let begin = world.now;
        let started = world.run(20 * SECOND, MILLI, |_| true);
        started.iter().map(|&(at, _)| at - begin).collect::<Vec<_>>()
    };
    assert_eq!(schedule(5), schedule(5));
    assert_ne!(schedule(5), schedule(6));
}

proptest! {
    /// Random checks, results and reloads: no check runs twice at once, none is forgotten, and no health changes
    /// faster than rise and fall allow.
    #[test]
    fn every_check_runs_once_at_a_time_and_none_is_forgotten(
        seed in any::<u64>(),
        steps in prop::collection::vec((0_u8..4, any::<bool>(), 0_u64..700), 1..300),
    ) {
        let tcp = [monitor(Check::Tcp)];
        let all = [("a", target(1, &tcp)), ("b", target(2, &tcp)), ("c", target(2, &tcp)), ("d", target(3, &tcp))];
        let mut world = World::new(seed, &all);
        let mut running = BTreeMap::new();
        let mut runs = BTreeMap::<SocketAddr, (bool, u32)>::new();
        for (what, passed, millis) in steps {
            world.now += Duration::from_millis(millis);
            while let Some(check) = world.checker.poll(world.now) {
                prop_assert!(running.insert(check.id, check.address).is_none(), "two simultaneous checks");
            }
            match what {
                0 => {
                    let kept = usize::try_from(millis % 5).unwrap();
                    world.watch(&all[..kept]);
                    running.retain(|&id, _| world.checker.has(id));
                    let there: Vec<_> = all[..kept].iter().map(|(_, it)| it.address).collect();
                    runs.retain(|target, _| there.contains(target));
                }
                _ => if let Some((id, target)) = running.pop_first() {
                    world.checker.finish(world.now, id, outcome(passed));
                    let run = runs.entry(target).or_insert((passed, 0));
                    *run = (passed, if run.0 == passed { run.1 + 1 } else { 1 });
                }
            }
            while let Some(change) = world.checker.poll_change() {
                let target = all.iter().find(|(key, _)| *key == change.key).unwrap().1.address;
                let needed = match (change.from, change.to) {
                    // A new target takes the health of an existing check at once.
                    (Health::Unknown, _) => 0,
                    (_, Health::Up) => 2,
                    (_, _) => 3,
                };
                let (passed, length) = runs.get(&target).copied().unwrap_or_default();
                prop_assert!(needed == 0 || (passed == (change.to == Health::Up) && length >= needed), "{change:?}");
            }
        }
        world.now += 60 * SECOND;
        let idle = std::iter::from_fn(|| world.checker.poll(world.now)).count();
        let watched = all.iter().filter(|(key, _)| world.checker.target_health(key).is_some());
        let probes: BTreeSet<_> = watched.map(|(_, it)| it.address).collect();
        prop_assert_eq!(probes.len(), running.len() + idle, "forgotten");
    }
}

#[test]
fn the_advice_of_an_agent_applies_at_once_and_ends_with_its_silence() {
    let agent = monitor(Check::Agent(Agent { payload: "".into() }));
    let mut world = World::new(0, &[("a", target(1, &[agent]))]);
    // (answer, the health and the advice that are reported)
    let table = [
        (Some("50%"), Some((Health::Up, "50%"))),
        (Some("up"), None),
        (Some("down"), Some((Health::Down, "50% down"))),
        (Some("up drain"), Some((Health::Up, "50% drain"))),
        (None, None),
        (None, None),
        (None, Some((Health::Up, "nothing: its agent does not answer"))),
        (Some("up"), Some((Health::Up, "ready"))),
    ];
    for (answer, expected) in table {
        world.now = world.checker.poll_timeout().unwrap();
        let id = world.checker.poll(world.now).unwrap().id;
        world.checker.finish(
            world.now,
            id,
            Outcome { reply: answer.map(Reply::parse), ..outcome(answer.is_some()) },
        );
        let change = world.checker.poll_change().map(|it| (it.to, it.findings.agent_report.to_string()));
        assert_eq!(
            change,
            expected.map(|(health, agent_report)| (health, agent_report.to_owned())),
            "{answer:?}"
        );
    }
}

#[test]
fn advice_from_before_a_restart_stays_only_with_its_agent() {
    let agents = ["a", "b"].map(|it| monitor(Check::Agent(Agent { payload: it.into() })));
    for (monitors, expected) in [(&agents[..1], None), (&agents[..], Some(AgentReport::default()))] {
        let agent_report = AgentReport::default().after(Reply::parse("drain"));
        let mut world =
            World::new(0, &[("a", Target { agent_report, ..target_with(1, monitors, Health::Up) })]);
        world.now += SECOND;
        while let Some(check) = world.checker.poll(world.now) {
            world.checker.finish(
                world.now,
                check.id,
                Outcome { reply: Some(Reply::parse("up")), ..outcome(true) },
            );
        }
        assert_eq!(world.checker.poll_change().map(|change| change.findings.agent_report), expected);
    }
}

#[test]
fn a_host_is_silent_only_if_no_check_gets_a_packet() {
    for (tcp, ping, expected) in [
        (Code::L4Timeout, Code::L4Timeout, Contact::Silent),
        (Code::L4Timeout, Code::L4Ok, Contact::Answers),
        (Code::L6Timeout, Code::L4Timeout, Contact::Answers),
        (Code::L7Timeout, Code::L4Timeout, Contact::Answers),
    ] {
        let mut world = World::new(7, &[("a", target(1, &[monitor(Check::Tcp), monitor(Check::Ping)]))]);
        let first = world.now + 10 * SECOND;
        for now in [first, first + 10 * SECOND] {
            while let Some(check) = world.checker.poll(now) {
                let code = if check.monitor.check == Check::Ping { ping } else { tcp };
                world.checker.finish(now, check.id, Outcome::new(code, "", Duration::ZERO));
            }
        }
        let health = world.checker.health_of(&world.checker.targets["a"]);
        assert_eq!(health.contact, expected, "{tcp} {ping}");
        assert_eq!(health.last_check.unwrap().failing_since, Some(first));
    }
}
