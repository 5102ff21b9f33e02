//! Explanations of placements.

use std::time::Duration;

use config::Config;
use failover::core::View;
use failover::{BootTime, NodeState, NotReady, VipFault, VipId};

use crate::cib::sample::{TEXT, cluster_state, id};
use crate::cib::{ClusterState, ConnectivityChecks};

fn sentence(state: &ClusterState, vip: &str) -> String {
    let all = state.explain();
    all.into_iter().find(|it| it.vip == vip).unwrap().sentence
}

#[test]
#[expect(clippy::too_many_lines, reason = "it is a table")]
fn the_explanation_names_the_deciding_reason() {
    const WEB: &str = "[[vip]]\nname = \"web\"";
    type Change = fn(&mut View);
    let no_change: Change = |_| {};
    // (name, addition to the document, change of the cluster, vip, sentence)
    let table: &[(&str, &str, Change, &str, &str)] = &[
        (
            "a preference",
            "",
            no_change,
            "web",
            "web is on a, because the score of a is 200 (prefers a), and that of b is 0",
        ),
        (
            "stickiness",
            "",
            no_change,
            "mail",
            "mail is on b, because the score of b is 100 (stickiness), and that of a is 0",
        ),
        (
            "a move",
            "[[move]]\nvip = \"web\"\nnode = \"b\"\n",
            no_change,
            "web",
            "web moves from a to b, because an operator moved it there",
        ),
        (
            "pings before scores",
            "",
            |view| view.nodes[0].status.connectivity.pings = 0,
            "web",
            "web moves from a to b, because b reaches 1 ping host and at least half of the realservers, and a reaches at least half of the realservers",
        ),
        (
            "no connectivity",
            "",
            |view| view.nodes.iter_mut().for_each(|node| node.status.connectivity.pings = 0),
            "mail",
            "mail is on b, because no node has connectivity, so it does not move",
        ),
        (
            "no other node",
            "",
            |view| view.nodes[1].state = NodeState::Dead,
            "web",
            "web is on a, because no other node can own it (b: is not heard; c: is a witness)",
        ),
        (
            "not ready",
            "",
            |view| view.nodes[1].status.not_ready = Some(NotReady::Checks),
            "web",
            "web is on a, because b is not ready: it does not have all connections and results of checks yet",
        ),
        (
            "repeated failures",
            "",
            |view| {
                view.vips[0].owner = Some(id(1));
                view.nodes[0].distrusted_until = Some(BootTime::from_origin(Duration::from_secs(26)));
            },
            "web",
            "web is on b, because a is not ready: it has failed repeatedly; it is trusted again in 25s, or after `lvsd vip cleanup \
             web a`",
        ),
        (
            "a different file",
            "",
            |view| view.nodes[1].status.config_digest = 8,
            "web",
            "web is on a, because b is not ready: its file differs from that of most nodes",
        ),
        (
            "the last director is not ready",
            "",
            |view| {
                view.nodes[0].state = NodeState::Dead;
                view.nodes[1].status.not_ready = Some(NotReady::Ipvs);
            },
            "web",
            "web moves from a to b, because no other node can own it (a: is not heard; c: is a witness)",
        ),
        (
            "no owner",
            "",
            |view| {
                view.nodes[0].status.faults = vec![(VipId::of("web"), VipFault::LinkDown)];
                view.nodes[1].state = NodeState::Left;
            },
            "web",
            "web leaves a and has no owner, because no node can own it (a: its interface has no carrier; b: has left; \
             c: is a witness)",
        ),
        (
            "equal scores",
            "",
            |view| view.vips[1].owner = None,
            "mail",
            "mail is placed on b, because a has the same score (0) and more VIPs",
        ),
        (
            "a node that does not hear the DC",
            "",
            |view| view.nodes[1].status.peers_heard = [id(1)].into_iter().collect(),
            "web",
            "web is on a, because no other node can own it (b: is not heard; c: is a witness)",
        ),
        (
            "no quorum",
            "",
            |view| view.quorate = false,
            "web",
            "this node has no quorum; with a quorum, web stays on a, because the score of a is 200 (prefers a), \
             and that of b is 0",
        ),
    ];
    for (name, more, change, vip, expected) in table {
        assert!(TEXT.contains(WEB));
        let state = cluster_state(&format!("{TEXT}\n{more}"), change);
        assert_eq!(sentence(&state, vip), *expected, "{name}");
    }
}

#[test]
fn the_placement_without_a_node_is_explained() {
    let all = cluster_state(TEXT, |_| {});
    assert_eq!(
        sentence(&all.without(id(0)), "web"),
        "without a, web moves from a to b, because no other node can own it (a: is not heard; c: is a witness)"
    );
    assert_eq!(
        sentence(&all.without(id(2)), "web"),
        "without c, web stays on a, because the score of a is 200 (prefers a), and that of b is 0"
    );
    let two = cluster_state(TEXT, |view| view.nodes[2].state = NodeState::Dead);
    assert_eq!(
        sentence(&two.without(id(1)), "web"),
        "without b, there is no quorum (1 of 2 required votes), and no_quorum_policy = \"stop\" applies to web"
    );
}

#[test]
fn the_table_has_every_term_and_its_sum() {
    let text = format!("{TEXT}\n[[failure]]\nvip = \"web\"\nnode = \"b\"\ncount = 2\n");
    let standby = text.replace("name = \"b\"\n", "name = \"b\"\nstandby = true\n");
    let explanation = |text: &str| cluster_state(text, |_| {}).explain()[0].to_string();
    assert_eq!(
        explanation(&text),
        "web is on a, because the score of a is 200 (prefers a), and that of b is 0 (failed 2 times)\n  \
         node  reaches                                           score  why\n  \
         a     1 ping host and at least half of the realservers    200  prefers a\n  \
         b     1 ping host and at least half of the realservers      0  failed 2 times\n  \
         c     -                                                 never  is a witness\n"
    );
    assert!(explanation(&standby).contains("  never  is in standby: never, failed 2 times"));
}

#[test]
fn a_monitor_of_the_cluster_is_not_called_a_ping_host() {
    let file = "[cluster]\nname = 'c'\nnodes = [{ name = 'a', links = ['192.0.2.1'] }, { name = 'b', links = ['192.0.2.2'] }]\n\
                monitor = { type = 'process', name = 'haproxy' }\n\
                [[vip]]\nname = 'web'\naddresses = ['192.0.2.205/24']\ninterface = 'eth0'";
    let mut state = cluster_state(TEXT, |view| view.nodes[0].status.connectivity.pings = 0);
    state.checks = ConnectivityChecks::of(&Config::parse("f".as_ref(), file.as_bytes()).unwrap());
    assert_eq!(
        sentence(&state, "web"),
        "web moves from a to b, because the monitor process haproxy fails on a"
    );
    let text = state.explain()[0].to_string();
    assert!(
        text.contains("1 of 1 monitors") && !text.contains("ping") && !text.contains("realservers"),
        "{text}"
    );
}
