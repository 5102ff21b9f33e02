//! A director that is not ready takes over a VIP only if no other can.

use std::time::Instant;

use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config, with_witness};
use harness::wait::until;
use nix::sys::signal::Signal;

#[test]
fn a_director_with_a_different_file_is_the_last_choice() {
    let mut cluster = ThreeDirectors::new();
    let file = config(CLUSTER, VIPS);
    let other = file.replace("scheduler = \"rr\"", "scheduler = \"wrr\"");
    assert_ne!(file, other);
    cluster.start_with(&file);
    cluster.until_settled();
    let reload = |cluster: &ThreeDirectors, file: &str| {
        let output = cluster.directors[1].reload(file);
        assert!(output.status.success(), "{output:?}");
    };
    let differs = |cluster: &ThreeDirectors, index: usize, node: usize| {
        cluster.status(index).cluster.is_some_and(|cluster| cluster.nodes[node].config_match == Some(false))
    };

    // Otherwise it would be next, as the first in the file.
    reload(&cluster, &other);
    until("the others see the difference", || differs(&cluster, 0, 1) && differs(&cluster, 2, 1));
    let obstacle = |index: usize| cluster.status(index).vips[0].obstacles.get(NAMES[1]).cloned();
    let why = Some("its file differs from that of most nodes");
    until("all directors show the obstacle", || (0..3).all(|index| obstacle(index).as_deref() == why));
    // On a slow machine it may have owned the VIP before the preferred director started.
    let taken = |cluster: &ThreeDirectors| {
        cluster.directors[1].events().iter().filter(|event| event.kind == "vip_acquired").count()
    };
    let before = taken(&cluster);
    cluster.cut_off(0);
    cluster.until_owner(2);
    until("the new owner shows itself", || cluster.status(2).vips[0].owner.as_deref() == Some(NAMES[2]));
    for (index, node) in [(1, "node litsha23"), (2, "node litsha22")] {
        let what = "its configuration file differs from this director's";
        let problems = cluster.status(index).problems;
        assert!(
            problems.iter().any(|problem| problem.object.to_string() == node && problem.what == what),
            "{index}: {problems:?}"
        );
    }
    assert_eq!(taken(&cluster), before, "{:?}", cluster.directors[1].events());

    reload(&cluster, &file);
    cluster.reconnect(0);
    cluster.until_settled();
    until("nothing differs", || !differs(&cluster, 0, 1) && !differs(&cluster, 2, 1));
    cluster.run(0, ["node", "standby"]);
    cluster.until_owner(1);
}

#[test]
fn the_last_director_takes_over_despite_a_different_file() {
    let mut cluster = ThreeDirectors::new();
    let file = config(&with_witness(), VIPS);
    cluster.start_with(&file);
    cluster.until_settled();
    let output = cluster.directors[1].reload(&format!("{file}# a comment\n"));
    assert!(output.status.success(), "{output:?}");
    let differs = |index: usize| {
        cluster.status(index).cluster.is_some_and(|cluster| cluster.nodes[1].config_match == Some(false))
    };
    until("the others see the difference", || differs(0) && differs(2));
    assert!(cluster.has_vip(0), "the owner must not change");
    cluster.stop(0, Signal::SIGTERM);
    cluster.until_owner(1);
    until("a client gets an answer", || cluster.client.request(&format!("{VIP}:80")).is_ok());
}

#[test]
fn a_realserver_that_answers_arp_does_not_block_a_takeover() {
    let mut cluster = ThreeDirectors::new();
    cluster.start();
    cluster.until_settled();
    // This is how direct routing looks without `arp_ignore`.
    cluster.realservers[0].add_address("lo", &format!("{VIP}/32"));
    cluster.cut_off(0);
    cluster.until_owner(1);
    until("the realserver is reported", || {
        cluster.has_event(1, "vip_conflict", "although the realserver at")
    });
}

/// Causes a fault. All directors have this file.
type Fault = fn(&ThreeDirectors, &str);

#[test]
fn the_only_standby_takes_over_despite_its_problems() {
    let mut cluster = ThreeDirectors::new();
    let file = config(&with_witness(), VIPS);
    cluster.start_with(&file);
    let faults: [(&str, Fault); 3] = [
        ("nothing", |_, _| {}),
        ("a newer file", |cluster, file| {
            let output = cluster.directors[1].reload(&format!("{file}# a comment\n"));
            assert!(output.status.success(), "{output:?}");
            let differs = || {
                cluster.status(2).cluster.is_some_and(|cluster| cluster.nodes[1].config_match == Some(false))
            };
            until("the witness sees the difference", differs);
        }),
        ("a realserver that answers", |cluster, _| {
            cluster.realservers[0].add_address("lo", &format!("{VIP}/32"))
        }),
    ];
    for (name, begin) in faults {
        cluster.until_settled();
        begin(&cluster, &file);
        let killed = Instant::now();
        cluster.stop(0, Signal::SIGKILL);
        cluster.until_owner(1);
        println!("{name}: takeover after {:?}", killed.elapsed());
        cluster.start_again(0);
    }
}
