//! `lvsd cluster join --tie-break`.

use harness::members::Machine;
use harness::three_directors::ThreeDirectors;
use harness::wait::until;
use nix::sys::signal::Signal;

use super::advice::{lose_state, printed_join, quoted, shell};
use super::joining::{assert_refused, machines};

/// The arguments of a join with the router as the ping host.
fn pair_with(member: &Machine) -> String {
    member.lvsd.token("") + " --tie-break 192.168.71.1"
}

fn until_voters(machines: &[&Machine], count: usize) {
    until("the nodes vote", || {
        machines.iter().all(|machine| {
            machine.status().cluster.is_some_and(|cluster| cluster.quorate && cluster.voters == Some(count))
        })
    });
}

fn has_tie_break(machine: &Machine) -> bool {
    machine.status().cluster.expect("a cluster").tie_break.is_some()
}

#[test]
fn one_join_forms_a_pair_that_survives_its_founder() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, _] = machines(&network);
    let before = first.lvsd.file();
    let token = first.lvsd.token("");
    for (host, reason) in [
        ("192.168.71.31", "is an address of the director"),
        ("192.168.71.32", "is an address of lb2"),
        ("192.168.71.177", "answers no ping"),
    ] {
        assert_refused(&second, &format!("{token} --tie-break {host}"), reason);
    }
    assert_eq!(first.lvsd.file(), before);

    let arguments = pair_with(&first);
    for _ in 0..2 {
        let output = second.try_join(0, &arguments);
        assert!(output.contains("both take the VIPs"), "{output}");
    }
    second.start();
    until_voters(&[&first, &second], 2);
    first.lvsd.stop(Signal::SIGKILL);
    until("the survivor has the VIP", || second.has_vip());
}

#[test]
fn a_join_finds_the_gateway_and_can_replace_the_ping_host() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, _] = machines(&network);
    let arguments = first.lvsd.token("") + " --tie-break";
    network.router.eth(1).loss(100);
    assert_refused(&second, &arguments, "the gateway 192.168.71.1 does not answer");
    network.router.eth(1).restore();

    let output = second.try_join(0, &arguments);
    assert!(output.contains("with the gateway 192.168.71.1 as its witness"), "{output}");
    assert!(output.contains("both sides of a split"), "{output}");
    second.start();
    until_voters(&[&first, &second], 2);
    for (host, expected) in [(" 192.168.71.1", "ping"), ("", "gateway")] {
        second.try_join(0, &format!("{arguments}{host}"));
        until("both directors have the tie-break", || {
            [&first, &second]
                .iter()
                .all(|machine| machine.status().cluster.unwrap().tie_break.unwrap() == expected)
        });
    }
    first.lvsd.stop(Signal::SIGKILL);
    until("the survivor has the VIP", || second.has_vip());
}

#[test]
fn a_pair_forms_again_after_a_running_and_after_a_dead_director_is_replaced() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, _] = machines(&network);
    second.try_join(0, &pair_with(&first));
    second.start();
    until_voters(&[&first, &second], 2);

    let output = first.lvsd.expect_exit(0, "cluster replace lb2");
    assert!(output.contains("voters: lb1\n"), "{output}");
    second.lvsd.stop(Signal::SIGTERM);
    let joined = second.lvsd.expect_exit(0, &printed_join(&second, &output));
    assert!(joined.contains("both take the VIPs"), "{joined}");
    second.start();
    until_voters(&[&first, &second], 2);
    until("the successor is ready", || second.status().problems.is_empty());

    lose_state(&mut first);
    until("the successor wins the tie", || second.has_vip());
    // A tie-break is no majority.
    let refusal = second.lvsd.expect_exit(1, "cluster replace lb1");
    let (_, advice) = refusal.split_once("lost for good").expect(&refusal);
    shell(&second, &format!("{} --yes", quoted(advice)));
    first.join(&second.lvsd, "");
    until_voters(&[&first, &second], 2);
    assert!(has_tie_break(&first) && has_tie_break(&second));
    until("the pair has no problem", || {
        first.status().problems.is_empty() && second.status().problems.is_empty()
    });
}

#[test]
fn a_rollback_past_the_join_keeps_the_tie_break() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, _] = machines(&network);
    let copy = first.lvsd.config().with_file_name("copy.toml");
    let apply = |text: String| {
        std::fs::write(&copy, text).unwrap();
        first.lvsd.expect_exit(0, &format!("apply {}", copy.display()));
    };
    apply(first.lvsd.file() + "\n[host]\ntcp_timeout = '20m'\n");
    let history: serde_json::Value =
        serde_json::from_slice(&first.lvsd.lvsd(["history", "--json"]).stdout).unwrap();
    apply(first.lvsd.file().replace("'20m'", "'30m'"));
    second.try_join(0, &pair_with(&first));
    second.start();
    until_voters(&[&first, &second], 2);

    first.lvsd.expect_exit(0, &format!("rollback {}", history["current"]));
    assert!(first.lvsd.file().contains("'20m'"));
    assert!(has_tie_break(&first) && has_tie_break(&second));
}

#[test]
fn a_repeated_join_adds_the_tie_break_and_the_third_vote_ends_it() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, mut third] = machines(&network);
    second.try_join(0, &first.lvsd.token(""));
    second.try_join(0, &pair_with(&first));
    second.start();
    until_voters(&[&first, &second], 2);
    until("both directors have the tie-break", || has_tie_break(&first) && has_tie_break(&second));
    assert_refused(&third, &pair_with(&first), "only for a cluster of two directors");

    third.try_join(0, &(first.lvsd.token(" --witness") + " --witness"));
    assert!(has_tie_break(&first), "the third node has no vote yet");
    let copy = first.lvsd.config().with_file_name("copy.toml");
    std::fs::write(&copy, first.lvsd.file() + "# changed\n").unwrap();
    third.start();
    until_voters(&[&first, &second, &third], 3);
    until("no node has the tie-break", || ![&first, &second, &third].into_iter().any(has_tie_break));
    until("the files follow", || {
        [&first, &second].iter().all(|machine| !machine.lvsd.file().contains("tie_break"))
    });

    first.lvsd.expect_exit(0, &format!("apply {}", copy.display()));
    until("the line of the copy is removed", || !first.lvsd.file().contains("tie_break"));
    let refusal = first.lvsd.expect_exit(1, "rollback");
    assert!(refusal.contains("differs only in the tie_break"), "{refusal}");
}

#[test]
fn a_removal_does_not_revive_a_tie_break_that_is_left() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, mut third] = machines(&network);
    second.try_join(0, &pair_with(&first));
    third.try_join(0, &first.lvsd.token(""));
    third.start();
    // An edit that is not loaded yet prevents the automatic removal.
    let edited = third.lvsd.file() + "# unfinished\n";
    std::fs::write(third.lvsd.config(), &edited).unwrap();
    second.start();
    until_voters(&[&first, &second, &third], 3);
    until("the removal has failed", || first.lvsd.log().contains("edited by hand"));
    assert_eq!(third.lvsd.file(), edited);

    first.lvsd.expect_exit(0, "cluster remove lb3 --force");
    assert!(!has_tie_break(&first) && !has_tie_break(&second));
}
