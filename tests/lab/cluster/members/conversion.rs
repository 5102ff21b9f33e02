//! Changes of all entries in `nodes` that keep the members and their votes.

use harness::client::Load;
use harness::members::ALONE;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, with_witness};
use harness::wait::until;
use lvsd::config::edit;
use nix::sys::signal::Signal;

use super::advice::{pair_with_witness, quoted, until_healthy};

#[test]
fn a_cluster_from_copied_files_is_converted_on_request_and_keeps_its_voters() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{}{ALONE}", with_witness()));
    cluster.until_settled();
    assert_eq!(quoted(&cluster.directors[0].expect_exit(1, "cluster convert")), "lvsd allow-apply");
    cluster.allow_apply();
    assert!(cluster.directors[0].expect_exit(0, "cluster token").contains("lvsd cluster convert"));
    cluster.stop(2, Signal::SIGKILL);
    until("the witness is dead", || {
        cluster.status(0).cluster.is_some_and(|status| status.quorate && status.votes == 2)
    });
    assert!(cluster.directors[0].expect_exit(1, "cluster convert").contains("litsha23 is not heard"));
    cluster.start_again(2);
    cluster.until_settled();
    assert_eq!(cluster.status(0).cluster.unwrap().voters, None);

    let load = Load::start(&cluster.client, &format!("{VIP}:80"), 1);
    let output = cluster.directors[0].expect_exit(0, "cluster convert");
    assert!(output.contains(&format!("voters: {}", NAMES.join(", "))), "{output}");
    assert_eq!(cluster.directors[1].file().matches("key = ").count(), 3);
    assert!(cluster.directors[1].expect_exit(0, "cluster convert").contains("nothing to change"));
    for index in 0..3 {
        until("the node has no problem", || cluster.status(index).problems.is_empty());
        assert_eq!(cluster.status(index).cluster.unwrap().voters, Some(3));
    }
    load.stop().assert_no_failures();
}

#[test]
fn restarts_add_a_link_that_a_rollback_keeps() {
    let network = ThreeDirectors::with_realservers(2);
    let mut machines = pair_with_witness(&network);
    let version = machines[0].lvsd.history()["current"].clone();
    let mut file = machines[0].lvsd.file();
    for number in 1..=3 {
        let link = format!("\"192.168.68.21{number}\"");
        file = file.replace(&link, &format!("{link}, \"192.168.71.3{number}\""));
    }
    for machine in &mut machines {
        machine.lvsd.write(&file);
        machine.lvsd.stop(Signal::SIGTERM);
        machine.start();
        until("the node has quorum", || machine.status().cluster.unwrap().quorate);
    }
    until_healthy(&network, machines.each_ref());

    let director = &machines[0].lvsd;
    director.apply(&file.replace("'rr'", "'wrr'"), "");
    director.expect_exit(0, &format!("rollback {version}"));
    assert_eq!(edit::nodes(director.file().as_bytes()), edit::nodes(file.as_bytes()));
    let warnings = director.expect_exit(0, &format!("check --node lb1 {}", director.config().display()));
    assert!(!warnings.contains("only one heartbeat link"), "{warnings}");
}
