//! Builds and reads the packets of the test client.

use std::net::{IpAddr, SocketAddr};

use etherparse::{IpHeaders, PacketBuilder, PacketBuilderStep, TcpOptionElement, TcpSlice};
use kernel::neighbour::MacAddr;

use super::{Flag, Segment};

const HOP_LIMIT: u8 = 64;
/// Common firewall rules drop a SYN without this option. The value fits into the smallest MTU of IPv6.
const MSS: u16 = 1220;
const WINDOW: u16 = u16::MAX;

/// The addresses of a frame from the client to a service.
#[derive(Clone, Copy)]
pub(crate) struct FrameBuilder {
    pub(crate) sender: MacAddr,
    pub(crate) receiver: MacAddr,
    pub(crate) source: IpAddr,
    pub(crate) server: SocketAddr,
}

impl FrameBuilder {
    pub(crate) fn segment(self, segment: Segment) -> anyhow::Result<Vec<u8>> {
        let tcp = self.ip()?.tcp(segment.port, self.server.port(), segment.sequence, WINDOW);
        let (tcp, data): (_, &[u8]) = match segment.flag {
            Flag::Syn => (tcp.syn().options(&[TcpOptionElement::MaximumSegmentSize(MSS)])?, &[]),
            Flag::BareFin => (tcp.fin(), &[]),
            Flag::Reset => (tcp.rst(), &[]),
            Flag::KeepAlive => (tcp.ack(segment.acknowledgment), &[0]),
            Flag::Ack => (tcp.ack(segment.acknowledgment), &[]),
            Flag::Fin => (tcp.fin().ack(segment.acknowledgment), &[]),
        };
        let mut frame = Vec::new();
        tcp.write(&mut frame, data)?;
        Ok(frame)
    }

    /// Builds an empty UDP datagram from this port.
    pub(crate) fn datagram(self, port: u16) -> anyhow::Result<Vec<u8>> {
        let mut frame = Vec::new();
        self.ip()?.udp(port, self.server.port()).write(&mut frame, &[])?;
        Ok(frame)
    }

    fn ip(self) -> anyhow::Result<PacketBuilderStep<IpHeaders>> {
        let ethernet = PacketBuilder::ethernet2(self.sender, self.receiver);
        match (self.source, self.server.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => Ok(ethernet.ipv4(from.octets(), to.octets(), HOP_LIMIT)),
            (IpAddr::V6(from), IpAddr::V6(to)) => Ok(ethernet.ipv6(from.octets(), to.octets(), HOP_LIMIT)),
            (from, to) => anyhow::bail!("{from} cannot reach {to}"),
        }
    }
}

impl Segment {
    /// Reads a segment from the server.
    pub(crate) fn read(tcp: &TcpSlice<'_>) -> Option<Self> {
        let flag = if tcp.rst() {
            Flag::Reset
        } else if tcp.syn() {
            Flag::Syn
        } else if tcp.fin() {
            Flag::Fin
        } else {
            Flag::Ack
        };
        Some(Self {
            port: tcp.destination_port(),
            flag,
            sequence: tcp.sequence_number(),
            acknowledgment: tcp.acknowledgment_number(),
            length: tcp.payload().len().try_into().ok()?,
        })
    }
}
