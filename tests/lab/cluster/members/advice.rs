//! An operator who runs the commands that lvsd prints.

use harness::director::LVSD;
use harness::members::{ALONE, Machine};
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use nix::sys::signal::Signal;

/// Two directors and a witness.
pub(super) fn pair_with_witness(network: &ThreeDirectors) -> [Machine; 3] {
    let [mut first, mut second, mut witness] = [1, 2, 3].map(|number| Machine::new(network, number));
    first.lvsd.write(ALONE);
    first.start();
    first.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    second.join(&first.lvsd, "");
    witness.join(&first.lvsd, " --witness");
    until_healthy(network, [&first, &second, &witness]);
    [first, second, witness]
}

#[track_caller]
pub(super) fn until_healthy(network: &ThreeDirectors, machines: [&Machine; 3]) {
    for machine in machines {
        until(&format!("{} hears three voters, and has no problem", machine.name), || {
            let status = machine.status();
            status.problems.is_empty() && status.cluster.is_some_and(|cluster| cluster.votes == 3)
        });
    }
    until("clients are served", || network.client.request(&format!("{VIP}:80")).is_ok());
}

/// Waits for the problem with this phrase, and returns its command.
#[track_caller]
pub(super) fn command_for(machine: &Machine, phrase: &str) -> String {
    let mut found = None;
    until(&format!("{} reports {phrase:?}", machine.name), || {
        found = machine.status().problems.into_iter().find(|problem| problem.what.contains(phrase));
        found.is_some()
    });
    found.unwrap().command
}

/// The first command that a message quotes.
#[track_caller]
pub(super) fn quoted(message: &str) -> &str {
    message.split('`').nth(1).expect(message)
}

/// Runs shell commands, in which `lvsd` reaches the daemon of this machine.
pub(super) fn shell(machine: &Machine, commands: &str) -> String {
    let socket = machine.lvsd.socket();
    let script = format!("lvsd() {{ '{LVSD}' --socket '{}' \"$@\"; }}\n{commands}", socket.display());
    machine.node.run(["sh", "-ec", &script])
}

/// The arguments of the join that `output` prints, with the options that the lab needs.
pub(super) fn printed_join(machine: &Machine, output: &str) -> String {
    let arguments = output.lines().find_map(|line| line.strip_prefix("  lvsd ")).expect(output);
    format!("{arguments} --no-start -c {}", machine.lvsd.config().display())
}

/// Ends the daemon, and leaves nothing of it in the kernel and in the state directory.
pub(super) fn lose_state(machine: &mut Machine) {
    machine.lvsd.stop(Signal::SIGKILL);
    machine.lvsd.expect_exit(0, "release");
    let directory = machine.node.directory();
    shell(
        machine,
        &format!("cd '{}'; rm -rf versions *.json cib-* node.key received-* authkeys-*", directory.display()),
    );
}
