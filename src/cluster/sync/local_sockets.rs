//! Ends the TCP connections of this machine's programs at a VIP that has moved by plan.
//!
//! Without the lease, the former owner cannot send resets. It passes the connections on as `ended`, and the next owner prompts the clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use failover::{BootTime, VipId};
use ipvs::{Endpoint, Protocol};
use tokio::task::spawn_blocking;

use super::{Context, Inputs, Update};
use crate::config::PortGroup;
use crate::kernel::is_path_check;
use crate::kernel::mirror::Established;
use crate::kernel::sock_diag;

pub(super) async fn end(context: &Context, vips: &BTreeSet<VipId>) -> anyhow::Result<()> {
    let addresses = context.settings.addresses(vips);
    let mut sockets = spawn_blocking(move || sock_diag::list(&addresses)).await??;
    let returned = context.settings.addresses(&context.owned());
    sockets.retain(|socket| !returned.contains(&socket.local.address()));
    if sockets.is_empty() {
        return Ok(());
    }
    let local_node = LocalNode::new(&context.inputs.borrow());
    sockets.retain(|socket| !local_node.continues(socket.local, socket.remote));

    let connections: Vec<_> = sockets
        .iter()
        .map(|socket| Established { client: socket.remote, virtual_: socket.local, realserver: socket.local })
        .collect();
    drop(context.updates.send(Update::Ended(connections.as_slice().into())));
    // The VIP can be back before its clients are prompted.
    context.feed.ended.remember(BootTime::now(), connections);
    Ok(spawn_blocking(move || sock_diag::abort(&sockets)).await??)
}

/// What this machine still receives as a realserver.
struct LocalNode {
    on_loopback: BTreeSet<IpAddr>,
    own: BTreeSet<IpAddr>,
    /// The ports of its services. `None` stands for a firewall mark of the operator, which can mean any port.
    services: Vec<Option<PortGroup>>,
}

impl LocalNode {
    fn new(inputs: &Inputs) -> Self {
        let own = inputs.kernel.own_addresses();
        let on_loopback: BTreeSet<_> = inputs.kernel.on_loopback().collect();
        let ids = inputs.kernel.table.keys().filter(|id| !is_path_check(**id));
        let mut services: Vec<_> = ids.map(|id| PortGroup::of(*id, &inputs.marks)).collect();
        services.retain(|ports| ports.as_ref().is_none_or(|group| on_loopback.contains(&group.address)));
        Self { on_loopback, own, services }
    }

    fn continues(&self, local: Endpoint, remote: Endpoint) -> bool {
        let has_port = |ports: &Option<PortGroup>| {
            ports.as_ref().is_none_or(|group| group.contains(Protocol::Tcp, local))
        };
        self.on_loopback.contains(&local.address())
            && (self.own.contains(&remote.address()) || self.services.iter().any(has_port))
    }
}
