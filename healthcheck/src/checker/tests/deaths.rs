//! A realserver is dead only if others answer.

use super::*;
use crate::FailureKind;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Realservers that are up, each in the group with this name. Their interval is a minute.
fn world(seed: u64, fall: u32, groups: &[&str], change: impl Fn(&mut Target)) -> World {
    let mut monitor = Arc::unwrap_or_clone(monitor(Check::Tcp));
    monitor.pace.interval = 60 * SECOND;
    monitor.pace.fall = NonZeroU32::new(fall).unwrap();
    let monitors = [Arc::new(monitor)];
    let targets = (1..).zip(groups).map(|(number, group)| {
        let mut target = Target { group: Some((*group).into()), ..target(number, &monitors) };
        change(&mut target);
        target
    });
    let mut world = World::new(seed, &NAMES.into_iter().zip(targets).collect::<Vec<_>>());
    world.run(SECOND, Duration::ZERO, |_| true);
    world.changes();
    world
}

fn deaths(world: &mut World) -> BTreeSet<&'static str> {
    let changes = std::iter::from_fn(|| world.checker.poll_change());
    changes
        .filter(|change| change.findings.failure_kind == Some(FailureKind::Unreachable))
        .map(|it| it.key)
        .collect()
}

#[test]
fn a_death_is_known_as_soon_as_the_realserver_is_down() {
    for (fall, seed) in [1, 2, 3].into_iter().flat_map(|fall| (0..20).map(move |seed| (fall, seed))) {
        let mut world = world(seed, fall, &["web"; 5], |_| {});
        let passes = |check: &DueCheck| check.address != server(1);
        while world.health("a") != Health::Down {
            world.run(10 * MILLI, Duration::ZERO, passes);
        }
        assert_eq!(deaths(&mut world), ["a"].into(), "fall {fall}, seed {seed}");
        world.run(10 * SECOND, Duration::ZERO, passes);
        let later = world.run(30 * SECOND, Duration::ZERO, passes);
        assert!(later.iter().all(|(_, check)| !passes(check)), "no more cross-checks are needed");
    }
}

#[test]
fn only_an_answer_through_the_same_network_confirms_a_death() {
    let elsewhere = |target: &mut Target| {
        if target.address == server(2) {
            target.address = server(258);
        }
    };
    let table: [(_, _, fn(&mut Target), _); 5] = [
        ("same service", ["web", "web"], |_| {}, true),
        ("same service, other network", ["web", "web"], elsewhere, true),
        ("other service", ["web", "dns"], |_| {}, true),
        ("other service and network", ["web", "dns"], elsewhere, false),
        ("this machine", ["web", "web"], |target| target.is_local = target.address == server(2), false),
    ];
    for (name, groups, change, is_dead) in table {
        let mut world = world(0, 3, &groups, change);
        world.run(120 * SECOND, Duration::ZERO, |check| check.address != server(1));
        assert_eq!((world.health("a"), deaths(&mut world).contains("a")), (Health::Down, is_dead), "{name}");
    }
}

#[test]
fn nobody_is_dead_after_an_interruption_unless_it_stays_silent() {
    for seed in 0..50 {
        let mut world = world(seed, 3, &["web"; 5], |_| {});
        world.run(80 * SECOND + 100 * MILLI * u32::try_from(seed).unwrap(), Duration::ZERO, |_| false);
        // The network returns, at first only for one of them.
        world.run(4 * SECOND, Duration::ZERO, |check| check.address == server(1));
        assert_eq!(deaths(&mut world), [].into(), "seed {seed}");
        world.run(30 * SECOND, Duration::ZERO, |check| check.address != server(5));
        assert_eq!(deaths(&mut world), ["e"].into(), "seed {seed}");
    }
}

#[test]
fn another_kind_of_failure_at_the_end_of_an_interruption_is_no_death() {
    let mut monitor = Arc::unwrap_or_clone(monitor(Check::Tcp));
    monitor.pace.down_interval = SECOND;
    let monitors = [Arc::new(monitor)];
    let member = |number| Target { group: Some("dns".into()), ..target(number, &monitors) };
    let mut world = World::new(0, &[("a", member(1)), ("b", member(2))]);
    world.run(5 * SECOND, Duration::ZERO, |_| true);
    let mut run = |time: Duration, code_of: fn(SocketAddr) -> Code| {
        let end = world.now + time;
        while world.now < end {
            world.now += 10 * MILLI;
            while let Some(check) = world.checker.poll(world.now) {
                world.checker.finish(world.now, check.id, Outcome::new(code_of(check.address), "", MILLI));
            }
        }
    };
    // A datagram gets no answer until ARP has given up, which one host can still report when the other answers again.
    run(10 * SECOND, |_| Code::L7Timeout);
    run(2 * SECOND, |address| if address == server(1) { Code::L7Timeout } else { Code::L4Ok });
    run(2 * SECOND, |address| if address == server(1) { Code::L4Connection } else { Code::L4Ok });
    assert_eq!(deaths(&mut world), [].into());
}

#[test]
fn a_shared_check_is_confirmed_by_any_of_its_services() {
    let monitors = [monitor(Check::Tcp)];
    let member = |number, group: &str| Target { group: Some(group.into()), ..target(number, &monitors) };
    let mut world =
        World::new(0, &[("a", member(1, "admin")), ("b", member(1, "web")), ("c", member(258, "web"))]);
    world.run(30 * SECOND, Duration::ZERO, |check| check.address != server(1));
    assert_eq!(deaths(&mut world), ["a", "b"].into());
}

#[test]
fn a_faulty_realserver_is_not_unreachable_because_all_are() {
    let mut world = world(0, 1, &["web"; 2], |_| {});
    let mut deaths_while = |code_of: fn(SocketAddr) -> Code| {
        for _ in 0..20 {
            world.now = world.checker.poll_timeout().unwrap();
            while let Some(check) = world.checker.poll(world.now) {
                world.checker.finish(world.now, check.id, Outcome::new(code_of(check.address), "", MILLI));
            }
        }
        std::iter::from_fn(|| world.checker.poll_change())
            .filter_map(|it| it.findings.failure_kind)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        deaths_while(|address| if address == server(1) { Code::L7Status } else { Code::L4Ok }),
        [FailureKind::BadResponse]
    );
    assert_eq!(deaths_while(|_| Code::L4Timeout), []);
    assert_eq!(
        deaths_while(|address| if address == server(1) { Code::L4Timeout } else { Code::L4Ok }),
        [FailureKind::Unreachable]
    );
}

#[test]
fn inconclusive_results_neither_fail_a_realserver_nor_confirm_a_death() {
    let mut world = world(0, 1, &["web"; 2], |_| {});
    for _ in 0..50 {
        world.now = world.checker.poll_timeout().unwrap();
        while let Some(check) = world.checker.poll(world.now) {
            let is_inconclusive = check.address == server(2);
            world.checker.finish(world.now, check.id, Outcome { is_inconclusive, ..outcome(false) });
        }
    }
    assert_eq!((world.health("a"), world.health("b")), (Health::Down, Health::Up));
    assert_eq!(deaths(&mut world), [].into());
}
