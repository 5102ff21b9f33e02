//! Clients notice nothing when a director is stopped or put into standby.

use harness::client::Load;
use harness::responder::Responder;
use harness::three_directors::{CLUSTER, ThreeDirectors, VIP, VIPS, config};
use nix::sys::signal::Signal;

/// Direct routing, and a scheduler with which all directors choose the same realserver for a client.
fn direct_routing() -> String {
    let file = config(CLUSTER, VIPS);
    assert!(file.contains("scheduler = \"rr\"\nforward = \"nat\""));
    file.replace("scheduler = \"rr\"\nforward = \"nat\"", "scheduler = \"sh\"\nforward = \"dr\"")
}

#[test]
fn no_request_fails_during_a_stop_or_standby_of_a_director() {
    let mut cluster = ThreeDirectors::new();
    for director in &cluster.nodes {
        director.set_sysctl("ipv4/vs/sloppy_tcp", "1");
    }
    let take = |realserver| {
        let realserver: &harness::network::Node = realserver;
        realserver.set_sysctl("ipv4/conf/all/arp_ignore", "1");
        realserver.set_sysctl("ipv4/conf/all/arp_announce", "2");
        realserver.add_address("lo", &format!("{VIP}/32"));
        Responder::start(realserver, [format!("{VIP}:80")])
    };
    let _responders: Vec<Responder> = cluster.realservers.iter().map(take).collect();
    cluster.start_with(&direct_routing());
    cluster.until_settled();
    let probe = Load::patient_probes(&cluster.station, &format!("{VIP}:80"));
    probe.wait_for_answers(20);
    for _ in 0..2 {
        cluster.stop(0, Signal::SIGTERM);
        probe.wait_for_answers(20);
        cluster.start_again(0);
        cluster.until_settled();
    }
    cluster.run(0, ["node", "standby"]);
    probe.wait_for_answers(20);
    cluster.run(0, ["node", "online"]);
    cluster.until_settled();
    let results = probe.stop();
    println!("{} requests answered, longest gap {:?}", results.answered(), results.longest_gap());
    results.assert_no_failures();
}
