use super::*;
use crate::status::problems::ProblemStarts;
use crate::status::sample::{before, now, rich};
use crate::status::{Finding, RoutedVipDirector};

fn director(node: &str, advertised: bool, serving: u8) -> RoutedVipDirector {
    RoutedVipDirector {
        node: node.into(),
        advertised: Some(advertised),
        serving: Some(serving),
        selection_match: Some(true),
        reason: "a reason".into(),
    }
}

fn vip() -> RoutedVip {
    RoutedVip {
        name: "anycast".into(),
        addresses: vec!["203.0.113.1".parse().unwrap(), "2001:db8::1".parse().unwrap()],
        state: RouteState::Advertised,
        since: before(60),
        reason: "a reason".into(),
        services: 2,
        directors: vec![director("litsha21", true, 2), director("litsha22", true, 2)],
    }
}

fn cluster() -> Cluster {
    let mut cluster = rich().cluster.unwrap();
    cluster.nodes[1].config_match = Some(true);
    cluster
}

fn address(net: &str) -> InterfaceAddress {
    format!("{net} on eth0").parse().unwrap()
}

fn problems(vip: RoutedVip, cluster: Option<&Cluster>, mismatch: i64, addresses: &[&str]) -> Vec<String> {
    let context = RoutedVipContext {
        node: "litsha21",
        standby: false,
        cluster,
        addresses: &addresses.iter().map(|net| address(net)).collect(),
        mismatch: &|_, _| Some(before(mismatch)),
    };
    let none = ProblemStarts::default();
    let mut list = ProblemList::new(&none, now());
    routed_vips(&mut list, &[vip], &context);
    let line = |it: &Finding| format!("{} {}: {}", it.severity.into_str(), it.object, it.what);
    list.finish().0.iter().map(line).collect()
}

#[test]
fn a_vip_that_this_director_does_not_advertise() {
    let withdrawn = || RoutedVip { state: RouteState::Withdrawn, ..vip() };
    let elsewhere = vec![director("litsha21", false, 1), director("litsha22", true, 2)];
    let nowhere = vec![director("litsha21", false, 1)];
    let unserved = vec![director("litsha21", true, 0), director("litsha22", true, 0)];
    let starting = vec![RoutedVipDirector { serving: None, ..director("litsha21", false, 0) }];
    let mut standby = cluster();
    standby.nodes[0].state = NodeState::Standby;
    let cluster = cluster();
    let reason = "vip anycast: this director does not advertise the VIP: a reason";
    // name, VIP, cluster, problem
    let table = [
        ("advertised", vip(), &cluster, None),
        (
            "another director serves more",
            RoutedVip { directors: elsewhere.clone(), ..withdrawn() },
            &cluster,
            Some(format!("degraded {reason}")),
        ),
        (
            "no director advertises it",
            RoutedVip { directors: nowhere, ..withdrawn() },
            &cluster,
            Some(format!("critical {reason}")),
        ),
        ("standby", RoutedVip { directors: elsewhere, ..withdrawn() }, &standby, None),
        ("before the first checks", RoutedVip { directors: starting, ..withdrawn() }, &cluster, None),
        ("no service", RoutedVip { services: 0, directors: unserved.clone(), ..vip() }, &cluster, None),
        (
            "no realserver at any director",
            RoutedVip { directors: unserved, ..vip() },
            &cluster,
            Some(
                "critical vip anycast: no director that advertises the VIP has a working realserver for \
                 it; find out why the checks of its services fail"
                    .to_owned(),
            ),
        ),
    ];
    for (name, vip, cluster, expected) in table {
        assert_eq!(problems(vip, Some(cluster), 60, &[]), expected.into_iter().collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn directors_that_select_other_realservers() {
    let mut differing = vip();
    differing.directors[1].selection_match = Some(false);
    let mut other_file = cluster();
    other_file.nodes[1].config_match = Some(false);
    // name, VIP, cluster, seconds since they differ, whether it is a problem
    let table = [
        ("the same realservers", vip(), cluster(), 60, false),
        ("a failure that the other one has not noticed yet", differing.clone(), cluster(), 9, false),
        ("different checks", differing.clone(), cluster(), 10, true),
        ("different files", differing, other_file, 60, false),
    ];
    for (name, vip, cluster, seconds, expected) in table {
        let problems = problems(vip, Some(&cluster), seconds, &[]);
        assert_eq!(problems.len(), usize::from(expected), "{name}: {problems:?}");
        assert!(problems.iter().all(|it| it.contains("litsha22 selects other realservers")), "{problems:?}");
    }
}

#[test]
fn addresses_in_a_network_of_the_director() {
    let table: [(&[&str], usize); 4] = [
        (&["192.0.2.1/24", "203.0.113.1/32", "2001:db8::1/128"], 0),
        (&["203.0.113.21/24"], 1),
        (&["203.0.113.21/24", "2001:db8::21/64"], 2),
        (&[], 0),
    ];
    for (addresses, count) in table {
        assert_eq!(problems(vip(), None, 0, addresses).len(), count, "{addresses:?}");
    }
    let expected = "degraded vip anycast: 203.0.113.1 is in the network 203.0.113.0/24 of eth0, so hosts there look \
                    for it by ARP instead of sending to a router; use an address outside the directors' networks";
    assert_eq!(problems(vip(), None, 0, &["203.0.113.21/24"]), [expected]);
}
