//! Counts the netlink messages that write to a node's IPVS table, whether they change anything or not.

use std::{
    os::fd::{AsRawFd, OwnedFd},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use harness::background::BackgroundThread;
use harness::network::Node;
use netlink_packet_route::link::InfoKind;
use nix::{
    errno::Errno,
    sys::socket::{
        AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, setsockopt, socket, sockopt,
    },
};

/// The type of an `nlmon` interface, which receives all netlink messages of a namespace (`linux/if_arp.h`).
const ARPHRD_NETLINK: u16 = 824;
/// `linux/netlink.h`, `linux/genetlink.h`.
const NETLINK_GENERIC: u16 = 16;
const NLM_F_REQUEST: u16 = 1;
const GENL_ID_CTRL: u16 = 16;
/// The commands of `linux/ip_vs.h` that change a table: new, set and delete for services and for destinations, and
/// flush.
const WRITES: [u8; 7] = [1, 2, 3, 5, 6, 7, 17];

/// In bytes. The interface also receives all listings.
const RECEIVE_BUFFER: usize = 16 << 20;

/// The interval between two readings of the socket.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// Counts writes until [`TableWrites::count`] is called.
pub(super) struct TableWrites(BackgroundThread<usize>);

impl TableWrites {
    pub(super) fn start(node: &Node) -> Self {
        node.namespace().rtnl.add("netlink", InfoKind::Other("nlmon".to_owned()));
        let socket = node.enter(|| {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            socket(AddressFamily::Packet, SockType::Datagram, flags, SockProtocol::EthAll)
        });
        let socket = socket.expect("a packet socket");
        setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER).expect("a receive buffer");
        Self(BackgroundThread::start(move |stopped| listen(&socket, stopped)))
    }

    /// Stops counting and returns the number of writes.
    pub(super) fn count(self) -> usize {
        self.0.stop()
    }
}

fn listen(socket: &OwnedFd, stopped: &AtomicBool) -> usize {
    let mut datagram = vec![0; 1 << 16];
    let mut count = 0;
    loop {
        let is_last = stopped.load(Ordering::Relaxed);
        loop {
            match recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut datagram) {
                Ok((length, Some(from)))
                    if from.hatype() == ARPHRD_NETLINK
                        && u16::from_be(from.protocol()) == NETLINK_GENERIC =>
                {
                    count += writes(&datagram[..length]);
                }
                Ok(_) => {}
                Err(Errno::EAGAIN) => break,
                Err(error) => panic!("cannot read netlink messages: {error}"),
            }
        }
        if is_last {
            return count;
        }
        thread::sleep(READ_INTERVAL);
    }
}

/// Returns the number of writes among a datagram's messages.
fn writes(mut datagram: &[u8]) -> usize {
    let mut count = 0;
    while let [l0, l1, l2, l3, k0, k1, f0, f1, _, _, _, _, _, _, _, _, rest @ ..] = datagram {
        let (kind, flags) = (u16::from_ne_bytes([*k0, *k1]), u16::from_ne_bytes([*f0, *f1]));
        let is_request = kind > GENL_ID_CTRL && flags & NLM_F_REQUEST != 0;
        count += usize::from(is_request && rest.first().is_some_and(|command| WRITES.contains(command)));
        let length = u32::from_ne_bytes([*l0, *l1, *l2, *l3]).next_multiple_of(4);
        datagram = usize::try_from(length).ok().and_then(|length| datagram.get(length..)).unwrap_or_default();
    }
    count
}
