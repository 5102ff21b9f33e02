//! `lvsd cluster token` and `lvsd cluster join`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::thread::sleep;
use std::time::Duration;

use harness::members::{ALONE, Machine};
use harness::three_directors::ThreeDirectors;
use harness::wait::until;
use nix::sys::signal::Signal;

/// A cluster of one, and two new machines.
pub(super) fn machines(network: &ThreeDirectors) -> [Machine; 3] {
    let mut machines = [1, 2, 3].map(|number| Machine::new(network, number));
    machines[0].lvsd.write(ALONE);
    machines[0].start();
    machines[0].lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    machines
}

#[track_caller]
pub(super) fn assert_refused(machine: &Machine, arguments: &str, reason: &str) {
    let before = fs::read(machine.lvsd.config()).ok();
    let error = machine.try_join(1, arguments);
    assert!(error.contains(reason), "{error}");
    assert_eq!(fs::read(machine.lvsd.config()).ok(), before);
}

/// Changes the character that is `distance` before the end.
fn mistyped(token: &str, distance: usize) -> String {
    let (start, end) = token.split_at(token.len() - distance);
    format!("{start}{}{}", if end.starts_with('A') { 'B' } else { 'A' }, &end[1..])
}

/// The number of members, and the votes that they need.
fn size(machine: &Machine) -> (usize, usize) {
    machine.status().cluster.map(|it| (it.nodes.len(), it.votes_needed)).expect("a cluster")
}

#[test]
fn a_token_admits_one_machine_in_one_role() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, second, third] = machines(&network);
    let token = first.lvsd.token("");
    assert_refused(&third, &mistyped(&token, 40), "the token is wrong");
    assert_refused(&third, &mistyped(&token, 5), "not the director that made this token");
    assert_refused(&third, &format!("{token} --witness"), "is for a director");
    assert_refused(&third, &first.lvsd.token(" --witness"), "is for a witness");
    third.lvsd.write(ALONE);
    assert_refused(&third, &token, "a join would replace it");
    fs::remove_file(third.lvsd.config()).unwrap();
    assert_eq!(size(&first), (1, 1));

    second.try_join(0, &token);
    assert_refused(&third, &token, "used already");
    first.lvsd.expect_exit(0, "cluster remove lb2");
    assert_refused(&second, &token, "used already");
    second.try_join(0, &first.lvsd.token(""));
    assert!(second.lvsd.config().with_extension("toml.old").exists());
    let log = first.lvsd.log();
    assert!(log.contains("may not join") && !log.contains("lvsd1-"), "{log}");

    let token = first.lvsd.token("");
    first.lvsd.stop(Signal::SIGTERM);
    first.start();
    until("the director has quorum", || first.status().cluster.is_some_and(|it| it.quorate));
    assert_refused(&third, &token, "without an open token");
}

#[test]
fn init_join_and_the_doctor_warn_about_a_link_address_from_dhcp() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, second, third] = [1, 2, 3].map(|number| Machine::new(&network, number));
    for (machine, address) in [(&first, "192.168.68.211/24"), (&second, "192.168.68.212/24")] {
        machine.node.run(
            format!("ip address change {address} dev eth1 valid_lft 3600 preferred_lft 3600").split(' '),
        );
    }
    let warning = |number| format!("The link address 192.168.68.21{number} has a limited lifetime");

    first.lvsd.write(ALONE);
    first.start();
    let output = first.lvsd.expect_exit(0, "cluster init --link 192.168.68.211");
    assert!(output.contains(&warning(1)), "{output}");
    let diagnosis = String::from_utf8(first.lvsd.lvsd(["doctor"]).stdout).unwrap();
    assert!(diagnosis.contains(&warning(1)), "{diagnosis}");

    for (machine, number, is_dynamic) in [(&second, 2, true), (&third, 3, false)] {
        let output = machine.try_join(0, &first.lvsd.token(""));
        assert_eq!(output.contains(&warning(number)), is_dynamic, "{output}");
    }
}

/// Only `scripts/test --long` runs this test.
#[test]
fn a_token_expires() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, second, _] = machines(&network);
    let token = first.lvsd.token("");
    sleep(Duration::from_mins(15));
    assert_refused(&second, &token, "without an open token");
    let next = first.lvsd.token("");
    assert_refused(&second, &token, "expired");
    second.try_join(0, &next);
}

#[test]
fn a_killed_join_leaves_no_voter_and_can_be_repeated() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, _] = machines(&network);
    let command = second.lvsd.join_command(&second.name, &first.lvsd.token(""));
    let mut delays = std::iter::successors(Some(Duration::from_millis(5)), |it| Some(*it * 9 / 8));
    let mut attempts = 0;
    let status = delays.find_map(|delay| {
        attempts += 1;
        let (members, votes_needed) = size(&first);
        println!("{members} members; the next join gets {delay:?}");
        assert!(members <= 2 && votes_needed == 1);
        second.lvsd.kill_after(delay, &command)
    });
    assert_eq!(status, Some(0));
    assert!(attempts > 1, "no join was killed");
    second.start();
    // The log shows the quorum at once, when the new member does not know the voters yet.
    until("the new member has quorum", || second.lvsd.log().contains("quorum_gained"));
    assert_eq!(size(&first), (2, 1));
}

#[test]
fn a_new_member_with_slow_heartbeats_reports_no_lost_majority() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, _] = machines(&network);
    let timers = "[cluster]\nkeepalive = '4s'\ndeadtime = '16s'";
    fs::write(first.lvsd.config(), first.lvsd.file().replace("[cluster]", timers)).unwrap();
    first.lvsd.stop(Signal::SIGTERM);
    first.start();
    until("the founder serves again", || {
        first.has_vip() && first.status().cluster.is_some_and(|it| it.quorate)
    });
    second.join(&first.lvsd, "");
    until("the new member has quorum", || second.lvsd.log().contains("quorum_gained"));
    second.lvsd.expect_exit(0, "cluster token");
}

#[test]
fn a_removal_waits_until_a_new_member_may_vote() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, _] = machines(&network);
    let file = fs::read_to_string(first.lvsd.config()).unwrap();
    fs::write(first.lvsd.config(), file.replace("[cluster]", "[cluster]\ninitdead = '55s'")).unwrap();
    first.lvsd.expect_exit(0, "reload");
    second.join(&first.lvsd, "");
    // The log shows the quorum at once, when the new member does not know the voters yet.
    until("the new member has quorum", || second.lvsd.log().contains("quorum_gained"));
    second.lvsd.expect_exit(0, "cluster remove lb1");
    until("the VIP has moved", || second.has_vip());
}

#[test]
fn an_interrupted_join_leaves_no_voter_and_can_be_repeated() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, mut third] = machines(&network);
    let (token, file) = (first.lvsd.token(""), second.lvsd.config());
    assert_refused(&second, &format!("{token} --link 192.168.68.77"), "not an address of this machine");
    third.node.run("ip link delete eth0".split(' '));
    assert_refused(&third, &first.lvsd.token(""), "eth0");
    assert_eq!(size(&first), (1, 1));

    // The first write after the cluster has added the machine fails.
    let obstacle = file.with_file_name("node-pins.json.new");
    fs::create_dir(&obstacle).unwrap();
    assert_refused(&second, &token, "The cluster lists lb2 now");
    fs::remove_dir(obstacle).unwrap();
    third.join(&first.lvsd, " --witness");
    second.try_join(0, &token);
    // The command ends before each of the other writes, and before the start.
    for missing in [&["authkeys", "lvsd.toml"][..], &["lvsd.toml"], &[]] {
        for name in missing {
            fs::remove_file(file.with_file_name(name)).unwrap();
        }
        let output = second.try_join(0, &first.lvsd.token(""));
        assert!(output.contains("lvsd run --node lb2"), "{output}");
    }
    assert_eq!(size(&first), (3, 1));
    assert_eq!(fs::read(&file).unwrap(), fs::read(first.lvsd.config()).unwrap());
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    assert!(!fs::read_to_string(third.lvsd.config()).unwrap().contains("realservers"));

    second.start();
    until("all three vote", || first.status().cluster.is_some_and(|it| it.votes == 3));
    assert!(second.try_join(0, &token).contains("already"));
    assert_refused(&second, &format!("{token} --link 192.168.71.32"), "other links");

    second.node.run("ip link set eth0 down".split(' '));
    until("the fault is known", || second.status().cluster.is_some_and(|it| !it.nodes[1].faults.is_empty()));
    let refusal = second.lvsd.expect_exit(1, "cluster remove lb1 --force");
    assert!(refusal.contains("no other director is ready") && first.has_vip(), "{refusal}");
}
