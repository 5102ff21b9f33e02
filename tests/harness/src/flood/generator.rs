//! Fills the IPVS table of a VIP's owner with TCP connections that have no sockets.

use std::io::IoSlice;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use nix::libc;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, sendmmsg};
use socket2::{Domain, Socket, Type};

use super::segment::{ACK, FIN, Packet, RST, SYN, packet, with_identification};
use super::{Flood, reflector};
use crate::background::BackgroundThread;
use crate::network::Node;

const CLIENTS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 64, 0, 0), 10);
/// The most connections in one system call, during which a guest with one processor does little else.
const MAX_BATCH: u32 = 50;
const BATCHES_PER_SECOND: u32 = 50;

/// What each client of a generator does. The times are the kernel's default timeouts of the resulting entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visit {
    /// Sends only a SYN: 60 s.
    HalfOpen = 1,
    /// Completes the handshake: 900 s.
    Idle,
    /// Completes the handshake and closes the connection: 120 s.
    Closed,
    /// Completes the handshake and resets the connection: 10 s.
    Reset,
}

/// Forged IPv4 clients of one service by direct routing, NAT or source NAT. They repeat no lost packet.
#[derive(Clone)]
pub struct TrafficGenerator {
    router: Node,
    service: SocketAddrV4,
    nat_realservers: Vec<SocketAddrV4>,
    has_reflectors: bool,
}

impl TrafficGenerator {
    /// The packets to the service at `ADDRESS:PORT` start at the directors' router, whose ARP cache follows the VIP. Without a route to the
    /// clients, the realservers send no answer and keep no state.
    pub fn new<'a>(router: &'a Node, realservers: impl IntoIterator<Item = &'a Node>, service: &str) -> Self {
        for node in realservers.into_iter().chain([router]) {
            node.run(["ip", "route", "replace", "blackhole", &CLIENTS.to_string()]);
        }
        Self {
            router: router.clone(),
            service: endpoint(service),
            nat_realservers: Vec::new(),
            has_reflectors: false,
        }
    }

    /// Also forges the FINs of these realservers, each `ADDRESS:PORT`. Otherwise NAT leaves [`Visit::Closed`] in the state `CLOSE_WAIT`.
    pub fn by_nat<S: AsRef<str>>(mut self, realservers: impl IntoIterator<Item = S>) -> Self {
        self.nat_realservers =
            realservers.into_iter().map(|realserver| endpoint(realserver.as_ref())).collect();
        self
    }

    /// Lets the router and these realservers, each with its `ADDRESS:PORT`, answer each other without sockets. A connection is then
    /// established only if its translation works in both directions.
    pub fn by_source_nat<'a>(
        mut self,
        realservers: impl IntoIterator<Item = (&'a Node, &'static str)>,
    ) -> Self {
        for (node, realserver) in realservers {
            reflector::answer_as_realserver(node, endpoint(realserver));
        }
        reflector::answer_as_clients(&self.router, self.service);
        self.has_reflectors = true;
        self
    }

    /// Makes `count` connections, and returns after the last one.
    pub fn fill(&self, visit: Visit, count: u32, per_second: u32) {
        self.send(visit, count, per_second, &AtomicBool::new(false));
    }

    /// Makes connections until the flood is stopped or dropped.
    pub fn start(&self, visit: Visit, per_second: u32) -> Flood {
        let generator = self.clone();
        Flood(BackgroundThread::start(move |stopped| {
            generator.send(visit, u32::MAX, per_second, stopped).into()
        }))
    }

    /// Returns a client that no earlier connection of this process had. Addresses repeat after four million clients.
    pub fn next_client() -> SocketAddrV4 {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // Knuth's multiplicative hash maps different numbers to different results, also in the low bits.
        let hash = NEXT.fetch_add(1, Ordering::Relaxed).wrapping_mul(2_654_435_761);
        let address = CLIENTS.addr() | (Ipv4Addr::from(hash) & CLIENTS.hostmask());
        SocketAddrV4::new(address, 32_768 + u16::try_from(hash >> 18).expect("14 bits"))
    }

    /// Returns the number of connections.
    fn send(&self, visit: Visit, count: u32, per_second: u32, stopped: &AtomicBool) -> u32 {
        let open = || Socket::new(Domain::IPV4, Type::RAW, Some(libc::IPPROTO_RAW.into()));
        let socket = self.router.enter(open).expect("a raw socket");
        let begin = Instant::now();
        let mut packets = Vec::new();
        let mut sent = 0;
        while sent < count && !stopped.load(Ordering::Relaxed) {
            let batch = (per_second / BATCHES_PER_SECOND).clamp(1, MAX_BATCH).min(count - sent);
            packets.clear();
            for _ in 0..batch {
                self.add_connection(visit, &mut packets);
            }
            self.transmit(&socket, &packets);
            sent += batch;
            let due = Duration::from_secs(sent.into()) / per_second;
            sleep(due.saturating_sub(begin.elapsed()));
        }
        sent
    }

    /// IPVS follows only the flags, and needs no SYN-ACK.
    fn add_connection(&self, visit: Visit, packets: &mut Vec<Packet>) {
        let client = Self::next_client();
        let from_client = |flags| packet(client, self.service, flags);
        packets.push(with_identification(from_client(SYN), visit as u8));
        if self.has_reflectors {
            return;
        }
        match visit {
            Visit::HalfOpen => {}
            Visit::Idle => packets.push(from_client(ACK)),
            Visit::Reset => packets.extend([ACK, RST].map(from_client)),
            Visit::Closed => {
                packets.push(from_client(ACK));
                // The scheduler's choice is not known. The FINs of the other realservers match no entry.
                packets.extend(
                    self.nat_realservers.iter().map(|realserver| packet(*realserver, client, FIN | ACK)),
                );
                packets.push(from_client(FIN | ACK));
            }
        }
    }

    /// A raw socket takes the next hop from the address of the call, so the realservers' packets reach the VIP's owner too.
    fn transmit(&self, socket: &Socket, packets: &[Packet]) {
        let slices: Vec<_> = packets.iter().map(|packet| [IoSlice::new(packet)]).collect();
        let next_hops = vec![Some(SockaddrIn::from(self.service)); packets.len()];
        let mut headers = MultiHeaders::preallocate(packets.len(), None);
        // The call waits while a busy kernel has not delivered earlier packets. It can fail while the VIP has no owner.
        let _ = sendmmsg(socket.as_raw_fd(), &mut headers, &slices, next_hops, [], MsgFlags::empty());
    }
}

fn endpoint(text: &str) -> SocketAddrV4 {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}
