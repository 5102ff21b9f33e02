//! `lvsd connections` lists clients by name.

use harness::realserver::{Forward, Realserver, endpoint};
use harness::topology::{Topology, VIP, VIP6, config, named_service};
use harness::wait::until;
use serde_json::Value;

#[test]
fn clients_are_listed_with_names_and_checks_are_not() {
    let topology = Topology::new();
    let [direct, nat]: [Realserver; 2] = [Forward::Dr, Forward::Nat].map(|it| topology.realserver(it));
    let http = named_service(
        "http",
        "vip = 'web'\nport = 80\nmonitor = { type = 'tcp', via = 'vip' }",
        [direct.toml()],
    );
    let keys = "vip = 'web6'\nport = [80, 443]\npersistent = '1h'\nmonitor = { type = 'tcp', via = 'vip' }";
    let shop = named_service("shop", keys, [nat.toml6()]);
    let director = topology.start_director(&(http + &shop));
    let list = |options: &str| {
        let listing: Value =
            serde_json::from_str(&director.expect_exit(0, &format!("connections --json{options}"))).unwrap();
        let describe = |it: &Value| {
            ["service", "realserver", "state"].map(|key| it[key].as_str().unwrap_or("-")).join(" ")
        };
        listing["connections"].as_array().unwrap().iter().map(describe).collect::<Vec<_>>()
    };
    until("the table has checks of both services", || {
        let table = topology.director.run(["cat", "/proc/net/ip_vs_conn"]);
        table.contains("SYN_RECV") && table.contains("2001:0002")
    });
    assert_eq!(list(" --all"), [""; 0]);

    topology.client.request(&endpoint(VIP, 80)).unwrap();
    until("the empty list points to --all", || {
        director.expect_exit(0, "connections").contains("--all lists them")
    });
    let _open = [endpoint(VIP, 80), endpoint(VIP6, 443)].map(|it| topology.client.connect(&it).unwrap());
    let all = ["http rs1 ESTABLISHED", "shop rs2 PERSISTENT", "shop rs2 ESTABLISHED"];
    assert_eq!(list(""), all);
    assert_eq!(list(" --service shop"), all[1..]);
    assert_eq!(list(" --client 0.0.0.0/0"), all[..1]);
    assert_eq!(list(" --realserver http/rs1 --all").len(), 2);
    assert!(
        director.expect_exit(1, "connections --realserver http/rs2").ends_with("the realservers are rs1\n")
    );

    assert!(director.reload(&config(&shop)).status.success());
    let table = director.expect_exit(0, &format!("connections --realserver {}", direct.address));
    assert!(table.contains(&format!("\nhttp     {}  ", direct.address)), "{table}");
}
