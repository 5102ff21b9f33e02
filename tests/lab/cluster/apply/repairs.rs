//! Changes of a joined pair during an incident, with old files, and after restores. The operator does what lvsd prints.

use std::path::PathBuf;

use harness::members::{ALONE, Machine};
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use nix::sys::signal::Signal;

/// Two directors and a witness.
fn pair(network: &ThreeDirectors) -> [Machine; 3] {
    let [mut first, mut second, mut witness] = [1, 2, 3].map(|number| Machine::new(network, number));
    first.lvsd.write(ALONE);
    first.start();
    first.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    second.join(&first.lvsd, "");
    witness.join(&first.lvsd, " --witness");
    until_quorate(&first, 3);
    [first, second, witness]
}

#[track_caller]
fn until_quorate(machine: &Machine, votes: usize) {
    until(&format!("{} has quorum with {votes} votes", machine.name), || {
        machine.status().cluster.is_some_and(|cluster| cluster.quorate && cluster.votes == votes)
    });
}

#[track_caller]
fn until_served(network: &ThreeDirectors) {
    until("clients are served", || network.client.request(&format!("{VIP}:80")).is_ok());
}

#[track_caller]
fn until_healthy(network: &ThreeDirectors, machines: [&Machine; 3]) {
    for machine in machines {
        until_quorate(machine, 3);
        until(&format!("{} has no problem", machine.name), || machine.status().problems.is_empty());
    }
    until_served(network);
}

fn without_witness(file: &str) -> String {
    file.split_inclusive('\n').filter(|line| !line.contains("\"lb3\"")).collect()
}

/// Applies a file with the option that the refusal of a plain `apply` names.
#[track_caller]
fn apply_as_advised(director: &Machine, file: &str) -> String {
    let refusal = director.lvsd.expect_exit(1, &director.lvsd.apply_command(file, ""));
    let option = refusal.split([' ', '\n', ':', '`']).find(|word| word.starts_with("--")).expect(&refusal);
    director.lvsd.expect_exit(0, &director.lvsd.apply_command(file, option))
}

/// Waits until a director reports that it lacks the current version. Returns the advised command for its own file.
#[track_caller]
fn advice_for_missing_version(director: &Machine) -> String {
    let problem = || {
        director.status().problems.into_iter().find(|problem| problem.what.contains("serves its own file"))
    };
    until("the status names the missing version", || problem().is_some());
    let command = problem().unwrap().command;
    command.trim_start_matches("lvsd ").replace("FILE", director.lvsd.config().to_str().unwrap())
}

#[test]
fn a_repair_beside_a_dead_director_outlasts_its_return() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, witness] = pair(&network);
    let good = first.lvsd.file();
    first.lvsd.apply(&good.replace("port = 80", "port = 81"), "--force");
    second.lvsd.stop(Signal::SIGKILL);
    until_quorate(&first, 2);
    first.lvsd.expect_exit(0, "rollback");
    until_served(&network);

    let latest = good.replace("'rr'", "'wrr'");
    apply_as_advised(&first, &latest);
    let version = first.lvsd.history()["current"].clone();

    // The second director returns with the wrong port, while the only copy of the repair is away.
    first.lvsd.stop(Signal::SIGKILL);
    second.start();
    let supersede = advice_for_missing_version(&second);
    for command in ["rollback".to_owned(), second.lvsd.apply_command(&good, "--force --single-copy")] {
        assert!(second.lvsd.expect_exit(1, &command).contains("--supersede"));
    }

    // A restart with the file from before the last join does not change the members meanwhile.
    let own = second.lvsd.file();
    second.lvsd.write(&without_witness(&own));
    second.lvsd.stop(Signal::SIGTERM);
    second.start();
    until_quorate(&second, 2);
    second.lvsd.write(&own);

    first.start();
    until_healthy(&network, [&first, &second, &witness]);
    assert!(second.lvsd.expect_exit(1, &supersede).contains("omit --supersede"));
    assert_eq!(second.lvsd.file(), latest);
    assert_eq!(second.lvsd.history()["current"], version);
}

#[test]
fn superseding_a_version_restores_no_removed_member() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, witness] = pair(&network);
    Machine::new(&network, 4).try_join(0, &first.lvsd.token(""));
    second.lvsd.stop(Signal::SIGKILL);
    until_quorate(&first, 2);
    first.lvsd.expect_exit(0, "cluster remove lb4");
    first.lvsd.apply(&first.lvsd.file().replace("'rr'", "'wrr'"), "--single-copy");
    let superseded = first.lvsd.file();
    first.lvsd.stop(Signal::SIGKILL);

    second.start();
    let supersede = advice_for_missing_version(&second);
    until("the director serves its own file", || second.has_vip());
    until_served(&network);
    assert!(second.lvsd.file().contains("\"lb4\""));
    second.lvsd.expect_exit(0, &supersede);

    first.start();
    until_healthy(&network, [&first, &second, &witness]);
    assert_eq!(first.lvsd.file(), superseded.replace("'wrr'", "'rr'"));
    second.lvsd.expect_exit(0, "rollback");
    assert_eq!(second.lvsd.file(), superseded);
}

#[test]
fn files_from_version_control_get_the_present_members() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, second, witness] = pair(&network);
    let present = first.lvsd.file();

    let before_init = ALONE.replace("'rr'", "'wrr'");
    apply_as_advised(&second, &before_init);
    assert_eq!(first.lvsd.file(), present.replace("'rr'", "'wrr'"));
    assert!(apply_as_advised(&second, &before_init).contains("nothing to change"));

    apply_as_advised(&first, &without_witness(&present).replace("192.168.68.212", "192.168.68.99"));
    assert_eq!(second.lvsd.file(), present);
    until_healthy(&network, [&first, &second, &witness]);
}

fn snapshot_path(machine: &Machine) -> PathBuf {
    machine.node.directory().with_extension("snapshot")
}

fn take_snapshot(machine: &Machine) {
    machine.lvsd.signal(Signal::SIGSTOP);
    machine.node.run([
        PathBuf::from("cp"),
        "-a".into(),
        machine.node.directory().into(),
        snapshot_path(machine),
    ]);
    machine.lvsd.signal(Signal::SIGCONT);
}

fn restore(machine: &mut Machine) {
    machine.lvsd.stop(Signal::SIGKILL);
    std::fs::remove_dir_all(machine.node.directory()).unwrap();
    machine.node.run([
        PathBuf::from("cp"),
        "-a".into(),
        snapshot_path(machine),
        machine.node.directory().into(),
    ]);
}

#[test]
fn the_cluster_agrees_after_both_directors_return_to_snapshots() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair(&network);
    let old = first.lvsd.file();
    until_healthy(&network, [&first, &second, &witness]);
    take_snapshot(&first);
    take_snapshot(&second);
    until_healthy(&network, [&first, &second, &witness]);
    for scheduler in ["'wrr'", "'lc'"] {
        first.lvsd.apply(&old.replace("'rr'", scheduler), "");
    }

    // The first majority has the witness, whose document names a version that no director has.
    restore(&mut first);
    restore(&mut second);
    first.start();
    advice_for_missing_version(&first);
    second.start();
    second.lvsd.expect_exit(0, &advice_for_missing_version(&second));
    until_healthy(&network, [&first, &second, &witness]);
    first.lvsd.apply(&old.replace("'rr'", "'wlc'"), "");

    // The directors form a majority without the witness, and their document is from a later term.
    let term = |machine: &Machine| machine.status().cluster.unwrap().term;
    let term_of_witness = term(&witness);
    witness.lvsd.stop(Signal::SIGKILL);
    restore(&mut first);
    restore(&mut second);
    loop {
        first.start();
        second.start();
        until_quorate(&first, 2);
        if term(&first) > term_of_witness {
            break;
        }
        first.lvsd.stop(Signal::SIGKILL);
        second.lvsd.stop(Signal::SIGKILL);
    }
    first.lvsd.expect_exit(0, "node standby lb2");
    first.lvsd.expect_exit(0, "node online lb2");
    witness.start();
    until_healthy(&network, [&first, &second, &witness]);
    assert_eq!(first.lvsd.file(), old);
    first.lvsd.apply(&old.replace("'rr'", "'sed'"), "");
}
