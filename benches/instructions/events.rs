//! A subscriber to conntrack's events, which discards them. Its cost is a lower bound for copying translations as conntrackd does.

use std::io::{ErrorKind, Read as _};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use common::Outcome;
use harness::network::Node;
use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{
    AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, setsockopt, socket,
};
use nix::time::ClockId;
use socket2::Socket;

/// `NF_NETLINK_CONNTRACK_NEW`, `_UPDATE` and `_DESTROY` of `linux/netfilter/nfnetlink_compat.h`.
const GROUPS: u32 = 0b111;
/// In bytes.
const RECEIVE_BUFFER: usize = 32 << 20;

pub(crate) struct Subscriber(Socket);

impl Subscriber {
    pub(crate) fn open(node: &Node) -> Outcome<Self> {
        let protocol = SockProtocol::NetlinkNetFilter;
        let socket =
            node.enter(|| socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_NONBLOCK, protocol))?;
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, GROUPS))?;
        node.set_sysctl("netfilter/nf_conntrack_events", "1");
        Ok(Self(socket.into()))
    }

    /// Reads all waiting events, and returns the processor time that this has taken. Fails if there are none, or if some were lost.
    pub(crate) fn drain(&mut self) -> Outcome<Duration> {
        let begin = ClockId::CLOCK_THREAD_CPUTIME_ID.now()?;
        let mut event = [0; 1024];
        let mut bytes = 0;
        loop {
            match self.0.read(&mut event) {
                Ok(length) => bytes += length,
                Err(error) if error.kind() == ErrorKind::WouldBlock && bytes > 0 => break,
                Err(error) => return Err(format!("read conntrack's events: {error}").into()),
            }
        }
        Ok((ClockId::CLOCK_THREAD_CPUTIME_ID.now()? - begin).into())
    }
}
