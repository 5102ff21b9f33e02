//! How long keepalived waits for a silent master.

use super::cluster::instance;
use super::vrrp::pair;
use super::{NODES, import_files};

#[test]
fn the_patience_of_vrrp_becomes_the_deadtime() {
    let table = [
        ("advert_int 3", "", "deadtime = \"9s\""),
        ("down_timer_adverts 10", "", "deadtime = \"10s\""),
        ("", "global_defs { vrrp_down_timer_adverts 5 }", "deadtime = \"5s\""),
        ("advert_int 30", "", "deadtime = \"60s\""),
        ("version 3\nadvert_int 0.1", "", "keepalive = \"60ms\"\ndeadtime = \"300ms\""),
        ("advert_int 0.01", "global_defs { vrrp_version 3 }", "keepalive = \"10ms\"\ndeadtime = \"50ms\""),
    ];
    for (lines, rest, keys) in table {
        pair(lines, rest).has(&[keys]).notes(&["info: ...`deadtime`"]);
    }
    pair("advert_int 1.6", "").has(&["deadtime = \"6s\""]).notes(&["info: ...`deadtime`", "info: ...to 2s"]);
}

#[test]
fn the_default_of_vrrp_becomes_the_default_of_lvsd() {
    pair("advert_int 1", "").lacks("deadtime").notes(&[]);
    pair("advert_int 0.2", "").lacks("deadtime").notes(&["info: ...version 2...1s"]);
    pair("advert_int 5s", "").lacks("deadtime").notes(&["keepalived ignored it too"]);
    pair("down_timer_adverts 9\nstrict_mode", "").lacks("deadtime").notes(&["info: ...strict_mode"]);
}

#[test]
fn the_most_patient_instance_decides() {
    pair("", &instance("mail", "eth0", "192.0.2.2", "advert_int 5"))
        .has(&["deadtime = \"15s\""])
        .notes(&["a:1: vrrp_instance web: ...3s...15s", "info: a:10: advert_int 5"]);
}

#[test]
fn ping_hosts_count_later_than_a_dead_director() {
    let text = instance("web", "eth0", "192.0.2.1", "advert_int 3");
    let options = [&NODES[..], &["--ping", "192.0.2.254"]].concat();
    import_files("keepalived", &[("f", text.as_bytes())], &options).has(&["dampen = \"18s\""]);
}

#[test]
fn a_delay_at_the_start_becomes_the_initdead() {
    pair("", "global_defs { vrrp_startup_delay 20 }")
        .has(&["initdead = \"21s\""])
        .notes(&["info: ...`initdead`"]);
    pair("advert_int 3", "global_defs { vrrp_startup_delay 2 }").lacks("initdead").notes(&["info: "; 2]);
}

#[test]
fn a_single_director_waits_for_nobody() {
    let text = instance("web", "eth0", "192.0.2.1", "advert_int 3") + "global_defs { vrrp_startup_delay 20 }";
    import_files("keepalived", &[("f", text.as_bytes())], &NODES[..2]).lacks("dead").notes(&[]);
}
