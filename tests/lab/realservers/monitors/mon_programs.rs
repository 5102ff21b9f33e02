//! Monitors and alerts written for mon run unchanged.

use std::{collections::BTreeMap, fs};

use harness::nginx;
use harness::realserver::{Forward, Realserver};
use harness::topology::Topology;
use harness::wait::until;
use lvsd::status::RealserverState;

use super::programs::Programs;
use super::until_realserver;

/// Writes its arguments, environment and input to a result with the name of the alert type.
const ALERT: &str = r#"#!/bin/sh
cd "${0%/*}/results" || exit
{
    for word; do echo "argument $word"; done
    env | grep '^MON_' | sort
    sed 's/^/input /'
} >new
mv new "$MON_ALERTTYPE"
"#;

fn exec(name: &str, port: u16, command: &str) -> String {
    format!(
        "[[service]]\nname = '{name}'\nvip = 'web'\nport = {port}\nscheduler = 'rr'\npool = 'apache'\n\
         monitor = {{ type = 'exec', command = [{command}], rise = 1, fall = 1, \
         interval = '5s', fast_interval = '2s', timeout = '40s' }}\n"
    )
}

/// The arguments, environment and input of the alert.
struct AlertCall {
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    input: Vec<String>,
}

impl AlertCall {
    fn read(text: &str) -> Self {
        let after =
            |prefix| text.lines().filter_map(move |line| line.strip_prefix(prefix)).map(str::to_owned);
        let variables = text.lines().filter(|line| line.starts_with("MON_"));
        let pair = |line: &str| line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            arguments: after("argument ").collect(),
            environment: variables.filter_map(pair).collect(),
            input: after("input ").collect(),
        }
    }
}

#[test]
fn monitors_and_alerts_of_mon_run_unchanged() {
    let topology = Topology::new();
    let realservers: [Realserver; 2] = topology.realservers(Forward::Nat);
    let _well = nginx::start(&realservers[0].node, 8001);
    let web = nginx::start(&realservers[1].node, 8001);
    let programs = Programs::new();
    let alert = programs.add("page-oncall", ALERT);

    let entries = realservers.each_ref().map(|realserver| realserver.at_port(8001)).join(", ");
    let services = [
        exec("http", 8001, "'/usr/lib/mon/mon.d/http.monitor', '-p', '8001', '-t', '5'"),
        exec("tcp", 8002, "'/usr/lib/mon/mon.d/tcp.monitor', '-p', '8001', '-t', '5'"),
        exec("ping", 8003, "'/usr/lib/mon/mon.d/ping.monitor'"),
    ];
    let ping_group_range = || topology.director.namespace().sysctl("ipv4/ping_group_range").unwrap();
    let before = ping_group_range();
    let alerting = format!(
        "[[alert]]\nservices = ['http']\nrun = '{}'\nargs = ['--to', 'oncall']\nevery = '600s'\n",
        alert.display()
    );
    let director = topology.start_director(&format!(
        "[[pool]]\nname = 'apache'\nrealservers = [{entries}]\n{}{alerting}",
        services.concat()
    ));
    for service in ["http", "tcp", "ping"] {
        for name in ["rs1", "rs2"] {
            let seen = until_realserver(&director, service, name, RealserverState::Up);
            assert_eq!(seen.check.unwrap().code, "EXEC_OK");
        }
    }

    assert_eq!(ping_group_range(), "0\t2147483647", "ping needs it");

    drop(web);
    let node = &realservers[1].node;
    let rules = "add table inet lab; add chain inet lab input { type filter hook input priority 0; }; \
                 add rule inet lab input icmp type echo-request reject with icmp host-prohibited";
    node.run(["nft", rules]);
    for service in ["http", "tcp", "ping"] {
        let seen = until_realserver(&director, service, "rs2", RealserverState::Down);
        let check = seen.check.unwrap();
        let expected = ("EXEC_FAIL", "exit status 1: 192.168.73.102");
        assert_eq!((check.code.as_str(), check.detail.as_str()), expected, "{service}");
        assert!(!seen.in_kernel, "{service}");
    }
    let alert_call = |kind: &str| {
        let file = programs.result(kind);
        until(&format!("the alert of type {kind} has run"), || file.exists());
        AlertCall::read(&fs::read_to_string(&file).unwrap())
    };
    let down = alert_call("failure");
    let at = &down.arguments[7];
    assert!(at.parse::<u64>().is_ok(), "{at}");
    let arguments = ["-s", "http", "-g", "apache", "-h", "rs1 rs2", "-t", at, "-l", "600", "--to", "oncall"];
    assert_eq!(down.arguments, arguments);
    let summary = &down.input[0];
    assert!(summary.contains("rs2") && !summary.contains("rs1"), "{:?}", down.input);
    let variables = [
        ("MON_GROUP", "apache"),
        ("MON_SERVICE", "http"),
        ("MON_ALERTTYPE", "failure"),
        ("MON_OPSTATUS", "0"),
        ("MON_RETVAL", "1"),
        ("MON_LAST_SUMMARY", summary),
    ];
    for (name, value) in variables {
        assert_eq!(down.environment.get(name).map(String::as_str), Some(value), "{name}");
    }
    assert!(down.environment.contains_key("MON_FIRST_FAILURE"), "{:?}", down.environment);

    let _web = nginx::start(node, 8001);
    node.run(["nft", "flush ruleset"]);
    for service in ["http", "tcp", "ping"] {
        until_realserver(&director, service, "rs2", RealserverState::Up);
    }
    let up = alert_call("up");
    let at = &up.arguments[7];
    let arguments =
        ["-s", "http", "-g", "apache", "-h", "rs1 rs2", "-t", at, "-l", "600", "-u", "--to", "oncall"];
    assert_eq!(up.arguments, arguments);
    assert_eq!(up.input, down.input, "the last failure must be reported again");
    for (name, value) in [("MON_ALERTTYPE", "up"), ("MON_OPSTATUS", "1"), ("MON_RETVAL", "0")] {
        assert_eq!(up.environment.get(name).map(String::as_str), Some(value), "{name}");
    }

    assert!(director.lvsd(["release"]).status.success());
    assert_eq!(ping_group_range(), before);
}
