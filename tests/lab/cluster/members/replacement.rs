//! `lvsd cluster replace`, and the other ways out after a mishap with a machine.

use std::fs;
use std::os::unix::fs::symlink;

use harness::client::Load;
use harness::members::Machine;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;
use lvsd::config::{Node, edit};
use nix::sys::signal::Signal;

use super::advice::{command_for, lose_state, pair_with_witness, printed_join, quoted, shell, until_healthy};
use super::joining::machines;

const LOST_KEY: &str = "has lost the node key";
const PREFERENCE: &str = "prefer = { lb1 = 200, lb2 = 100 }";

fn entry(director: &Machine, name: &str) -> Node {
    let nodes = edit::nodes(director.lvsd.file().as_bytes()).unwrap();
    nodes.into_iter().find(|node| node.name.as_str() == name).unwrap()
}

#[test]
fn all_advice_for_a_reinstalled_director_leads_to_its_replacement() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, witness] = pair_with_witness(&network);
    let file = first.lvsd.file().replace("'eth0'", &format!("'eth0'\n{PREFERENCE}"));
    first.lvsd.apply(&file, "");
    let version = first.lvsd.history()["current"].clone();
    let before = entry(&first, "lb2");
    let watcher = network.watch_arp();
    let load = Load::start(&network.client, &format!("{VIP}:80"), 1);

    lose_state(&mut second);
    until("lb2 is dead", || first.status().cluster.unwrap().votes == 2);
    second.start();
    let command = command_for(&first, LOST_KEY);
    assert_eq!(command_for(&second, LOST_KEY), format!("ssh lb1 {command}"));
    for director in [&first.lvsd, &second.lvsd] {
        director.fail_to_apply(&file.replace("'rr'", "'wrr'"), &[&command]);
        assert_eq!(quoted(&director.expect_exit(1, "allow-apply")), command);
    }
    assert!(first.lvsd.expect_exit(1, "cluster remove lb2").contains("lvsd cluster replace"));

    shell(&first, &command);
    // An operator who has lost the token finds the way in the status.
    let retirement =
        || first.status().problems.into_iter().find(|problem| problem.what.contains("let a successor join"));
    until("the status names the retired node", || retirement().is_some());
    assert_eq!(quoted(&retirement().unwrap().what), command);
    let output = shell(&first, &command);
    assert!(output.contains("voters: lb1, lb3\n"), "{output}");
    let join = printed_join(&second, &output);
    assert!(second.lvsd.expect_exit(1, &join).contains("stop it"));
    second.lvsd.stop(Signal::SIGTERM);
    let as_witness = first.lvsd.token(" --witness") + " --witness";
    assert!(second.try_join(1, &as_witness).contains("lb2 is a director"));

    // The first write after the change of the cluster fails.
    let obstacle = second.node.directory().join("node-pins.json.new");
    fs::create_dir(&obstacle).unwrap();
    assert!(second.lvsd.expect_exit(1, &join).contains("The cluster lists lb2 now"));
    fs::remove_dir(obstacle).unwrap();
    second.lvsd.expect_exit(0, &join);
    second.start();
    until_healthy(&network, [&first, &second, &witness]);
    load.stop().assert_no_failures();
    watcher.assert_one_owner();

    let after = entry(&first, "lb2");
    assert!(after.id > before.id && after.key != before.key, "{after:?}");
    assert!(first.lvsd.file().contains(PREFERENCE));
    second.lvsd.apply(&first.lvsd.file().replace("'rr'", "'wrr'"), "");
    second.lvsd.expect_exit(0, &format!("rollback {version}"));
    assert!(first.lvsd.file().contains(PREFERENCE));
    assert_eq!(entry(&first, "lb2"), after);
}

#[test]
fn a_witness_gets_another_address_and_a_clone_replaces_a_running_director() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, second, mut witness] = pair_with_witness(&network);
    let before = entry(&first, "lb3");
    witness.node.run("ip address add 192.168.68.219/24 dev eth1".split(' '));
    let refusal = witness.try_join(1, &(first.lvsd.token(" --witness") + " --witness --link 192.168.68.219"));
    assert!(first.lvsd.expect_exit(1, "cluster replace lb3").contains("--force"));
    let output = shell(&first, &format!("{} --force", quoted(&refusal)));
    witness.lvsd.stop(Signal::SIGTERM);
    witness.lvsd.expect_exit(0, &(printed_join(&witness, &output) + " --link 192.168.68.219"));
    witness.start();
    until_healthy(&network, [&first, &second, &witness]);
    let after = entry(&first, "lb3");
    assert_eq!(after.links[0].to_string(), "192.168.68.219");
    assert_ne!(after.key, before.key);

    let mut clone = Machine { name: first.name.clone(), ..Machine::new(&network, 4) };
    symlink("linked.toml", clone.lvsd.config()).unwrap();
    for name in ["lvsd.toml", "authkeys", "node.key", "node-pins.json", "vote.json", "cib-accepted.toml"] {
        fs::copy(second.node.directory().join(name), clone.node.directory().join(name)).unwrap();
    }
    let token = second.lvsd.token("");
    let clearing = clone.try_join(1, &token);
    shell(&clone, quoted(&clearing));
    let name_in_use = clone.try_join(1, &token);
    let output = shell(&second, &format!("{} --force", quoted(&name_in_use)));
    clone.lvsd.expect_exit(0, &printed_join(&clone, &output));
    assert!(clone.lvsd.config().is_symlink());
    clone.start();
    assert_eq!(first.lvsd.wait().code(), Some(78));
    until_healthy(&network, [&clone, &second, &witness]);
}

#[test]
fn the_cluster_lists_a_clone_only_without_the_copied_state() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, clone, _] = machines(&network);
    let path = |name: &str| clone.node.directory().join(name);
    let token = first.lvsd.token("");
    for name in ["lvsd.toml", "authkeys", "vote.json", "cib-accepted.toml"] {
        fs::copy(first.node.directory().join(name), path(name)).unwrap();
    }

    // The vote cannot be set aside while each name for its backup is taken, or too long.
    let mut backup = "vote.json.old".to_owned();
    while fs::write(path(&backup), "").is_ok() {
        backup.push_str(".old");
    }
    assert!(clone.try_join(1, &token).contains("cannot rename"));
    assert!(!first.lvsd.file().contains("lb2"));
    fs::remove_file(path("vote.json.old")).unwrap();

    fs::create_dir(path("node-pins.json.new")).unwrap();
    let failure = clone.try_join(1, &token);
    assert!(failure.contains("The cluster lists lb2 now"), "{failure}");
    assert!(failure.contains("vote.json.old, ") && failure.contains("cib-accepted.toml.old"), "{failure}");
    fs::remove_dir(path("node-pins.json.new")).unwrap();
    clone.try_join(0, &token);
    assert_eq!(clone.lvsd.file(), first.lvsd.file());
    assert!(!path("vote.json").exists() && !path("cib-accepted.toml").exists());
}

#[test]
fn remove_takes_the_vote_of_an_id_that_only_the_document_lists() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    let file = first.lvsd.file().replace("id = 3", "id = 7");
    for machine in [&mut witness, &mut second, &mut first] {
        machine.lvsd.stop(Signal::SIGTERM);
        machine.lvsd.write(&file);
    }
    first.start();
    second.start();
    until("the file is a version", || first.lvsd.lvsd(["cluster", "token"]).status.success());
    assert_eq!(first.status().cluster.unwrap().missing_voters, ["lb3"]);
    let refusal = first.lvsd.expect_exit(1, "cluster remove lb3");
    let remove = quoted(&refusal).strip_prefix("lvsd ").unwrap();
    assert!(first.lvsd.expect_exit(1, remove).contains("only two voters"));
    assert!(first.lvsd.expect_exit(1, "cluster remove lb2 --force").contains("remove lb3 first"));

    witness.start();
    until("the witness follows the DC", || witness.status().cluster.unwrap().quorate);
    assert!(first.lvsd.expect_exit(0, remove).contains("stays a member"));
    assert!(first.lvsd.expect_exit(1, remove).contains("there is no node"));
    until_healthy(&network, [&first, &second, &witness]);
    assert_eq!(first.lvsd.file(), file);
}
