//! Sends many datagrams or TCP connections, also with forged source addresses.

mod generator;
mod reflector;
mod segment;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Instant;

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt::UdpGsoSegment};
use socket2::{Domain, Socket, Type};

use crate::background::BackgroundThread;
use crate::network::Node;
pub use generator::{TrafficGenerator, Visit};

/// The most datagrams in one call: `UDP_MAX_SEGMENTS` in `linux/udp.h`.
const MAX_SEGMENTS: usize = 64;
/// The size of one call in bytes. It is small because an emulated machine copies slowly.
const BURST_SIZE: usize = 8192;

/// A source and a destination address.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    pub from: &'static str,
    pub to: &'static str,
}

pub struct Flood(BackgroundThread<u64>);

/// A datagram and the socket that sends it repeatedly.
struct Burst {
    socket: Socket,
    datagrams: Vec<u8>,
    count: u64,
}

impl Flood {
    /// Sends each datagram on each path, over and over.
    pub fn start(station: &Node, paths: &[Path], datagrams: &[Vec<u8>]) -> Self {
        let burst = |(path, datagram): (&Path, &Vec<u8>)| Burst::new(*path, datagram);
        let all = datagrams.iter().flat_map(|datagram| paths.iter().map(move |path| (path, datagram)));
        let bursts: Vec<Burst> = station.enter(|| all.map(burst).collect());
        Self(BackgroundThread::start(move |stopped| {
            // A real attacker has its own machine, so the flood must not take processor time from the directors.
            // SAFETY: all arguments are numbers.
            #[expect(unsafe_code, reason = "nix has no function for this")]
            let result = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 19) };
            assert_eq!(result, 0, "lowering the priority is allowed");
            let mut sent = 0;
            while !stopped.load(Ordering::Relaxed) {
                let start = Instant::now();
                sent += bursts.iter().map(Burst::send).sum::<u64>();
                // Without pauses, twice as many would arrive, but the tests would take twice as long.
                sleep(start.elapsed());
            }
            sent
        }))
    }

    /// Returns the number of sent datagrams, or of the connections of a [`TrafficGenerator`].
    pub fn stop(self) -> u64 {
        self.0.stop()
    }
}

impl Burst {
    fn new(path: Path, datagram: &[u8]) -> Self {
        let [from, to] = [path.from, path.to].map(|at| at.parse::<SocketAddr>().expect("an address"));
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).expect("a socket");
        socket.set_reuse_address(true).expect("a shared address");
        socket.set_ip_transparent_v4(true).expect("a foreign address");
        socket.bind(&from.into()).expect("an address to send from");
        socket.connect(&to.into()).expect("a route");
        let length = i32::try_from(datagram.len()).expect("a short datagram");
        setsockopt(&socket, UdpGsoSegment, &length).expect("segments");
        let count = MAX_SEGMENTS.min(BURST_SIZE / datagram.len());
        Self { socket, datagrams: datagram.repeat(count), count: count as u64 }
    }

    /// Returns the number of sent datagrams.
    fn send(&self) -> u64 {
        // This can return the ICMP error of an earlier datagram.
        self.socket.send(&self.datagrams).map_or(0, |_| self.count)
    }
}
