//! The UDP sockets between the nodes: one for each peer on each link.
//!
//! Each is connected to its peer, so a flood with the source address of one peer fills only the queue of that peer
//! on that link. One more socket on each link receives datagrams from all other addresses. It has a filter that
//! drops them, and the kernel counts them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::time::Duration;

use failover::{BootTime, LinkId, NodeId};
use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{getsockopt, setsockopt};
use nix::{getsockopt_impl, libc};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::batch::Batch;

/// The traffic class of network control, which routers and the interface's queue prefer: class selector 6 of RFC 4594
/// section 3.1.
const NETWORK_CONTROL: u32 = 0xc0;
/// The size of the receive buffers in bytes. Heartbeats wait there while the cluster thread cannot run.
const RECEIVE_BUFFER: usize = 1 << 20;
/// A BPF program that accepts 0 bytes of each datagram: `BPF_RET | BPF_K` of `linux/bpf_common.h`.
const DROP_ALL: [SockFilter; 1] = [SockFilter::new(0x06, 0, 0, 0)];
/// The time between two attempts to open a socket, and between two reads of the kernel's drop counters, which wrap at 32 bits.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Links {
    all: Vec<Link>,
    port: u16,
    next_maintenance: BootTime,
    dropped: Dropped,
    batch: Batch,
}

/// The number of datagrams that the kernel has dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Dropped {
    /// Datagrams from peers, dropped because the queue was full or the checksum wrong.
    pub(super) overrun: u64,
    /// Datagrams from addresses that belong to no peer.
    pub(super) unknown_senders: u64,
}

#[derive(Debug)]
struct Link {
    /// This node's IP address on the heartbeat link.
    own: IpAddr,
    /// The catch-all socket, which drops and counts datagrams that are not from a peer.
    other_senders: Option<CountingSocket>,
    peers: Vec<LinkPeer>,
}

#[derive(Debug)]
struct LinkPeer {
    node: NodeId,
    address: IpAddr,
    socket: Option<CountingSocket>,
}

/// A socket with the last value of the kernel's counter of dropped datagrams.
#[derive(Debug)]
struct CountingSocket {
    socket: Socket,
    dropped: u32,
}

impl Links {
    /// Opens the heartbeat sockets. `own` has this node's address on each link, and `peers` those of the other nodes.
    pub(super) fn open(now: BootTime, port: u16, own: &[IpAddr], peers: &[(NodeId, Vec<IpAddr>)]) -> Self {
        let mut links = Self {
            all: Vec::new(),
            port,
            next_maintenance: now,
            dropped: Dropped::default(),
            batch: Batch::new(),
        };
        links.set_own(own);
        links.set_peers(now, peers);
        links
    }

    /// Replaces this node's addresses. A link whose address stays keeps its sockets, and [`set_peers`](Self::set_peers) opens the others.
    pub(super) fn set_own(&mut self, addresses: &[IpAddr]) {
        let mut former_links = std::mem::take(&mut self.all).into_iter();
        for &own in addresses {
            let kept = former_links.next().filter(|link| link.own == own);
            self.all.push(kept.unwrap_or_else(|| Link { own, other_senders: None, peers: Vec::new() }));
        }
    }

    /// Replaces the peers. The remaining peers keep their sockets, with the datagrams that wait there.
    pub(super) fn set_peers(&mut self, now: BootTime, peers: &[(NodeId, Vec<IpAddr>)]) {
        for (index, link) in self.all.iter_mut().enumerate() {
            let mut former_peers = std::mem::take(&mut link.peers);
            for (node, addresses) in peers {
                let Some(&address) = addresses.get(index) else { continue };
                let former = former_peers.iter_mut().find(|peer| peer.address == address);
                let socket = former.and_then(|peer| peer.socket.take());
                link.peers.push(LinkPeer { node: *node, address, socket });
            }
        }
        self.next_maintenance = now;
        self.maintain(now);
    }

    /// Once in a while, opens the sockets that are missing, for example because an interface was down, and counts dropped
    /// datagrams.
    pub(super) fn maintain(&mut self, now: BootTime) {
        if now < self.next_maintenance {
            return;
        }
        self.next_maintenance = now + MAINTENANCE_INTERVAL;
        for link in self.all.iter_mut().filter(|link| !link.is_complete()) {
            link.open_missing_sockets(self.port);
        }
        self.count_dropped();
    }

    /// Sends a datagram. An error is ignored, like the loss of a datagram in the network.
    pub(super) fn send(&self, to: NodeId, link: LinkId, datagram: &[u8]) {
        let peers = self.all.get(usize::from(link.0)).map_or_default(|link| &link.peers[..]);
        let socket = peers.iter().find(|peer| peer.node == to).and_then(|peer| peer.socket.as_ref());
        if let Some(CountingSocket { socket, .. }) = socket {
            // Retry once: a pending ICMP error about an earlier datagram makes `send` fail without sending.
            if socket.send(datagram).is_err() {
                let _ = socket.send(datagram);
            }
        }
    }

    /// Reads a batch of datagrams from each readable socket. `readable` is in the order of [`fds`](Self::fds).
    /// Returns whether more datagrams may be waiting.
    pub(super) fn receive(&mut self, readable: &[bool], mut handle: impl FnMut(&[u8])) -> bool {
        let Self { all, batch, .. } = self;
        let mut more = false;
        for (socket, _) in peer_sockets(all).zip(readable).filter(|(_, readable)| **readable) {
            // Retry once: a pending ICMP error about a sent datagram makes the first read fail.
            let is_full = batch.receive(socket, &mut handle).or_else(|_| batch.receive(socket, &mut handle));
            more |= is_full.unwrap_or_default();
        }
        more
    }

    /// The peer sockets, to poll for incoming datagrams.
    pub(super) fn fds(&self) -> impl Iterator<Item = &dyn AsFd> {
        peer_sockets(&self.all).map(|socket| socket as &dyn AsFd)
    }

    /// The total number of dropped datagrams, as of the last [`maintain`](Self::maintain).
    pub(super) const fn dropped(&self) -> Dropped {
        self.dropped
    }

    fn count_dropped(&mut self) {
        for link in &mut self.all {
            let peers = link.peers.iter_mut().filter_map(|peer| peer.socket.as_mut());
            self.dropped.overrun += peers.map(CountingSocket::newly_dropped).sum::<u64>();
            self.dropped.unknown_senders +=
                link.other_senders.as_mut().map_or(0, CountingSocket::newly_dropped);
        }
    }
}

fn peer_sockets(links: &[Link]) -> impl Iterator<Item = &Socket> {
    let peers = links.iter().flat_map(|link| &link.peers);
    peers.filter_map(|peer| peer.socket.as_ref()).map(|counting| &counting.socket)
}

impl Link {
    fn is_complete(&self) -> bool {
        self.other_senders.is_some() && self.peers.iter().all(|peer| peer.socket.is_some())
    }

    fn open_missing_sockets(&mut self, port: u16) {
        self.share_port(true);
        let local = SocketAddr::new(self.own, port);
        if self.other_senders.is_none() {
            self.other_senders = CountingSocket::open_filtered(local).ok();
        }
        for peer in self.peers.iter_mut().filter(|peer| peer.socket.is_none()) {
            match CountingSocket::open_connected(local, SocketAddr::new(peer.address, port)) {
                Ok(socket) => peer.socket = Some(socket),
                Err(error) => tracing::debug!(%error, own = %self.own, peer = %peer.address, "no link"),
            }
        }
        self.share_port(false);
    }

    /// Sets `SO_REUSEPORT`, which all sockets of a port must have while another one binds it. At other times it is
    /// off, so that no other process can bind the port and receive heartbeats.
    fn share_port(&self, shared: bool) {
        let peers = self.peers.iter().filter_map(|peer| peer.socket.as_ref());
        for counting in peers.chain(&self.other_senders) {
            let _ = counting.socket.set_reuse_port(shared);
        }
    }
}

impl CountingSocket {
    /// Opens a socket that receives only from `peer`.
    fn open_connected(local: SocketAddr, peer: SocketAddr) -> io::Result<Self> {
        let socket = open(local)?;
        // `SO_RCVBUFFORCE` exceeds `net.core.rmem_max`, but needs `CAP_NET_ADMIN`.
        if setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER).is_err() {
            let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
        }
        socket.bind(&local.into())?;
        socket.connect(&peer.into())?;
        Ok(Self { socket, dropped: 0 })
    }

    /// Opens a socket that drops all it receives. The kernel prefers connected sockets, so peers are not affected.
    fn open_filtered(local: SocketAddr) -> io::Result<Self> {
        let socket = open(local)?;
        socket.attach_filter(&DROP_ALL)?;
        socket.bind(&local.into())?;
        Ok(Self { socket, dropped: 0 })
    }

    /// The number of datagrams that were dropped since the last call.
    fn newly_dropped(&mut self) -> u64 {
        let dropped = getsockopt(&self.socket, MemInfo).map_or(self.dropped, |[.., dropped]| dropped);
        let before = std::mem::replace(&mut self.dropped, dropped);
        dropped.wrapping_sub(before).into()
    }
}

/// The option `SO_MEMINFO`. The last of its values is the number of dropped packets, `SK_MEMINFO_DROPS` in
/// `linux/sock_diag.h`.
#[derive(Clone, Copy)]
struct MemInfo;
getsockopt_impl!(
    MemInfo,
    libc::SOL_SOCKET,
    libc::SO_MEMINFO,
    [u32; 9],
    nix::sys::socket::sockopt::GetStruct<[u32; 9]>
);

fn open(local: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(local), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_port(true)?;
    match local {
        SocketAddr::V4(_) => {
            let _ = socket.set_tos_v4(NETWORK_CONTROL);
        }
        SocketAddr::V6(_) => {
            socket.set_only_v6(true)?;
            let _ = socket.set_tclass_v6(NETWORK_CONTROL);
        }
    }
    Ok(socket)
}

#[cfg(test)]
mod tests;
