//! What `--apply` must know about this machine before it changes anything.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use lvsd::config::{Config, Role};
use lvsd::reconcile::state::{self, Found};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use super::needs::{Need, Needs};

pub(super) struct Machine {
    pub(super) addresses: Vec<Address>,
    /// Whether lvsd's state file lists kernel objects, which persist while the daemon is stopped.
    pub(super) has_director_state: bool,
}

pub(super) struct Address {
    pub(super) ip: IpAddr,
    pub(super) interface: String,
    /// Whether the address is on an interface that uses ARP or neighbour discovery.
    pub(super) is_announced: bool,
}

impl Machine {
    pub(super) fn read(state_directory: &Path) -> anyhow::Result<Self> {
        let mut addresses = Vec::new();
        for entry in getifaddrs().context("cannot list the addresses of this machine")? {
            let Some(socket) = entry.address else { continue };
            let ip = if let Some(v4) = socket.as_sockaddr_in() {
                v4.ip().into()
            } else if let Some(v6) = socket.as_sockaddr_in6() {
                v6.ip().into()
            } else {
                continue;
            };
            let is_silent = entry.flags.intersects(InterfaceFlags::IFF_LOOPBACK | InterfaceFlags::IFF_NOARP);
            addresses.push(Address { ip, interface: entry.interface_name, is_announced: !is_silent });
        }

        let state = state::peek(state_directory)?;
        Ok(Self {
            addresses,
            has_director_state: matches!(state, Found::State(state) if state.has_objects()),
        })
    }

    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|address| address.ip == ip)
    }

    /// Fails if this machine is a director. The daemon itself prepares a director for direct routing, and a default route through a VIP
    /// would cut the director off from its clients.
    pub(super) fn check_is_no_director(&self, config: &Config, needs: &Needs) -> anyhow::Result<()> {
        const REMEDY: &str = "run --apply only on realservers that are not directors: the daemon prepares these for forward = \"dr\"";
        if needs.is_empty() {
            return Ok(());
        }
        ensure!(
            !self.has_director_state,
            "this machine is a director: lvsd has configured its kernel; {REMEDY}"
        );

        let nodes = config.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let mut directors = nodes.filter(|node| node.role == Role::Director);
        if let Some(node) = directors.find(|node| node.links.iter().any(|link| self.has(*link))) {
            bail!("this machine is the director {} in {}; {REMEDY}", node.name, config.path.display());
        }

        for Address { ip, interface, is_announced } in &self.addresses {
            ensure!(
                !needs.contains(&Need::Gateway(*ip)),
                "this machine has the gateway {ip} on {interface}, as only a director may; if it is none, remove the address there, or use another --gateway"
            );
            let is_vip = needs.iter().any(|need| matches!(need, Need::Vip { address, .. } if address == ip));
            ensure!(
                !(is_vip && *is_announced),
                "this machine answers for the VIP {ip} on {interface}, as only a director may; if it is none, delete the address there"
            );
        }
        Ok(())
    }
}
