//! `lvsd cluster init` and `lvsd cluster recover`.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::members::{ALONE, Machine};
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

const SERVICE: &str = "192.168.71.205:80";

#[test]
fn init_asks_about_source_nat_and_the_vip_outlasts_the_daemon() {
    let network = ThreeDirectors::with_realservers(2);
    let mut first = Machine::new(&network, 1);
    let file = format!("{ALONE}source_nat = true\n");
    first.lvsd.write(&file);
    first.start();
    until("the director serves", || network.client.request(SERVICE).is_ok());

    let question = first.lvsd.expect_exit(1, "cluster init");
    assert!(question.contains(&format!("from {VIP}")) && question.contains("--yes"), "{question}");
    let error = first.lvsd.expect_exit(1, "cluster init --yes --link 192.168.71.77");
    assert!(error.contains("not an address of this machine"), "{error}");
    assert_eq!(fs::read_to_string(first.lvsd.config()).unwrap(), file);

    let keys = |suffix| first.lvsd.config().with_file_name(format!("authkeys{suffix}"));
    let backups = [keys(".old"), keys(".old.old")];
    fs::write(keys(".old"), "older").unwrap();
    fs::write(keys(""), "newer").unwrap();
    first.lvsd.expect_exit(0, "realserver disable 192.168.71.220");

    let load = Load::start(&network.client, SERVICE, 2);
    for command in ["cluster init --yes", "cluster init"] {
        let output = first.lvsd.expect_exit(0, command);
        assert_eq!(output.matches("lvsd cluster join").count(), 3, "{output}");
    }
    assert_eq!(backups.map(|it| fs::read_to_string(it).unwrap()), ["older", "newer"]);
    until("the cluster's document has the override", || {
        fs::read_to_string(first.node.directory().join("cib-committed.toml"))
            .is_ok_and(|it| it.contains("192.168.71.220"))
    });
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        first.lvsd.stop(signal);
        throughout(Duration::from_millis(1500), "the VIP stays", || first.has_vip());
        first.start();
        until("the director has quorum", || first.status().cluster.is_some_and(|it| it.quorate));
    }
    load.stop().assert_no_failures();

    restart_without_cluster_state(&mut first);
    assert!(first.lvsd.expect_exit(1, "cluster init").contains("lvsd cluster recover"));
    first.lvsd.expect_exit(0, "cluster recover --yes");
    let mut second = Machine::new(&network, 2);
    second.join(&first.lvsd, "");

    second.lvsd.stop(Signal::SIGKILL);
    forget_cluster_state(&second);
    restart_without_cluster_state(&mut first);
    second.start();
    until("nodes without a document can recover", || {
        first.lvsd.expect_exit(1, "cluster recover").contains("join again: lb2")
    });
}

fn restart_without_cluster_state(machine: &mut Machine) {
    machine.lvsd.stop(Signal::SIGKILL);
    forget_cluster_state(machine);
    machine.start();
}

/// Deletes the cluster's document, the node key and the pins.
fn forget_cluster_state(machine: &Machine) {
    for entry in fs::read_dir(machine.node.directory()).unwrap().flatten() {
        if ["cib-", "node"].iter().any(|it| entry.file_name().to_string_lossy().starts_with(it)) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

#[test]
fn the_survivor_recovers_and_two_former_members_take_nothing() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    cluster.start_with(&format!("{CLUSTER}{ALONE}"));
    cluster.until_settled();
    // The first node verifies the notice by a pin, and the second one by the key of the heartbeats.
    for index in [0, 2] {
        cluster.directors[index].expect_exit(0, "allow-apply");
    }
    cluster.directors[2].expect_exit(0, "realserver disable 192.168.71.220");
    cluster.directors[2].expect_exit(0, "node standby");
    assert!(cluster.directors[2].expect_exit(1, "cluster recover --yes").contains("majority"));
    assert!(cluster.directors[2].expect_exit(1, "allow-apply --without litsha21").contains("is heard"));

    (0..2).for_each(|index| cluster.stop(index, Signal::SIGKILL));
    until("the command asks", || {
        cluster.directors[2].expect_exit(1, "cluster recover").contains("again: litsha21, litsha22. If")
    });
    let without = "--without litsha21 --without litsha22";
    assert!(cluster.directors[2].expect_exit(1, "allow-apply").contains(without));
    assert!(cluster.directors[2].expect_exit(0, &format!("allow-apply {without}")).contains(without));
    cluster.stop(2, Signal::SIGKILL);
    cluster.directors[2].start_with(&["--node", NAMES[2]]);
    assert!(cluster.directors[2].expect_exit(1, "cluster recover").contains("never learns"));
    cluster.directors[2].expect_exit(0, "cluster recover --yes");
    until("the survivor serves", || cluster.has_vip(2) && cluster.client.request(SERVICE).is_ok());
    assert!(cluster.client.requests(SERVICE, 4).iter().all(|it| it.contains("rs2")));

    let watcher = cluster.watch_arp();
    assert_former_members_end(&mut cluster);
    let (survivor, next) = (&cluster.directors[2], cluster.nodes[2].directory().join("next.toml"));
    let file = fs::read_to_string(survivor.config()).unwrap();
    assert!(!file.contains(NAMES[0]), "{file}");
    fs::write(&next, file.replace("'rr'", "'wrr'")).unwrap();
    survivor.expect_exit(0, &format!("apply {}", next.display()));
    let mut new = Machine::new(&cluster, 4);
    new.join(survivor, "");
    assert!(fs::read_to_string(new.lvsd.config()).unwrap().contains("id = 4"));

    // Now no director can tell the former members.
    cluster.stop(2, Signal::SIGTERM);
    assert_former_members_end(&mut cluster);
    watcher.assert_one_owner();
}

fn assert_former_members_end(cluster: &mut ThreeDirectors) {
    (0..2).for_each(|index| cluster.directors[index].launch(&["--node", NAMES[index]]));
    for director in &mut cluster.directors[..2] {
        assert_eq!(director.wait().code(), Some(78));
        let status = String::from_utf8(director.lvsd(["status"]).stderr).unwrap();
        assert!(status.contains("litsha23 has continued without it"), "{status}");
    }
    assert_eq!(cluster.owners(), [2], "the owners are {:?}", cluster.owners());
}
