//! Addresses that the old program kept together without a directive.

use super::Import;
use super::cluster::{import, instance};

const NAT: &str = "virtual_server 192.0.2.1 80 {\nprotocol TCP\nreal_server 10.0.0.31 80 { }\n}\n";

/// The instances `web` on eth0 and `inner` on this interface. Only the first director has the `line` in `inner`.
fn pair(interface: &str, line: &str, rest: &str) -> Import {
    let file = |line| {
        instance("web", "eth0", "192.0.2.1", "") + &instance("inner", interface, "10.0.0.1", line) + rest
    };
    import("keepalived", &[("a", &file(line)), ("b", &file(""))])
}

#[test]
fn instances_on_one_interface_stay_together_and_keep_their_programs() {
    pair("eth0", "", "").has(&["with = \"web\""]).notes(&[]);
    pair("eth0", "notify_master /bin/true", "").has(&["with = \"web\"\non_acquire"]);
    pair("eth0", "priority 50", "").lacks("with =").notes(&[]);
}

#[test]
fn instances_that_a_fault_can_separate_prefer_the_same_director() {
    let result = pair("eth1", "", "");
    result.lacks("with =").notes(&[]);
    assert_eq!(result.file.matches("prefer = { lb1 = 101, lb2 = 100 }\nstickiness = 1000").count(), 2);
}

#[test]
fn the_gateway_of_nat_stays_with_the_vip_or_has_a_note() {
    pair("eth1", "", NAT).has(&["with = \"web\""]).notes(&["a:6: vip inner: as the gateway for NAT"]);
    pair("eth1", "priority 50", NAT)
        .lacks("with =")
        .notes(&["a:11: ...vip inner can be on another director"]);
}

#[test]
fn the_resources_of_a_node_stay_together() {
    let lines = "lb1 192.0.2.1/24/eth0\nlb2 192.0.2.2/24/eth0\nlb1 10.0.0.1/24/eth1";
    import("heartbeat", &[("haresources", lines)])
        .has(&["prefer = { lb2 = 200 }", "\"eth1\"\nwith = \"vip1\""])
        .notes(&[]);
}

#[test]
fn a_single_file_joins_only_instances_with_the_same_priority_and_state() {
    let single = |line: &str| {
        let file = instance("web", "eth0", "192.0.2.1", line) + &instance("mail", "eth0", "192.0.2.2", "");
        import("keepalived", &[("a", &file)])
    };
    single("state BACKUP").has(&["with = \"web\""]);
    single("priority 150").lacks("with =").lacks("prefer =");
    single("state MASTER").lacks("with =").lacks("prefer =");
}
