//! Packet sockets (`AF_PACKET`) that send Ethernet frames, or capture frames through classic BPF filters.

#![expect(unsafe_code, reason = "no safe function creates a link-layer socket address")]

use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::{Range, RangeInclusive};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

use socket2::{Domain, Protocol, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

use crate::claim::Senders;
use crate::claim_frames::{OFFSET_IN_ARP, OFFSET_IN_SOLICITATION};

/// An error of a packet socket. `interface` is an interface index.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PacketError {
    #[error("cannot open a packet socket (this needs CAP_NET_RAW)")]
    Open(#[source] io::Error),
    #[error("cannot send a frame of {length} bytes on interface {interface}")]
    Send {
        interface: u32,
        length: usize,
        #[source]
        cause: io::Error,
    },
    #[error("cannot listen on interface {interface}")]
    Listen {
        interface: u32,
        #[source]
        cause: io::Error,
    },
    #[error("a frame of {0} bytes is shorter than an Ethernet header (14 bytes)")]
    TooShort(usize),
}

/// A send-only packet socket.
#[derive(Debug)]
pub struct PacketSocket(Socket);

impl PacketSocket {
    /// Opens the packet socket in the network namespace of the calling thread.
    pub fn open() -> Result<Self, PacketError> {
        open_socket().map(Self).map_err(PacketError::Open)
    }

    /// Sends an Ethernet frame on the interface with this index. Fails instead of waiting if the interface's queue is full.
    pub fn send(&self, interface: u32, frame: &[u8]) -> Result<(), PacketError> {
        let length = frame.len();
        let failed = |cause| PacketError::Send { interface, length, cause };
        let Some((&[t0, t1, t2, t3, t4, t5, .., p0, p1], _)) = frame.split_first_chunk::<14>() else {
            return Err(PacketError::TooShort(length));
        };
        let to = link_address(interface, [t0, t1, t2, t3, t4, t5], [p0, p1]).map_err(failed)?;
        match self.0.send_to(frame, &to).map_err(failed)? {
            sent if sent == length => Ok(()),
            _ => Err(failed(io::ErrorKind::WriteZero.into())),
        }
    }
}

/// A non-blocking socket that captures the packets that match a filter.
#[derive(Debug)]
pub struct PacketListener(Socket);

impl PacketListener {
    /// Listens for ARP frames that arrive for this host on the interface with this index, in the network namespace of the calling
    /// thread. After the interface was removed, the socket receives nothing more.
    pub fn arp(interface: u32) -> Result<Self, PacketError> {
        Self::open(interface, ARP, &packet_type_filter(0..OTHER_HOST))
    }

    /// Listens on all interfaces for ARP frames with one of these target addresses, which announcements have too.
    pub fn arp_for(targets: impl Iterator<Item = Ipv4Addr>) -> Result<Self, PacketError> {
        const TARGET_ADDRESS: u32 = 38;
        Self::open(0, ARP, &any_word_filter(TARGET_ADDRESS, targets.map(Ipv4Addr::to_bits)))
    }

    /// Listens for neighbour advertisements on the named interface. The messages arrive without their IPv6 header.
    ///
    /// Uses a raw `ICMPv6` socket, because a packet socket would slow down all IPv6 traffic of the interface.
    pub fn advertisements(interface: &str) -> Result<Self, PacketError> {
        Self::icmpv6(interface, &advertisement_filter())
    }

    /// Listens for the ARP requests with claims of `senders`, and for the replies of `gateway`.
    pub fn ipv4_claims(interface: u32, gateway: IpAddr, senders: &Senders) -> Result<Self, PacketError> {
        const OPERATION: u32 = 20;
        const SENDER_ADDRESS: u32 = 28;
        let reply = 2;
        let mut filter = vec![
            SockFilter::new(LOAD_BYTE, 0, 0, PACKET_TYPE),
            SockFilter::new(JUMP_IF_AT_LEAST, 5, 0, OTHER_HOST),
            SockFilter::new(LOAD_HALF, 0, 0, OPERATION),
            SockFilter::new(JUMP_IF_EQUAL, 0, 4, reply),
            SockFilter::new(LOAD_WORD, 0, 0, SENDER_ADDRESS),
            SockFilter::new(JUMP_IF_EQUAL, 0, 1, last_word(gateway)),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
            SockFilter::new(RETURN, 0, 0, 0),
        ];
        filter.extend(claim_filter(OFFSET_IN_ARP.into(), senders));
        Self::open(interface, ARP, &filter)
    }

    /// Listens for the neighbour solicitations with claims of `senders`, and for the advertisements of `gateway` to a link-local address.
    /// The messages arrive as with [`advertisements`](Self::advertisements).
    #[expect(clippy::cast_sign_loss, reason = "the kernel's headers define the offsets as signed")]
    pub fn ipv6_claims(interface: &str, gateway: IpAddr, senders: &Senders) -> Result<Self, PacketError> {
        const DESTINATION: u32 = libc::SKF_NET_OFF as u32 + 24;
        const END_OF_TARGET: u32 = 20;
        let link_local = 0xfe80;
        let mut filter = vec![
            SockFilter::new(LOAD_BYTE, 0, 0, HOP_LIMIT),
            SockFilter::new(JUMP_IF_EQUAL, 0, 8, UNCHANGED_HOP_LIMIT),
            SockFilter::new(LOAD_BYTE, 0, 0, ICMP_TYPE),
            SockFilter::new(JUMP_IF_EQUAL, 7, 0, SOLICITATION),
            SockFilter::new(JUMP_IF_EQUAL, 0, 5, ADVERTISEMENT),
            SockFilter::new(LOAD_HALF, 0, 0, DESTINATION),
            SockFilter::new(JUMP_IF_EQUAL, 0, 3, link_local),
            SockFilter::new(LOAD_WORD, 0, 0, END_OF_TARGET),
            SockFilter::new(JUMP_IF_EQUAL, 0, 1, last_word(gateway)),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
            SockFilter::new(RETURN, 0, 0, 0),
        ];
        filter.extend(claim_filter(OFFSET_IN_SOLICITATION.into(), senders));
        Self::icmpv6(interface, &filter)
    }

    fn icmpv6(interface: &str, filter: &[SockFilter]) -> Result<Self, PacketError> {
        let open = || {
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
            socket.set_nonblocking(true)?;
            socket.attach_filter(filter)?;
            socket.bind_device(Some(interface.as_bytes()))?;
            Ok(Self(socket))
        };
        open().map_err(PacketError::Open)
    }

    /// Listens for all frames that this host sends on an interface, like [`arp`](Self::arp).
    pub fn outgoing(interface: u32) -> Result<Self, PacketError> {
        Self::open(interface, ALL, &packet_type_filter(OUTGOING..OUTGOING + 1))
    }

    /// Captures TCP and UDP from `source` to `ports`, before any firewall. The capture slows down the traffic of the interface.
    #[expect(clippy::cast_sign_loss, reason = "the kernel's headers define the offsets as signed")]
    pub fn answers(interface: u32, source: IpAddr, ports: RangeInclusive<u16>) -> Result<Self, PacketError> {
        // The socket filter needs the last four bytes of the source address, their offset, and the offset of the destination port (without
        // IP options).
        let (ethertype, [.., a, b, c, d], source_at, port_at) = match source {
            IpAddr::V4(source) => ([0x08, 0x00], source.to_ipv6_mapped().octets(), 12, 22),
            IpAddr::V6(source) => ([0x86, 0xdd], source.octets(), 20, 42),
        };
        let filter = [
            SockFilter::new(LOAD_WORD, 0, 0, libc::SKF_NET_OFF as u32 + source_at),
            SockFilter::new(JUMP_IF_EQUAL, 0, 4, u32::from_be_bytes([a, b, c, d])),
            SockFilter::new(LOAD_HALF, 0, 0, libc::SKF_NET_OFF as u32 + port_at),
            SockFilter::new(JUMP_IF_AT_LEAST, 0, 2, u32::from(*ports.start())),
            SockFilter::new(JUMP_IF_AT_LEAST, 1, 0, u32::from(*ports.end()) + 1),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
            SockFilter::new(RETURN, 0, 0, 0),
        ];
        Self::open(interface, ethertype, &filter)
    }

    /// Captures ARP and `ICMPv6` in both directions, before any packet filter. The capture slows down all traffic of the interface.
    pub fn resolution(interface: u32) -> Result<Self, PacketError> {
        let filter = [
            SockFilter::new(LOAD_HALF, 0, 0, ETHERTYPE),
            SockFilter::new(JUMP_IF_EQUAL, 4, 0, u16::from_be_bytes(ARP).into()),
            SockFilter::new(JUMP_IF_EQUAL, 0, 2, IPV6),
            SockFilter::new(LOAD_BYTE, 0, 0, NEXT_HEADER),
            SockFilter::new(JUMP_IF_EQUAL, 1, 0, libc::IPPROTO_ICMPV6.unsigned_abs()),
            SockFilter::new(RETURN, 0, 0, 0),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
        ];
        Self::open(interface, ALL, &filter)
    }

    /// Captures TCP resets and segments with the given acknowledgement number on all interfaces, before any packet filter. The capture
    /// slows down all traffic.
    pub fn segments(is_ipv4: bool, acknowledgment: u32) -> Result<Self, PacketError> {
        // The offset of the TCP header in an Ethernet frame without IP options, and the RST flag.
        let tcp = if is_ipv4 { 34 } else { 54 };
        let reset = 4;
        let filter = [
            SockFilter::new(LOAD_WORD, 0, 0, tcp + 8),
            SockFilter::new(JUMP_IF_EQUAL, 5, 0, acknowledgment),
            SockFilter::new(LOAD_BYTE, 0, 0, if is_ipv4 { 23 } else { NEXT_HEADER }),
            SockFilter::new(JUMP_IF_EQUAL, 0, 2, libc::IPPROTO_TCP.unsigned_abs()),
            SockFilter::new(LOAD_BYTE, 0, 0, tcp + 13),
            SockFilter::new(JUMP_IF_ANY, 1, 0, reset),
            SockFilter::new(RETURN, 0, 0, 0),
            SockFilter::new(RETURN, 0, 0, u32::MAX),
        ];
        Self::open(0, ALL, &filter)
    }

    fn open(interface: u32, ethertype: [u8; 2], filter: &[SockFilter]) -> Result<Self, PacketError> {
        let failed = |cause| PacketError::Listen { interface, cause };
        let socket = open_socket().map_err(PacketError::Open)?;
        socket.attach_filter(filter).map_err(failed)?;
        let from = link_address(interface, [0; 6], ethertype).map_err(failed)?;
        socket.bind(&from).map_err(failed)?;
        Ok(Self(socket))
    }

    /// Receives a frame and returns its length, or `None` if no frame is waiting. A frame that is longer than the buffer is
    /// truncated.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        match (&self.0).read(buffer) {
            Ok(length) => Ok(Some(length)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl AsFd for PacketListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for PacketListener {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: u32 = 0x86dd;
// Offsets in an Ethernet frame.
const ETHERTYPE: u32 = 12;
const NEXT_HEADER: u32 = 20;
/// `ETH_P_ALL`. Only a socket with this protocol receives the frames that this host sends.
const ALL: [u8; 2] = [0, 3];

// Offsets and values for a raw `ICMPv6` socket.
#[expect(clippy::cast_sign_loss, reason = "the kernel's headers define the offsets as signed")]
const HOP_LIMIT: u32 = libc::SKF_NET_OFF as u32 + 7;
/// A router would have decreased the hop limit.
const UNCHANGED_HOP_LIMIT: u32 = 255;
const ICMP_TYPE: u32 = 0;
const SOLICITATION: u32 = 135;
const ADVERTISEMENT: u32 = 136;

// The packet types of `linux/if_packet.h`. Types below `OTHER_HOST` are addressed to this host.
/// `PACKET_OTHERHOST`: a frame of a VLAN that this host is not in, or a frame for another host that is seen in promiscuous mode.
const OTHER_HOST: u32 = 3;
const OUTGOING: u32 = 4;

// Instructions of classic BPF, `Documentation/networking/filter.rst`.
const LOAD_WORD: u16 = 0x20;
const LOAD_HALF: u16 = 0x28;
const LOAD_BYTE: u16 = 0x30;
const JUMP_IF_EQUAL: u16 = 0x15;
const JUMP_IF_AT_LEAST: u16 = 0x35;
const JUMP_IF_ANY: u16 = 0x45;
const RETURN: u16 = 0x06;
#[expect(clippy::cast_sign_loss, reason = "the kernel's headers define the offsets as signed")]
const PACKET_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE) as u32;

/// A filter that accepts only frames with these packet types.
fn packet_type_filter(accepted: Range<u32>) -> [SockFilter; 5] {
    [
        SockFilter::new(LOAD_BYTE, 0, 0, PACKET_TYPE),
        SockFilter::new(JUMP_IF_AT_LEAST, 0, 1, accepted.start),
        SockFilter::new(JUMP_IF_AT_LEAST, 0, 1, accepted.end),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ]
}

/// A filter that accepts the frames that have one of these four-byte `words` at an offset.
fn any_word_filter(offset: u32, words: impl Iterator<Item = u32>) -> Vec<SockFilter> {
    let mut filter = vec![SockFilter::new(LOAD_WORD, 0, 0, offset)];
    for word in words {
        filter.push(SockFilter::new(JUMP_IF_EQUAL, 0, 1, word));
        filter.push(SockFilter::new(RETURN, 0, 0, u32::MAX));
    }
    filter.push(SockFilter::new(RETURN, 0, 0, 0));
    filter
}

/// A filter that accepts the frames with a claim of `senders` at an offset.
fn claim_filter(offset: u32, senders: &Senders) -> Vec<SockFilter> {
    // See `wire/claim.rs`.
    const ADDRESSES: u32 = 6;
    let mut filter = any_word_filter(offset, senders.tags.iter().map(|tag| tag.0));
    // Without the final rejection, a frame with another tag reaches the comparison of the digest.
    filter.pop();
    filter.extend(any_word_filter(offset + ADDRESSES, senders.addresses.iter().map(|digest| digest.0)));
    filter
}

const fn last_word(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            u32::from_be_bytes([a, b, c, d])
        }
    }
}

/// A filter that accepts only neighbour advertisements from the same network.
fn advertisement_filter() -> [SockFilter; 6] {
    [
        SockFilter::new(LOAD_BYTE, 0, 0, HOP_LIMIT),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, UNCHANGED_HOP_LIMIT),
        SockFilter::new(LOAD_BYTE, 0, 0, ICMP_TYPE),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, ADVERTISEMENT),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}

/// Opens a socket with protocol 0. It receives nothing until it is bound, so a socket that only sends has an empty queue.
fn open_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[expect(clippy::cast_possible_truncation, reason = "a family and a length that fit in a byte")]
fn link_address(interface: u32, mac: [u8; 6], ethertype: [u8; 2]) -> io::Result<SockAddr> {
    let sll_ifindex = i32::try_from(interface).map_err(|_| io::ErrorKind::InvalidInput)?;
    let [m0, m1, m2, m3, m4, m5] = mac;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: u16::from_ne_bytes(ethertype),
        sll_ifindex,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [m0, m1, m2, m3, m4, m5, 0, 0],
    };
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: `sockaddr_ll` is a socket address of this platform.
    *unsafe { storage.view_as() } = address;
    // SAFETY: the storage contains a `sockaddr_ll` with its family, and the length is that of a `sockaddr_ll`.
    Ok(unsafe { SockAddr::new(storage, size_of_val(&address) as libc::socklen_t) })
}
