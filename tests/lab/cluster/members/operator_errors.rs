//! Old files, forgotten firewall rules and mistaken options harm no joined cluster.

use std::time::Duration;

use harness::members::{ALONE, Machine};
use harness::three_directors::{ThreeDirectors, VIP, accept_all, drop_packets};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

fn found(network: &ThreeDirectors) -> Machine {
    let mut founder = Machine::new(network, 1);
    founder.lvsd.write(ALONE);
    founder.start();
    founder.lvsd.expect_exit(0, "cluster init --yes --link 192.168.68.211");
    founder
}

fn join(network: &ThreeDirectors, number: usize, member: &Machine, role: &str) -> Machine {
    let mut machine = Machine::new(network, number);
    machine.join(&member.lvsd, role);
    machine
}

fn has_refused_file(machine: &Machine) -> bool {
    machine.status().problems.iter().any(|problem| problem.what.contains("refused the changed file"))
}

#[track_caller]
fn until_voters_are(machine: &Machine, names: [&str; 3]) {
    until(&format!("{} hears the voters {names:?}", machine.name), || {
        let nodes = machine.status().cluster.unwrap().nodes;
        nodes.iter().filter(|node| node.voter && node.state.is_heard()).map(|node| &*node.name).eq(names)
    });
}

#[test]
fn a_restart_with_the_file_from_before_a_join_changes_no_members() {
    let network = ThreeDirectors::with_realservers(2);
    let mut first = found(&network);
    let mut second = join(&network, 2, &first, "");
    let _former_witness = join(&network, 3, &first, " --witness");
    until_voters_are(&first, ["lb1", "lb2", "lb3"]);
    let old = first.lvsd.file();
    let mut witness = join(&network, 4, &first, " --witness");
    let old_of_witness = witness.lvsd.file();
    first.lvsd.expect_exit(0, "cluster remove lb3");
    let good = first.lvsd.file();
    let version = first.lvsd.history()["current"].clone();

    for director in [&mut second, &mut first] {
        director.lvsd.write(&old);
        director.lvsd.stop(Signal::SIGTERM);
        director.start();
        until_voters_are(director, ["lb1", "lb2", "lb4"]);
        until("the status names the file", || has_refused_file(director));
        assert_eq!(director.lvsd.file(), old);
    }
    // With the comment, no received file stands in for this one.
    assert!(old_of_witness.contains("lb3"));
    witness.lvsd.write(&format!("{old_of_witness}\n# restored\n"));
    witness.lvsd.stop(Signal::SIGTERM);
    witness.start();
    until_voters_are(&witness, ["lb1", "lb2", "lb4"]);
    assert!(witness.status().cluster.unwrap().nodes.iter().all(|node| node.name != "lb3"));
    until_voters_are(&first, ["lb1", "lb2", "lb4"]);
    assert_eq!(first.lvsd.history()["current"], version);

    first.lvsd.apply(&good, "--overwrite");
    for director in [&first, &second] {
        assert_eq!(director.lvsd.file(), good);
        until("the problem has ended", || !has_refused_file(director));
    }

    until("the VIP has an owner", || first.has_vip() || second.has_vip());
    let (owner, standby) = if first.has_vip() { (&mut first, &second) } else { (&mut second, &first) };
    owner.lvsd.stop(Signal::SIGKILL);
    until("the standby has taken over", || standby.has_vip());
    until("clients are served", || network.client.request(&format!("{VIP}:80")).is_ok());
}

#[test]
fn new_nodes_get_no_vote_until_they_hear_each_other() {
    let network = ThreeDirectors::with_realservers(2);
    let first = found(&network);
    let second = join(&network, 2, &first, "");
    for (hook, what) in [("input", "ip saddr 192.168.68.213"), ("output", "ip daddr 192.168.68.213")] {
        drop_packets(&second.node, hook, what);
    }
    let _witness = join(&network, 3, &first, " --witness");
    let changes = || first.lvsd.log().matches("voters_changed").count();
    let before = changes();
    throughout(Duration::from_secs(15), "the founder votes alone", || changes() == before);

    accept_all(&second.node);
    until_voters_are(&first, ["lb1", "lb2", "lb3"]);
}

#[test]
fn refusals_say_whether_a_restart_helps() {
    let network = ThreeDirectors::with_realservers(2);
    let director = found(&network).lvsd;
    let slower = director.file().replace("[cluster]", "[cluster]\nport = 700\ndeadtime = '5s'");
    let plan = format!("plan {}", director.config().display());
    for (file, advice) in
        [(ALONE, "To dissolve the cluster"), (&slower, "[cluster] port, deadtime cannot change")]
    {
        director.fail_to_apply(file, &[advice]);
        director.write(file);
        for command in [&plan, "reload"] {
            let refusal = director.expect_exit(1, command);
            assert!(refusal.contains(advice), "{refusal}");
        }
    }
    until("the status names the keys", || {
        director.request("GET", "/v1/status").unwrap().1.contains("port, deadtime needs a restart")
    });
}

#[test]
fn a_command_for_another_node_changes_nothing() {
    let network = ThreeDirectors::with_realservers(2);
    let mut first = found(&network);
    let _second = join(&network, 2, &first, "");
    for (command, advice) in [
        ("release --node lb2", "run `ssh lb2 'lvsd "),
        ("--node=lb2 node standby", " node standby lb2`"),
        ("vip move --node lb2 web --json", "\"done\""),
        ("realserver disable 192.168.71.220 --node lb2", "this node is lb1"),
        ("log-level off --node lb2", "nothing was changed"),
        ("--node lb2 ipvs -C", "nothing was changed"),
    ] {
        let refusal = first.lvsd.expect_exit(1, command);
        assert!(refusal.contains(advice), "{command}: {refusal}");
    }
    for (query, body) in [("?node=lb2", ""), ("?dry_run=true", ""), ("", "dry-run=true"), ("", "node=lb2")] {
        assert_eq!(
            first.lvsd.request_with_body("POST", &format!("/v1/release{query}"), body).unwrap().0,
            400
        );
    }
    let misspelt = format!("release --socket {}", first.node.directory().join("misspelt").display());
    assert!(first.lvsd.expect_exit(1, &misspelt).contains("another lvsd is running"));
    assert!(first.has_vip());
    assert!(first.lvsd.expect_exit(0, "history --node lb2").contains("warning: this node is lb1"));
    first.lvsd.expect_exit(0, "reload --node LB1");
    first.lvsd.expect_exit(0, "node standby lb2 --node lb2");

    first.lvsd.stop(Signal::SIGKILL);
    first.lvsd.expect_exit(1, "release --node lb2");
    assert!(network.client.request(&format!("{VIP}:80")).is_ok());
    first.lvsd.expect_exit(0, "release --node lb1");
    assert!(!first.has_vip());
}
