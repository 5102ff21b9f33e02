//! Operator commands for nodes and VIPs, and their effect on the status.

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIPS, config, with_witness};
use harness::wait::until;
use lvsd::status::Status;
use nix::sys::signal::Signal;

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
        seen == ["node litsha23: the node is dead: it is silent on all links"]
    });
    until("the isolated node has no quorum", || {
        let alone = cluster.status(2);
        alone.vips[0].owner.is_none() && problems(&alone).iter().any(|problem| problem.contains("no quorum"))
    });
    let (done, message) = lvsd(&cluster, 0, ["vip", "move", "web", "litsha23"]);
    assert!(!done && message.contains("vip web cannot move to litsha23: it is not heard"), "{message}");
    print!("{}", lvsd(&cluster, 0, ["status"]).1);
}

#[test]
fn lost_redundancy_is_reported_and_the_last_standby_warns() {
    let mut cluster = ThreeDirectors::new();
    let file = |vips: &str| config(&with_witness(), vips);
    cluster.start_with(&file(VIPS));
    cluster.until_settled();

    let screen = cluster.directors[1].on_terminal("node standby");
    assert!(!screen.contains("Ctrl-C"), "{screen}");
    until("the metric shows the standby", || {
        cluster.directors[0].request("GET", "/metrics").unwrap().1.contains("lvsd_cluster_redundancy_lost 1")
    });
    let (_, diagnosis) = lvsd(&cluster, 0, ["doctor"]);
    assert!(diagnosis.contains("redundancy_lost: litsha22 is in standby"), "{diagnosis}");
    until("the standby is no problem", || problems(&cluster.status(0)).is_empty());

    let screen = cluster.directors[0].on_terminal("node standby");
    let (warning, result) = screen.split_once("Ctrl-C").expect(&screen);
    assert!(warning.contains("leave it without an owner"), "{screen}");
    assert!(result.contains("is in standby"), "{screen}");
    for director in [0, 1] {
        cluster.run(director, ["node", "online"]);
    }

    for director in &cluster.directors {
        director.write(&file(&format!("{VIPS}redundancy_timeout = '1s'\n")));
        director.expect_exit(0, "reload");
    }
    cluster.stop(2, Signal::SIGTERM);
    until("the stopped witness is a problem", || {
        problems(&cluster.status(0)).concat().contains("redundancy is lost: litsha23 was stopped")
    });
    cluster.start_again(2);
    until("the problem ends", || problems(&cluster.status(0)).is_empty());
}
