use failover::{NodeState, RoutedVip};

use super::*;
use crate::cib::sample::{TEXT, cluster_state, id};

/// The time this number of seconds before a fixed moment.
fn before(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_000_000 - seconds).unwrap()
}

#[test]
fn a_selection_mismatch_starts_when_it_is_first_seen() {
    let vip = VipId::of("anycast");
    let mut history = History::new(before(100));
    let mut compare = |selections: [u32; 2], state: NodeState, now| {
        let report = |selection| vec![RoutedVip { vip, advertised: true, serving: 1, selection }];
        let cluster = cluster_state(TEXT, |view| {
            view.nodes[0].status.routed_vips = report(selections[0]);
            view.nodes[1].status.routed_vips = report(selections[1]);
            view.nodes[1].state = state;
        });
        history.compare_selections(cluster.view(), id(0), now);
        history.selection_mismatch(vip, id(1))
    };
    // name, selections, state of the other node, seconds ago, seconds since the start of the mismatch
    let table = [
        ("equal", [7, 7], NodeState::Online, 60, None),
        ("different", [7, 8], NodeState::Online, 50, Some(50)),
        ("still different", [9, 8], NodeState::Online, 40, Some(50)),
        ("equal again", [8, 8], NodeState::Online, 30, None),
        ("different again", [7, 8], NodeState::Online, 20, Some(20)),
        ("the other node is dead", [7, 8], NodeState::Dead, 10, None),
    ];
    for (name, selections, state, seconds, expected) in table {
        assert_eq!(compare(selections, state, before(seconds)), expected.map(before), "{name}");
    }
}
