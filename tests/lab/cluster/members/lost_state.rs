//! Voters that start without their state directories.

use std::time::Duration;

use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::{throughout, until};
use lvsd::status::cluster::NodeState;
use nix::sys::signal::Signal;

use super::advice::{command_for, lose_state, pair_with_witness, shell, until_healthy};

/// Longer than `initdead`, after which a node without an id would vote, and an election.
const HOLD_OFF: Duration = Duration::from_secs(8);

#[test]
fn voters_abstain_until_they_have_caught_up_or_the_cluster_is_recovered() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    let is_served = || network.client.request(&format!("{VIP}:80")).is_ok();

    // Only lb1 and the witness store the standby, and the witness forgets it.
    second.lvsd.stop(Signal::SIGKILL);
    until("lb2 is in standby", || first.lvsd.lvsd(["node", "standby", "lb2"]).status.success());
    first.lvsd.stop(Signal::SIGKILL);
    lose_state(&mut witness);
    second.start();
    witness.start();
    assert_eq!(command_for(&second, "do not vote (lb3); start lb1"), "ssh lb1 systemctl status lvsd");
    witness.lvsd.stop(Signal::SIGKILL);
    witness.start();
    throughout(HOLD_OFF, "lb2 has no majority", || !second.status().cluster.unwrap().quorate);

    first.start();
    until("the witness has caught up", || witness.status().cluster.unwrap().voters == Some(3));
    until("lb2 learns of its standby", || {
        second.status().cluster.unwrap().nodes[1].state == NodeState::Standby
    });
    lose_state(&mut second);
    until("lb2 is dead", || first.status().cluster.unwrap().votes == 2);
    until("lb1 serves with the grants of the witness", is_served);

    lose_state(&mut witness);
    second.start();
    witness.start();
    assert_eq!(command_for(&second, "lb1, which knows the voters"), "ssh lb1 lvsd status");
    let command = command_for(&first, "do not vote (lb2, lb3); run `lvsd cluster recover`");
    shell(&first, &format!("{command} --yes"));
    until("lb1 serves alone", is_served);
    for (machine, role) in [(&mut second, ""), (&mut witness, " --witness")] {
        assert_eq!(machine.lvsd.wait().code(), Some(78));
        machine.join(&first.lvsd, role);
    }
    until_healthy(&network, [&first, &second, &witness]);
}
