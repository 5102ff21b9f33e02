//! Files and machines that an operator has copied by hand.

use std::fs;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::members::ALONE;
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, NAMES, ThreeDirectors, VIP, VIPS, with_witness};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

const VIP6: &str = "fd00:71::205";

fn reports(director: &Director, text: &str) -> bool {
    director.request("GET", "/v1/status").expect("lvsd answers").1.contains(text)
}

#[test]
fn a_director_keeps_its_vips_while_the_new_nodes_start_first() {
    let mut cluster = ThreeDirectors::with_realservers(2);
    let _servers =
        [0, 1].map(|it| Responder::start(&cluster.realservers[it], [format!("192.168.71.22{it}:1080")]));
    let ipv4 = ALONE.replace("port = 80", "port = 1080");
    let alone = format!("{ipv4}[[vip]]\nname = 'six'\naddresses = ['{VIP6}/64']\ninterface = 'eth0'\n");
    let file = with_witness() + &alone;
    cluster.prepare(3, &file);
    cluster.directors[0].write(&alone);
    for index in 0..3 {
        cluster.start_again(index);
    }
    until("the second director leaves both VIPs to the first one", || {
        [VIP, VIP6].iter().all(|address| {
            assert!(!cluster.has_address(1, address), "{address} has two owners");
            cluster.has_event(1, "vip_conflict", &format!("{address} is in use by {}", NAMES[0]))
        })
    });
    let connections = Load::connections(&cluster.client, &format!("{VIP}:1080"), 100);
    let watcher = cluster.watch_arp();
    cluster.stop(1, Signal::SIGKILL);
    cluster.start_again(1);
    until("the restarted director has probed again", || {
        cluster.status(1).cluster.unwrap().nodes[1].faults.len() == 2
    });
    throughout(Duration::from_secs(2), "the first director keeps the VIP", || cluster.owners() == [0]);

    cluster.stop(0, Signal::SIGTERM);
    cluster.directors[0].write(&file);
    cluster.start_again(0);
    until("the first director has a lease", || cluster.status(0).vips[0].mine);
    until("no problem is left", || cluster.status(1).problems.is_empty());
    connections.assert_alive("the restart with the cluster's file");
    watcher.assert_one_owner();
}

#[test]
fn a_clone_of_the_owner_is_reported_and_gets_no_lease() {
    const PROBLEM: &str = "runs on two machines";
    let mut cluster = ThreeDirectors::with_realservers(0);
    let machine = cluster.add_machine("clone", 1);
    // The second director sends to the original and the third one to the clone, so each machine could form a majority.
    for (index, target) in [(1, &cluster.nodes[0]), (2, &machine)] {
        for (link, address) in ["192.168.71.21", "192.168.68.201"].into_iter().enumerate() {
            let (interface, mac) = (format!("eth{link}"), format!("02:00:00:00:0{index}:0{link}"));
            target.run(["ip", "link", "set", &interface, "address", &mac]);
            cluster.nodes[index].run([
                "ip",
                "neighbour",
                "replace",
                address,
                "lladdr",
                &mac,
                "dev",
                &interface,
            ]);
        }
    }
    let file = format!("{CLUSTER}{VIPS}");
    cluster.start_first(2, &file);
    cluster.until_owner(0);
    cluster.directors.push(Director::new(&cluster.nodes[2], &file));
    cluster.start_again(2);
    until("the third director hears the second one", || cluster.status(2).cluster.unwrap().votes > 1);

    for name in ["authkeys", "vote.json", "cib-accepted.toml"] {
        fs::copy(cluster.nodes[0].directory().join(name), machine.directory().join(name)).unwrap();
    }
    let mut clone = Director::new(&machine, &file);
    clone.use_new_boot_id();
    clone.start_with(&["--node", NAMES[0]]);
    until("all machines report the duplicate", || {
        assert!(!machine.has_address("eth0", VIP), "the clone has the VIP");
        cluster.directors.iter().chain([&clone]).all(|director| reports(director, PROBLEM))
    });
    until("the duplicate is an event", || cluster.has_event(1, "cluster_error", PROBLEM));
    assert!(clone.events().iter().all(|event| event.kind != "vip_acquired"));
    assert_eq!(cluster.owners().len(), 1);

    clone.stop(Signal::SIGKILL);
    until("the reports end", || !cluster.directors.iter().any(|director| reports(director, PROBLEM)));
}
