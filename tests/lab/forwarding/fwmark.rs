//! Services by firewall mark, which can combine several ports.

use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, VIP, service};

use super::schedulers::assert_cycle;

#[test]
fn two_ports_share_one_service() {
    let answers = alternate("");
    assert_cycle(&answers, &["rs1", "rs2", "rs3"]);
}

#[test]
fn persistence_spans_both_ports() {
    let answers = alternate("persistent = '300s'");
    assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
}

/// Sends requests to ports 80 and 443 alternately. The firewall mark makes them one service.
fn alternate(keys: &str) -> Vec<String> {
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let mark = format!("ip daddr {VIP} tcp dport {{ 80, 443 }} meta mark set 1");
    topology.director.run([
        "nft",
        &format!(
            "table ip lab {{ chain prerouting {{ type filter hook prerouting priority mangle; {mark}; }}; }}"
        ),
    ]);
    let web = format!("fwmark = 1\nscheduler = 'rr'\n{keys}");
    let _director = topology.start_director(&service(&web, realservers.iter().map(Realserver::toml)));

    let ports = [80, 443].into_iter().cycle();
    ports.take(6).map(|port| topology.client.request(&format!("{VIP}:{port}")).unwrap()).collect()
}
