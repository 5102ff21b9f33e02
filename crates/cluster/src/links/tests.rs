//! Peers and other senders on the loopback interface.

use std::net::{Ipv4Addr, UdpSocket};
use std::thread;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::*;
use crate::batch::BATCH;

const ME: Ipv4Addr = Ipv4Addr::LOCALHOST;
const PEERS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3)];
const UNKNOWN_SENDER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 4);
/// More datagrams than any queue holds.
const FLOOD: u64 = 20_000;

/// This node and the hosts that send to it.
struct Net {
    links: Links,
    peers: [UdpSocket; 2],
    unknown_sender: UdpSocket,
}

impl Net {
    fn new() -> Self {
        let unknown_sender = UdpSocket::bind((UNKNOWN_SENDER, 0)).unwrap();
        let port = unknown_sender.local_addr().unwrap().port();
        let peers = PEERS.map(|peer| UdpSocket::bind((peer, port)).unwrap());
        let addresses = (0..).filter_map(NodeId::new).skip(1).zip(PEERS.map(|peer| vec![peer.into()]));
        let links = Links::open(BootTime::default(), port, &[ME.into()], &addresses.collect::<Vec<_>>());
        for socket in peers.iter().chain([&unknown_sender]) {
            socket.connect((ME, port)).unwrap();
        }
        Self { links, peers, unknown_sender }
    }

    fn dropped(&mut self) -> Dropped {
        self.links.count_dropped();
        self.links.dropped()
    }

    fn readable(&self) -> Vec<bool> {
        let mut fds: Vec<_> = self.links.fds().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
        poll(&mut fds, PollTimeout::ZERO).unwrap();
        fds.iter().map(|fd| fd.any().unwrap()).collect()
    }
}

fn send(from: &UdpSocket, count: u64) {
    for _ in 0..count {
        from.send(b"something").unwrap();
    }
}

/// Waits until the kernel has delivered what was sent.
fn until(mut holds: impl FnMut() -> bool) {
    let succeeded = (0..1_000_000).any(|_| {
        thread::yield_now();
        holds()
    });
    assert!(succeeded, "timed out");
}

#[test]
fn datagrams_of_strangers_are_counted_but_not_readable() {
    let mut net = Net::new();
    send(&net.unknown_sender, 100);
    until(|| net.dropped() == Dropped { overrun: 0, unknown_senders: 100 });
    assert_eq!(net.readable(), [false; 2]);
    send(&net.unknown_sender, 1);
    until(|| net.dropped().unknown_senders == 101);
    assert!(!net.links.receive(&[true; 2], |_| panic!("a datagram of an unknown sender was read")));
}

#[test]
fn each_datagram_of_a_flood_is_read_or_counted() {
    let mut net = Net::new();
    send(&net.peers[0], FLOOD);
    let mut read = 0;
    until(|| {
        net.links.receive(&net.readable(), |_| read += 1);
        read + net.dropped().overrun == FLOOD
    });
    assert!(read > 0 && read < FLOOD, "{read}");
    assert_eq!(net.dropped().unknown_senders, 0);
}

#[test]
fn a_flood_from_one_peer_does_not_delay_another() {
    for (flooded, quiet) in [(0, 1), (1, 0)] {
        let mut net = Net::new();
        send(&net.peers[flooded], FLOOD);
        net.peers[quiet].send(b"a heartbeat").unwrap();
        until(|| net.readable() == [true; 2]);
        let mut received = Vec::new();
        assert!(net.links.receive(&[true; 2], |datagram| received.push(datagram.to_vec())));
        assert_eq!(received.len(), BATCH + 1);
        assert!(received.contains(&b"a heartbeat".to_vec()));
    }
}

#[test]
fn only_readable_sockets_are_read() {
    let mut net = Net::new();
    send(&net.peers[0], 1);
    send(&net.peers[1], 1);
    until(|| net.readable() == [true; 2]);
    let mut read = 0;
    assert!(!net.links.receive(&[false, true], |_| read += 1));
    assert_eq!((read, net.readable()), (1, vec![true, false]));
}

#[test]
fn no_other_process_can_bind_the_port() {
    let mut net = Net::new();
    let port = net.links.port;
    // A missing socket can be opened although the others have the port.
    net.links.all[0].peers[0].socket = None;
    net.links.maintain(BootTime::default() + MAINTENANCE_INTERVAL);
    assert_eq!(net.links.fds().count(), PEERS.len());
    for address in [ME, Ipv4Addr::UNSPECIFIED] {
        let other = Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        other.set_reuse_address(true).unwrap();
        other.set_reuse_port(true).unwrap();
        let bound = other.bind(&SocketAddr::from((address, port)).into());
        assert_eq!(bound.unwrap_err().kind(), io::ErrorKind::AddrInUse, "{address}");
    }
}

#[test]
fn an_icmp_error_hides_no_datagram() {
    let Net { mut links, peers: [peer, _other], unknown_sender: _unknown_sender } = Net::new();
    drop(peer);
    links.send(links.all[0].peers[0].node, LinkId(0), b"to nobody");
    let peer = UdpSocket::bind((PEERS[0], links.port)).unwrap();
    peer.send_to(b"a heartbeat", (ME, links.port)).unwrap();
    until(|| {
        let mut fds = [PollFd::new(links.fds().next().unwrap().as_fd(), PollFlags::POLLIN)];
        poll(&mut fds, PollTimeout::ZERO).unwrap();
        fds[0].revents().unwrap().contains(PollFlags::POLLIN | PollFlags::POLLERR)
    });
    let mut received = Vec::new();
    links.receive(&[true, false], |datagram| received.push(datagram.to_vec()));
    assert_eq!(received, [b"a heartbeat"]);
}

#[test]
fn a_change_of_peers_loses_no_datagram_of_the_remaining_peer() {
    let mut net = Net::new();
    send(&net.peers[1], 1);
    let peers =
        [(2, PEERS[1]), (7, UNKNOWN_SENDER)].map(|(slot, it)| (NodeId::new(slot).unwrap(), vec![it.into()]));
    net.links.set_peers(BootTime::default(), &peers);
    send(&net.unknown_sender, 1);
    send(&net.peers[0], 3);
    until(|| net.readable() == [true; 2] && net.dropped().unknown_senders == 3);
}
