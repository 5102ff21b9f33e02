//! Operator commands for nodes and VIPs, and their effect on the status.

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config};
use harness::wait::until;
use lvsd::status::Status;

/// Runs a command and returns whether it succeeded and its output.
fn lvsd<const N: usize>(cluster: &ThreeDirectors, index: usize, words: [&str; N]) -> (bool, String) {
    let output = cluster.directors[index].lvsd(words);
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).expect("it is text"))
}

/// Returns the problems that concern the cluster.
fn problems(snapshot: &Status) -> Vec<String> {
    let ours = ["cluster", "node ", "link ", "vip "];
    let ours = snapshot
        .problems
        .iter()
        .filter(|problem| ours.iter().any(|part| problem.object.to_string().starts_with(part)));
    ours.map(|problem| format!("{}: {}", problem.object, problem.what)).collect()
}

#[test]
fn operator_commands_move_vips_and_show_in_the_status() {
    let mut cluster = ThreeDirectors::new();
    // This test measures no times, so a slow guest must not look dead.
    let patient = CLUSTER.replace("\"200ms\"", "\"400ms\"\nwarntime = \"3s\"").replace("\"1s\"", "\"5s\"");
    cluster.start_with(&config(&patient, VIPS));
    cluster.until_owner(0);
    until("the cluster has no problems", || {
        (0..NAMES.len()).all(|index| problems(&cluster.status(index)).is_empty())
    });
    let seen = cluster.status(1);
    let view = seen.cluster.as_ref().expect("a cluster");
    assert!(view.quorate && view.votes == 3 && view.votes_needed == 2, "{view:?}");
    assert!(view.nodes.iter().all(|node| node.config_match == Some(true)), "{view:?}");
    assert_eq!((seen.vips[0].owner.as_deref(), seen.vips[0].mine), (Some(NAMES[0]), false));
    let lease = cluster.status(0).vips[0].lease_remaining_seconds;
    assert!(lease.is_some_and(|left| left > 0.0 && left < 5.0), "{lease:?}");

    // (director, command, owner afterwards)
    let table: [(usize, &[&str], usize); 5] = [
        (2, &["vip", "move", "web", "litsha22"], 1),
        (0, &["vip", "release", "web"], 0),
        (1, &["node", "standby", "litsha21"], 1),
        (0, &["node", "online"], 0),
        (0, &["vip", "move", "web"], 1),
    ];
    for (director, words, owner) in table {
        let (done, message) = match *words {
            [a, b] => lvsd(&cluster, director, [a, b]),
            [a, b, c] => lvsd(&cluster, director, [a, b, c]),
            [a, b, c, d] => lvsd(&cluster, director, [a, b, c, d]),
            _ => unreachable!(),
        };
        eprintln!("{words:?}: {message}");
        assert!(done, "{words:?}: {message}");
        cluster.until_owner(owner);
    }
    let (done, message) = lvsd(&cluster, 0, ["vip", "move", "web", "litsha29"]);
    assert!(!done && message.contains("there is no node \"litsha29\"; the nodes are litsha21"), "{message}");

    cluster.cut_off(2);
    until("the silent node is reported", || {
        let seen = problems(&cluster.status(0));
        seen == ["node litsha23: dead: silent on all links"]
    });
    until("the isolated node has no quorum", || {
        let alone = cluster.status(2);
        alone.vips[0].owner.is_none() && problems(&alone).iter().any(|problem| problem.contains("no quorum"))
    });
    let (done, message) = lvsd(&cluster, 0, ["vip", "move", "web", "litsha23"]);
    assert!(!done && message.contains("vip web cannot move to litsha23: it is not heard"), "{message}");
    print!("{}", lvsd(&cluster, 0, ["status"]).1);
}
