//! With Debian's firewalls, the commands of `lvsd doctor` make each service serve, and harm no other service.

use harness::director::Director;
use harness::firewall;
use harness::is_long_run;
use harness::network::{Lab, Node};
use harness::responder::Responder;
use harness::shared_host::SharedHost;
use harness::shared_host::Way::{self, Dr, Nat, SourceNat, Tunnel};
use harness::topology::{VIP, VIP6};
use harness::wait::until;

use super::Shell;

impl Shell {
    /// Runs the commands of all findings until there are none. No command may take a service from its clients.
    fn obeys(&self, served: impl Fn() -> Vec<bool>) {
        let mut before = served();
        for _ in 0..4 {
            let mut findings = self.diagnosis().findings;
            // This finding is about checks only, and leaves the choice of a remedy to the operator.
            findings.retain(|it| it.code != "answers_dropped");
            if findings.is_empty() {
                // A new IPv6 router needs two seconds for its link-local address.
                return until("without findings, all clients are served", || !served().contains(&false));
            }
            for finding in findings {
                let (status, output) = self.run(&finding.command);
                println!("{}: {}\n  # {}", finding.code, finding.what, finding.command);
                assert_eq!(status, Some(0), "{output}");
                let after = served();
                assert!(
                    before.iter().zip(&after).all(|(before, after)| before <= after),
                    "{before:?} became {after:?}"
                );
                before = after;
            }
        }
        panic!("the findings do not end");
    }
}

/// Tests each way of forwarding alone and beside each other one. Only `usual` runs without `scripts/test --long`.
fn table<T>(usual: &[&[Way]], start_firewall: impl Fn(&Node) -> T) {
    let mut cases: Vec<_> = usual.iter().map(|ways| (VIP, ways.to_vec())).collect();
    if is_long_run() {
        let all = [Dr, Tunnel, Nat, SourceNat];
        let pairs = (0..4).flat_map(|a| (0..a).map(move |b| vec![all[a], all[b]]));
        cases = all.map(|way| vec![way]).into_iter().chain(pairs).map(|ways| (VIP, ways)).collect();
        cases.push((VIP6, vec![Dr, Nat]));
    }
    for (vip, ways) in cases {
        println!("== {ways:?} at {vip}");
        let host = SharedHost::new(vip, &ways);
        let node = &host.topology.director;
        let _firewall = start_firewall(node);
        let (_director, shell) = (Director::start(node, &host.file(&ways)), Shell::new(node));
        for it in ways.iter().map(|way| host.realserver(*way)) {
            shell.add_host(&it.address, &it.node);
        }
        shell.obeys(|| ways.iter().map(|way| host.serves(*way)).collect());
    }
}

#[test]
fn each_way_of_forwarding_without_a_firewall() {
    table(&[&[Dr, Tunnel, Nat, SourceNat]], |_| ());
}

#[test]
fn each_way_of_forwarding_behind_ufw_and_firewalld() {
    table(&[&[Dr, Nat]], firewall::ufw);
    table(&[], firewall::firewalld);
}

#[test]
fn the_example_of_the_readme_serves_beside_docker_and_ufw() {
    let readme = include_str!("../../../README.md");
    let file = readme.split("<<'END'\n").nth(1).unwrap().split("\nEND").next().unwrap();
    let lab = Lab::new();
    let lan = lab.switch();
    let [node, client, first, second] =
        [1, 10, 220, 221].map(|it| lab.node(&format!("host{it}")).link(&lan, &format!("192.0.2.{it}/24")));
    let _servers = [&first, &second].map(|it| Responder::start(it, ["0.0.0.0:80"]));
    firewall::ufw(&node);
    firewall::docker(&node);
    let _director = Director::start(&node, file);
    let served = || vec![(0..2).all(|_| client.request("192.0.2.205:80").is_ok())];
    assert_eq!(served(), [false]);
    Shell::new(&node).obeys(served);
}
