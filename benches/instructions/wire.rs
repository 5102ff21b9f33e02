//! A veth pair to a director, whose far end stands in for all clients and the realserver.
//!
//! The kernel forwards a frame within the system call that sends it, so the sender's processor time contains the director's work.

use std::fs;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use etherparse::{Ethernet2Header, Ipv4Header, PacketBuilder};
use harness::network::{Lab, Node};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, bind, socket};
use nix::time::ClockId;
use socket2::Socket;

/// The name of both ends.
pub(crate) const INTERFACE: &str = "wire";
pub(crate) const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
pub(crate) const REALSERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 11);
/// The port of the measured service. Other services have lower ports, so that it is the last one in any order.
pub(crate) const PORT: u16 = 2000;
/// The address of the first director.
pub(crate) const DIRECTOR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);
/// A director drops frames to this host as soon as it receives them.
pub(crate) const OTHER_HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
/// The network of the clients, with a prefix length of 10.
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 0);

/// Ten flows per millisecond leave the daemons time to synchronise them.
const BURST: usize = 10;
const BURST_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forward {
    Direct,
    Nat,
    /// Source NAT without a cluster, from the address of the director.
    SourceNat,
    SourceNatFromVip,
}

/// A TCP segment without payload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Segment {
    Syn,
    SynAck,
    ClientAck,
    ServerAck,
    ClientFin,
    ServerFin,
    /// The client acknowledges the realserver's FIN.
    LastAck,
}

/// The frames of one flow.
pub(crate) type Frames = Vec<Vec<u8>>;

impl Forward {
    /// Returns the frames of a flow for the host `receiver`. With direct routing, those of the realserver are left out.
    pub(crate) fn frames(self, flow: u16, segments: &[Segment], receiver: Ipv4Addr) -> Frames {
        // Source NAT keeps the port, since no other flow has it.
        let port = 1024 + flow;
        let frame = |segment: &Segment| {
            let (sender, from, to) = match segment {
                Segment::Syn | Segment::ClientAck | Segment::ClientFin | Segment::LastAck => {
                    (ROUTER, (client(flow), port), (VIP, PORT))
                }
                _ if self == Self::Direct => return None,
                _ => (REALSERVER, (REALSERVER, PORT), (self.source(flow), port)),
            };
            let ip =
                PacketBuilder::ethernet2(mac(sender), mac(receiver)).ipv4(from.0.octets(), to.0.octets(), 64);
            let tcp = |sequence| ip.tcp(from.1, to.1, sequence, u16::MAX);
            let tcp = match segment {
                Segment::Syn => tcp(1000).syn(),
                Segment::SynAck => tcp(1000).syn().ack(1001),
                Segment::ClientAck | Segment::ServerAck => tcp(1001).ack(1001),
                Segment::ClientFin => tcp(1001).fin().ack(1001),
                Segment::ServerFin => tcp(1001).fin().ack(1002),
                Segment::LastAck => tcp(1002).ack(1002),
            };
            let mut frame = Vec::new();
            tcp.write(&mut frame, &[]).expect("a frame without payload");
            Some(frame)
        };
        segments.iter().filter_map(frame).collect()
    }

    /// Returns the address from which the realserver gets a flow.
    fn source(self, flow: u16) -> Ipv4Addr {
        match self {
            Self::Direct | Self::Nat => client(flow),
            Self::SourceNat => DIRECTOR,
            Self::SourceNatFromVip => VIP,
        }
    }
}

/// Spreads the clients over their network, with Knuth's multiplicative hash.
fn client(flow: u16) -> Ipv4Addr {
    (CLIENTS.to_bits() + (u32::from(flow).wrapping_mul(2_654_435_761) >> 10)).into()
}

fn mac(host: Ipv4Addr) -> [u8; 6] {
    [2, 0, 0, 0, 0, host.octets()[3]]
}

/// The far end.
pub(crate) struct Wire(Node);

impl Wire {
    pub(crate) fn connect(lab: &Lab, director: &Node, address: Ipv4Addr) -> Self {
        let far = lab.node(&format!("{}-wire", director.name()));
        for node in [director, &far] {
            node.set_sysctl("ipv6/conf/default/disable_ipv6", "1");
            node.set_sysctl("ipv4/conf/default/send_redirects", "0");
            node.set_sysctl("ipv4/conf/all/send_redirects", "0");
        }
        let run = |command: String| director.run(command.split(' '));
        let namespace = format!("/proc/{}/fd/{}", std::process::id(), far.namespace().as_raw_fd());
        run(format!("ip link add {INTERFACE} up type veth peer name {INTERFACE} netns {namespace}"));
        far.namespace().rtnl.set_up(INTERFACE);
        director.namespace().rtnl.set_mac(INTERFACE, mac(address));
        director.clone().address(INTERFACE, &format!("{address}/24")).gateway(&ROUTER.to_string());
        for host in [ROUTER, REALSERVER] {
            let mac = mac(host).map(|byte| format!("{byte:02x}")).join(":");
            run(format!("ip neighbour add {host} lladdr {mac} dev {INTERFACE}"));
        }
        Self(far)
    }

    /// Sends the frames, and returns the processor time that this has taken.
    pub(crate) fn send(&self, flows: &[Frames]) -> Outcome<Duration> {
        let socket = self.socket(None)?;
        let (mut due, begin) = (Instant::now(), ClockId::CLOCK_THREAD_CPUTIME_ID.now()?);
        for burst in flows.chunks(BURST) {
            for frame in burst.iter().flatten() {
                socket.send(frame)?;
            }
            due += BURST_INTERVAL;
            sleep(due.saturating_duration_since(Instant::now()));
        }
        Ok((ClockId::CLOCK_THREAD_CPUTIME_ID.now()? - begin).into())
    }

    /// Returns the number of frames that have come from the director.
    pub(crate) fn received(&self) -> Outcome<u32> {
        Ok(Counters::of(&self.0, INTERFACE)?.received)
    }

    /// Fails unless a further packet of an established flow reaches the realserver with the right addresses.
    pub(crate) fn verify(&self, forward: Forward, flow: u16) -> Outcome<()> {
        let mut receiver = self.socket(Some(SockProtocol::EthAll))?;
        self.send(&[forward.frames(flow, &[Segment::ClientAck], DIRECTOR)])?;
        let destination = if forward == Forward::Direct { VIP } else { REALSERVER };
        let expected = (forward.source(flow).octets(), destination.octets());
        let mut frame = [0; 128];
        while receiver.read(&mut frame).is_ok() {
            let (ethernet, packet) = Ethernet2Header::from_slice(&frame)?;
            let addresses = Ipv4Header::from_slice(packet).map(|(ip, _)| (ip.source, ip.destination));
            if ethernet.destination == mac(REALSERVER) && addresses == Ok(expected) {
                return Ok(());
            }
        }
        Err("no packet has reached the realserver with the right addresses".into())
    }

    /// Opens a packet socket, which receives nothing without a protocol.
    fn socket(&self, protocol: Option<SockProtocol>) -> Outcome<Socket> {
        self.0.enter(|| {
            let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_NONBLOCK, protocol)?;
            let mut addresses = getifaddrs()?.filter(|it| it.interface_name == INTERFACE);
            let link = addresses.find_map(|it| it.address?.as_link_addr().copied()).ok_or("no interface")?;
            bind(socket.as_raw_fd(), &link)?;
            Ok(socket.into())
        })
    }
}

/// The numbers of packets of an interface.
pub(crate) struct Counters {
    received: u32,
    pub(crate) sent: u32,
}

impl Counters {
    pub(crate) fn of(node: &Node, interface: &str) -> Outcome<Self> {
        let table = node.enter(|| fs::read_to_string("/proc/thread-self/net/dev"))?;
        let (_, row) = table.split_once(&format!(" {interface}:")).ok_or("no interface")?;
        let columns: Vec<_> = row.split_whitespace().collect();
        Ok(Self { received: columns[1].parse()?, sent: columns[9].parse()? })
    }
}
