//! The routes and rules of VRRP instances.

use super::cluster::instance;
use super::vrrp::pair;
use super::{Import, NODES, import_files};

/// The VIP is 192.0.2.1/24, and the routes begin in line 6.
fn routes(lines: &str) -> Import {
    pair(&format!("virtual_routes {{\n{lines}\n}}"), "")
}

fn rules(lines: &str) -> Import {
    pair(&format!("virtual_rules {{\n{lines}\n}}"), "")
}

#[test]
fn options_that_change_nothing_need_no_command() {
    let table = [
        (
            "10.9.0.0/16 via 192.0.2.254 dev eth0 scope global",
            r#"{ to = "10.9.0.0/16", via = "192.0.2.254" }"#,
        ),
        ("10.8.0.0/16 dev eth0 scope link", r#"{ to = "10.8.0.0/16" }"#),
        ("10.8.0.0/16 oif eth1 priority 7 table 0x10", r#"interface = "eth1", metric = 7, table = 16 }"#),
    ];
    for (line, keys) in table {
        routes(line).has(&[keys]).lacks("on_acquire").notes(&[]);
    }
}

#[test]
fn numbers_of_rules_can_be_hexadecimal_or_octal() {
    rules("fwmark 0x10 table 100").has(&["{ fwmark = 16, table = 100 }"]).notes(&[]);
    rules("fwmark 010/0xffffffff table 010 priority 0x10")
        .has(&["fwmark = 8, table = 8, priority = 16"])
        .notes(&[]);
    rules("fwmark 0x10/0xf0 table 100").has(&["ip rule add"]).notes(&["does not repair"]);
}

#[test]
fn a_rule_without_addresses_is_for_ipv4() {
    pair("virtual_ipaddress_excluded { 2001:db8::1/64 }\nvirtual_rules { fwmark 1 table 2 }", "")
        .has(&[r#"from = "0.0.0.0/0""#])
        .notes(&[]);
}

#[test]
fn a_route_to_the_network_of_the_vip_wins_against_that_of_the_kernel() {
    let halves = [
        r#"{ to = "192.0.2.0/25", source = "192.0.2.1" }"#,
        r#"{ to = "192.0.2.128/25", source = "192.0.2.1" }"#,
    ];
    let line = "192.0.2.0/24 dev eth0 src 192.0.2.1";
    routes(line).has(&halves).notes(&["info: a:6: 192.0.2.0/24 ...two halves"]);
    routes(&format!("{line} table 5")).lacks("/25").notes(&[]);
    routes(&format!("192.0.2.0/25 via 192.0.2.254\n{line}"))
        .has(&[halves[1], "via"])
        .lacks(halves[0])
        .notes(&["info: "]);

    let text = format!(
        "vrrp_instance web {{\ninterface eth0\nvirtual_ipaddress {{ 192.0.2.1 }}\nvirtual_routes {{ {line} }}\n}}"
    );
    import_files("keepalived", &[("f", text.as_bytes())], &NODES).has(&halves).notes(&["info: "]);
}

#[test]
fn the_last_route_to_a_destination_wins() {
    routes("10.0.0.0/8 via 192.0.2.253\n10.0.0.0/8 via 192.0.2.254 metric 0")
        .has(&["192.0.2.254"])
        .lacks("192.0.2.253")
        .notes(&["a:6: ...left out: ...line 7"]);
}

#[test]
fn entries_that_keepalived_never_added_are_left_out() {
    let results = [
        routes("10.0.0.5/24 via 192.0.2.254"),
        routes("10.0.0.0/24 via 192.0.2.254 scope link"),
        routes("10.0.0.0/24 dev eth0 proto static"),
        rules("from 10.0.0.0/24 table 5 pref 100"),
    ];
    for result in results {
        result.lacks("10.0.0.").notes(&["left out: keepalived"]);
    }
}

#[test]
fn a_single_director_gets_one_note_for_an_entry_that_it_loses() {
    let text = instance("web", "eth0", "192.0.2.1", "virtual_routes { blackhole 10.0.0.0/8 }");
    import_files("keepalived", &[("f", text.as_bytes())], &NODES[..2])
        .notes(&["f:4: blackhole 10.0.0.0/8: left out: ...network configuration"]);
}
