//! What `lvsd realserver --wait` waits for, what `--keep` counts, and how `lvsd explain` shows the failing check.

use harness::realserver::{Forward, Realserver};
use harness::three_directors::{accept_all, drop_packets};
use harness::topology::{Topology, VIP, named_service};
use harness::wait::until;
use jiff::Timestamp;
use lvsd::status::Status;
use serde_json::Value;

#[test]
fn a_drain_waits_for_flows_and_templates_and_an_enable_for_a_check() {
    let topology = Topology::new();
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Dr);
    let services = [
        named_service("dns", "vip = 'web'\nport = 80\nprotocol = 'udp'\nmonitor = 'none'", [first.toml()]),
        named_service("shop", "vip = 'web'\nport = 443\npersistent = '1h'\nmonitor = 'none'", [first.toml()]),
        named_service(
            "http",
            "vip = 'web'\nport = 80\nmonitor = [{ type = 'ping', interval = '200ms' }, \
             { type = 'http', path = '/helth?x=hidden', interval = '1s', timeout = '500ms' }]",
            [first.toml(), second.toml()],
        ),
    ];
    let director = topology.start_director(&services.concat());
    let status =
        || serde_json::from_str::<Status>(&director.request("GET", "/v1/status").unwrap().1).unwrap();

    topology.director.run(["ipvsadm", "--set", "0", "0", "8"]);
    topology.client.datagrams_to(&format!("{VIP}:80")).request().unwrap();
    let text = director.expect_exit(2, "realserver drain dns/rs1 --wait --timeout 1s");
    assert!(
        text.contains("1 open connection")
            && text.contains("warning: service dns has no working realserver left"),
        "{text}"
    );
    director.expect_exit(0, "realserver drain dns/rs1 --wait --timeout 30s");

    topology.client.request(&format!("{VIP}:443")).unwrap();
    let text = director.expect_exit(2, "realserver drain shop rs1 --wait --timeout 1s");
    let effect = "gets no new clients; 0 connections are left; 1 persistent client still comes, until";
    assert!(text.contains(effect) && text.contains(": 1 persistent client"), "{text}");
    until("the status names the persistent client", || {
        status().services[1].realservers[0].reason.contains("1 persistent client still comes")
    });
    assert!(director.expect_exit(1, "realserver drain shop rs1 --wait --for 1s").contains("not in force"));
    topology.director.set_sysctl("ipv4/vs/expire_quiescent_template", "1");
    let text = director.expect_exit(0, "realserver drain shop rs1 --wait --timeout 1s");
    assert!(text.contains("gets no new connections"), "{text}");

    for command in ["drain rs2 --keep 1", "enable rs2"] {
        let before = Timestamp::now();
        director.expect_exit(0, &format!("realserver {command}"));
        until("`since` is the time of the command", || status().services[2].realservers[1].since >= before);
    }
    // The checks have not noticed this yet when the command begins.
    drop_packets(&second.node, "input", "tcp dport 80");
    let result: Value =
        serde_json::from_str(&director.expect_exit(2, "realserver enable rs2 --wait --timeout 2s --json"))
            .unwrap();
    assert!(result["done"] == true && result["wait"]["done"] == false, "{result}");
    until("the realserver is down", || status().services[2].serving == 1);
    assert!(
        director
            .expect_exit(1, "realserver disable http/rs1 --keep 1")
            .contains("0 of its realservers would serve")
    );
    let request = format!("GET http://{}:80/helth?REDACTED", second.address);
    for object in ["realserver rs2", "realserver http rs2 --json", "service http"] {
        let text = director.expect_exit(0, &format!("explain {object}"));
        assert!(text.contains(&request) && !text.contains("hidden"), "{text}");
    }
    accept_all(&second.node);
    director.expect_exit(0, "realserver enable rs2 --wait --timeout 30s");
    director.expect_exit(0, "realserver disable http/rs1 --keep 1");
    assert_eq!(topology.client.request(&format!("{VIP}:80")).unwrap(), "rs2");
}
