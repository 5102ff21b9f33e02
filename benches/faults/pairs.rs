//! The faults that divide two machines. The last two rows break the assumptions of a pair whose witness is the gateway.

use std::thread::sleep;
use std::time::Duration;

use common::failover::packet_filter;
use harness::network::Node;

use crate::faults::Fault;
use crate::network::{ROUTER, Uplink, ip, links};
use crate::site::Site;

pub(crate) const FAULTS: &[(&str, Fault)] = &[
    ("port-694", Fault::new("a firewall on each node drops heartbeats", close_port)),
    ("one-way", Fault::new("the owner receives nothing", deafen_owner)),
    ("switch-restart", Fault::shared("no carrier for 1 s, and no forwarding for 3 s more", restart_switch)),
    (
        "late-port",
        Fault::shared("the standby starts, and its ports forward only after 8 s", start_with_late_ports),
    ),
    ("link-address", Fault::new("the owner gets other addresses on both links", change_addresses)),
    (
        "back-network",
        Fault::new("the owner loses the network of its heartbeats and of its server", lose_back_network),
    ),
    ("isolated", Fault::new("the ports are isolated, and the heartbeat network fails", isolate_ports)),
    ("two-gateways", Fault::new("a split with the router's address on both sides", split_with_two_gateways)),
];

fn close_port(site: &mut Site) {
    for machine in site.machines() {
        packet_filter::drop_heartbeats(&machine.node);
    }
}

fn deafen_owner(site: &mut Site) {
    site.owner.node.eth(1).lose_reception();
    site.owner.node.eth(0).lose_reception();
}

fn restart_switch(site: &mut Site) {
    let cables: Vec<_> =
        site.machines().iter().flat_map(|machine| [machine.node.eth(0), machine.node.eth(1)]).collect();
    for cable in &cables {
        cable.cut();
    }
    sleep(Duration::from_secs(1));
    for cable in &cables {
        cable.loss(100);
        cable.plug_in();
    }
    sleep(Duration::from_secs(3));
    for cable in &cables {
        cable.restore();
    }
}

fn start_with_late_ports(site: &mut Site) {
    let Some(standby) = site.peers.first_mut() else { return };
    let cables = [standby.node.eth(0), standby.node.eth(1)];
    standby.begin_restart();
    standby.until_ended();
    for cable in &cables {
        cable.loss(100);
    }
    standby.start_daemon();
    sleep(Duration::from_secs(8));
    for cable in &cables {
        cable.restore();
    }
}

fn change_addresses(site: &mut Site) {
    let node = &site.owner.node;
    node.set_sysctl("ipv4/conf/all/promote_secondaries", "1");
    for (interface, (former, next)) in ["eth0", "eth1"].into_iter().zip(links(0).into_iter().zip(links(10))) {
        ip(node, &format!("address add {next}/24 dev {interface}"));
        ip(node, &format!("address delete {former}/24 dev {interface}"));
    }
}

/// lvsd has no link in the VIP's network here. The server fails for lack of its backends.
fn lose_back_network(site: &mut Site) {
    site.owner.node.run([
        "nft",
        "add table inet back; add chain inet back in { type filter hook input priority 0; }; \
        add chain inet back out { type filter hook output priority 0; }; \
        add rule inet back in udp dport 694 drop; add rule inet back out udp dport 694 drop",
    ]);
    site.owner.stop_server();
}

fn isolate_ports(site: &mut Site) {
    for machine in site.machines() {
        machine.node.eth(0).set_isolated(true);
    }
    site.owner.node.eth(1).loss(100);
}

/// The owner keeps the client's router, and its peers get another one. The station stays in both halves.
fn split_with_two_gateways(site: &mut Site) {
    let second_router = site.network.add_node("router2", 20, Uplink::Single);
    for outsider in [&site.owner.node, &site.network.router] {
        separate(outsider, &second_router);
        for peer in &site.peers {
            separate(outsider, &peer.node);
        }
    }
    second_router.add_address("eth0", &format!("{ROUTER}/24"));
    site.owner.node.eth(1).loss(100);
}

/// Lets two nodes drop each other's frames in the service network.
fn separate(one: &Node, other: &Node) {
    for (receiver, sender) in [(one, other), (other, one)] {
        let link = sender.run(["ip", "-brief", "link", "show", "eth0"]);
        let mac = link.split_whitespace().nth(2).expect("a MAC address");
        let rules = format!(
            "add table netdev split; add chain netdev split in {{ type filter hook ingress device eth0 priority 0; }}; \
             add rule netdev split in ether saddr {mac} drop"
        );
        receiver.run(["nft", &rules]);
    }
}
