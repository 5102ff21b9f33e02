//! A network with the addresses of the recipes, so that their files run unchanged. A recipe without `[cluster]` gets one director.

use std::fs;
use std::net::Ipv4Addr;

use harness::director::{Director, write_keys};
use harness::network::{Lab, Node, Switch};
use harness::realserver::Forward;
use harness::wait::until;
use lvsd::status::{RealserverState, Status};

use super::client::{self, Request};
use super::mutations::address_of;

pub(super) struct Site {
    pub(super) recipe: &'static str,
    pub(super) file: String,
    pub(super) vip: Ipv4Addr,
    pub(super) client: Node,
    pub(super) nodes: Vec<Node>,
    pub(super) directors: Vec<Director>,
    router: Node,
    lan: Switch,
    lab: Lab,
}

impl Site {
    pub(super) fn new(recipe: &'static str) -> Self {
        let file = fs::read_to_string(fixtures::repository().join(format!("configs/{recipe}.toml"))).unwrap();
        let tables: toml::Table = file.parse().unwrap();
        let vip = address_of(&tables["vip"][0]["addresses"][0]);

        let lab = Lab::new();
        let [outside, lan, heartbeats] = [(); 3].map(|()| lab.switch());
        let client = lab.node("client").link(&outside, "198.51.100.2/24").gateway("198.51.100.1");
        let router = lab.node("router").link(&outside, "198.51.100.1/24").link(&lan, "192.0.2.1/24").router();
        let names: &[&str] =
            if tables.contains_key("cluster") { &["lb1", "lb2", "witness"] } else { &["lb1"] };
        let mut nodes = Vec::new();
        for (name, host) in names.iter().zip(21..) {
            let node = lab
                .node(name)
                .link(&lan, &format!("192.0.2.{host}/24"))
                .link(&heartbeats, &format!("10.0.0.{host}/24"))
                .gateway("192.0.2.1");
            write_keys(&node);
            nodes.push(node);
        }
        let directors = nodes.iter().map(|node| Director::new(node, &file)).collect();
        Self { recipe, file, vip, client, nodes, directors, router, lan, lab }
    }

    /// `host` is the last part of the address.
    pub(super) fn realserver(&self, host: u8, forward: Forward) -> Node {
        let node = self.lab.node(&format!("rs{host}")).link(&self.lan, &format!("192.0.2.{host}/24"));
        forward.prepare(&node, &[&self.vip.to_string()]);
        node.gateway("192.0.2.1")
    }

    pub(super) fn start(&mut self) {
        for (director, node) in self.directors.iter_mut().zip(&self.nodes) {
            director.launch(&["--node", node.name()]);
        }
        self.directors.iter_mut().for_each(Director::wait_ready);
        let [first, second, witness] = &self.directors[..] else { return };

        until("the VIP has an owner", || status(first).vips[0].owner.is_some());
        let answer: serde_json::Value =
            serde_json::from_str(&first.expect_exit(0, "allow-apply --json")).unwrap();
        for director in [second, witness] {
            director.expect_exit(0, &format!("allow-apply {}", answer["fingerprint"].as_str().unwrap()));
        }
        until("the recipe is a version", || {
            [first, second].iter().all(|director| director.history()["current"].is_u64())
        });
    }

    pub(super) fn is_valid(&self, file: &str) -> bool {
        let director = &self.directors[0];
        let path = director.config().with_file_name("checked.toml");
        fs::write(&path, file).unwrap();
        director.lvsd(["check", "--node", "lb1", path.to_str().unwrap()]).status.success()
    }

    /// The router's cache would hide an address for which nobody answers ARP.
    pub(super) fn forget_neighbours(&self) {
        self.router.run(["ip", "neighbour", "flush", "all"]);
    }

    pub(super) fn until_healthy(&self, requests: &[Request]) {
        until("the recipe serves its client", || client::is_served(&self.client, self.vip, requests));
        let has_path_checks = self.file.contains("\"dr\"");
        until("all realservers pass their checks", || {
            let services = status(&self.directors[0]).services;
            let realservers = services.iter().flat_map(|service| &service.realservers);
            realservers.filter(|realserver| realserver.in_file).all(|realserver| {
                let has_path = realserver.path.as_ref().is_some_and(|path| path.works);
                realserver.state == RealserverState::Up && (has_path || !has_path_checks)
            })
        });
    }
}

fn status(director: &Director) -> Status {
    serde_json::from_str(&director.request("GET", "/v1/status").unwrap().1).unwrap()
}
