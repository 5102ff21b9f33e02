//! The configurations that are compared. Each has a VIP with a default route, and checks the local server by TCP.

use std::time::Duration;

use common::failover::daemon::{NAMES, Program, Timing, write};
use common::failover::realserver::VIP;
use harness::director::write_keys;
use harness::network::Node;

use crate::faults::Fault;
use crate::network::{ROUTER, links};

/// A backup of VRRP with priority 100 waits for 3.6 intervals (RFC 5798, section 6.1).
pub(crate) const TIMING: Timing =
    Timing { heartbeat: Duration::from_millis(250), deadtime: Duration::from_millis(900) };

pub(crate) const DIRECTORS: usize = 2;
const VIP6: &str = "2001:db8::205/64";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Witness,
    Pair,
    Keepalived,
}

impl Setup {
    pub(crate) const ALL: [Self; 3] = [Self::Witness, Self::Pair, Self::Keepalived];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Witness => "lvsd, witness",
            Self::Pair => "lvsd, pair",
            Self::Keepalived => "keepalived",
        }
    }

    pub(crate) const fn program(self) -> Program {
        match self {
            Self::Witness | Self::Pair => Program::Lvsd,
            Self::Keepalived => Program::Keepalived,
        }
    }

    /// Returns the index and the name of each node. The first one is preferred.
    pub(crate) fn nodes(self) -> impl Iterator<Item = (usize, &'static str)> {
        let witnesses = usize::from(self == Self::Witness);
        NAMES.into_iter().take(DIRECTORS + witnesses).enumerate()
    }

    pub(crate) fn write_files(self, node: &Node, index: usize, fault: Fault) {
        match self.program() {
            Program::Lvsd => {
                write_keys(node);
                write(node, "lvsd.toml", &self.lvsd_file(fault));
            }
            Program::Keepalived => write(node, "keepalived.conf", &keepalived_file(index, fault)),
        }
    }

    fn lvsd_file(self, fault: Fault) -> String {
        let nodes: Vec<_> = self.nodes().map(|(index, name)| lvsd_node(index, name)).collect();
        let nodes = nodes.join(", ");
        let tie_break = if self == Self::Pair {
            format!("tie_break = {{ gateway = '{ROUTER}' }}")
        } else {
            String::new()
        };
        let [timers, vip, preference] = [lvsd_timers(), lvsd_vip(fault), lvsd_preference()];
        format!("[cluster]\nname = 'web'\nnodes = [{nodes}]\n{timers}\n{tie_break}\n{vip}{preference}\n")
    }
}

pub(crate) fn lvsd_timers() -> String {
    format!(
        "keepalive = '{}ms'\ndeadtime = '{}ms'",
        TIMING.heartbeat.as_millis(),
        TIMING.deadtime.as_millis()
    )
}

pub(crate) fn lvsd_preference() -> String {
    let [preferred, ..] = NAMES;
    format!("prefer = {{ {preferred} = 200 }}")
}

/// The table of the VIP, without the keys that need a cluster.
pub(crate) fn lvsd_vip(fault: Fault) -> String {
    let interface = fault.uplink.interface();
    let ipv6 = if fault.has_ipv6 { format!(", '{VIP6}'") } else { String::new() };
    format!(
        "[[vip]]
        name = 'web'
        addresses = ['{VIP}/24'{ipv6}]
        interface = '{interface}'
        routes = [{{ to = 'default', via = '{ROUTER}' }}]
        monitor = {{ type = 'tcp', address = '127.0.0.1', port = 80, interval = '1s', fall = 2, rise = 2 }}\n"
    )
}

fn lvsd_node(index: usize, name: &str) -> String {
    let role = if index < DIRECTORS { "director" } else { "witness" };
    let [service, heartbeat] = links(index);
    format!("{{ name = '{name}', links = ['{service}', '{heartbeat}'], role = '{role}' }}")
}

/// VRRP has one link. On the VIP's interface, it also notices a lost VLAN.
fn keepalived_file(index: usize, fault: Fault) -> String {
    let interface = fault.uplink.interface();
    // An instance of VRRP advertises addresses of only one family.
    let ipv6 =
        if fault.has_ipv6 { format!("virtual_ipaddress_excluded {{\n{VIP6}\n}}") } else { String::new() };
    let priority = 150 - 50 * index;
    let heartbeat = TIMING.heartbeat.as_secs_f64();
    format!(
        "global_defs {{
            script_user root
        }}
        vrrp_script server {{
            script \"/bin/busybox nc 127.0.0.1 80\"
            interval 1
            fall 2
            rise 2
        }}
        vrrp_instance web {{
            version 3
            state BACKUP
            interface {interface}
            virtual_router_id 51
            priority {priority}
            advert_int {heartbeat}
            virtual_ipaddress {{
                {VIP}/24
            }}
            {ipv6}
            virtual_routes {{
                default via {ROUTER} dev {interface}
            }}
            track_script {{
                server
            }}
        }}\n"
    )
}
