//! Ends the TCP connections of this machine's programs at a VIP that has moved by plan.
//!
//! Without the lease, the former owner cannot send resets. It passes the connections on as `ended`, and the next owner prompts the clients.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use config::PortGroup;
use failover::{BootTime, VipId};
use ipvs::{Endpoint, Family, Protocol};
use kernel::mirror::Established;
use kernel::{is_path_check, sock_diag};
use tokio::task::spawn_blocking;

use super::{Context, Inputs, Update};

/// Returns when the connections are queued for the peers. Closing many sockets takes longer, and must not delay the inventory.
pub(super) async fn end(context: &Context, vips: &BTreeSet<VipId>) {
    let addresses = context.settings.addresses(vips);
    let listed = spawn_blocking(move || sock_diag::list(&addresses)).await;
    let listed = listed.unwrap_or_else(|error| Err(error.into()));
    let mut sockets = listed.inspect_err(warn).unwrap_or_default();
    let returned = context.settings.addresses(&context.owned());
    sockets.retain(|socket| !returned.contains(&socket.local.address()));
    if sockets.is_empty() {
        return;
    }
    let local_node = LocalNode::new(&context.inputs.borrow());
    sockets.retain(|socket| !local_node.continues(socket.local, socket.remote));

    let connections: Vec<_> = sockets
        .iter()
        .map(|socket| Established { client: socket.remote, virtual_: socket.local, realserver: socket.local })
        .collect();
    let _ = context.updates.send(Update::Ended(connections.as_slice().into()));
    // The VIP can be back before its clients are prompted.
    context.feed.ended.remember(BootTime::now(), connections);
    spawn_blocking(move || sock_diag::abort(&sockets).inspect_err(warn));
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot end the connections of this machine's programs at a vip that has moved");
}

/// What this machine still receives as a realserver.
struct LocalNode {
    on_loopback: BTreeSet<IpAddr>,
    own_addresses: BTreeSet<IpAddr>,
    /// The ports of the services at the addresses on `lo`.
    ports: Vec<PortGroup>,
    /// The families of this realserver's services with a firewall mark of the operator, which can mean any port.
    marked: Vec<Family>,
}

impl LocalNode {
    fn new(inputs: &Inputs) -> Self {
        let own_addresses = inputs.kernel.own_addresses();
        let on_loopback: BTreeSet<_> = inputs.kernel.on_loopback().collect();
        let mut ports = Vec::new();
        let mut marked = Vec::new();
        for (id, service) in inputs.kernel.table.iter().filter(|(id, _)| !is_path_check(**id)) {
            let is_realserver =
                || service.destinations.keys().any(|server| own_addresses.contains(&server.address()));
            match PortGroup::of(*id, &inputs.marks) {
                // A realserver whose checks fail is not in the table, but can keep its connections.
                Some(group) if on_loopback.contains(&group.address) => ports.push(group),
                None if is_realserver() => marked.push(id.family()),
                _ => {}
            }
        }
        Self { on_loopback, own_addresses, ports, marked }
    }

    fn continues(&self, local: Endpoint, remote: Endpoint) -> bool {
        if !self.on_loopback.contains(&local.address()) {
            return false;
        }
        self.own_addresses.contains(&remote.address())
            || self.marked.contains(&local.address().into())
            || self.ports.iter().any(|group| group.contains(Protocol::Tcp, local))
    }
}
