//! Nodes that are off while the members change.

use std::fs;

use harness::members::{ALONE, Machine};
use harness::three_directors::ThreeDirectors;
use harness::wait::until;
use nix::sys::signal::Signal;
use serde_json::Value;

/// A cluster of one, and three new machines.
fn machines(network: &ThreeDirectors) -> [Machine; 4] {
    let mut machines = [1, 2, 3, 4].map(|number| Machine::new(network, number));
    machines[0].lvsd.write(ALONE);
    machines[0].start();
    machines[0].lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    machines
}

fn file(machine: &Machine) -> String {
    fs::read_to_string(machine.lvsd.config()).unwrap()
}

fn reload_with_wrr(machine: &Machine) {
    fs::write(machine.lvsd.config(), file(machine).replace("'rr'", "'wrr'")).unwrap();
    machine.lvsd.expect_exit(0, "reload");
}

fn until_quorate(machine: &Machine, votes: usize) {
    until(&format!("{} has quorum with {votes} votes", machine.name), || {
        machine.status().cluster.is_some_and(|it| it.quorate && it.votes == votes)
    });
}

fn until_recovery_is_advised(machine: &Machine, cause: &str) {
    until(&format!("the refusal says {cause:?}"), || {
        let output = machine.lvsd.lvsd(["cluster", "token"]);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        text.contains(cause) && text.contains("`lvsd cluster recover`")
    });
}

#[test]
fn a_member_catches_up_while_its_file_lacks_the_dc() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut third, mut fourth] = machines(&network);
    second.join(&first.lvsd, "");
    until_quorate(&second, 1);
    second.lvsd.stop(Signal::SIGTERM);
    third.join(&first.lvsd, "");
    fourth.join(&first.lvsd, " --witness");
    until_quorate(&third, 3);
    until_quorate(&fourth, 3);
    first.lvsd.stop(Signal::SIGKILL);
    until("another DC has moved the VIP", || third.has_vip());
    first.start();
    until_quorate(&first, 3);

    second.start();
    until("the member has the current file", || file(&second) == file(&first));
    until_quorate(&second, 3);
}

#[test]
fn an_absent_director_blocks_no_command_for_good() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness, fourth] = machines(&network);
    let history: Value = serde_json::from_str(&first.lvsd.expect_exit(0, "history --json")).unwrap();
    reload_with_wrr(&first);

    // The second director starts two versions after its join.
    second.try_join(0, &first.lvsd.token(""));
    witness.join(&first.lvsd, " --witness");
    until_quorate(&witness, 1);
    fourth.try_join(0, &first.lvsd.token(""));
    second.start();
    until("the late director has the current file", || file(&second) == file(&first));
    until_quorate(&first, 3);

    let refusal = first.lvsd.expect_exit(1, "rollback");
    assert!(refusal.contains("`lvsd cluster remove`"), "{refusal}");
    let output = first.lvsd.expect_exit(0, &format!("rollback {}", history["current"]));
    assert!(output.contains("present nodes"), "{output}");
    assert!(file(&second).contains("'rr'") && file(&second).contains("\"lb4\""));

    // No other director can repeat this reload.
    second.lvsd.stop(Signal::SIGKILL);
    until_quorate(&first, 2);
    reload_with_wrr(&first);
    first.lvsd.expect_exit(0, "cluster remove lb4");
    assert!(file(&first).contains("'wrr'") && !file(&first).contains("\"lb4\""));

    // The only copy of that version is lost.
    first.lvsd.stop(Signal::SIGKILL);
    second.start();
    until_recovery_is_advised(&second, "cannot get version");
    witness.lvsd.stop(Signal::SIGKILL);
    until("the witness is dead", || second.status().cluster.is_some_and(|it| it.votes == 1));
    until_recovery_is_advised(&second, "hears no majority");
    second.lvsd.expect_exit(0, "cluster recover --yes");
    until("the survivor admits nodes", || second.lvsd.lvsd(["cluster", "token"]).status.success());
}
