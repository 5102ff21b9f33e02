//! Realservers that are found by host name, in a file or by SRV records.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use harness::client::Load;
use harness::director::Director;
use harness::name_server::NameServer;
use harness::realserver::{Forward, Realserver};
use harness::topology::{Topology, config, service};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use crate::forwarding::schedulers::assert_cycle;

const SERVER: &str = "192.168.71.205:80";

#[test]
fn realservers_of_a_host_name_and_a_file_are_followed_and_saved() {
    let topology = Topology::new();
    let realservers: [Realserver; 4] = topology.realservers(Forward::Nat);
    let [rs1, rs2, rs3, rs4] = realservers.each_ref().map(|realserver| realserver.address.as_str());
    let (hosts, list) =
        (topology.director.directory().join("hosts"), topology.director.directory().join("list"));
    fs::write(&hosts, format!("{rs1} web.example.com\n")).unwrap();
    fs::write(&list, format!("{rs2}\n")).unwrap();
    let sources = ["'web.example.com'".to_owned(), format!("{{ file = '{}' }}", list.display())];
    let keys = "vip = 'web'\nport = 'http'\nscheduler = 'rr'\nforward = 'nat'";
    let url = topology.director.directory().join("url");
    fs::write(&url, "http://127.0.0.1:9/").unwrap();
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    let alert = "\n[[alert]]\nwebhook = { file = 'url' }\non = ['down']\n";
    let mut director = Director::new(&topology.director, &(config(&service(keys, sources)) + alert));
    let mount = format!("mount --bind {} /etc/hosts && exec \"$@\"", hosts.display());
    director.start_through(&["unshare", "--mount", "sh", "-c", &mount, "sh"]);
    director.start_again();
    assert_cycle(&topology.client.requests(SERVER, 4), &["rs1", "rs2"]);

    // Only a reload needs the file of a secret.
    fs::rename(&url, url.with_extension("old")).unwrap();
    fs::write(&hosts, format!("{rs3} web.example.com\n")).unwrap();
    fs::write(&list, format!("{rs2}\n{rs4}\n")).unwrap();
    until("lvsd finds the realservers", || {
        let answers = topology.client.requests(SERVER, 3);
        ["rs2", "rs3", "rs4"].iter().all(|name| answers.iter().any(|answer| answer == name))
    });

    director.stop(Signal::SIGKILL);
    fs::rename(url.with_extension("old"), &url).unwrap();
    fs::remove_file(&list).unwrap();
    director.start_again();
    assert_cycle(&topology.client.requests(SERVER, 6), &["rs2", "rs3", "rs4"]);
    until("the missing file is reported", || {
        director.events().iter().any(|event| event.kind == "lookup_failed" && event.cause == "discovery")
    });
}

#[test]
fn srv_records_are_followed_without_a_failed_request() {
    let topology = Topology::new();
    let realservers: [Realserver; 5] = topology.realservers(Forward::Nat);
    // Each has the port 443, and its number as weight.
    let records = |priorities: &[u16]| -> Vec<_> {
        let records = (1..).zip(&realservers).zip(priorities);
        records
            .map(|((weight, it), priority)| (*priority, weight, 443, it.address.parse().unwrap()))
            .collect()
    };
    let name_server = NameServer::start(&topology.router, "192.168.71.1:53", records(&[10; 3]));
    let resolv_conf = topology.director.directory().join("resolv.conf");
    // The first one refuses.
    fs::write(
        &resolv_conf,
        "lookup file bind\nnameserver 192.168.73.101\nnameserver 192.168.71.1\noptions timeout:1\n",
    )
    .unwrap();
    let keys = "vip = 'web'\nport = 80\nscheduler = 'wrr'\nforward = 'nat'";
    let file = service(keys, ["'_http._tcp.example.com'".to_owned()]).replace("\"none\"", "'tcp'");
    let mut director = Director::new(&topology.director, &config(&file));
    // The guest may have no such file.
    let etc = topology.director.directory().display();
    let mount = format!("mount -t overlay -o lowerdir={etc}:/etc none /etc && exec \"$@\"");
    director.start_through(&["unshare", "--mount", "sh", "-c", &mount, "sh"]);
    director.start_again();
    let weights = || {
        let rules = topology.director.run(["ipvsadm", "-S", "-n"]);
        let weights = rules.lines().filter_map(|rule| rule.split_once(":443 -m -w ")?.1.parse().ok());
        weights.filter(|weight| *weight > 0).collect::<Vec<u32>>()
    };
    assert_eq!(weights(), [1, 2, 3]);

    let load = Load::start(&topology.client, SERVER, 6);
    for (priorities, expected) in
        [(&[10; 5][..], &[1, 2, 3, 4, 5][..]), (&[10; 3], &[1, 2, 3]), (&[10, 10, 20], &[1, 2])]
    {
        name_server.set(records(priorities));
        until(&format!("the weights are {expected:?}"), || weights() == expected);
        load.wait_for_requests(15);
    }
    let has_failed = |why: &str| {
        director.events().iter().any(|event| event.kind == "lookup_failed" && event.what.contains(why))
    };
    name_server.set([records(&[10; 3]), vec![(10, 9, 443, [0; 4].into())]].concat());
    until("a target without an address is named", || has_failed("rs0.example.com"));
    until("the other targets serve", || weights() == [1, 2, 3]);
    name_server.set(records(&[10, 10, 20]));
    until("the third target is a backup again", || weights() == [1, 2]);
    drop(name_server);
    until("the lookup fails", || has_failed("no name server"));
    load.stop().assert_no_failures();
    director.stop(Signal::SIGKILL);
    director.start_again();
    throughout(Duration::from_secs(3), "nothing changes", || weights() == [1, 2]);

    realservers[..2].iter().for_each(|realserver| realserver.node.eth(0).cut());
    until("the backup serves", || weights() == [3]);
    assert_eq!(topology.client.request(SERVER).unwrap(), "rs3");
}
