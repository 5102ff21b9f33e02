//! Sends and receives the segments of a drill, as a host in the network of the VIP would.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::Context;
use config::Interface;
use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use failover::arp::Arp;
use failover::neighbour_discovery::parse_advertisement;
use failover::packet::{PacketListener, PacketSocket};
use ipnet::IpNet;
use kernel::address::Addresses;
use kernel::lease_filter::DROP_RESETS;
use kernel::neighbour::MacAddr;
use kernel::sysctl::{Sysctl, Sysctls};
use kernel::{Injector, InterfaceAddress, probe_frame, random};
use socket2::{Domain, SockFilter, Socket, Type};

use super::Target;
use crate::client::packet::FrameBuilder;
use crate::client::{Flag, PORTS, Segment};

/// How many Ethernet frames are read at once, so that a flood does not stop the failover drill.
const BATCH: usize = 4096;
/// How long replies from the VIP's former owner may still be in flight: longer than a round trip on a LAN.
const IN_FLIGHT: Duration = Duration::from_millis(100);
/// A socket filter that drops every packet: `ret #0` in classic BPF.
const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);

/// The previous owner of the VIP.
#[derive(Clone, Copy)]
struct FormerOwner {
    mac: MacAddr,
    replaced_at: Instant,
}

/// A received TCP segment with the addresses of its sender.
struct Reply {
    sender: MacAddr,
    source: IpAddr,
    segment: Segment,
}

pub(super) struct Wire {
    server: SocketAddr,
    /// The subnet of the test client's source address.
    network: IpNet,
    source: IpAddr,
    index: u32,
    mac: MacAddr,
    /// The MAC address that last announced the VIP.
    owner: Option<MacAddr>,
    former: Option<FormerOwner>,
    /// The ARP request or neighbour solicitation for the VIP, sent while the owner is unknown.
    probe_frame: Vec<u8>,
    sender: PacketSocket,
    injector: Injector,
    announcements: PacketListener,
    segments: PacketListener,
    unused_ports: Box<dyn Iterator<Item = u16>>,
    /// A listening socket that drops all packets for each port in use. Without it, the kernel would reset the port's connection.
    ports: BTreeMap<u16, Socket>,
    _accept_local: Option<AcceptLocal>,
}

impl Wire {
    /// Opens the packet sockets. Replies are recognised by their acknowledgement number, `sequence`.
    pub(super) fn open(target: &Target, sequence: u32) -> anyhow::Result<Self> {
        let Target { server, ref interface, is_owner, ref vips } = *target;
        let kernel = Addresses::open()?.read()?;
        let no_ethernet = || format!("{interface} is no Ethernet interface");
        let link = kernel.links.get(interface).with_context(no_ethernet)?;
        let mac = link.mac.with_context(no_ethernet)?;

        let is_usable = |address: &&InterfaceAddress| {
            let ip = address.net.addr();
            let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
            address.interface == *interface
                && ip.is_ipv4() == server.is_ipv4()
                && !is_link_local
                && !vips.contains(&ip)
        };
        let usable_addresses = || kernel.addresses.iter().filter(is_usable);
        let in_vip_network = usable_addresses().find(|address| address.net.contains(&server.ip()));
        let source = in_vip_network.or_else(|| usable_addresses().next()).with_context(|| {
            format!(
                "{interface} has only VIPs, but the test client needs another address to reach {server}; \
                 add one"
            )
        })?;

        let probe_frame = probe_frame(server.ip(), interface, link, &kernel.addresses);
        let port_offset = u16::from_ne_bytes(random()?).into();
        let needs_root = "start the client of the drill, which needs root and Linux 5.8";
        Ok(Self {
            server,
            network: source.net,
            source: source.net.addr(),
            index: link.index,
            mac,
            owner: is_owner.then_some(mac),
            former: None,
            probe_frame: probe_frame
                .with_context(|| format!("{interface} has no link-local address; add one"))?,
            sender: PacketSocket::open().context(needs_root)?,
            injector: Injector::open(link.index).context(needs_root)?,
            announcements: PacketListener::resolution(link.index).context(needs_root)?,
            segments: PacketListener::segments(server.is_ipv4(), sequence).context(needs_root)?,
            unused_ports: Box::new(PORTS.cycle().skip(port_offset).take(PORTS.len())),
            ports: BTreeMap::new(),
            _accept_local: if server.is_ipv4() { AcceptLocal::set(interface)? } else { None },
        })
    }

    pub(super) const fn source(&self) -> IpAddr {
        self.source
    }

    /// Reserves an unused source port until a reset is sent from that port.
    pub(super) fn reserve_port(&mut self) -> anyhow::Result<u16> {
        let socket = Socket::new(Domain::for_address(self.server), Type::STREAM, None)
            .context("cannot open a socket")?;
        socket.attach_filter(&[DROP_ALL])?;
        let port =
            self.unused_ports.find(|port| socket.bind(&SocketAddr::new(self.source, *port).into()).is_ok());
        let port = port.with_context(|| format!("{} has no free port in {PORTS:?}", self.source))?;
        socket.listen(0)?;
        self.ports.insert(port, socket);
        Ok(port)
    }

    pub(super) fn send(&mut self, segment: Segment) -> anyhow::Result<()> {
        // Ignore errors of the packet socket: a full queue drops the frame, as in any network.
        match self.owner {
            Some(owner) if owner == self.mac => self
                .injector
                .inject(&self.frame(owner, segment)?)
                .context("cannot send a frame to this machine")?,
            Some(owner) => {
                let frame = self.frame(owner, segment)?;
                let _ = self.sender.send(self.index, &frame);
            }
            None => {
                let _ = self.sender.send(self.index, &self.probe_frame);
            }
        }
        if segment.flag == Flag::Reset {
            self.ports.remove(&segment.port);
        }
        Ok(())
    }

    fn frame(&self, receiver: MacAddr, segment: Segment) -> anyhow::Result<Vec<u8>> {
        FrameBuilder { sender: self.mac, receiver, source: self.source, server: self.server }.segment(segment)
    }

    /// Returns the received segments, and updates the VIP's owner from ARP and neighbour advertisements.
    pub(super) fn receive(&mut self, now: Instant) -> anyhow::Result<Vec<Segment>> {
        let claims = read(&self.announcements, claim)?;
        if let Some((_, owner)) = claims.into_iter().rfind(|(address, _)| *address == self.server.ip()) {
            if let Some(mac) = self.owner
                && mac != owner
            {
                self.former = Some(FormerOwner { mac, replaced_at: now });
            }
            self.owner = Some(owner);
        }

        let mut replies = read(&self.segments, reply)?;
        replies.retain(|reply| self.would_reach_client(reply, now));
        Ok(replies.into_iter().map(|reply| reply.segment).collect())
    }

    /// Whether a real client would get this reply too.
    fn would_reach_client(&self, reply: &Reply, now: Instant) -> bool {
        // With NAT, an on-link realserver replies from its own address, and the VIP's owner sees replies before it translates them.
        let is_owner = self.owner == Some(self.mac);
        if !is_owner {
            return reply.source == self.server.ip() || self.network.contains(&reply.source);
        }
        let Some(former) = self.former else { return true };
        !is_artefact(reply.segment.flag, reply.sender, former.mac, now - former.replaced_at)
    }
}

/// Whether the test client gets a TCP segment only because it runs on the director that has taken the VIP over, `elapsed` ago.
fn is_artefact(flag: Flag, sender: MacAddr, former_owner: MacAddr, elapsed: Duration) -> bool {
    const LOOPBACK: MacAddr = [0; 6];
    match flag {
        // Half-open connections are synchronised after the takeover, and until then the kernel resets them. The lease filter keeps these
        // resets from real clients, but is not on the loopback interface. A connection that is really lost is reset again later.
        Flag::Reset if sender == LOOPBACK => elapsed < DROP_RESETS,
        // A former VIP owner that is also a realserver mistakes the test client's last frames for forwarded packets, since they come from
        // the new owner.
        Flag::Syn | Flag::Reset => sender == former_owner && elapsed < IN_FLIGHT,
        _ => false,
    }
}

fn read<T>(listener: &PacketListener, parse: fn(&[u8]) -> Option<T>) -> anyhow::Result<Vec<T>> {
    let mut buffer = vec![0; 1 << 16];
    let mut parsed = Vec::new();
    for _ in 0..BATCH {
        let Some(length) = listener.receive(&mut buffer).context("cannot receive a frame")? else { break };
        parsed.extend(buffer.get(..length).and_then(parse));
    }
    Ok(parsed)
}

/// Parses the IP and MAC address that an ARP packet or a neighbour advertisement claims.
fn claim(frame: &[u8]) -> Option<(IpAddr, MacAddr)> {
    match SlicedPacket::from_ethernet(frame).ok().and_then(|packet| packet.transport) {
        Some(TransportSlice::Icmpv6(icmp)) => {
            parse_advertisement(icmp.slice()).map(|(ip, mac, _)| (ip.into(), mac))
        }
        _ => Arp::parse(frame).map(|arp| (arp.sender.into(), arp.sender_mac)),
    }
}

/// Parses an Ethernet frame with a TCP segment.
fn reply(frame: &[u8]) -> Option<Reply> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    let TransportSlice::Tcp(tcp) = packet.transport? else { return None };
    let source = match packet.net? {
        NetSlice::Ipv4(ip) => ip.header().source_addr().into(),
        NetSlice::Ipv6(ip) => ip.header().source_addr().into(),
        NetSlice::Arp(_) => return None,
    };
    // The sender's MAC address follows the 6 bytes of the receiver's.
    let sender = *frame.get(6..)?.first_chunk()?;
    Some(Reply { sender, source, segment: Segment::read(&tcp)? })
}

/// Enables `accept_local` until dropped, so that the kernel accepts the client's frames despite their local source address.
struct AcceptLocal(Sysctl);

impl AcceptLocal {
    /// Enables `accept_local` on the interface. Returns `None` if the sysctl was already enabled.
    fn set(interface: &Interface) -> anyhow::Result<Option<Self>> {
        let sysctl = Sysctl::AcceptLocal(interface.clone());
        let before = Sysctls::default().write(&sysctl, &true.into())?;
        let was_disabled = before == false.into();
        if was_disabled { Ok(Some(Self(sysctl))) } else { Ok(None) }
    }
}

impl Drop for AcceptLocal {
    fn drop(&mut self) {
        if let Err(error) = Sysctls::default().write(&self.0, &false.into()) {
            eprintln!("{error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_counts_only_if_a_real_client_would_get_it() {
        let [loopback, former, realserver] = [[0; 6], [2; 6], [4; 6]];
        let soon = Duration::from_millis(5);
        assert!(is_artefact(Flag::Reset, loopback, former, soon));
        assert!(!is_artefact(Flag::Reset, loopback, former, DROP_RESETS));
        assert!(!is_artefact(Flag::Syn, loopback, former, soon));
        assert!(!is_artefact(Flag::Reset, realserver, former, soon));
        assert!(is_artefact(Flag::Reset, former, former, soon));
    }
}
