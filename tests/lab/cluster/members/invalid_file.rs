//! Members restart with a typing error in their files.

use harness::members::Machine;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::advice::{command_for, pair_with_witness, until_healthy};

const KEY: &str = "start_with_stored_version = true\n";
const PROBLEM: &str = "has started with its stored version";

fn stop_with_typing_error(machine: &mut Machine) {
    machine.lvsd.write(&(machine.lvsd.file() + "wieght = 2\n"));
    machine.lvsd.stop(Signal::SIGTERM);
}

#[test]
fn a_typing_error_and_a_restart_of_all_nodes_do_not_stop_the_cluster() {
    let network = ThreeDirectors::with_realservers(2);
    let mut machines = pair_with_witness(&network);
    // The last good version is not that of the joins, which stays in the witness's `lvsd.toml`.
    machines[0].lvsd.apply(&machines[0].lvsd.file().replace("'rr'", "'wrr'"), "");
    let good_files = machines.each_ref().map(|machine| machine.lvsd.file());
    let version = machines[0].lvsd.history()["current"].clone();

    machines.iter_mut().for_each(stop_with_typing_error);
    machines.iter_mut().for_each(Machine::start);
    until("clients are served", || network.client.request(&format!("{VIP}:80")).is_ok());
    for (machine, good_file) in machines.iter().zip(&good_files) {
        assert_eq!(command_for(machine, PROBLEM), "lvsd reload");
        assert!(machine.lvsd.expect_exit(1, "reload").contains("wieght"));
        assert_ne!(machine.lvsd.file(), *good_file, "the operator's file stays");
    }

    // A failover needs the witness.
    let owner = usize::from(machines[1].has_vip());
    machines[owner].lvsd.stop(Signal::SIGKILL);
    until("the other director has taken over", || machines[1 - owner].has_vip());
    machines[owner].start();

    for (machine, good_file) in machines.iter().zip(&good_files) {
        machine.lvsd.write(good_file);
        machine.lvsd.expect_exit(0, "reload");
    }
    until_healthy(&network, machines.each_ref());
    assert_eq!(machines[0].lvsd.history()["current"], version);
}

#[test]
fn the_key_of_the_stored_version_decides_about_the_start() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    let with_key = first.lvsd.file();
    let without_key = with_key.replace(KEY, "");
    first.lvsd.apply(&without_key, "");

    second.lvsd.write(&with_key);
    stop_with_typing_error(&mut second);
    second.lvsd.launch(&["--node", "lb2"]);
    assert_eq!(second.lvsd.wait().code(), Some(1));
    assert!(second.lvsd.log().contains(KEY.trim_end()));
    second.lvsd.write(&without_key);
    second.start();

    // A daemon knows the release of each node that it has heard.
    witness.lvsd.stop(Signal::SIGTERM);
    first.lvsd.stop(Signal::SIGTERM);
    first.start();
    until("only the directors are heard", || {
        first.status().cluster.is_some_and(|cluster| cluster.quorate && cluster.votes == 2)
    });
    first.lvsd.fail_to_apply(&with_key, &["lb3 is down, and may have an earlier release"]);
    witness.start();
    until_healthy(&network, [&first, &second, &witness]);
    first.lvsd.apply(&with_key, "");

    // This file is valid TOML with known keys, but the node cannot use it.
    second.lvsd.write(&with_key.replace(KEY, "keys = 'autkeys'\n"));
    second.lvsd.stop(Signal::SIGTERM);
    second.start();
    command_for(&second, PROBLEM);
    until("the director votes", || second.status().cluster.is_some_and(|cluster| cluster.votes == 3));
    first.lvsd.apply(&with_key.replace("'rr'", "'wrr'"), "--overwrite");
    assert_eq!(second.lvsd.file(), first.lvsd.file());
    until_healthy(&network, [&first, &second, &witness]);
}
