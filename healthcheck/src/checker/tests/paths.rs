//! Checks on the way of the clients.

use super::*;
use crate::{Path, PathHealth, ProbeMark, Via};

const VIP: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10)), 80);

/// The realservers a and b, which are up. Each has a check of its own address and one through the VIP.
fn world(via: Option<Via>) -> World {
    let targets = [("a", 1), ("b", 2)].map(|(name, number)| {
        let path = Path { vip: VIP, realserver: server(number), slot: ProbeMark::new(number) };
        let origin = Origin { via, path: Some(path.into()), ..Origin::default() };
        let on_path = Arc::new(Monitor { origin, ..Arc::unwrap_or_clone(monitor(Check::Tcp)) });
        (name, Target { group: Some("web".into()), ..target(number, &[monitor(Check::Tcp), on_path]) })
    });
    let mut world = World::new(0, &targets);
    assert_eq!(after(&mut world, |_| true), Some((Health::Up, Some(PathHealth::Works))));
    world
}

/// The last change of a in the next 20 s.
fn after(world: &mut World, passes: impl Fn(&DueCheck) -> bool) -> Option<(Health, Option<PathHealth>)> {
    world.run(20 * SECOND, Duration::ZERO, passes);
    let changes = std::iter::from_fn(|| world.checker.poll_change());
    changes.filter(|change| change.key == "a").last().map(|change| (change.to, change.findings.path))
}

fn is_direct(check: &DueCheck) -> bool {
    check.monitor.origin.path.is_none()
}

#[test]
fn a_broken_path_is_confirmed_only_by_an_answer_through_the_vip() {
    let broken = |is_confirmed| Some((Health::Down, Some(PathHealth::Broken { vip: VIP, is_confirmed })));
    let mut world = world(Some(Via::Vip));
    assert_eq!(after(&mut world, is_direct), broken(false));
    assert_eq!(after(&mut world, |check| is_direct(check) || check.address != server(1)), broken(true));
    assert_eq!(after(&mut world, |check| check.address != server(1)), Some((Health::Down, None)));
    assert_eq!(after(&mut world, |_| true), Some((Health::Up, Some(PathHealth::Works))));
}

#[test]
fn without_via_a_broken_path_is_only_reported_and_only_while_the_realserver_is_up() {
    let mut world = world(None);
    let change = after(&mut world, is_direct);
    assert!(matches!(change, Some((Health::Up, Some(PathHealth::Broken { .. })))), "{change:?}");
    assert_eq!(after(&mut world, |_| false), Some((Health::Down, None)));
    // It returns. Its check through the VIP has not noticed that yet.
    while world.health("a") != Health::Up {
        world.run(10 * MILLI, Duration::ZERO, is_direct);
    }
    assert_eq!(world.checker.target_health(&"a").unwrap().path_check, None);
    let change = after(&mut world, is_direct);
    assert!(matches!(change, Some((Health::Up, Some(PathHealth::Broken { .. })))), "{change:?}");
}
