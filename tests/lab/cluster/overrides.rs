//! `lvsd realserver` applies to all directors.

use harness::three_directors::{BOTH_WAYS, CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config};
use harness::wait::until;
use nix::sys::signal::Signal;

/// `rs1`.
const REALSERVER: &str = "192.168.71.220";

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn realserver(cluster: &ThreeDirectors, index: usize, arguments: &str) -> String {
    let arguments = format!("realserver {}", arguments.replace("rs1", REALSERVER));
    let output = cluster.directors[index].lvsd(arguments.split(' '));
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn until_weights(cluster: &ThreeDirectors, expected: [Option<u32>; 3]) {
    let weight = |index: usize| {
        let rules = cluster.nodes[index].run(["ipvsadm", "-S", "-n"]);
        rules.lines().find(|rule| rule.contains(REALSERVER))?.rsplit(' ').next()?.parse().ok()
    };
    until(&format!("the weights are {expected:?}"), || [0, 1, 2].map(weight) == expected);
}

#[track_caller]
fn assert_drained(cluster: &ThreeDirectors) {
    let server = format!("{VIP}:80");
    until("the VIP is served", || {
        cluster.client.request(&server).is_ok_and(|name| name != "rs1" || panic!("rs1"))
    });
    assert!(!cluster.client.requests(&server, 12).contains(&"rs1".to_owned()));
}

#[test]
fn a_drain_survives_a_failover_restarts_and_the_loss_of_a_node() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let message = realserver(&cluster, 2, "drain http rs1");
    assert!(message.ends_with(" left; this applies on all directors\n"), "{message}");
    assert_drained(&cluster);
    let seen = &cluster.status(1).services[0].realservers[0];
    assert!(seen.reason.starts_with("drained by root on litsha23 at 20"), "{}", seen.reason);
    assert_eq!((seen.overrides[0].node.as_deref(), seen.overrides[0].local), (Some(NAMES[2]), false));

    cluster.stop(0, Signal::SIGKILL);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    assert_drained(&cluster);
    for index in [1, 2] {
        cluster.stop(index, Signal::SIGKILL);
    }
    for node in &cluster.nodes {
        node.run(["ipvsadm", "--clear"]);
    }
    cluster.start_again(1);
    cluster.start_again(2);
    assert_drained(&cluster);

    // The first director gets these when it returns.
    cluster.until_dc(&[1, 2]);
    realserver(&cluster, 1, "enable rs1");
    let message = realserver(&cluster, 1, "weight http rs1 7");
    assert!(message.ends_with("on all directors; it is not yet confirmed by litsha21\n"), "{message}");
    cluster.start_again(0);
    until_weights(&cluster, [Some(7); 3]);
}

#[test]
fn the_latest_command_counts_and_ends_by_itself() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    realserver(&cluster, 0, "disable rs1 --for 10s");
    until_weights(&cluster, [None; 3]);
    until_weights(&cluster, [Some(1); 3]);
    assert!(cluster.has_event(2, "override_changed", "no override any more"));

    realserver(&cluster, 0, "weight rs1 5");
    assert!(realserver(&cluster, 1, "drain http rs1 --local").ends_with("only on this director\n"));
    cluster.cut_off(2);
    until("it has no majority", || cluster.status(2).cluster.is_some_and(|it| !it.quorate));
    assert!(
        realserver(&cluster, 2, "weight http rs1 9")
            .contains("ONLY on this director, which hears no majority")
    );
    cluster.reconnect(2);
    until_weights(&cluster, [Some(5), Some(0), Some(9)]);

    cluster.until_settled();
    realserver(&cluster, 0, "enable http rs1");
    until_weights(&cluster, [Some(1); 3]);
    // Earlier releases can read the document again.
    until("the document has no overrides", || {
        !String::from_utf8(cluster.directors[0].lvsd(["cib", "query"]).stdout).unwrap().contains("extensions")
    });
    until_weights(&cluster, [Some(1); 3]);
}

#[test]
fn an_override_is_carried_into_a_cluster_and_out_of_it() {
    let mut cluster = ThreeDirectors::new();
    let alone = config("", &VIPS.replace("prefer", "# prefer"));
    cluster.start_first(1, &alone);
    realserver(&cluster, 0, "weight http rs1 7");
    cluster.stop(0, Signal::SIGTERM);
    cluster.start();
    cluster.until_settled();
    until_weights(&cluster, [Some(7); 3]);

    realserver(&cluster, 1, "drain rs1");
    until_weights(&cluster, [Some(0); 3]);
    for index in [2, 1, 0] {
        cluster.stop(index, Signal::SIGKILL);
    }
    cluster.directors[0].write(&alone);
    cluster.start_again(0);
    assert_drained(&cluster);
    assert!(cluster.has_event(0, "override_changed", "is carried over"));
    realserver(&cluster, 0, "enable rs1");
    cluster.stop(0, Signal::SIGTERM);
    cluster.start_again(0);
    until_weights(&cluster, [Some(1), Some(0), Some(0)]);
}

#[test]
fn an_override_is_carried_to_new_names_or_its_end_is_reported() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    // This director learns of the override only under the new names.
    cluster.stop(2, Signal::SIGTERM);
    cluster.until_dc(&[0, 1]);
    realserver(&cluster, 0, "drain http rs1");
    let file = |entry: &str| {
        config(CLUSTER, VIPS).replace("\"http\"", "'www'").replace(&format!("\"{REALSERVER}\""), entry)
    };
    let renamed = file(&format!("{{ name = 'first', address = '{REALSERVER}' }}"));
    let message = String::from_utf8(cluster.directors[0].reload(&renamed).stdout).unwrap();
    assert_drained(&cluster);
    assert!(message.contains("is carried over to www/first"), "{message}");
    assert!(cluster.directors[1].reload(&renamed).status.success());
    cluster.directors[2].write(&renamed);
    cluster.start_again(2);
    until_weights(&cluster, [Some(0); 3]);
    until("no problem is left", || cluster.status(0).problems.is_empty());

    let message = String::from_utf8(cluster.directors[0].reload(&file("'192.168.71.230'")).stdout).unwrap();
    let ended = format!("no longer applies to {REALSERVER}:80");
    assert!(message.contains(&ended) && cluster.has_event(0, "override_changed", &ended), "{message}");
    until("the status has a finding", || {
        cluster.status(0).findings.iter().any(|it| it.code == "override_ended")
    });
}

#[test]
fn a_rename_undoes_no_enable() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    let rename = |cluster: &ThreeDirectors, name: &str, running: usize| {
        let file = config(CLUSTER, VIPS).replace("\"http\"", name);
        assert!(cluster.directors[..running].iter().all(|it| it.reload(&file).status.success()));
        file
    };
    realserver(&cluster, 0, "drain http rs1");
    realserver(&cluster, 0, "enable http rs1 --local");
    rename(&cluster, "'www'", 3);
    until("no problem is left", || (0..3).all(|index| cluster.status(index).problems.is_empty()));
    until_weights(&cluster, [Some(1), Some(0), Some(0)]);

    cluster.stop(2, Signal::SIGTERM);
    cluster.until_dc(&[0, 1]);
    realserver(&cluster, 0, "enable www rs1");
    cluster.directors[2].write(&rename(&cluster, "'shop'", 2));
    cluster.start_again(2);
    until("no problem is left", || cluster.status(2).problems.is_empty());
    until_weights(&cluster, [Some(1); 3]);
}

#[test]
fn a_drain_warns_before_it_misses_a_silent_director_with_a_routed_vip() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let vip = "[[vip]]\nname = 'web'\naddresses = ['192.0.2.1']\nrouted = true\n";
    let service = "[[service]]\nname = 'http'\nvip = 'web'\nport = 80\nscheduler = 'mh'\nforward = 'dr'\nmonitor = 'none'\n\
                   realservers = ['192.168.71.220', '192.168.71.221']\n";
    cluster.start_with(&format!("{CLUSTER}{vip}{service}"));
    cluster.until_dc(&[0, 1, 2]);
    let drain = || cluster.directors[0].on_terminal("realserver drain 192.168.71.220");
    let output = drain();
    assert!(!output.contains("warning"), "{output}");
    cluster.run(0, ["realserver", "enable", "192.168.71.220"]);

    cluster.drop_heartbeats(2, BOTH_WAYS);
    until("the third director is dead", || cluster.has_event(0, "node_dead", ""));
    cluster.until_dc(&[0, 1]);
    let output = drain();
    let (before, _) = output.split_once("Press Ctrl-C").expect(&output);
    assert!(before.contains("litsha23 is not heard; if it still advertises web"), "{output}");
}
