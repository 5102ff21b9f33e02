//! The VIPs are served whatever happens to the addresses, routes and interfaces of the director itself.

use std::{thread, time::Duration};

use harness::director::{Director, error_message};
use harness::network::Node;
use harness::realserver::Forward;
use harness::standalone_director::StandaloneDirector;
use harness::topology::{Topology, VIP, VIP6, service};
use harness::wait::until;
use serde_json::Value;

/// A VIP and its service. The realserver does not exist.
fn vip(name: &str, address: &str, interface: &str) -> String {
    let realserver = if address.contains(':') { "fd00:71::101" } else { "192.168.71.101" };
    format!(
        "[[vip]]\nname = '{name}'\naddresses = ['{address}']\ninterface = '{interface}'\n\
         [[service]]\nname = '{name}'\nvip = '{name}'\nport = 80\nforward = 'nat'\n\
         monitor = 'none'\nrealservers = ['{realserver}']\n"
    )
}

/// The problems in the status, each with its object.
fn problems(director: &Director) -> Vec<String> {
    let (_, status) = director.request("GET", "/v1/status").unwrap();
    let status: Value = serde_json::from_str(&status).unwrap();
    let text = |problem: &Value, key: &str| problem[key].as_str().unwrap().to_owned();
    let problems = status["problems"].as_array().unwrap().iter();
    problems.map(|problem| format!("{}: {}", text(problem, "object"), text(problem, "what"))).collect()
}

fn has_problem(director: &Director, text: &str) -> bool {
    problems(director).iter().any(|problem| problem.contains(text))
}

fn default_routes(node: &Node) -> String {
    node.run(["ip", "route", "show", "default"])
}

/// The VIP comes back before the director's own address. Checks from the VIP would never be answered, since the realserver has it, too.
#[test]
fn the_network_is_restarted() {
    let topology = Topology::new();
    let realserver = topology.realserver(Forward::Dr);
    let service = |name: &str, address: &str, realserver: String| {
        let keys = format!("vip = '{name}'\nport = 80");
        let monitor = "monitor = { type = 'tcp', interval = '1s', timeout = '500ms' }";
        let service = service(&keys, [realserver]).replace("name = \"web\"", &format!("name = '{name}'"));
        (format!("{address}:80"), service.replace("monitor = \"none\"", monitor))
    };
    let services =
        [service("web", VIP, realserver.toml()), service("web6", &format!("[{VIP6}]"), realserver.toml6())];
    let director = topology.start_director(&services.each_ref().map(|(_, service)| &service[..]).concat());
    let node = &topology.director;
    until("the realserver passes its checks", || problems(&director).is_empty());

    for command in ["address flush dev eth0 scope global", "link set eth0 down", "link set eth0 up"] {
        node.run(["ip"].into_iter().chain(command.split(' ')));
    }
    until("the VIPs are back", || node.has_address("eth0", VIP) && node.has_address("eth0", VIP6));
    let commands = [
        "address add 192.168.71.21/24 dev eth0",
        "address add fd00:71::21/64 dev eth0 nodad",
        "route replace default via 192.168.71.1",
        "-6 route replace default via fd00:71::1",
    ];
    for command in commands {
        node.run(["ip"].into_iter().chain(command.split(' ')));
    }
    until("the director does not send from the VIP", || {
        node.run(["ip", "route", "get", &realserver.address]).contains("src 192.168.71.21 ")
    });
    until("the realserver passes its checks again", || problems(&director).is_empty());
    assert!(default_routes(node).contains("192.168.71.1"));
    for (server, _) in services {
        assert_eq!(topology.client.request(&server).unwrap(), realserver.name(), "{server}");
    }
}

#[test]
fn an_interface_with_nothing_but_vips_keeps_its_routes() {
    let host = StandaloneDirector::new();
    host.node.run(["ip", "address", "flush", "dev", "eth0", "scope", "global"]);
    let web = vip("web", "192.168.71.205/24", "eth0");
    let director =
        Director::start(&host.node, &[&web[..], &vip("mail", "192.168.71.206/24", "eth0")].concat());
    host.node.run(["ip", "route", "add", "default", "via", "192.168.71.1"]);
    let before = default_routes(&host.node);
    // (name, file)
    let cases = [
        ("the first vip is deleted", vip("mail", "192.168.71.206/24", "eth0")),
        ("the last vip gets another address", vip("mail", "192.168.71.207/24", "eth0")),
        ("it gets another prefix length", vip("mail", "192.168.71.207/16", "eth0")),
    ];
    for (name, file) in cases {
        let output = director.reload(&file);
        assert!(output.status.success(), "{name}: {output:?}");
        assert_eq!(default_routes(&host.node), before, "{name}");
    }
}

#[test]
fn an_interface_is_missing_at_the_start() {
    let host = StandaloneDirector::new();
    let create = || {
        host.node.run("ip link add office link eth0 type vlan id 7".split(' '));
        host.node.run("ip link set office up".split(' '));
    };
    let office = vip("office", "192.168.77.205/24", "office");
    let file = [&vip("web", "192.168.71.205/24", "eth0")[..], &office].concat();
    let mut director = Director::new(&host.node, &file);
    let check = director.lvsd(["check", director.config().to_str().unwrap()]);
    let warning = "vip office: this machine has no interface office";
    assert!(
        String::from_utf8_lossy(&check.stderr).contains(&format!("{warning}; it has eth0, lo")),
        "{check:?}"
    );

    director.start_again();
    assert!(host.node.has_address("eth0", VIP));
    until("the status says so", || has_problem(&director, warning));
    let output = director.reload(&file.replace(".101", ".102"));
    assert!(output.status.success(), "the interface was in the file before: {output:?}");
    for _ in 0..2 {
        create();
        until("the vip is on the new interface", || host.node.has_address("office", "192.168.77.205"));
        until("nothing is wrong", || problems(&director).is_empty());
        host.node.run(["ip", "link", "delete", "office"]);
        until("the status says that it is gone", || has_problem(&director, warning));
    }
    let message = error_message(&director.reload(&file.replace("'eth0'", "'eth7'")));
    assert_eq!(message, "vip web: this machine has no interface eth7; it has eth0, lo\n");
}

#[test]
fn another_host_has_the_vip() {
    let host = StandaloneDirector::new();
    let vips = [vip("web", "192.168.71.205/24", "eth0"), vip("web6", "fd00:71::205/64", "eth0")];
    let director = Director::start(&host.node, &vips.concat());
    let conflict = |address: &str| has_problem(&director, &format!("uses {address} too"));
    for (address, length) in [(VIP, 24), (VIP6, 64)] {
        assert!(!conflict(address));
        host.neighbour.add_address("eth0", &format!("{address}/{length}"));
        until("the conflict is reported", || conflict(address));
        let address_and_length = format!("{address}/{length}");
        host.neighbour.run(["ip", "address", "delete", &address_and_length, "dev", "eth0"]);
        // Longer than three probes.
        thread::sleep(Duration::from_secs(45));
        until("the conflict is over", || !conflict(address));
    }
    let conflicts = director.events().into_iter().filter(|event| event.kind == "vip_conflict");
    assert_eq!(conflicts.map(|event| event.object).collect::<Vec<_>>(), [VIP, VIP6]);
}

#[test]
fn the_address_of_a_service_is_on_no_interface() {
    let host = StandaloneDirector::new();
    let service =
        service(&format!("address = '{VIP}'\nport = 80\nforward = 'nat'"), ["'192.168.71.101'".to_owned()]);
    let mut director = Director::new(&host.node, &service);
    let problem = format!("service web: no interface of this machine has {VIP}");
    let check = director.lvsd(["check", director.config().to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&check.stderr).contains(&problem), "{check:?}");
    director.start_again();
    until("the status says so", || has_problem(&director, &problem));
    host.node.add_address("eth0", &format!("{VIP}/32"));
    until("nothing is wrong", || problems(&director).is_empty());
}
