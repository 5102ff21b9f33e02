//! Today's daemons start with the files that a cluster of a release has left, as after a reboot of all machines.
//!
//! | in `nodes/NAME` of a release | content |
//! |---|---|
//! | `etc` | `/etc/lvsd`. The keys were made for this test |
//! | `state` | the state directory, with `BOOT` in place of the boot id |
//! | `history.json` | on a director, the output of `lvsd history --json` |
//!
//! The cluster has the addresses of [`ThreeDirectors`]. After `lvsd cluster init` on litsha21, the director litsha22, the witness litsha23
//! and the spare director litsha24 joined. Then came two applied files, a rollback, and these commands on litsha21. None has a time limit,
//! so the state does not expire.
//!
//! ```text
//! lvsd cluster rotate-key
//! lvsd node standby litsha22
//! lvsd vip move web litsha24
//! lvsd cib set FILE    # the location "pinged"
//! lvsd realserver drain http rs2
//! lvsd realserver weight http rs1 7
//! lvsd realserver disable found 192.168.71.220:80 --local
//! ```
//!
//! From 0.4.0 on, the VIP has a route and a rule, and the standby is an open incident of an alert for `PagerDuty`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use harness::director::Director;
use harness::members::Machine;
use harness::network::Node;
use harness::three_directors::{NAMES, ThreeDirectors, VIP};
use harness::wait::until;
use lvsd::status::cluster::NodeState;
use lvsd::status::{Health, RealserverState};
use serde_json::Value;

use super::frozen;

#[test]
fn a_joined_cluster_of_a_release_continues() {
    for nodes in frozen("nodes") {
        println!("starting with {}", nodes.display());
        let network = ThreeDirectors::with_realservers(2);
        let [founder, standby, witness] = network.nodes.clone().map(|node| start(node, &nodes));
        let spare = start(network.add_machine("litsha24", 4), &nodes);
        let machines = [&founder, &standby, &witness, &spare];
        let directors = [&founder, &standby, &spare];

        until("the VIP is where the operator has moved it", || spare.has_vip());
        for machine in machines {
            until(&format!("{} is healthy, and knows the standby", machine.name), || is_settled(machine));
            assert_voters(machine);
            assert_files_are_accepted(machine, &nodes);
        }
        for director in directors {
            assert_overrides(director, director.name == founder.name);
            assert_history(director, &nodes);
            assert_events(director, &nodes);
        }
        assert!(founder.lvsd.expect_exit(0, "cib query").contains("id = \"pinged\""));
        assert_eq!(network.client.requests(&format!("{VIP}:80"), 8), ["rs1"; 8]);

        // A rollback needs the stored text of the former version, and the key and the pins of each node.
        let history = founder.lvsd.history();
        let checksum = history["versions"][1]["checksum"].as_str().unwrap();
        let former =
            fs::read_to_string(nodes.join(format!("litsha21/state/versions/{checksum}.toml"))).unwrap();
        assert_ne!(founder.lvsd.file(), former);
        founder.lvsd.expect_exit(0, "rollback");
        for director in directors {
            assert_eq!(director.lvsd.file(), former, "{}", director.name);
        }
        until("the witness has the former version", || witness.status().config.sha256 == checksum);
    }
}

fn start(node: Node, nodes: &Path) -> Machine {
    let name = node.name().to_owned();
    let lvsd = Director::new(&node, "");
    for folder in ["etc", "state"] {
        copy_privately(&nodes.join(&name).join(folder), node.directory());
    }
    let mut machine = Machine { name, node, lvsd };
    machine.start();
    machine
}

/// Git keeps no modes, and lvsd refuses keys that other users can read.
fn copy_privately(source: &Path, copy: &Path) {
    if source.is_dir() {
        fs::create_dir_all(copy).unwrap();
        fs::set_permissions(copy, Permissions::from_mode(0o700)).unwrap();
        for entry in fs::read_dir(source).unwrap() {
            let name = entry.unwrap().file_name();
            copy_privately(&source.join(&name), &copy.join(&name));
        }
    } else {
        fs::copy(source, copy).unwrap();
        fs::set_permissions(copy, Permissions::from_mode(0o600)).unwrap();
    }
}

/// The witness has the rotated key and the spare's entry only in its state directory. Without them, it would not hear all nodes.
fn is_settled(machine: &Machine) -> bool {
    let status = machine.status();
    let nodes = status.cluster.unwrap().nodes;
    let node_states = nodes.iter().map(|node| node.state);
    let mut realservers = status.services.iter().flat_map(|service| &service.realservers);
    status.health == Health::Ok
        && node_states.eq([NodeState::Online, NodeState::Standby, NodeState::Online, NodeState::Online])
        && realservers.all(|realserver| realserver.state != RealserverState::Probing)
}

fn assert_voters(machine: &Machine) {
    let nodes = machine.status().cluster.unwrap().nodes;
    let voters: Vec<_> = nodes.into_iter().filter(|node| node.voter).map(|node| node.name).collect();
    assert_eq!(voters, NAMES, "{}", machine.name);
}

/// A node continues without a file that it cannot read, and its peers would make up for most losses.
fn assert_files_are_accepted(machine: &Machine, nodes: &Path) {
    for event in machine.lvsd.events() {
        let is_error = ["state_error", "cib_rejected", "cluster_error"].contains(&event.kind.as_str());
        assert!(!is_error, "{}: {event:?}", machine.name);
    }
    let state = machine.node.directory();
    for folder in [state, &state.join("versions")] {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let extension = path.extension().unwrap_or_default();
            assert!(extension != "damaged" && extension != "refused", "{}", path.display());
        }
    }
    let key = fs::read(nodes.join(&machine.name).join("state/node.key")).unwrap();
    assert_eq!(fs::read(state.join("node.key")).unwrap(), key, "{}", machine.name);
}

fn assert_overrides(director: &Machine, has_local_override: bool) {
    let services = director.status().services;
    let find = |name: &str| {
        let mut realservers = services.iter().flat_map(|service| &service.realservers);
        realservers.find(|realserver| realserver.name == name).expect(name)
    };
    assert_eq!(find("rs1").effective_weight, 7, "{}", director.name);
    assert_eq!(find("rs2").state, RealserverState::Draining, "{}", director.name);
    let expected = if has_local_override { RealserverState::Disabled } else { RealserverState::Up };
    assert_eq!(find("192.168.71.220:80").state, expected, "{}", director.name);
}

/// Compares the versions field by field, since a later release can add fields.
fn assert_history(director: &Machine, nodes: &Path) {
    let text = fs::read_to_string(nodes.join(&director.name).join("history.json")).unwrap();
    let released: Value = serde_json::from_str(&text).unwrap();
    let today = director.lvsd.history();
    assert_eq!(today["current"], released["current"], "{}", director.name);
    for (index, version) in released["versions"].as_array().unwrap().iter().enumerate() {
        for (field, value) in version.as_object().unwrap() {
            assert_eq!(&today["versions"][index][field], value, "{}: {field} of {version}", director.name);
        }
    }
}

/// Releases before 0.4.0 store no events.
fn assert_events(director: &Machine, nodes: &Path) {
    let Ok(text) = fs::read_to_string(nodes.join(&director.name).join("state/events.jsonl")) else { return };
    let (_, answer) = director.lvsd.request("GET", "/v1/events?all=true").unwrap();
    let today: Vec<Value> = serde_json::from_str(&answer).unwrap();
    for line in text.lines() {
        let stored: Value = serde_json::from_str(line).unwrap();
        let is_same =
            |event: &Value| ["kind", "object", "what"].iter().all(|field| event[field] == stored[field]);
        assert!(today.iter().any(is_same), "{} lacks {line}", director.name);
    }
}
