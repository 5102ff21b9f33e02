//! A change that stops a service or a VIP is refused or reverted.

use std::thread;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::network::Node;
use harness::realserver::{Forward, Realserver};
use harness::responder::Responder;
use harness::three_directors::{ThreeDirectors, VIP, VIPS, accept_all, drop_packets, with_witness};
use harness::topology::{Topology, VIP6, config};
use harness::wait::until;
use lvsd::status::Status;
use lvsd::status::cluster::NodeState;
use nix::sys::signal::Signal;

use super::{file, start};

const REFUSED: &str = "nothing was changed";
const REVERTED: &str = "returned to the former file";
const NO_PATH: &str = "no realserver of service http answers through the VIP";

/// A service with direct routing to the host with this last part of its address.
fn service(host: u8) -> String {
    format!(
        "[[service]]\nname = 'http'\naddress = '{VIP}'\nport = 80\nforward = 'dr'\nrealservers = ['192.168.71.{host}']\n\
         monitor = {{ type = 'tcp', interval = '2s', timeout = '1s' }}\n"
    )
}

fn status(director: &Director) -> Status {
    serde_json::from_str(&director.request("GET", "/v1/status").unwrap().1).unwrap()
}

#[track_caller]
fn until_answered(client: &Node) {
    until("the client is served", || client.request(&format!("{VIP}:80")).is_ok());
}

#[track_caller]
fn until_served(director: &Director, client: &Node) {
    until("a check through the VIP passes", || status(director).services[0].has_working_path());
    until_answered(client);
}

/// The reload must succeed. Returns its output.
fn reload_on_terminal(director: &Director, file: &str) -> String {
    director.write(file);
    director.on_terminal("reload")
}

#[test]
fn a_vip_keeps_an_owner() {
    let good = file("rr");
    let cluster = start(&good);
    let director = &cluster.directors[1];
    let requiring = |check: &str| {
        good.replace(
            "prefer =",
            &format!("monitor = {{ {check}, interval = '1s', timeout = '1s', required = true }}\nprefer ="),
        )
    };
    let page = |path: &str| {
        requiring(&format!("type = 'http', address = '192.168.71.220', port = 8099, path = '{path}'"))
    };
    for node in &cluster.nodes {
        node.run(["ip", "link", "add", "unplugged", "type", "dummy"]);
    }
    cluster.run(2, ["node", "standby"]);
    until("the applying director knows of the standby", || {
        cluster.status(1).cluster.unwrap().nodes[2].state == NodeState::Standby
    });

    let misspelt = requiring("type = 'process', name = 'pyhton3'");
    for (mistake, cause) in [
        (&misspelt, "litsha21, litsha22, litsha23: the required monitor process pyhton3 fails"),
        (&good.replace("eth0", "unplugged"), "has no carrier"),
        (
            &good.replace("litsha21 = 200", "litsha21 = 'never', litsha22 = 'never'"),
            "litsha23: is in standby",
        ),
    ] {
        director.fail_to_apply(mistake, &[REFUSED, "vip web would have no owner", cause]);
    }
    let at_station = good.replace(VIP, "192.168.71.99");
    director.fail_to_apply(&at_station, &[REFUSED, "would lose their likely gateway"]);
    // No trial can show these mistakes.
    let (without_service, _) = at_station.split_once("[[service]]").unwrap();
    for mistake in [page("/once"), without_service.to_owned()] {
        director.fail_to_apply(&mistake, &[REVERTED, "vip web has stopped"]);
        cluster.until_owner(0);
        until_answered(&cluster.client);
    }

    // One possible owner suffices.
    cluster.nodes[1].run(["ip", "link", "set", "unplugged", "up"]);
    director.apply(&requiring("type = 'link', interface = 'unplugged'"), "");
    cluster.until_owner(1);

    // Neither a VIP that has no owner anyway nor a rollback is refused.
    director.apply(&misspelt, "--force");
    until("the VIP has no owner", || (0..3).all(|index| cluster.status(index).vips[0].owner.is_none()));
    director.apply(&misspelt.replace("pyhton3", "pithon3"), "");
    director.apply(&page("/health"), "");
    until_answered(&cluster.client);
    director.expect_exit(0, "rollback --dry-run");
}

#[test]
fn a_move_to_an_interface_where_another_host_has_the_address_is_reverted() {
    let good = file("rr");
    let cluster = start(&good);
    let stranger = cluster.add_machine("stranger", 9);
    stranger.run(["ip", "link", "set", "eth0", "down"]);
    stranger.add_address("eth1", &format!("{VIP}/32"));

    cluster.directors[1].fail_to_apply(&good.replace("eth0", "eth1"), &[REVERTED, "vip web has stopped"]);
    cluster.until_owner(0);
    until_answered(&cluster.client);
}

#[test]
fn a_service_moves_only_to_an_address_that_a_director_gets() {
    const IN_USE: &str = "192.168.71.99";
    const FREE: &str = "192.168.71.206";
    let good = file("rr");
    let cluster = start(&good);
    let director = &cluster.directors[1];
    let with_address = |address: &str| good.replace("205/24\"", &format!("205/24\", '{address}/24'"));
    let at_added_address =
        |address: &str| with_address(address).replace("vip = 'web'", &format!("address = '{address}'"));
    let at_new_vip = |address: &str, settings: &str| {
        let moved = good.replace("vip = 'web'", "vip = 'new'");
        format!(
            "{moved}[[vip]]\nname = 'new'\naddresses = ['{address}/24']\ninterface = 'eth0'\n{settings}\n"
        )
    };
    let as_leader = |address: &str, settings: &str| {
        at_new_vip(address, settings).replace("prefer = { litsha21 = 200 }", "with = 'new'")
    };

    let assert_reverted = |mistake: &str, cause: &str| {
        director.fail_to_apply(mistake, &[REVERTED, "service http has stopped", cause]);
        until_answered(&cluster.client);
    };
    let assert_kept = |moved: &str| {
        director.apply(moved, "");
        until("the new address serves", || cluster.client.request(&format!("{FREE}:80")).is_ok());
        director.apply(&good, "");
        until_answered(&cluster.client);
    };

    let misspelt = "monitor = { type = 'process', name = 'pyhton3', required = true }";
    assert_reverted(&at_new_vip(FREE, misspelt), "pyhton3");
    assert_reverted(&at_new_vip(IN_USE, ""), "another host uses");
    let following = as_leader(IN_USE, "");
    for mistake in [following.clone(), following.replace("name = 'http'", "name = 'other'")] {
        director.fail_to_apply(&mistake, &[REVERTED, "has stopped", "another host uses"]);
        until_answered(&cluster.client);
    }
    let passes_trial = "monitor = { type = 'http', address = '192.168.71.220', port = 8099, path = '/once', required = true }";
    let without_served_service = as_leader(FREE, passes_trial).replace("name = 'http'", "name = 'other'");
    director.fail_to_apply(&without_served_service, &[REVERTED, "vip web has stopped", "monitor"]);
    until_answered(&cluster.client);
    assert_kept(&at_new_vip(FREE, "with = 'web'"));
    assert_kept(&as_leader(FREE, ""));

    assert_reverted(&at_added_address(IN_USE), "192.168.71.99 cannot be added");
    // An address can wait for its former host as long as the service keeps another address.
    director.apply(&with_address(IN_USE), "");
    assert_reverted(&at_added_address(IN_USE), "192.168.71.99 cannot be added");
    assert_kept(&at_added_address(FREE));
}

#[test]
fn a_rename_of_a_vip_is_explained_and_refused_beside_an_endless_lease() {
    let original = file("rr");
    let renamed = original.replace(VIPS, &VIPS.replace("web", "www")).replace("vip = 'web'", "vip = 'www'");
    let mut cluster = start(&original);
    let watcher = cluster.watch_arp();
    cluster.run(1, ["vip", "move", "web", "litsha22"]);
    cluster.until_owner(1);
    let director = &cluster.directors[1];
    for options in ["--dry-run", ""] {
        let text = director.expect_exit(0, &director.apply_command(&renamed, options));
        assert!(text.contains("without a handover") && text.contains("the pin to litsha22"), "{text}");
    }
    cluster.until_owner(0);
    until_answered(&cluster.client);

    cluster.run(1, ["vip", "unmanage", "www"]);
    cluster.stop(0, Signal::SIGKILL);
    until("the owner counts as dead", || {
        cluster.status(1).cluster.unwrap().nodes[0].state == NodeState::Dead
    });
    cluster.until_dc(&[1, 2]);
    cluster.directors[1].fail_to_apply(&original, &[REFUSED, "vip www is unmanaged on litsha21"]);
    assert_eq!(cluster.owners(), [0]);
    watcher.assert_one_owner();
}

#[test]
fn broken_paths_revert_a_change_and_a_failover_does_not() {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let hosts = [101, 102].map(|host| cluster.add_host(&format!("rs{host}"), host).gateway("192.168.71.1"));
    let _responders = hosts.each_ref().map(|host| Responder::start(host, ["0.0.0.0:80"]));
    Forward::Dr.prepare(&hosts[0], &[VIP]);
    let with_pool = |host| format!("{}{VIPS}{}", with_witness(), service(host));
    let good = with_pool(101);
    cluster.start_with(&good);
    cluster.until_settled();
    cluster.allow_apply();
    let director = &cluster.directors[1];

    // The next owner judges a file that also moves the VIP.
    until_served(director, &cluster.client);
    let moving = good.replace("'dr'", "'tun'").replace("litsha21 = 200", "litsha22 = 200");
    director.fail_to_apply(&moving, &[REVERTED, NO_PATH]);
    cluster.until_owner(0);

    for mistake in [with_pool(102), good.replace("'dr'", "'tun'"), good.replace("'dr'", "'nat'")] {
        until_served(&cluster.directors[0], &cluster.client);
        director.fail_to_apply(&mistake, &[REVERTED, NO_PATH]);
        assert_eq!(director.file(), good);
    }

    until_served(director, &cluster.client);
    Forward::Dr.prepare(&hosts[1], &[VIP]);
    thread::scope(|scope| {
        scope.spawn(|| director.apply(&with_pool(102), ""));
        until("the owner has switched", || cluster.directors[0].file() == with_pool(102));
        cluster.directors[0].signal(Signal::SIGTERM);
    });
    cluster.until_owner(1);
    until_served(director, &cluster.client);
    assert_eq!(director.file(), with_pool(102));
}

#[test]
fn a_single_director_undoes_only_the_outages_that_the_file_causes() {
    let topology = Topology::new();
    let [first, second]: [Realserver; 2] = topology.realservers(Forward::Dr);
    let good = config(&service(101));
    let director = Director::start(&topology.director, &good);
    until_served(&director, &topology.client);

    topology.director.run(["ip", "link", "add", "unplugged", "type", "dummy"]);
    director.fail_to_apply(&good.replace("eth0", "unplugged"), &[REFUSED, "has no carrier"]);
    director.fail_to_apply(&good.replace("205/24", "250/24"), &[REFUSED, "no VIP has its address"]);
    let route = "routes = [{ to = '192.168.71.101', interface = 'eth1' }]\ninterface";
    director.fail_to_apply(&good.replacen("interface", route, 1), &[REVERTED, "service http"]);
    until_served(&director, &topology.client);

    // One working path suffices, until the file removes that path.
    drop_packets(second.node(), "input", &format!("ip daddr {VIP}"));
    director.apply(&good.replace("'192.168.71.101'", "'192.168.71.101', '192.168.71.102'"), "");
    director.fail_to_apply(&config(&service(102)), &[REVERTED, NO_PATH]);
    until_served(&director, &topology.client);

    let closed = service(101).replace("'http'", "'closed'").replace("port = 80", "port = 81");
    let text = director.expect_exit(0, &director.apply_command(&format!("{good}{closed}"), ""));
    assert!(text.contains("warning: the new service closed has no realserver that passes"), "{text}");

    // The realserver dies by itself, and still counts as up at the change.
    let patient = good.replace("timeout =", "fall = 6, timeout =");
    director.apply(&patient, "");
    drop_packets(first.node(), "input", "tcp dport 80");
    until("a check has failed", || {
        status(&director).services[0].realservers[0].check.as_ref().is_some_and(|check| check.code != "L4OK")
    });
    director.apply(&format!("{patient}scheduler = 'lc'\n"), "");
    accept_all(first.node());
    until_served(&director, &topology.client);

    // The director's firewall stops only its own checks through the VIP, so they prove nothing.
    accept_all(second.node());
    drop_packets(&topology.director, "input", &format!("ip saddr {VIP}"));
    until("the check through the VIP fails", || !status(&director).services[0].has_working_path());
    let text = director.expect_exit(0, &director.apply_command(&config(&service(102)), ""));
    assert!(text.contains("cannot always tell whether its clients are served"), "{text}");
    until_answered(&topology.client);
}

#[test]
fn clients_decide_about_a_path_and_wait_only_seconds_for_a_revert() {
    let topology = Topology::new();
    let [_first, second]: [Realserver; 2] = topology.realservers(Forward::Dr);
    let good = config(&service(101));
    let director = Director::start(&topology.director, &good);
    let start_load = || Load::probes(&topology.client, &format!("{VIP}:80"), Duration::from_millis(200));
    let return_to_first = || {
        director.apply(&good, "");
        until_served(&director, &topology.client);
    };
    until_served(&director, &topology.client);

    // No client connects, and the director drops the answers to its own checks.
    drop_packets(&topology.director, "input", &format!("ip saddr {VIP}"));
    director.apply(&config(&service(102)), "");
    accept_all(&topology.director);
    return_to_first();

    // The new realserver answers only clients from the VIP.
    drop_packets(second.node(), "input", &format!("ip saddr 192.168.71.21 ip daddr {VIP}"));
    let load = start_load();
    director.apply(&config(&service(102)), "");
    return_to_first();
    load.stop().assert_no_failures();

    let load = start_load();
    director.fail_to_apply(&good.replace("'dr'", "'tun'"), &[REVERTED, NO_PATH]);
    until_answered(&topology.client);
    let report = load.stop();
    assert!(report.longest_gap() < Duration::from_secs(7), "{report}");
}

#[test]
fn the_loss_of_one_family_or_of_source_nat_is_refused_or_reverted() {
    let topology = Topology::new();
    let _prepared = topology.realserver(Forward::Dr);
    let (unprepared, ..) = topology.realserver_node(Forward::Dr);
    let _responder = Responder::start(&unprepared, ["192.168.71.102:80", "[fd00:71::102]:80"]);
    let vip = format!("[[vip]]\nname = 'web'\naddresses = ['{VIP}/24', '{VIP6}/64']\ninterface = 'eth0'\n");
    let at_both = service(101).replace(&format!("address = '{VIP}'"), "vip = 'web'");
    let good = vip + &at_both.replace("101'", "101', 'fd00:71::101'");
    let director = Director::start(&topology.director, &good);
    until("both families pass their checks through the VIP", || {
        let realservers = &status(&director).services[0].realservers;
        realservers.iter().all(|realserver| realserver.path.as_ref().is_some_and(|path| path.works))
    });

    director
        .fail_to_apply(&good.replace("::101", "::109"), &[REFUSED, "http (IPv6) would have no realserver"]);
    director
        .fail_to_apply(&good.replace("::101", "::102"), &[REVERTED, "http (IPv6) answers through the VIP"]);
    until("the client is served by IPv6", || topology.client.request(&format!("[{VIP6}]:80")).is_ok());

    // Source NAT has no check through the VIP that could have passed before.
    let plain_nat = good.replace("101", "102").replace("'dr'", "'nat'");
    director.apply(&format!("{plain_nat}source_nat = true\n"), "");
    until("source NAT serves", || {
        topology.client.request(&format!("{VIP}:80")).is_ok_and(|name| name == "rs2")
    });
    let _load = Load::probes(&topology.client, &format!("{VIP}:80"), Duration::from_millis(200));
    director.fail_to_apply(&plain_nat, &[REVERTED, "new clients get no answer"]);
    until_answered(&topology.client);
}

#[test]
fn a_change_to_nat_stays_if_the_realservers_are_prepared() {
    let topology = Topology::new();
    let _realservers = [Forward::Dr, Forward::Nat].map(|forward| topology.realserver(forward));
    let director = topology.start_director(&service(101));
    until_served(&director, &topology.client);

    director.apply(&config(&service(102).replace("71.102", "73.102").replace("'dr'", "'nat'")), "");
    until_answered(&topology.client);
    until("the check through the VIP has left the kernel", || {
        !topology.director.run(["ipvsadm", "-Sn"]).contains("-f ")
    });
}

#[test]
fn a_reload_on_a_terminal_reports_first_checks_and_names_the_way_back() {
    let topology = Topology::new();
    let _realserver = topology.realserver(Forward::Dr);
    let director = topology.start_director(&service(101));
    let good = config(&service(101).replace("'2s'", "'3s'"));
    let text = reload_on_terminal(&director, &good);
    assert!(text.contains("first checks of service http: 1 passed") && !text.contains("rollback"), "{text}");

    let closed_port = good.replace("'tcp'", "'tcp', port = 81");
    for (mistake, result) in
        [(&closed_port, "1 failed (connection refused"), (&good.replace("'dr'", "'tun'"), NO_PATH)]
    {
        until_served(&director, &topology.client);
        let text = reload_on_terminal(&director, mistake);
        assert!(text.contains(result), "{text}");
        assert_eq!(director.file(), *mistake);
        let advice = text.rsplit('`').nth(1).unwrap();
        director.expect_exit(0, advice.strip_prefix("lvsd ").unwrap());
        assert_eq!(director.file(), good);
    }
    until_served(&director, &topology.client);

    let text = reload_on_terminal(&director, &good.replace("'http'", "'renamed'"));
    assert!(!text.contains("first checks of"), "{text}");
    director.write(&closed_port);
    assert!(!director.expect_exit(0, "reload").contains("first checks"));
}
