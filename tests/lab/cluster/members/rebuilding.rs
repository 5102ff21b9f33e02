//! The machines of a dissolved cluster form a new one.

use harness::members::ALONE;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use nix::sys::signal::Signal;

use super::advice::{pair_with_witness, until_healthy};

#[test]
fn a_new_cluster_inherits_nothing_from_the_former_cluster_of_its_machines() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    first.lvsd.expect_exit(0, "node standby lb2");
    second.lvsd.expect_exit(0, "realserver disable 192.168.71.220 --local");
    // The witness receives a file without the second director.
    first.lvsd.expect_exit(0, "cluster remove lb2 --force");
    first.lvsd.expect_exit(0, "cluster remove lb3");
    second.lvsd.wait();
    witness.lvsd.wait();
    first.lvsd.write(ALONE);
    first.lvsd.stop(Signal::SIGTERM);
    first.start();

    // The same node keys and ids give the witness the same `lvsd.toml` as in the former cluster.
    first.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    second.join(&first.lvsd, "");
    witness.join(&first.lvsd, " --witness");
    until_healthy(&network, [&first, &second, &witness]);

    first.lvsd.stop(Signal::SIGTERM);
    until("the second director is no longer in standby", || second.has_vip());
    until("its disabled realserver serves again", || {
        network.client.request(&format!("{VIP}:80")).is_ok_and(|server| server == "rs1")
    });
}
