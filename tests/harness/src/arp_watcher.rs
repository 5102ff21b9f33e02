//! Detects two owners of an address: a host that is no director sends ARP requests, or neighbour solicitations for
//! IPv6, and counts those that two hosts answer. Two owners are most likely when a new one has just announced the address,
//! so requests are more frequent then.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use failover::packet::{PacketError, PacketSocket};
use nix::libc::ENOBUFS;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, socket};

use crate::background::BackgroundThread;
use crate::network::Node;

/// The usual interval between two requests.
pub const INTERVAL: Duration = Duration::from_millis(10);

/// The interval between two requests after the announcement of a new owner, and for how long.
const INTERVAL_AFTER_ANNOUNCEMENT: Duration = Duration::from_millis(2);
const AFTER_ANNOUNCEMENT: Duration = Duration::from_millis(200);

/// How long to wait for the last reply.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// How long to wait for an owner at the end. A failover may still be in progress.
const OWNER_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a request is offered to a full queue, which takes about a second.
const SEND_ATTEMPTS: usize = 500;

/// Returns the source MAC address of a request. Each request has its own, so a late reply still belongs to its request.
fn mac(request: usize) -> [u8; 6] {
    let [a, b, c, d] = u32::try_from(request).expect("fewer requests").to_be_bytes();
    [2, a, b, c, d, 99]
}

/// Returns the request that was sent from this MAC address.
fn request(mac: [u8; 6]) -> Option<usize> {
    match mac {
        [2, a, b, c, d, 99] => usize::try_from(u32::from_be_bytes([a, b, c, d])).ok(),
        _ => None,
    }
}

pub struct ArpWatcher {
    thread: BackgroundThread<Replies>,
    most_owners: Arc<AtomicUsize>,
}

pub struct Replies(Vec<Request>);

struct Request {
    at: Instant,
    /// The time until the next request.
    interval: Duration,
    /// The MAC addresses that answered.
    by: BTreeSet<[u8; 6]>,
}

/// What a frame of the owner means.
enum Sighting {
    /// It answers the request with this number.
    Answer(usize),
    Announcement,
}

impl ArpWatcher {
    pub fn start(station: &Node, own: &str, vip: &str, interval: Duration) -> Self {
        let (own, vip): (IpAddr, IpAddr) =
            (own.parse().expect("an address"), vip.parse().expect("an address"));
        let station = station.clone();
        let most_owners = Arc::new(AtomicUsize::new(0));
        let shared = Arc::clone(&most_owners);
        let thread = BackgroundThread::start(move |stopped| {
            station.enter(|| watch(own, vip, interval, stopped, &shared))
        });
        Self { thread, most_owners }
    }

    /// Returns the most hosts that have answered one request since the last call. 0 means that the watcher has heard nobody.
    pub fn take_most_owners(&self) -> usize {
        self.most_owners.swap(0, Ordering::Relaxed)
    }

    /// Panics unless an owner answers now: a watcher that is deaf, or has become deaf, would not have heard two owners either.
    #[track_caller]
    pub fn stop(self) -> Replies {
        self.take_most_owners();
        let deadline = Instant::now() + OWNER_TIMEOUT;
        while self.take_most_owners() == 0 {
            assert!(Instant::now() < deadline, "the ARP watcher hears nobody: {:?}", self.thread.stop());
            thread::sleep(INTERVAL);
        }
        self.thread.stop()
    }

    /// Stops the watcher, and panics if it has heard two owners at the same time.
    #[track_caller]
    pub fn assert_one_owner(self) {
        let replies = self.stop();
        assert!(replies.two_owners().is_zero(), "two owners: {replies:?}");
    }
}

impl Replies {
    /// Returns how long two hosts answered.
    pub fn two_owners(&self) -> Duration {
        self.0.iter().filter(|request| request.by.len() > 1).map(|request| request.interval).sum()
    }
}

impl fmt::Debug for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.0.first().map(|request| request.at);
        let mut last = None;
        for Request { at, by, .. } in &self.0 {
            if last != Some(by) {
                let after = start.map_or_default(|start| *at - start);
                let names: Vec<String> =
                    by.iter().map(|mac| format!("{:02x}{:02x}", mac[4], mac[5])).collect();
                write!(f, "{:.3}s [{}] ", after.as_secs_f64(), names.join(" "))?;
                last = Some(by);
            }
        }
        Ok(())
    }
}

fn watch(
    own: IpAddr,
    vip: IpAddr,
    interval: Duration,
    end: &AtomicBool,
    most_owners: &AtomicUsize,
) -> Replies {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let receiver =
        socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll).expect("a packet socket");
    let sender = PacketSocket::open().expect("a packet socket");
    let index = nix::net::if_::if_nametoindex("eth0").expect("an interface");
    let mut requests: Vec<Request> = Vec::new();
    let mut last_announcer = None;
    // Returns whether a new owner has announced the address. An owner repeats its announcement for ten seconds.
    let mut listen = |requests: &mut Vec<Request>| {
        let (mut frame, mut announced) = ([0; 128], false);
        while let Ok((length, _)) = recvfrom::<LinkAddr>(receiver.as_raw_fd(), &mut frame) {
            match sighting(&frame[..length.min(frame.len())], vip) {
                // A reply to an earlier watcher can have a higher number.
                Some((by, Sighting::Answer(number))) => {
                    if let Some(request) = requests.get_mut(number) {
                        request.by.insert(by);
                        most_owners.fetch_max(request.by.len(), Ordering::Relaxed);
                    }
                    // If the last announcer takes the address back, it is a new owner again.
                    last_announcer.take_if(|announcer| *announcer != by);
                }
                Some((by, Sighting::Announcement)) => announced |= last_announcer.replace(by) != Some(by),
                None => {}
            }
        }
        announced
    };
    let mut announced: Option<Instant> = None;
    while !end.load(Ordering::Relaxed) {
        let (mac, at) = (mac(requests.len()), Instant::now());
        let frame = match (own, vip) {
            (IpAddr::V4(own), IpAddr::V4(vip)) => arp_request(mac, own, vip),
            (IpAddr::V6(own), IpAddr::V6(vip)) => neighbour_solicitation(mac, own, vip),
            _ => panic!("{own} and {vip} are of two families"),
        };
        send(&sender, index, &frame);
        requests.push(Request { at, interval, by: BTreeSet::new() });
        loop {
            let is_recent = announced.is_some_and(|announced| announced.elapsed() < AFTER_ANNOUNCEMENT);
            let interval = if is_recent { interval.min(INTERVAL_AFTER_ANNOUNCEMENT) } else { interval };
            let left = interval.saturating_sub(at.elapsed());
            if left.is_zero() {
                break;
            }
            let mut receivers = [PollFd::new(receiver.as_fd(), PollFlags::POLLIN)];
            ppoll(&mut receivers, Some(left.into()), None).expect("the socket is open");
            if listen(&mut requests) {
                announced = Some(Instant::now());
            }
        }
        requests.last_mut().expect("a request").interval = at.elapsed();
    }
    thread::sleep(REPLY_TIMEOUT);
    listen(&mut requests);
    Replies(requests)
}

/// A veth pair refuses frames while the processor's queue of received packets is full. All nodes share that queue, each request is
/// broadcast to all of them, and a busy kernel empties the queue only when `ksoftirqd` runs. No request is left out.
fn send(socket: &PacketSocket, interface: u32, frame: &[u8]) {
    for _ in 0..SEND_ATTEMPTS {
        match socket.send(interface, frame) {
            Ok(()) => return,
            Err(PacketError::Send { cause, .. }) if cause.raw_os_error() == Some(ENOBUFS) => {
                thread::sleep(INTERVAL_AFTER_ANNOUNCEMENT);
            }
            Err(error) => panic!("the ARP watcher cannot send: {error:?}"),
        }
    }
    panic!("the ARP watcher cannot send: its link is cut, or the kernel's queue stays full");
}

fn arp_request(mac: [u8; 6], own: Ipv4Addr, vip: Ipv4Addr) -> Vec<u8> {
    let kind = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
    [&[0xff; 6][..], &mac, &kind, &mac, &own.octets(), &[0; 6], &vip.octets()].concat()
}

/// RFC 4861 section 4.3.
fn neighbour_solicitation(mac: [u8; 6], own: Ipv6Addr, vip: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = vip.octets();
    let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c];
    let message = |sum: u16| {
        let option = [&[1, 1][..], &mac].concat();
        [&[135, 0][..], &sum.to_be_bytes(), &[0; 4], &vip.octets(), &option].concat()
    };
    let pseudo_header = [&own.octets()[..], &group, &[0, 0, 0, 32, 0, 0, 0, 58]].concat();
    let words = [pseudo_header, message(0)].concat();
    let sum: u32 = words.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = !u16::try_from((sum & 0xffff) + (sum >> 16)).expect("a small sum");
    let header = [0x60, 0, 0, 0, 0, 32, 58, 255];
    [&[0x33, 0x33, 0xff, a, b, c][..], &mac, &[0x86, 0xdd], &header, &own.octets(), &group, &message(sum)]
        .concat()
}

/// Returns the MAC address and the meaning of a frame from an owner of the VIP.
fn sighting(frame: &[u8], vip: IpAddr) -> Option<([u8; 6], Sighting)> {
    let is_from_owner = match vip {
        IpAddr::V4(vip) => frame.len() >= 42 && frame[12..14] == [8, 6] && frame[28..32] == vip.octets(),
        IpAddr::V6(vip) => {
            frame.len() >= 78
                && frame[12..14] == [0x86, 0xdd]
                && (frame[20], frame[54]) == (58, 136)
                && frame[62..78] == vip.octets()
        }
    };
    let mac = |at: usize| <[u8; 6]>::try_from(&frame[at..at + 6]).expect("six bytes");
    is_from_owner.then(|| (mac(6), request(mac(0)).map_or(Sighting::Announcement, Sighting::Answer)))
}
