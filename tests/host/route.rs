//! The output of `lvsd route config`.
//!
//! `UPDATE=1 cargo test --test host route::` writes the expected files again after an intended change.

use std::path::Path;

fn directory() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/route"))
}

fn lvsd(arguments: &str) -> (bool, String) {
    let mut command = crate::lvsd_command();
    let output =
        command.args(["route", "config"]).args(arguments.split(' ')).current_dir(directory()).output();
    let output = output.expect("lvsd runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).expect("UTF-8 output"))
}

#[test]
fn each_daemon_gets_its_configuration() {
    const NEIGHBORS: &str = "--local-as 65001 --neighbor 10.0.1.1=65000 --neighbor fd00:1::1=65000";
    for daemon in ["bird", "frr"] {
        let (success, text) = lvsd(&format!("{daemon} cluster.toml --node director2 {NEIGHBORS}"));
        assert!(success, "{text}");
        let path = directory().join(daemon).with_extension("conf");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &text).expect("a writable file");
        }
        assert_eq!(text, std::fs::read_to_string(&path).unwrap_or_default(), "{daemon}");
    }
}

#[test]
fn the_router_id_is_an_address_of_this_director() {
    // (arguments, router ID)
    let table = [
        ("cluster.toml --node director1 --neighbor 10.0.1.1=65000", "10.0.1.11"),
        ("cluster.toml --router-id 192.0.2.9 --neighbor 10.0.1.1=65000", "192.0.2.9"),
        ("alone.toml --neighbor 127.0.0.1=65000", "127.0.0.1"),
    ];
    for (arguments, router_id) in table {
        let (success, text) = lvsd(&format!("bird {arguments} --local-as 65001 --neighbor fd00:1::1=65000"));
        assert!(success, "{arguments}: {text}");
        assert!(text.contains(&format!("\nrouter id {router_id};\n")), "{arguments}: {text}");
    }
}

#[test]
fn errors_name_the_solution() {
    // (arguments, part of the message)
    let table = [
        ("cluster.toml --neighbor 10.0.1.1=65000", "example `--neighbor fd00:1::1=65000`"),
        ("cluster.toml --neighbor fd00:1::1=65000", "example `--neighbor 10.0.1.1=65000`"),
        ("cluster.toml --neighbor 10.0.1.1", "write ADDRESS=AS"),
        ("cluster.toml --neighbor fe80::1=65000", "use another address of the router"),
        ("cluster.toml --neighbor 10.0.1.1=0", "a number from 1"),
        (
            "cluster.toml --node other --neighbor 10.0.1.1=1 --neighbor fd00:1::1=1",
            "has no node other; add `--node`",
        ),
        ("ipv6.toml --neighbor fd00:1::1=65000", "add `--router-id`"),
        ("../config/good/cluster.toml --neighbor 10.0.1.1=65000", "add `routed = true` to a [[vip]]"),
    ];
    for (arguments, part) in table {
        let (success, text) = lvsd(&format!("frr {arguments} --local-as 65001"));
        assert!(!success && text.contains(part), "{arguments}: {text}");
    }
}
