//! Follows the guide to backups.

use std::fs;
use std::path::Path;

use harness::members::Machine;
use harness::three_directors::{ThreeDirectors, VIP};
use harness::wait::until;

use super::advice::{command_for, lose_state, pair_with_witness, printed_join, shell, until_healthy};

const GUIDE: &str = include_str!("../../../../docs/guides/backups.md");
const FILES: [&str; 2] = ["lvsd.toml", "authkeys"];

/// The commands below a heading of the guide.
fn commands(heading: &str) -> &'static str {
    let (_, section) = GUIDE.split_once(&format!("## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    block.split_once("```").unwrap().0
}

fn with_paths(commands: &str, etc: &Path, home: &Path) -> String {
    let commands = commands.replace("/root", &home.to_string_lossy());
    commands.replace("/etc/lvsd", &etc.to_string_lossy())
}

fn lose_disk(machine: &mut Machine) {
    lose_state(machine);
    for name in FILES {
        fs::remove_file(machine.node.directory().join(name)).unwrap();
    }
}

#[test]
fn one_node_and_then_all_nodes_are_restored() {
    let network = ThreeDirectors::with_realservers(2);
    let [mut first, mut second, mut witness] = pair_with_witness(&network);
    // The machines of the lab have their configuration and their state in one directory.
    let home = first.node.directory().join("home");
    let etc = home.join("etc");
    fs::create_dir_all(&etc).unwrap();
    for name in FILES {
        fs::copy(first.node.directory().join(name), etc.join(name)).unwrap();
    }
    shell(&first, &with_paths(commands("Back up"), &etc, &home));
    let restore = |machine: &Machine| {
        let file = machine.lvsd.config();
        shell(machine, &with_paths(commands("Restore the files"), file.parent().unwrap(), &home));
    };

    lose_disk(&mut second);
    until("lb2 is dead", || first.status().cluster.unwrap().votes == 2);
    restore(&second);
    let output = shell(&first, commands("One node is lost"));
    second.lvsd.expect_exit(0, &printed_join(&second, &output));
    second.start();
    until_healthy(&network, [&first, &second, &witness]);

    // lb2 catches up. The witness returns to the file of its join, which lacks the new lb2, and abstains.
    for (machine, abstaining) in [(&mut second, ""), (&mut witness, "lb3")] {
        lose_state(machine);
        until("the node is dead", || first.status().cluster.unwrap().votes == 2);
        machine.start();
        until("the node is back", || {
            let cluster = first.status().cluster.unwrap();
            cluster.votes == 3 && cluster.abstaining.concat() == abstaining
        });
        let command = format!("lvsd cluster replace {}", machine.name);
        until("lb1 names the node", || {
            first.status().problems.iter().any(|problem| problem.command == command)
        });
    }
    until("the refusal names the way out", || {
        first.lvsd.expect_exit(1, "cluster replace lb2").contains("stop lvsd on lb3")
    });

    for machine in [&mut first, &mut second, &mut witness] {
        lose_disk(machine);
    }
    restore(&first);
    first.start();
    shell(&first, commands("All directors are lost"));
    until("the director serves alone", || network.client.request(&format!("{VIP}:80")).is_ok());
    second.join(&first.lvsd, "");
    witness.join(&first.lvsd, " --witness");
    until_healthy(&network, [&first, &second, &witness]);
}

#[test]
fn a_witness_names_its_rotated_key_after_authkeys_are_restored() {
    let network = ThreeDirectors::with_realservers(2);
    let [first, second, witness] = pair_with_witness(&network);
    let keys = fs::read(first.node.directory().join("authkeys")).unwrap();
    first.lvsd.expect_exit(0, "cluster rotate-key");
    until_healthy(&network, [&first, &second, &witness]);
    for machine in [&first, &second, &witness] {
        fs::write(machine.node.directory().join("authkeys"), &keys).unwrap();
        machine.lvsd.expect_exit(0, "reload");
    }
    shell(&witness, &command_for(&witness, "rotate-key"));
    until_healthy(&network, [&first, &second, &witness]);
    first.lvsd.expect_exit(0, "cluster rotate-key");
}
