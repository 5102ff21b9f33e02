//! The network of three directors.
//!
//! ```text
//! client --outside-- router --+-- service network 192.168.71.0/24 --+-- six realservers, by NAT
//!                             |      |         |         |          +-- station
//!                             |   litsha21  litsha22  litsha23          |
//!                             |      |         |         |              |
//!                             +-  heartbeat network 192.168.68.0/24 ----+
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use lvsd::status::cluster::{LinkState, NodeState};
use lvsd::status::{ServiceState, Status};
use nix::sys::signal::Signal;

use crate::arp_watcher::{ArpWatcher, INTERVAL};
use crate::client::{Load, NETWORKS, PAUSE};
use crate::clock::ClockStep;
use crate::director::{Director, write_keys};
use crate::is_long_run;
use crate::network::{Access, Lab, Node, Subnet, Switch};
use crate::responder::Responder;
use crate::wait::until;

pub const VIP: &str = "192.168.71.205";
pub const NAMES: [&str; 3] = ["litsha21", "litsha22", "litsha23"];

/// The time between two ARP requests for the VIP, and between two requests that only measure gaps, except with `scripts/test --long`. Each
/// request wakes all directors, which takes an emulated guest about 5 ms.
const SLOW_ARP_INTERVAL: Duration = Duration::from_millis(25);
const SLOW_PROBE_PAUSE: Duration = Duration::from_millis(50);

pub struct ThreeDirectors {
    pub client: Node,
    pub router: Node,
    pub station: Node,
    pub nodes: [Node; 3],
    pub realservers: Vec<Node>,
    pub directors: Vec<Director>,
    clock: Option<ClockStep>,
    /// The servers at port 80, in the order of `realservers`.
    pub responders: Vec<Responder>,
    service: Subnet,
    heartbeat: Switch,
    lab: Lab,
}

impl ThreeDirectors {
    pub fn new() -> Self {
        Self::with_realservers(6)
    }

    pub fn with_realservers(count: usize) -> Self {
        let lab = Lab::new();
        let service = lab.subnet("192.168.71", "fd00:71");
        let heartbeat = lab.switch();
        let Access { client, router, .. } = lab.access_to(&[&service]);
        let station = lab
            .node("station")
            .link(&service.switch, "192.168.71.99/24")
            .link(&heartbeat, "192.168.68.99/24");
        let mut number = 0;
        let nodes = NAMES.map(|name| {
            number += 1;
            let node = connect_director(lab.node(name), number, &service, &heartbeat);
            write_keys(&node);
            node
        });
        let realservers: Vec<Node> = (1..=count)
            .map(|number| {
                let address = format!("192.168.71.{}/24", 219 + number);
                lab.node(&format!("rs{number}")).link(&service.switch, &address).gateway(VIP)
            })
            .collect();
        let answer = |(number, node): (usize, &Node)| {
            Responder::start(node, [format!("192.168.71.{}:80", 220 + number)])
        };
        let responders = realservers.iter().enumerate().map(answer).collect();
        Self {
            client,
            router,
            station,
            nodes,
            realservers,
            directors: Vec::new(),
            clock: None,
            responders,
            service,
            heartbeat,
            lab,
        }
    }

    /// Gives the client all addresses of [`NETWORKS`].
    pub fn route_distinct_clients(&self) {
        for (clients, gateway) in NETWORKS.into_iter().zip(["192.168.4.100", "fd00:4::100"]) {
            self.client.run(["ip", "route", "add", "local", clients, "dev", "lo"]);
            self.router.namespace().rtnl.add_route(clients.parse().unwrap(), gateway.parse().unwrap());
        }
    }

    /// Adds a machine without a gateway to the service network. Its addresses end with `number`.
    pub fn add_host(&self, name: &str, number: usize) -> Node {
        self.lab.node(name).join(&self.service, number)
    }

    /// Gives a director a further interface, `eth2`, in the switch of the service network.
    pub fn add_second_card(&mut self, index: usize, address: &str) {
        self.nodes[index] = self.nodes[index].clone().link(&self.service.switch, address);
    }

    /// Adds a machine with the links of a director. The first three directors have the numbers 1 to 3.
    pub fn add_machine(&self, name: &str, number: usize) -> Node {
        connect_director(self.lab.node(name), number, &self.service, &self.heartbeat)
    }

    /// Gives a director that is cut off an empty kernel and new links, as a reboot does. Its [`Director`] must be replaced, too.
    pub fn replace_node(&mut self, index: usize) {
        let node = self.lab.replace(&self.nodes[index]);
        self.nodes[index] = connect_director(node, index + 1, &self.service, &self.heartbeat);
    }

    /// Starts all directors with the default file.
    pub fn start(&mut self) {
        self.start_with(&config(CLUSTER, VIPS));
    }

    pub fn start_with(&mut self, config: &str) {
        self.start_first(NAMES.len(), config);
    }

    /// Starts only the first directors, with a file that names no others.
    pub fn start_first(&mut self, count: usize, config: &str) {
        self.prepare(count, config);
        self.launch();
    }

    /// Writes the file of the first directors.
    pub fn prepare(&mut self, count: usize, config: &str) {
        self.directors = self.nodes.iter().take(count).map(|node| Director::new(node, config)).collect();
    }

    /// Starts all directors that have a file.
    pub fn launch(&mut self) {
        for (director, name) in self.directors.iter_mut().zip(NAMES) {
            director.launch(&["--node", name]);
        }
        for director in &mut self.directors {
            director.wait_ready();
        }
    }

    /// Starts a stopped director again.
    pub fn start_again(&mut self, index: usize) {
        self.directors[index].start_with(&["--node", NAMES[index]]);
    }

    pub fn stop(&mut self, index: usize, signal: Signal) {
        self.directors[index].stop(signal);
    }

    /// Stops all directors at the same time and starts them again.
    pub fn restart_all(&mut self, signal: Signal) {
        self.directors.iter().for_each(|director| director.signal(signal));
        for director in &mut self.directors {
            director.wait();
        }
        self.launch();
    }

    /// Runs a command on a director. It must succeed.
    pub fn run<const N: usize>(&self, index: usize, word: [&str; N]) {
        let output = self.directors[index].lvsd(word);
        assert!(output.status.success(), "{word:?}: {output:?}");
    }

    pub fn status(&self, index: usize) -> Status {
        let (status, text) = self.directors[index].request("GET", "/v1/status").expect("lvsd answers");
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).expect("a snapshot")
    }

    /// Waits until a director has the VIP on its interface.
    #[track_caller]
    pub fn until_owner(&self, index: usize) {
        until(&format!("{} owns the VIP", NAMES[index]), || self.has_vip(index));
    }

    /// Waits until all of these directors agree on a DC among them, and returns it.
    #[track_caller]
    pub fn until_dc(&self, members: &[usize]) -> usize {
        let dc = |index: usize| {
            let name = self.status(index).cluster?.dc?;
            NAMES.iter().position(|known| *known == name)
        };
        let mut found = None;
        until("the directors agree on a DC", || {
            found = dc(members[0]).filter(|dc| members.contains(dc));
            found.is_some() && members.iter().all(|index| dc(*index) == found)
        });
        found.expect("a DC")
    }

    /// Waits until all nodes, links and services are up, all directors are ready, and the first one owns all VIPs. Ends the distrust
    /// in directors that have failed repeatedly.
    #[track_caller]
    pub fn until_settled(&self) {
        until("the cluster is settled", || {
            let mut documents = BTreeSet::new();
            let is_settled = |index: usize| {
                let status = self.status(index);
                // A node can know the owner before it has the first document, without which it refuses commands for the VIP.
                documents.extend(status.cluster.as_ref().map(|cluster| cluster.cib.digest.clone()));
                let nodes = status.cluster.map_or_default(|cluster| cluster.nodes);
                for node in nodes.iter().filter(|node| node.distrusted_until.is_some()) {
                    let command = format!("/v1/vip/cleanup?vip={}&node={}", status.vips[0].name, node.name);
                    // Without a majority, it is refused.
                    drop(self.directors[index].request("POST", &command));
                }
                nodes.iter().all(|node| node.state == NodeState::Online && node.not_ready.is_none())
                    && nodes.iter().flat_map(|node| &node.links).all(|link| link.state == LinkState::Up)
                    && status.services.iter().all(|service| service.state == ServiceState::Up)
                    && status.vips.iter().all(|vip| vip.owner.as_deref() == Some(NAMES[0]))
            };
            // This also lets a VIP return that waits for a distrusted director.
            (0..self.directors.len()).all(is_settled) && documents.len() <= 1 && self.has_vip(0)
        });
    }

    /// Whether the VIP is on a director's interface.
    pub fn has_vip(&self, index: usize) -> bool {
        self.has_address(index, VIP)
    }

    pub fn has_address(&self, index: usize, address: &str) -> bool {
        self.nodes[index].has_address("eth0", address)
    }

    /// Whether a director reported an event of this kind whose text contains `what`.
    pub fn has_event(&self, index: usize, kind: &str, what: &str) -> bool {
        let events = self.directors[index].events();
        events.iter().any(|event| event.kind == kind && event.what.contains(what))
    }

    /// Drops a director's heartbeats on all links. Other traffic passes.
    pub fn drop_heartbeats(&self, index: usize, hooks: &[&str]) {
        for hook in hooks {
            drop_packets(&self.nodes[index], hook, "udp dport 694");
        }
    }

    pub fn restore_heartbeats(&self) {
        for node in &self.nodes {
            accept_all(node);
        }
    }

    pub fn owners(&self) -> Vec<usize> {
        (0..NAMES.len()).filter(|index| self.has_vip(*index)).collect()
    }

    /// Cuts all links of a director. The uplink is last: a director that loses it first would report that over the
    /// other link.
    pub fn cut_off(&self, index: usize) {
        self.nodes[index].eth(1).cut();
        self.nodes[index].eth(0).cut();
    }

    pub fn reconnect(&self, index: usize) {
        self.nodes[index].eth(0).restore();
        self.nodes[index].eth(1).restore();
    }

    /// Changes the clock that all directors share, until it is restored or this value is dropped.
    pub fn step_clock(&mut self, seconds: i64) {
        self.clock = Some(ClockStep::by(seconds));
    }

    pub fn restore_clock(&mut self) {
        self.clock = None;
    }

    /// Starts to send ARP requests for the VIP from the station.
    pub fn watch_arp(&self) -> ArpWatcher {
        let interval = if is_long_run() { INTERVAL } else { SLOW_ARP_INTERVAL };
        ArpWatcher::start(&self.station, "192.168.71.99", VIP, interval)
    }

    /// Starts to send requests to the service from the client.
    pub fn probe(&self) -> Load {
        let pause = if is_long_run() { PAUSE } else { SLOW_PROBE_PAUSE };
        Load::probes(&self.client, &format!("{VIP}:80"), pause)
    }
}

fn connect_director(node: Node, number: usize, service: &Subnet, heartbeat: &Switch) -> Node {
    node.join_with_gateway(service, 20 + number).link(heartbeat, &format!("192.168.68.{}/24", 200 + number))
}

/// Drops matching packets on a node.
pub fn drop_packets(node: &Node, hook: &str, what: &str) {
    let rules = format!(
        "add table inet lab; add chain inet lab {hook} {{ type filter hook {hook} priority 0; }}; \
         add rule inet lab {hook} {what} drop"
    );
    node.run(["nft", &rules]);
}

/// Removes all packet filters of [`drop_packets`] from a node.
pub fn accept_all(node: &Node) {
    node.run(["nft", "add table inet lab; delete table inet lab"]);
}

/// The hooks for traffic in both directions.
pub const BOTH_WAYS: &[&str] = &["input", "output"];

/// Three directors, with intervals that suit an emulated guest.
pub const CLUSTER: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "litsha21", links = ["192.168.68.201", "192.168.71.21"] },
  { name = "litsha22", links = ["192.168.68.202", "192.168.71.22"] },
  { name = "litsha23", links = ["192.168.68.203", "192.168.71.23"] },
]
keepalive = "200ms"
deadtime = "1s"
"#;

/// Returns a cluster whose third node is a witness.
pub fn with_witness() -> String {
    let third = r#"links = ["192.168.68.203", "192.168.71.23"] }"#;
    assert!(CLUSTER.contains(third));
    CLUSTER.replace(third, &third.replace(" }", r#", role = "witness" }"#))
}

/// Returns a cluster of the first two directors.
pub fn without_third() -> String {
    CLUSTER.split_inclusive('\n').filter(|line| !line.contains(NAMES[2])).collect()
}

/// One VIP that prefers the first director.
pub const VIPS: &str = r#"
[[vip]]
name = "web"
addresses = ["192.168.71.205/24"]
interface = "eth0"
prefer = { litsha21 = 200 }
"#;

/// Returns a configuration file.
pub fn config(cluster: &str, vips: &str) -> String {
    config_with_realservers(cluster, vips, 6)
}

pub fn config_with_realservers(cluster: &str, vips: &str, count: usize) -> String {
    let realservers: Vec<String> =
        (0..count).map(|number| format!("\"192.168.71.{}\"", 220 + number)).collect();
    let realservers = realservers.join(", ");
    format!(
        "{cluster}{vips}\n[[service]]\nname = \"http\"\nvip = \"web\"\nport = 80\nscheduler = \"rr\"\nforward = \"nat\"\n\
         realservers = [{realservers}]\nmonitor = {{ type = \"tcp\", interval = \"2s\", timeout = \"1s\" }}\n"
    )
}
