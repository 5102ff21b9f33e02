//! Clusters of three directors that advertise the same VIPs, with open connections and new requests.

use std::ops::Range;

use harness::client::Load;
use harness::director::{Director, write_keys};
use harness::network::Node;
use harness::realserver::{Forward, endpoint, tunnel6};
use harness::responder::Responder;
use harness::wait::until;
use lvsd::status::{RouteState, Status};
use nix::sys::signal::Signal;

use super::network::{RoutedNetwork, VIP, VIP6};
use super::routing_daemon::Kind;
use crate::cluster::sync::raise_file_limit;

const CLUSTER_SIZE: usize = 3;
/// To each service; 300 in total.
const CONNECTIONS: usize = 75;
/// An emulated guest does not manage many more.
const REQUESTS_PER_SECOND: u32 = 10;

pub(super) struct RoutedCluster {
    pub(super) network: RoutedNetwork,
    pub(super) directors: Vec<Director>,
    pub(super) realservers: [Node; 6],
    _responders: Vec<Responder>,
    _servers: Vec<Responder>,
}

/// What a client does while directors fail.
pub(super) struct Traffic {
    connections: Vec<Load>,
    requests: Vec<Load>,
}

impl RoutedCluster {
    /// Starts one or two clusters, and waits until all directors advertise the VIPs.
    pub(super) fn start(clusters: usize, router: Kind, routing: &[Kind]) -> Self {
        raise_file_limit();
        let mut network = RoutedNetwork::new(clusters * CLUSTER_SIZE);
        let realservers = network.realservers();
        let (mut servers, mut responders) = (Vec::new(), Vec::new());
        for (index, node) in realservers.iter().enumerate() {
            if index < 3 {
                Forward::Dr.prepare(node, &[VIP, VIP6]);
            } else {
                Forward::Ipip.prepare(node, &[VIP]);
                tunnel6(node, &format!("fd00:2::{}", 101 + index), VIP6);
            }
            let port = if index < 3 { 1080 } else { 1081 };
            servers.push(Responder::start(node, [VIP, VIP6].map(|vip| endpoint(vip, port))));
            responders.push(respond(node));
        }
        network.start_routing(router, routing);
        let mut cluster =
            Self { network, directors: Vec::new(), realservers, _responders: responders, _servers: servers };
        cluster.directors = (0..clusters * CLUSTER_SIZE).map(|index| cluster.director(index)).collect();
        cluster.start_all(0..clusters * CLUSTER_SIZE);
        cluster.until_advertised("all directors advertise the VIPs");
        let has_quorum = |index| cluster.status(index).cluster.is_some_and(|cluster| cluster.quorate);
        until("commands have an effect", || (0..cluster.directors.len()).all(has_quorum));
        cluster
    }

    fn director(&self, index: usize) -> Director {
        let node = &self.network.directors[index];
        write_keys(node);
        Director::new(node, &config(index / CLUSTER_SIZE))
    }

    fn launch(&mut self, index: usize) {
        let name = self.network.directors[index].name().to_owned();
        self.directors[index].launch(&["--node", &name]);
    }

    pub(super) fn start_again(&mut self, index: usize) {
        self.start_all(index..index + 1);
    }

    /// Starts several directors at the same time.
    pub(super) fn start_all(&mut self, indices: Range<usize>) {
        for index in indices.clone() {
            self.launch(index);
        }
        self.directors[indices].iter_mut().for_each(Director::wait_ready);
    }

    /// Stops several directors at the same time.
    pub(super) fn stop_all(&mut self, indices: Range<usize>) {
        let directors = &mut self.directors[indices];
        for director in directors.iter() {
            director.signal(Signal::SIGTERM);
        }
        for director in directors {
            assert!(director.wait().success());
        }
    }

    pub(super) fn stop(&mut self, index: usize, signal: Signal) {
        self.directors[index].stop(signal);
    }

    pub(super) fn status(&self, index: usize) -> Status {
        let (status, text) = self.directors[index].request("GET", "/v1/status").expect("lvsd answers");
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).expect("a snapshot")
    }

    /// Runs a command on a director. It must succeed.
    pub(super) fn run<const N: usize>(&self, index: usize, words: [&str; N]) {
        let output = self.directors[index].lvsd(words);
        assert!(output.status.success(), "{words:?}: {output:?}");
    }

    /// Waits until all directors advertise the VIPs.
    #[track_caller]
    pub(super) fn until_advertised(&self, what: &str) {
        self.network.until_next_hops(self.directors.len(), what);
    }

    /// Waits until a director does not want to get packets for the VIP any more.
    pub(super) fn until_withdrawn(&self, index: usize) {
        until("the director withdraws the VIP", || {
            self.status(index).routed_vips.iter().all(|vip| vip.state != RouteState::Advertised)
        });
    }

    /// Opens 300 connections.
    pub(super) fn connect(&self) -> Traffic {
        let held = [1080, 1081].into_iter().flat_map(|port| [VIP, VIP6].map(|vip| endpoint(vip, port)));
        let connect = |server: String| Load::connections(&self.network.client, &server, CONNECTIONS);
        Traffic { connections: held.map(connect).collect(), requests: Vec::new() }
    }

    /// Opens 300 connections and starts to send requests.
    pub(super) fn load(&self) -> Traffic {
        let connections = self.connect();
        let client = &self.network.client;
        let requests = [VIP, VIP6].map(|vip| endpoint(vip, 80));
        let requests = requests.map(|server| Load::at_rate(client, &server, REQUESTS_PER_SECOND));
        Traffic { requests: requests.into(), ..connections }
    }
}

impl Traffic {
    /// Panics unless all connections still answer.
    #[track_caller]
    pub(super) fn assert_alive(&self, after: &str) {
        for connections in &self.connections {
            connections.assert_alive(after);
        }
    }

    /// Stops the requests. Panics if one has failed.
    #[track_caller]
    pub(super) fn assert_answered(self) {
        for requests in self.requests {
            let results = requests.stop();
            println!("{results}");
            results.assert_no_failures();
        }
    }
}

/// Answers requests to the VIPs, and the directors' checks.
fn respond(node: &Node) -> Responder {
    let number = node.name().trim_start_matches("rs").parse::<usize>().expect("a number");
    let network = if number <= 3 { 1 } else { 2 };
    let own = [format!("10.0.{network}.{}", 100 + number), format!("fd00:{network}::{}", 100 + number)];
    let addresses = own.iter().map(String::as_str).chain([VIP, VIP6]);
    Responder::start(node, addresses.map(|address| endpoint(address, 80)))
}

/// Returns the configuration of a cluster. Ports 1080 and 80 use direct routing, 1081 a tunnel.
fn config(cluster: usize) -> String {
    let node = |number| format!("  {{ name = 'director{number}', links = ['10.0.1.{}'] }}", 10 + number);
    let first = 1 + cluster * CLUSTER_SIZE;
    let nodes = (first..first + CLUSTER_SIZE).map(node).collect::<Vec<_>>().join(",\n");
    let service = |name: &str, port: u16, forward: &str, monitor: &str| {
        let (network, first) = if forward == "dr" { (1, 101) } else { (2, 104) };
        let families = [(VIP, format!("10.0.{network}.")), (VIP6, format!("fd00:{network}::"))];
        families.map(|(vip, prefix)| {
            let realservers = [0, 1, 2].map(|number| format!("'{prefix}{}'", first + number)).join(", ");
            let family = if vip == VIP { 4 } else { 6 };
            format!(
                "\n[[service]]\nname = '{name}{family}'\naddress = '{vip}'\nport = {port}\nforward = '{forward}'\n\
                 realservers = [{realservers}]\nmonitor = {monitor}\n"
            )
        })
    };
    let services = [
        service("held-dr", 1080, "dr", "'none'"),
        service("held-tun", 1081, "tun", "'none'"),
        service("http", 80, "dr", "{ type = 'tcp', interval = '1s', timeout = '1s' }"),
    ];
    format!(
        "[cluster]\nname = 'cluster{cluster}'\ndeadtime = '5s'\nnodes = [\n{nodes}\n]\n\n[[vip]]\nname = 'web'\nrouted = true\n\
         addresses = ['{VIP}', '{VIP6}']\n{}",
        services.concat().concat()
    )
}
