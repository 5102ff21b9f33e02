//! `lvsd cluster add-link`, `remove-link` and `change-address`.

use harness::client::Load;
use harness::members::Machine;
use harness::three_directors::{ThreeDirectors, VIP, accept_all, drop_packets};
use harness::wait::until;
use lvsd::config::edit;
use lvsd::status::cluster::{LinkState, SyncState};
use nix::sys::signal::Signal;

use super::advice::{lose_state, pair_with_witness, quoted, shell, until_healthy};
use super::joining::machines;

const ADD_LINK: &str = "cluster add-link lb1=192.168.71.31 lb2=192.168.71.32 lb3=192.168.71.33";

#[track_caller]
fn assert_refused(director: &Machine, command: &str, cause: &str) {
    let before = director.lvsd.file();
    let refusal = director.lvsd.expect_exit(1, command);
    assert!(refusal.contains(cause), "{refusal}");
    assert_eq!(director.lvsd.file(), before);
}

#[track_caller]
fn until_links(machine: &Machine, states: &[LinkState]) {
    until(&format!("the links of {} are {states:?}", machine.name), || {
        let nodes = machine.status().cluster.unwrap().nodes;
        let mut peers = nodes.iter().filter(|node| node.name != machine.name);
        peers.all(|peer| peer.links.iter().map(|link| &link.state).eq(states))
    });
}

fn count_events(machine: &Machine, kinds: &[&str]) -> usize {
    machine.lvsd.events().iter().filter(|event| kinds.iter().any(|kind| event.kind == *kind)).count()
}

#[test]
fn the_advised_link_is_added_under_load_and_outlasts_the_first_link() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, second, witness] = pair_with_witness(&network);
    let all = [&first, &second, &witness];
    let check = || first.lvsd.expect_exit(0, &format!("check --node lb1 {}", first.lvsd.config().display()));
    let warnings = check();
    let (_, advice) = warnings.split_once("only one heartbeat link").expect(&warnings);
    let mut command = quoted(advice).to_owned();
    for number in 1..=3 {
        command = command.replacen("ADDRESS", &format!("192.168.71.3{number}"), 1);
    }
    let disruptions = || all.map(|machine| count_events(machine, &["quorum_lost", "node_dead"]));
    let disruptions_before = disruptions();
    let sync_failures = count_events(&second, &["sync_failed"]);
    let load = Load::start(&network.client, &format!("{VIP}:80"), 4);

    assert_refused(&first, &ADD_LINK.replace(".33", ".39"), "lb3: 192.168.71.39 is not an address");
    assert_refused(&first, &ADD_LINK.replace("192.168.71.31", VIP), "would move with the VIP");
    let output = shell(&first, &command);
    assert!(output.contains("link 2 works"), "{output}");
    assert!(!check().contains("only one heartbeat link"));
    assert_eq!(count_events(&second, &["sync_failed"]), sync_failures);

    for machine in all {
        machine.node.eth(1).cut();
    }
    for machine in all {
        until_links(machine, &[LinkState::Down, LinkState::Up]);
    }
    until("the stream on the first link has ended", || {
        count_events(&second, &["sync_failed"]) > sync_failures
    });
    until("the connections are copied on the new link", || {
        let nodes = second.status().cluster.unwrap().nodes;
        nodes[0].sync.as_ref().is_some_and(|sync| sync.received.state == SyncState::Complete)
    });
    load.stop().assert_no_failures();
    assert_refused(&first, "cluster remove-link 2", "lb2 does not hear lb1 on link 1");
    assert_eq!(disruptions(), disruptions_before);
}

#[test]
fn a_silent_link_is_reported_and_new_addresses_outlast_old_files() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, mut second, mut witness] = pair_with_witness(&network);
    let old_file = first.lvsd.file();
    let old_version = first.lvsd.history()["current"].clone();

    // The director that runs the command hears both other nodes.
    drop_packets(&witness.node, "input", "ip saddr 192.168.71.32 udp dport 694");
    let failure = first.lvsd.expect_exit(1, ADD_LINK);
    assert!(failure.contains("but lb3 does not hear lb2 on link 2."), "{failure}");
    shell(&first, quoted(&failure));
    assert_eq!(first.lvsd.file(), old_file);
    until_healthy(&network, [&first, &second, &witness]);
    accept_all(&witness.node);
    drop_packets(&witness.node, "input", "ip saddr 192.168.71.32 tcp dport 694");
    let failure = first.lvsd.expect_exit(1, ADD_LINK);
    assert!(failure.contains("but lb2 gets no TCP connection to lb3 on link 2."), "{failure}");
    accept_all(&witness.node);
    let repeated = second.lvsd.expect_exit(0, ADD_LINK);
    assert!(repeated.contains("nothing to change") && repeated.contains("link 2 works"), "{repeated}");

    let load = Load::start(&network.client, &format!("{VIP}:80"), 4);
    move_address(&first, "192.168.68.211", "192.168.68.219");
    let swapped = first.lvsd.expect_exit(1, "cluster change-address 192.168.68.219=192.168.68.211");
    let output = shell(&first, quoted(&swapped));
    assert!(output.contains("link 1 works"), "{output}");
    let repeated = shell(&second, quoted(&swapped));
    assert!(repeated.contains("nothing to change"), "{repeated}");
    until_healthy(&network, [&first, &second, &witness]);
    load.stop().assert_no_failures();

    let file = first.lvsd.file();
    first.lvsd.apply(&format!("{file}\n[status]\nlisten = '192.168.71.31:8694'\n"), "");
    assert_refused(&first, "cluster remove-link 2", "another `listen`");
    first.lvsd.expect_exit(0, &format!("rollback {old_version}"));
    assert_eq!(edit::nodes(first.lvsd.file().as_bytes()), edit::nodes(file.as_bytes()));
    second.lvsd.write(&old_file);
    // The witness still has the lvsd.toml of its join.
    for machine in [&mut second, &mut witness] {
        machine.lvsd.stop(Signal::SIGTERM);
        machine.start();
        until_links(machine, &[LinkState::Up, LinkState::Up]);
    }
}

#[test]
fn a_director_that_is_restored_at_another_address_is_told_how_to_change_it() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = machines(&network);
    lose_state(&mut first);
    move_address(&first, "192.168.68.211", "192.168.68.219");
    first.start();
    first.lvsd.expect_exit(0, "cluster recover --yes");

    let refusal = first.lvsd.expect_exit(1, "cluster token");
    let command = quoted(&refusal);
    until("the status has the same advice", || {
        first.status().problems.iter().any(|problem| problem.what.contains(command))
    });
    shell(&first, &command.replace("ADDRESS", "192.168.68.219"));
    second.join(&first.lvsd, "");
    witness.join(&first.lvsd, " --witness");
    until_healthy(&network, [&first, &second, &witness]);
}

#[test]
fn a_single_link_moves_to_another_network_as_advised() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, second, witness] = pair_with_witness(&network);
    let temporary = "lb1=fd00:71::31 lb2=fd00:71::32 lb3=fd00:71::33";
    let pairs = [1, 2, 3].map(|number| format!("192.168.68.21{number}=192.168.71.3{number}")).join(" ");
    let load = Load::start(&network.client, &format!("{VIP}:80"), 4);
    let refusal = first.lvsd.expect_exit(1, &format!("cluster change-address {pairs}"));
    let commands = refusal.split('`').skip(1).step_by(2);
    for (command, operands) in commands.zip([temporary, pairs.as_str(), ""]) {
        shell(&first, &format!("{command} {operands}"));
    }
    until_links(&witness, &[LinkState::Up]);
    until_healthy(&network, [&first, &second, &witness]);
    assert!(!second.lvsd.file().contains("192.168.68."));
    load.stop().assert_no_failures();
}

fn move_address(machine: &Machine, old: &str, new: &str) {
    shell(machine, &format!("ip address delete {old}/24 dev eth1; ip address add {new}/24 dev eth1"));
}
