//! A member restarts with a file without `[cluster]`.

use std::fs;
use std::time::Duration;

use harness::director::Director;
use harness::members::{ALONE, Machine};
use harness::three_directors::{ThreeDirectors, VIP, accept_all, drop_packets, with_witness};
use harness::wait::{throughout, until};
use lvsd::status::Status;
use nix::sys::signal::Signal;

use super::advice::{command_for, pair_with_witness, shell, until_healthy};

const PROBLEM: &str = "has no [cluster]";

fn restart_with(machine: &mut Machine, file: &str) {
    machine.lvsd.write(file);
    machine.lvsd.stop(Signal::SIGTERM);
    machine.start();
}

/// A daemon that executes itself again does not answer for a moment.
fn is_member(director: &Director) -> bool {
    let Ok((_, text)) = director.request("GET", "/v1/status") else { return false };
    serde_json::from_str::<Status>(&text).is_ok_and(|status| status.cluster.is_some())
}

fn follow_advice(machine: &Machine) {
    shell(machine, &command_for(machine, PROBLEM));
}

#[test]
fn the_file_from_before_init_gives_the_vip_no_second_owner() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, witness] = pair_with_witness(&network);
    let good = first.lvsd.file();
    let watcher = network.watch_arp();
    restart_with(&mut second, ALONE);
    assert!(is_member(&second.lvsd));

    // Without its keys, the director can neither take part nor serve alone.
    let keys = second.lvsd.config().with_file_name("authkeys");
    second.lvsd.stop(Signal::SIGTERM);
    fs::rename(&keys, keys.with_extension("away")).unwrap();
    second.lvsd.launch(&["--node", "lb2"]);
    assert!(!second.lvsd.wait().success());
    assert!(second.lvsd.log().contains("runs with the same VIPs"));
    assert!(first.has_vip() && !second.has_vip());
    fs::rename(keys.with_extension("away"), &keys).unwrap();
    second.start();

    restart_with(&mut first, ALONE);
    follow_advice(&second);
    assert_eq!(second.lvsd.file(), good);

    // The file from before the last join has the same remedy.
    let before_join: String = good.split_inclusive('\n').filter(|line| !line.contains("\"lb3\"")).collect();
    restart_with(&mut second, &before_join);
    shell(&second, &command_for(&second, "nodes are outdated"));
    assert_eq!(second.lvsd.file(), good);
    until("the restarted director has quorum", || {
        second.status().cluster.is_some_and(|cluster| cluster.quorate)
    });
    until("the director has quorum", || {
        first.status().cluster.is_some_and(|cluster| cluster.quorate && cluster.votes == 3)
    });
    first.lvsd.apply(ALONE, "--keep-members --overwrite");
    until_healthy(&network, [&first, &second, &witness]);
    assert_ne!(first.has_vip(), second.has_vip());
    watcher.assert_one_owner();
}

#[test]
fn a_director_serves_alone_only_until_its_cluster_answers() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    drop_packets(&second.node, "input", "ip saddr 192.168.68.0/24");
    restart_with(&mut second, ALONE);
    assert!(!is_member(&second.lvsd));
    until("the cluster misses the director", || {
        first.status().cluster.is_some_and(|cluster| cluster.quorate && cluster.votes == 2)
    });
    let good = first.lvsd.file();
    for scheduler in ["'wrr'", "'lc'"] {
        first.lvsd.apply(&good.replace("'rr'", scheduler), "--single-copy --force");
    }

    accept_all(&second.node);
    until("the director has yielded", || is_member(&second.lvsd) && !second.has_vip());
    let checksum = first.lvsd.history()["versions"][0]["checksum"].as_str().unwrap().to_owned();
    until("the advice names the version that it has missed", || {
        command_for(&second, PROBLEM).contains(&checksum)
    });
    follow_advice(&second);
    until_healthy(&network, [&first, &second, &witness]);
    assert_eq!(second.lvsd.file(), first.lvsd.file());
    assert_ne!(first.has_vip(), second.has_vip());

    // The operator dissolves the cluster as in docs/runbooks/no-quorum.md, and founds another.
    second.lvsd.stop(Signal::SIGTERM);
    witness.lvsd.stop(Signal::SIGTERM);
    restart_with(&mut first, ALONE);
    until("clients are served", || network.client.request(&format!("{VIP}:80")).is_ok());
    witness.start();
    throughout(Duration::from_secs(3), "a forgotten witness changes nothing", || {
        first.has_vip() && !is_member(&first.lvsd)
    });
    assert!(first.lvsd.events().iter().any(|event| event.what.contains("delete its authkeys")));
    witness.lvsd.stop(Signal::SIGTERM);
    first.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
}

#[test]
fn two_directors_from_copied_files_find_each_other_if_they_have_the_same_vip() {
    const OTHER_VIP: &str = "192.168.71.206";
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_first(2, &(with_witness() + ALONE));
    until("the VIP has an owner", || cluster.owners().len() == 1);
    until("both directors have stored the cluster's document", || {
        cluster.nodes[..2].iter().all(|node| node.directory().join("cib-committed.toml").exists())
    });
    for index in 0..2 {
        cluster.stop(index, Signal::SIGTERM);
    }
    cluster.directors[0].write(ALONE);
    cluster.directors[1].write(&ALONE.replace(VIP, OTHER_VIP));
    cluster.launch();
    until("each director has its own VIP", || {
        cluster.has_address(0, VIP) && cluster.has_address(1, OTHER_VIP)
    });
    throughout(Duration::from_secs(3), "both stay alone", || !cluster.directors.iter().any(is_member));

    cluster.directors[1].write(ALONE);
    cluster.directors[1].signal(Signal::SIGHUP);
    until("both are members again", || cluster.directors.iter().all(is_member));
    until("the VIP has one owner", || cluster.owners().len() == 1);
    until("clients are served", || cluster.client.request(&format!("{VIP}:80")).is_ok());
    for director in &cluster.directors {
        assert_eq!(director.log().matches("restarts as a member").count(), 1);
    }

    // Without its keys, a director could not give the returning peer a majority.
    for index in 0..2 {
        cluster.stop(index, Signal::SIGTERM);
    }
    cluster.start_again(0);
    until("the director serves alone", || cluster.owners() == [0]);
    fs::remove_file(cluster.nodes[0].directory().join("authkeys")).unwrap();
    cluster.directors[1].write(&(with_witness() + ALONE));
    cluster.start_again(1);
    throughout(Duration::from_secs(4), "the director keeps the VIP", || cluster.owners() == [0]);
}
