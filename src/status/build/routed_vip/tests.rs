use std::path::Path;

use failover::{NotReady, RoutedVip as RoutedReport};

use super::*;
use crate::cluster::cib::sample::{TEXT, cluster_state, id};
use crate::config::Config;
use crate::status::sample::now;

const FILE: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "a", links = ["192.0.2.21"] },
  { name = "b", links = ["192.0.2.22"] },
  { name = "c", links = ["192.0.2.23"], role = "witness" },
]
[[vip]]
name = "anycast"
addresses = ["203.0.113.5/32"]
routed = true
"#;

fn report(advertised: bool, serving: u8, selection: u32) -> RoutedReport {
    RoutedReport { vip: VipId::of("anycast"), advertised, serving, selection }
}

fn route(state: RouteState, serving: Option<u8>) -> Route {
    Route { state, since: now(), serving, standby: false, error: None }
}

#[test]
fn each_director_has_a_reason() {
    use RouteState::{Advertised, Withdrawn};
    type Change = fn(&mut View);
    // name, route of `a`, changes of `b`, reasons of `a` and `b`
    let table: [(&str, Route, Change, [&str; 2]); 10] = [
        (
            "both serve",
            route(Advertised, Some(2)),
            |_| {},
            ["can serve 2 of 2 services", "can serve 2 of 2 services"],
        ),
        (
            "a realserver fails here",
            route(Withdrawn, Some(1)),
            |_| {},
            ["b can serve 2 of 2 services, and a only 1", "can serve 2 of 2 services"],
        ),
        (
            "no realserver anywhere",
            route(Advertised, Some(0)),
            |view| view.nodes[1].status.routed_vips = vec![report(true, 0, 7)],
            ["no director that advertises it can serve it, so clients are refused at once"; 2],
        ),
        (
            "standby here",
            route(Withdrawn, Some(2)),
            |view| view.nodes[0].state = NodeState::Standby,
            ["is in standby", "can serve 2 of 2 services"],
        ),
        (
            "a start",
            route(Withdrawn, None),
            |_| {},
            ["its first checks have not finished", "can serve 2 of 2 services"],
        ),
        (
            "the other one starts",
            route(Advertised, Some(2)),
            |view| {
                view.nodes[1].status.routed_vips = vec![report(false, 0, 7)];
                view.nodes[1].status.not_ready = Some(NotReady::Checks);
            },
            ["can serve 2 of 2 services", "its first checks have not finished"],
        ),
        (
            "the other one stops",
            route(Advertised, Some(2)),
            |view| {
                view.nodes[1].status.routed_vips = vec![report(false, 2, 7)];
                view.nodes[1].state = NodeState::Leaving;
            },
            ["can serve 2 of 2 services", "stops"],
        ),
        (
            "the other one is dead",
            route(Advertised, Some(2)),
            |view| view.nodes[1].state = NodeState::Dead,
            ["can serve 2 of 2 services", "is not heard"],
        ),
        (
            "the other one has another file",
            route(Advertised, Some(2)),
            |view| view.nodes[1].status.routed_vips.clear(),
            ["can serve 2 of 2 services", "its file lacks this routed VIP, or its lvsd is too old for it"],
        ),
        (
            "an error of the kernel",
            Route { error: Some("the kernel refuses it".into()), ..route(Withdrawn, Some(2)) },
            |_| {},
            ["the kernel refuses it", "can serve 2 of 2 services"],
        ),
    ];
    let config = Config::parse(Path::new("f"), FILE.as_bytes()).unwrap();
    let names = Names::of(&config);
    for (name, route, change, expected) in table {
        let state = cluster_state(TEXT, |view| {
            view.nodes[0].status.routed_vips = vec![report(true, 2, 7)];
            view.nodes[1].status.routed_vips = vec![report(true, 2, 7)];
            change(view);
        });
        let cluster = ClusterView { me: id(0), names: &names, view: state.view() };
        let status = routed_vip(&config.routed_vips[0], 2, "a", &route, Some(cluster));
        let reasons: Vec<_> = status.directors.iter().map(|director| director.reason.as_str()).collect();
        assert_eq!(reasons, expected, "{name}");
        assert_eq!(status.reason, expected[0], "{name}");
    }
}

#[test]
fn unknown_values_are_not_compared() {
    let config = Config::parse(Path::new("f"), FILE.as_bytes()).unwrap();
    let names = Names::of(&config);
    let director = |change: fn(&mut View)| {
        let state = cluster_state(TEXT, |view| {
            view.nodes[0].status.routed_vips = vec![report(true, 2, 7)];
            view.nodes[1].status.routed_vips = vec![report(true, 1, 8)];
            change(view);
        });
        let cluster = ClusterView { me: id(0), names: &names, view: state.view() };
        let route = route(RouteState::Advertised, Some(2));
        let status = routed_vip(&config.routed_vips[0], 2, "a", &route, Some(cluster));
        assert_eq!(status.directors[0].selection_match, Some(true));
        let other = &status.directors[1];
        (other.advertised, other.serving, other.selection_match)
    };
    assert_eq!(director(|_| {}), (Some(true), Some(1), Some(false)));
    assert_eq!(director(|view| view.nodes[1].state = NodeState::Dead), (None, None, None));
}

#[test]
fn a_standalone_director_is_the_only_one() {
    let config = Config::parse(Path::new("f"), FILE.as_bytes()).unwrap();
    let status = routed_vip(&config.routed_vips[0], 1, "a", &route(RouteState::Advertised, Some(1)), None);
    assert_eq!(status.addresses, [std::net::IpAddr::from([203, 0, 113, 5])]);
    assert_eq!(status.share(), "1 of 1 directors");
    assert_eq!(status.reason, "can serve 1 of 1 services");
    let standby = Route { standby: true, ..route(RouteState::Withdrawn, Some(1)) };
    assert_eq!(routed_vip(&config.routed_vips[0], 1, "a", &standby, None).reason, "is in standby");
}
