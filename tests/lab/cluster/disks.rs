//! Directors with disks that are full, read-only or hang.

use std::thread;
use std::time::Duration;

use harness::director::error_message;
use harness::disk::Disk;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, config, drop_packets};
use harness::wait::{throughout, until};
use lvsd::status::OverrideAction;
use lvsd::status::cluster::Cib;
use nix::sys::signal::Signal;

fn cib(cluster: &ThreeDirectors, index: usize) -> Cib {
    cluster.status(index).cluster.expect("a cluster").cib
}

fn standby(cluster: &ThreeDirectors, index: usize, node: usize, word: &str) -> (bool, String) {
    let output = cluster.directors[index].lvsd(["node", word, NAMES[node]]);
    let message = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&message).into_owned())
}

fn has_problem(cluster: &ThreeDirectors, index: usize, what: &str) -> bool {
    cluster.status(index).problems.iter().any(|problem| problem.what.contains(what))
}

/// Starts three directors with their state on small file systems.
fn start(cluster: &mut ThreeDirectors) -> Vec<Disk> {
    let disks: Vec<Disk> = cluster.nodes.iter().map(Disk::new).collect();
    cluster.prepare(NAMES.len(), &config(CLUSTER, VIPS));
    for (director, disk) in cluster.directors.iter_mut().zip(&disks) {
        disk.give_to(director);
    }
    cluster.launch();
    cluster.until_settled();
    disks
}

#[test]
fn directors_with_full_disks_elect_a_dc_and_take_over() {
    let mut cluster = ThreeDirectors::new();
    let disks = start(&mut cluster);
    let dc = cluster.until_dc(&[0, 1, 2]);
    disks[1].fill();
    disks[2].fill();
    // If the owner is the DC too, the others must elect a new one.
    if dc != 0 {
        cluster.stop(dc, Signal::SIGTERM);
        cluster.start_again(dc);
    }
    cluster.cut_off(0);
    until("another director has the VIP", || cluster.has_vip(1) || cluster.has_vip(2));
    cluster.reconnect(0);
}

#[test]
fn a_majority_with_full_disks_accepts_no_changes() {
    let mut cluster = ThreeDirectors::new();
    let disks = start(&mut cluster);
    let dc = cluster.until_dc(&[0, 1, 2]);
    let [full, other] = [1, 2].map(|step| (dc + step) % NAMES.len());
    let before = cib(&cluster, full);
    assert!((0..3).all(|index| cib(&cluster, index).digest == before.digest));

    // One full disk: the others accept a change, and the director reports why it cannot follow.
    disks[full].fill();
    let (done, message) = standby(&cluster, other, 2, "standby");
    assert!(done, "{message}");
    until("both directors have the change", || {
        [dc, other].iter().all(|index| cib(&cluster, *index).version != before.version)
    });
    until("the director reports its full disk", || {
        has_problem(&cluster, full, "cannot write the cluster's state")
            && has_problem(&cluster, full, "No space left")
    });
    let events = cluster.directors[full].events();
    let mut errors = events.iter().filter(|event| event.kind == "state_error" && event.object == "cib");
    assert!(errors.any(|event| event.what.contains("No space left on device")), "{events:?}");
    until("the others report the outdated document", || {
        [dc, other]
            .iter()
            .all(|index| has_problem(&cluster, *index, "of the cluster document, which differs"))
    });
    assert_eq!(cib(&cluster, full).digest, before.digest);
    let changed = cib(&cluster, dc);

    // Two full disks: nothing changes, and the VIP stays.
    disks[other].fill();
    let (done, message) = standby(&cluster, dc, 0, "standby");
    println!("with two full disks: {message}");
    assert!(!done && message.contains("no majority has confirmed it"), "{message}");
    assert_eq!(
        [dc, other].map(|index| cib(&cluster, index).digest),
        [changed.digest.clone(), changed.digest]
    );
    assert_eq!(cib(&cluster, full).digest, before.digest);
    assert_eq!(cluster.owners(), [0]);

    // As announced, the pending change takes effect once there is space. Later changes work as usual.
    for index in [full, other] {
        disks[index].make_space();
    }
    until("the VIP moves", || !cluster.has_vip(0) && cluster.owners().len() == 1);
    let (done, message) = standby(&cluster, full, 0, "online");
    assert!(done, "{message}");
    cluster.until_owner(0);
    until("all directors have the same document", || {
        let all = [0, 1, 2].map(|index| cib(&cluster, index).digest);
        all.iter().all(|digest| *digest == all[0])
    });
    let is_healthy = |index| {
        !["of the cluster document, which differs", "cannot write the cluster's state"]
            .iter()
            .any(|what| has_problem(&cluster, index, what))
    };
    until("no problem is left", || (0..3).all(is_healthy));
}

#[test]
fn overrides_apply_on_a_director_with_a_full_disk() {
    const REALSERVER: &str = "192.168.71.220";
    let mut cluster = ThreeDirectors::new();
    let disks = start(&mut cluster);
    let dc = cluster.until_dc(&[0, 1, 2]);
    let full = (dc + 1) % NAMES.len();
    cluster.run(dc, ["vip", "move", "web", NAMES[full]]);
    disks[full].fill();
    for (index, action) in [(full, "disable"), (full, "enable"), (dc, "disable")] {
        let output = cluster.directors[index].lvsd(["realserver", action, "http", REALSERVER]);
        assert!(output.stdout.ends_with(b"on all directors\n"), "{output:?}");
        let answers = cluster.client.requests(&format!("{VIP}:80"), 6);
        assert_eq!(answers.contains(&"rs1".to_owned()), action == "enable", "{action}: {answers:?}");
    }

    disks[dc].fill();
    let message = thread::scope(|scope| {
        let command =
            scope.spawn(|| cluster.directors[dc].lvsd(["realserver", "enable", "http", REALSERVER]));
        let has_weight = || {
            cluster.status(dc).services[0].realservers[0]
                .overrides
                .iter()
                .all(|entry| entry.action != OverrideAction::Disable)
        };
        until("the override applies", has_weight);
        // An override that the cluster has failed to store is local.
        assert!(cluster.status(dc).services[0].realservers[0].overrides.iter().all(|entry| !entry.local));
        error_message(&command.join().unwrap())
    });
    assert!(message.contains("ONLY on this director"), "{message}");
}

#[test]
fn a_node_with_a_read_only_disk_starts_and_casts_no_vote() {
    let mut cluster = ThreeDirectors::new();
    let disk = Disk::new(&cluster.nodes[2]);
    disk.set_read_only(true);
    cluster.prepare(NAMES.len(), &config(CLUSTER, VIPS));
    disk.give_to(&mut cluster.directors[2]);
    cluster.start_again(0);
    cluster.start_again(2);
    until("the node reports its disk", || has_problem(&cluster, 2, "Read-only file system"));
    throughout(Duration::from_secs(10), "one vote is no majority", || {
        cluster.status(0).cluster.unwrap().dc.is_none() && cluster.owners().is_empty()
    });
    disk.set_read_only(false);
    cluster.until_owner(0);
    until("no problem is left", || !has_problem(&cluster, 2, "Read-only file system"));
}

#[test]
fn disks_that_hang_delay_no_removal_and_stop_no_director() {
    let mut cluster = ThreeDirectors::new();
    let disks = cluster.nodes.each_ref().map(Disk::ext4);
    let file = config(CLUSTER, VIPS);
    cluster.prepare(NAMES.len(), &file);
    disks.iter().zip(&mut cluster.directors).for_each(|(disk, director)| disk.give_to(director));
    cluster.launch();
    cluster.until_settled();
    let table = |index: usize| cluster.nodes[index].run(["ipvsadm", "-S", "-n"]);
    let frozen = disks.each_ref().map(Disk::freeze);

    for (realserver, address) in cluster.realservers.iter().zip(["192.168.71.220", "192.168.71.221"]) {
        drop_packets(realserver, "input", "tcp dport 80");
        until("all directors remove the realserver", || (0..3).all(|index| !table(index).contains(address)));
    }
    until("the status names the disk", || has_problem(&cluster, 0, "the disk does not answer"));
    assert!(cluster.has_event(0, "state_error", "the disk does not answer"));

    // A reload waits for the disk, and an operator does not.
    let more = format!(
        "{file}[[service]]\nname = 'mail'\nvip = 'web'\nport = 25\nforward = 'nat'\nmonitor = 'none'\nrealservers = ['192.168.71.225']\n"
    );
    thread::scope(|scope| {
        let reload = scope.spawn(|| cluster.directors[0].reload(&more));
        let drained =
            cluster.directors[0].lvsd(["realserver", "disable", "--local", "http", "192.168.71.222"]);
        assert!(String::from_utf8_lossy(&drained.stdout).contains("NOT saved yet"), "{drained:?}");
        assert!(!table(0).contains("192.168.71.222") && !reload.is_finished());
        let refusal = error_message(&reload.join().unwrap());
        assert!(refusal.contains("state.json: the disk does not answer"), "{refusal}");
    });
    assert!(!table(0).contains(":25 "), "{}", table(0));
    let answers = cluster.client.requests(&format!("{VIP}:80"), 6);
    assert!(answers.iter().all(|name| ["rs4", "rs5", "rs6"].contains(&name.as_str())), "{answers:?}");
    for director in &cluster.directors {
        assert!(!director.log().contains("makes no progress") && !director.log().contains("lease_expired"));
    }

    drop(frozen);
    until("the disk has the state", || !has_problem(&cluster, 0, "the disk does not answer"));
    assert!(cluster.directors[0].reload(&more).status.success());
    assert!(table(0).contains(":25 "));
}
