//! Ends the TCP connections of this machine's programs at a VIP that another director serves.
//!
//! Without the lease, the former owner cannot send resets. It therefore passes the connections to all other directors, and whichever owns
//! the VIP tickles the clients (see `ended`).

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use config::PortGroup;
use failover::Feature;
use ipvs::{Endpoint, Family, Protocol};
use kernel::mirror::Established;
use kernel::sock_diag::TcpSocket;
use kernel::{is_path_check, sock_diag};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::ended::{Ended, MEMORY};
use super::{Context, Inputs, QUEUE_CHECK, Update};
use crate::lost_vips::LostVips;
use crate::peers::message::Message;
use crate::peers::{Calls, Peer, Topic};

/// The connections in one call. They take 3.6 MB, and a peer accepts 8 MiB.
const MAX_PER_CALL: usize = 100_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two calls to a peer that does not answer.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct LocalSockets {
    ended: Arc<Ended>,
    calls: Calls,
    inputs: watch::Receiver<Inputs>,
    synchronisation: watch::Receiver<Option<Arc<Context>>>,
}

impl LocalSockets {
    pub(super) fn new(
        ended: &Arc<Ended>,
        calls: Calls,
        inputs: watch::Receiver<Inputs>,
        synchronisation: watch::Receiver<Option<Arc<Context>>>,
    ) -> Self {
        Self { ended: Arc::clone(ended), calls, inputs, synchronisation }
    }

    /// Returns when the sockets are closed, and each peer was called once.
    pub(super) async fn end(self: Arc<Self>, lost: LostVips) {
        let sockets = self.find(&lost).await.inspect_err(warn).unwrap_or_default();
        if sockets.is_empty() {
            return;
        }
        let connections: Vec<_> = sockets
            .iter()
            .map(|socket| Established {
                client: socket.remote,
                virtual_: socket.local,
                realserver: socket.local,
            })
            .collect();
        // The VIP can be back before its clients are tickled.
        self.ended.receive(connections.clone(), Duration::ZERO);
        let closed = spawn_blocking(move || sock_diag::abort(&sockets).inspect_err(warn));
        let has_calls = self.inputs.borrow().format_level.has(Feature::EndedCalls);
        if has_calls {
            self.call_peers(&connections).join_all().await;
        } else {
            self.send_on_streams(&connections).await;
        }
        let _ = closed.await;
    }

    async fn find(&self, lost: &LostVips) -> io::Result<Vec<TcpSocket>> {
        let addresses = self.ended.addresses(&(&lost.owned | &lost.before_start));
        let mut sockets = spawn_blocking(move || sock_diag::list(&addresses)).await??;

        let mut inputs = self.inputs.clone();
        inputs.wait_for(|inputs| inputs.is_set).await.map_err(io::Error::other)?;
        let local_node = LocalNode::new(&inputs.borrow());
        let mut spared = self.ended.addresses(&self.ended.owned());
        // This director may never have owned such a VIP, and its operator may have put the address on `lo` for another purpose.
        spared.extend(&self.ended.addresses(&lost.before_start) & &local_node.on_loopback);
        sockets.retain(|socket| !spared.contains(&socket.local.address()));
        sockets.retain(|socket| !local_node.continues(socket.local, socket.remote));
        Ok(sockets)
    }

    /// Calls each peer once, and repeats the failed calls in the background. After a split, heartbeats can pass earlier than TCP.
    fn call_peers(&self, connections: &[Established]) -> JoinSet<()> {
        let mut first_calls = JoinSet::new();
        for part in connections.chunks(MAX_PER_CALL) {
            let request: Arc<[u8]> = Message::Ended(part.to_vec()).encode().into();
            for peer in self.calls.peers() {
                let notice = Notice { calls: self.calls.clone(), peer, request: Arc::clone(&request) };
                first_calls.spawn(notice.deliver());
            }
        }
        first_calls
    }

    /// Informs the peers in the way of format level 5, which needs the synchronisation of connections.
    async fn send_on_streams(&self, connections: &[Established]) {
        let Some(context) = self.synchronisation.borrow().clone() else { return };
        let _ = context.updates.send(Update::Ended(connections.into()));
        while !context.updates.is_empty() {
            sleep(QUEUE_CHECK).await;
        }
    }
}

/// Ended connections on their way to one peer.
struct Notice {
    calls: Calls,
    peer: Peer,
    request: Arc<[u8]>,
}

impl Notice {
    /// Returns after the first call.
    async fn deliver(self) {
        let is_delivered = self.send().await;
        if !is_delivered {
            tokio::spawn(timeout(MEMORY, self.repeat()));
        }
    }

    async fn repeat(self) {
        loop {
            sleep(RETRY).await;
            if self.send().await {
                return;
            }
        }
    }

    async fn send(&self) -> bool {
        self.calls.call(&self.peer, Topic::Ended, &self.request, CALL_TIMEOUT).await.is_some()
    }
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot end the connections of this machine's programs at a VIP that has moved");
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
