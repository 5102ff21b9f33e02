//! Prepares the machines of a scenario. All realservers are in the service network of [`ThreeDirectors`].

use harness::firewall;
use harness::network::Node;
use harness::realserver::{Forward, tunnel6};
use harness::shared_host::Way;
use harness::three_directors::{ThreeDirectors, accept_all, drop_packets};

use super::model::Model;
use super::scenario::{NODES, Scenario, address, host_name, host_number};

pub(super) fn build(scenario: &Scenario) -> ThreeDirectors {
    let mut cluster = ThreeDirectors::with_realservers(0);
    // Each client has its own address, since persistence and hashing schedulers distinguish clients by it.
    cluster.route_distinct_clients();
    // A retransmission would get a new flow label, for which the router can choose another director.
    cluster.client.set_sysctl("ipv6/auto_flowlabels", "0");
    cluster.realservers = (NODES..scenario.hosts).map(|host| add_host(&cluster, scenario, host)).collect();
    cluster
}

fn add_host(cluster: &ThreeDirectors, scenario: &Scenario, host: usize) -> Node {
    let realserver = scenario.realservers.iter().position(|it| it.host == host).unwrap();
    let service = scenario.service_of(realserver);
    let vip = scenario.service_address(service);
    let node = cluster.add_host(&host_name(host), host_number(host));
    match service.way {
        Way::Nat => return node.gateway(&vip),
        Way::SourceNat => {}
        Way::Dr => Forward::Dr.prepare(&node, &[&vip]),
        Way::Tunnel if service.is_ipv6 => tunnel6(&node, &scenario.realserver_address(realserver), &vip),
        Way::Tunnel => {
            // In the network of the VIP, a tunnel needs the ARP settings of direct routing.
            Forward::Dr.prepare(&node, &[]);
            Forward::Ipip.prepare(&node, &[&vip]);
        }
    }
    node.gateway(&address(1, service.is_ipv6))
}

/// Configures a node of the cluster, as its boot does before lvsd starts.
pub(super) fn prepare_node(scenario: &Scenario, index: usize, node: &Node) {
    for link in 0..2 {
        node.namespace()
            .rtnl
            .set_mac(&format!("eth{link}"), [6, 0, 0, 0, link, u8::try_from(index).unwrap()]);
    }
    node.run(["modprobe", "nf_nat_ftp"]);
    if scenario.has_firewall {
        firewall::stateful(node, "meta l4proto { tcp, udp } th dport { 694, 8000-9999 }");
        // The manual asks for these rules in "The network" and in "Checks through the VIP".
        let vips = (0..scenario.vips.len()).flat_map(|vip| scenario.vip_addresses(vip));
        let sources = vips.map(|vip| format!("{} saddr {vip}", if vip.contains(':') { "ip6" } else { "ip" }));
        let matches = sources.chain(["iifname lvsd-sync".to_owned()]);
        let rules: Vec<_> =
            matches.map(|it| format!("insert rule inet firewall input {it} accept")).collect();
        node.run(["nft", &rules.join("; ")]);
    }
    if scenario.has_masquerade {
        firewall::masquerade(node);
    }
}

/// Lets the host of a realserver drop the packets of the directors that have no path to it, including those that they forward.
pub(super) fn update_paths(model: &Model, realserver: usize, host: &Node) {
    accept_all(host);
    for director in (0..NODES).filter(|it| !model.has_path(*it, realserver)) {
        drop_packets(host, "prerouting", &format!("ether saddr 06:00:00:00:00:0{director}"));
    }
}
