//! A remote host that sees the source addresses of packets, and the sockets that send them.

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use crate::network::Node;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A UDP socket, or a raw socket for ICMP, that reports the senders of packets.
pub struct RemoteHost(Socket);

/// A socket that sends the same packet repeatedly from one port, or with one ICMP identifier.
pub struct Sender(Socket, Vec<u8>);

impl RemoteHost {
    /// Listens at `ADDRESS:PORT` over UDP.
    pub fn udp(node: &Node, at: &str) -> Self {
        Self(node.enter(|| bound(at)))
    }

    /// Listens for ICMP echo requests.
    pub fn echoes(node: &Node, domain: Domain) -> Self {
        Self(node.enter(|| raw(domain)))
    }

    /// Returns the source address of the next packet.
    #[track_caller]
    pub fn source(&self) -> IpAddr {
        self.sender().ip()
    }

    /// Returns the source port of the next packet.
    #[track_caller]
    pub fn port(&self) -> u16 {
        self.sender().port()
    }

    #[track_caller]
    fn sender(&self) -> SocketAddr {
        self.0.set_read_timeout(Some(TIMEOUT)).expect("an option of every socket");
        let mut buffer = [MaybeUninit::uninit(); 256];
        let (_, from) = self.0.recv_from(&mut buffer).expect("a packet");
        from.as_socket().expect("an address")
    }
}

impl Sender {
    /// Sends datagrams to `ADDRESS:PORT`.
    pub fn udp(node: &Node, to: &str) -> Self {
        Self::udp_from(node, 0, to)
    }

    /// Sends datagrams from this port.
    pub fn udp_from(node: &Node, port: u16, to: &str) -> Self {
        let to: SocketAddr = to.parse().expect("an address");
        let any = if to.is_ipv4() { "0.0.0.0" } else { "[::]" };
        let socket = node.enter(|| bound(&format!("{any}:{port}")));
        socket.connect(&to.into()).expect("a route");
        Self(socket, b"hello".to_vec())
    }

    /// Sends ICMP echo requests to an IPv4 address.
    pub fn echo(node: &Node, to: &str) -> Self {
        let socket = node.enter(|| raw(Domain::IPV4));
        socket.connect(&SocketAddr::new(to.parse().expect("an address"), 0).into()).expect("a route");
        // Type 8, checksum, identifier 1, sequence number 1.
        Self(socket, vec![8, 0, 0xf7, 0xfd, 0, 1, 0, 1])
    }

    pub fn send(&self) {
        // The first call can return the ICMP error of an earlier packet.
        if let Err(error) = self.0.send(&self.1) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{error}");
            self.0.send(&self.1).expect("a route");
        }
    }
}

fn bound(at: &str) -> Socket {
    UdpSocket::bind(at).unwrap_or_else(|error| panic!("{at}: {error}")).into()
}

fn raw(domain: Domain) -> Socket {
    let protocol = if domain == Domain::IPV4 { Protocol::ICMPV4 } else { Protocol::ICMPV6 };
    Socket::new(domain, Type::RAW, Some(protocol)).expect("a raw socket")
}
