//! The configurations that are compared. Each has a VIP with a default route, and checks the local server by TCP.

use std::time::Duration;

use common::failover::daemon::{NAMES, Program, Timing, write, write_keys};
use common::failover::realserver::VIP;
use harness::network::Node;

use crate::network::{ROUTER, links};

/// A backup of VRRP with priority 100 waits for 3.6 intervals (RFC 5798, section 6.1).
pub(crate) const TIMING: Timing =
    Timing { heartbeat: Duration::from_millis(250), deadtime: Duration::from_millis(900) };

const DIRECTORS: usize = 2;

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

    pub(crate) fn write_files(self, node: &Node, index: usize, interface: &str) {
        match self.program() {
            Program::Lvsd => {
                write_keys(node);
                write(node, "lvsd.toml", &self.lvsd_file(interface));
            }
            Program::Keepalived => write(node, "keepalived.conf", &keepalived_file(index, interface)),
        }
    }

    fn lvsd_file(self, interface: &str) -> String {
        let nodes: Vec<_> = self.nodes().map(|(index, name)| lvsd_node(index, name)).collect();
        let nodes = nodes.join(", ");
        let heartbeat = TIMING.heartbeat.as_millis();
        let deadtime = TIMING.deadtime.as_millis();
        let tie_break = if self == Self::Pair {
            format!("tie_break = 'ping'\nping = {{ hosts = ['{ROUTER}'] }}")
        } else {
            String::new()
        };
        let [preferred, ..] = NAMES;
        format!(
            "[cluster]
            name = 'web'
            nodes = [{nodes}]
            keepalive = '{heartbeat}ms'
            deadtime = '{deadtime}ms'
            {tie_break}

            [[vip]]
            name = 'web'
            addresses = ['{VIP}/24']
            interface = '{interface}'
            prefer = {{ {preferred} = 200 }}
            routes = [{{ to = 'default', via = '{ROUTER}' }}]
            monitor = {{ type = 'tcp', address = '127.0.0.1', port = 80, interval = '1s', fall = 2, rise = 2 }}\n"
        )
    }
}

fn lvsd_node(index: usize, name: &str) -> String {
    let role = if index < DIRECTORS { "director" } else { "witness" };
    let [service, heartbeat] = links(index);
    format!("{{ name = '{name}', links = ['{service}', '{heartbeat}'], role = '{role}' }}")
}

/// VRRP has one link. On the VIP's interface, it also notices a lost VLAN.
fn keepalived_file(index: usize, interface: &str) -> String {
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
            virtual_routes {{
                default via {ROUTER} dev {interface}
            }}
            track_script {{
                server
            }}
        }}\n"
    )
}
