//! Injects the packets of one connection at a time, and collects their traces.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use etherparse::Ethernet2Header;
use ipvs::{Forward, Protocol, ServiceId};
use kernel::host::next_hop;
use kernel::nat::trace::Trace;
use kernel::routing::HostRoute;
use kernel::{Injector, random};
use nix::libc;
use socket2::{Domain, Socket, Type};

use super::packet_trace::{Headers, PacketTrace};
use super::table::{self, Checkpoint, Mode, Table};
use super::targets::{Ingress, Target};
use crate::client::packet::FrameBuilder;
use crate::client::{Client, Flag, PORTS, Segment};

/// How long a packet or its answer may take. Only losses outside of nftables need all this time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A packet of the probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub(super) enum Step {
    #[strum(serialize = "a client's first packet")]
    First,
    #[strum(serialize = "the realserver's SYN-ACK")]
    Answer,
    #[strum(serialize = "a client's ACK")]
    Ack,
    #[strum(serialize = "a client's FIN")]
    Fin,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Passed,
    /// IPVS has selected a server on this machine, or one whose forwarding method this probe does not test.
    OtherServer,
    /// The SYN has left, but no SYN-ACK has arrived.
    Unanswered,
    /// The first packet has missed IPVS.
    Diverted,
    /// The first packet has reached IPVS without the firewall mark of its service.
    Unmarked,
    Lost(Step, PacketTrace),
}

/// The result of one connection.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) first: PacketTrace,
    pub(super) outcome: Outcome,
}

impl Attempt {
    pub(super) const fn has_passed(&self) -> bool {
        matches!(self.outcome, Outcome::Passed)
    }

    /// Whether the connection tells if this director forwards the packets of clients.
    pub(super) const fn is_conclusive(&self) -> bool {
        !matches!(self.outcome, Outcome::OtherServer | Outcome::Unanswered)
    }
}

/// The traces that one injected packet has caused.
struct Exchange {
    request: PacketTrace,
    /// The trace of the realserver's answer to a SYN.
    answer: PacketTrace,
}

pub(super) struct Tracer {
    ingress: Ingress,
    sequence: u32,
    ports: Box<dyn Iterator<Item = u16>>,
    injector: Injector,
    trace: Trace,
    raw: Socket,
    _route: Option<HostRoute>,
    _table: Table,
}

impl Tracer {
    pub(super) fn open(ingress: Ingress) -> anyhow::Result<Self> {
        let Ingress { interface, family, mode, .. } = ingress;
        let client = table::client(family);
        let sequence = u32::from_ne_bytes(random()?);
        let injector =
            Injector::open(interface).context("cannot inject packets, which needs CAP_BPF and Linux 5.8")?;
        let table = Table::install(family, mode, sequence)?;
        // Clients may all be in known networks. Like them, the probe needs a route back through the interface at which it arrives.
        let is_routed = next_hop(client, None).is_some_and(|hop| hop.interface == interface);
        let route = if is_routed {
            None
        } else {
            Some(HostRoute::add(client, interface).context("cannot add a route for the probe")?)
        };

        let domain = Domain::for_address(SocketAddr::new(client, 0));
        let port_offset = u16::from_ne_bytes(random()?);
        Ok(Self {
            ingress,
            sequence,
            ports: Box::new(PORTS.cycle().skip(port_offset.into())),
            injector,
            trace: Trace::open().context("cannot receive the trace of nftables")?,
            raw: Socket::new(domain, Type::RAW, Some(libc::IPPROTO_RAW.into()))
                .context("cannot open a raw socket")?,
            _route: route,
            _table: table,
        })
    }

    /// Opens a connection, and closes it again.
    pub(super) fn connect(&mut self, target: &Target<'_>) -> anyhow::Result<Attempt> {
        let port = self.ports.next().context("no port is left")?;
        let mut client = Client::new(self.sequence, Instant::now());
        client.connect(Instant::now(), port);
        let syn = client.take_segments().pop().context("the client has no SYN")?;

        let attempt = self.send(target, syn).and_then(|Exchange { request: first, answer }| {
            let outcome = match self.judge_first(target, &first) {
                Some(outcome) => outcome,
                None => self.complete(target, &mut client, port, answer)?,
            };
            Ok(Attempt { first, outcome })
        });

        let may_have_reached_ipvs = match &attempt {
            Ok(attempt) => attempt.first.at(Checkpoint::Ipvs).is_some(),
            Err(_) => true,
        };
        if may_have_reached_ipvs {
            let has_passed = attempt.as_ref().is_ok_and(Attempt::has_passed);
            self.reset(target, syn, has_passed)?;
        }
        attempt
    }

    /// The outcome of a connection, if its first packet decides it.
    /// `None` if the packet has left for a realserver as expected, so that the handshake can continue.
    fn judge_first(&self, target: &Target<'_>, first: &PacketTrace) -> Option<Outcome> {
        if first.headers_at(Checkpoint::Routing).is_some_and(|headers| headers.destination != target.server) {
            return Some(Outcome::Diverted);
        }
        if let ServiceId::Mark { mark, .. } = target.id
            && let Some(event) = first.at(Checkpoint::Ipvs)
            && event.mark != mark.get()
        {
            return Some(Outcome::Unmarked);
        }
        if first.dropped_in().is_some() {
            return Some(Outcome::Lost(Step::First, first.clone()));
        }

        let is_nat = first
            .headers_at(Checkpoint::Departure)
            .is_some_and(|headers| headers.tcp.is_some() && headers.destination != target.server);
        match (first.reached(), self.ingress.mode) {
            (Some(Checkpoint::Ipvs), Mode::Entry) => Some(Outcome::Passed),
            (Some(Checkpoint::Delivery), _) if target.has_own_server => Some(Outcome::OtherServer),
            (Some(Checkpoint::Delivery | Checkpoint::Forward), _) => Some(Outcome::Diverted),
            (Some(Checkpoint::Departure), mode) => {
                let expects_nat = matches!(mode, Mode::Nat(_));
                if is_nat == expects_nat { None } else { Some(Outcome::OtherServer) }
            }
            _ => Some(Outcome::Lost(Step::First, first.clone())),
        }
    }

    /// Continues a connection whose SYN has left for a realserver.
    fn complete(
        &mut self,
        target: &Target<'_>,
        client: &mut Client,
        port: u16,
        answer: PacketTrace,
    ) -> anyhow::Result<Outcome> {
        let syn_ack = answer.headers_at(Checkpoint::Prerouting).and_then(|headers| headers.tcp);
        let Some(syn_ack) = syn_ack.filter(|segment| segment.flag == Flag::Syn) else {
            return Ok(Outcome::Unanswered);
        };
        let is_for_client =
            answer.headers_at(Checkpoint::Departure).is_some_and(|headers| headers.source == target.server);
        if matches!(self.ingress.mode, Mode::Nat(_)) && !is_for_client {
            return Ok(Outcome::Lost(Step::Answer, answer));
        }

        client.receive(Instant::now(), Segment { port, ..syn_ack });
        client.shut_down(port);
        for segment in client.take_segments().into_iter().filter(|segment| segment.flag != Flag::KeepAlive) {
            let request = self.send(target, segment)?.request;
            if request.reached() != Some(Checkpoint::Departure) {
                let step = if segment.flag == Flag::Fin { Step::Fin } else { Step::Ack };
                return Ok(Outcome::Lost(step, request));
            }
        }
        Ok(Outcome::Passed)
    }

    fn builder(&self, target: &Target<'_>) -> FrameBuilder {
        let Ingress { mac, family, .. } = self.ingress;
        FrameBuilder { sender: mac, receiver: mac, source: table::client(family), server: target.server }
    }

    /// Injects a packet. Returns its trace and, for a SYN, the trace of the answer.
    fn send(&mut self, target: &Target<'_>, segment: Segment) -> anyhow::Result<Exchange> {
        let builder = self.builder(target);
        let frame = if target.protocol == Protocol::Udp {
            builder.datagram(segment.port)
        } else {
            builder.segment(segment)
        };
        // Discard what earlier packets have caused.
        self.trace.receive(Duration::ZERO)?;
        self.injector.inject(&frame?).context("cannot inject a packet")?;

        let is_tunnel = |to: IpAddr| {
            target.service.servers().any(|(server, destination)| {
                server.address() == to && matches!(destination.forward, Forward::Tunnel(_))
            })
        };
        let is_request = |headers: Headers| match headers.tcp {
            Some(tcp) => tcp.flag == segment.flag && tcp.sequence == segment.sequence,
            None => headers.source.ip() == builder.source || is_tunnel(headers.destination.ip()),
        };
        let is_answer =
            |tcp: Segment| tcp.acknowledgment == self.sequence && matches!(tcp.flag, Flag::Syn | Flag::Reset);

        let mut request = PacketTrace::default();
        let mut answer = PacketTrace::default();
        let deadline = Instant::now() + TIMEOUT;
        // An event without headers is recognised by the earlier headers with the same trace id.
        let mut headers_by_id = BTreeMap::new();
        while let Some(timeout) = deadline.checked_duration_since(Instant::now()) {
            for event in self.trace.receive(timeout)? {
                if let Some(headers) = Headers::parse(&event.headers) {
                    headers_by_id.insert(event.id, headers);
                }
                let Some(&headers) = headers_by_id.get(&event.id) else { continue };
                if is_request(headers) {
                    request.events.push(event);
                } else if headers.tcp.is_some_and(is_answer) && !answer.has_ended() {
                    answer.events.push(event);
                }
            }
            if !request.has_ended() {
                continue;
            }
            let awaits_answer = segment.flag == Flag::Syn
                && !answer.has_ended()
                && self.judge_first(target, &request).is_none();
            if !awaits_answer {
                break;
            }
        }
        Ok(Exchange { request, answer })
    }

    /// Ends a connection in IPVS, in conntrack and on the realserver.
    fn reset(&self, target: &Target<'_>, syn: Segment, has_passed: bool) -> anyhow::Result<()> {
        let builder = self.builder(target);
        let source = match self.ingress.mode {
            Mode::Entry => return Ok(()),
            Mode::Direct(source) => source,
            Mode::Nat(_) => builder.source,
        };
        if let ServiceId::Mark { mark, .. } = target.id {
            self.raw.set_mark(mark.get())?;
        }

        let mut segments = Vec::new();
        if !has_passed {
            segments.push(Segment { flag: Flag::BareFin, sequence: self.sequence, ..syn });
        }
        // Only the exact sequence number counts (RFC 5961), which depends on whether the FIN has arrived.
        for sequence in [self.sequence, self.sequence.wrapping_add(1)] {
            segments.push(Segment { flag: Flag::Reset, sequence, ..syn });
        }

        for segment in segments {
            self.injector.inject(&builder.segment(segment)?).context("cannot inject a packet")?;
            // The firewall may drop that packet. IPVS also takes local packets, which do not pass `input`.
            let frame = FrameBuilder { source, ..builder }.segment(segment)?;
            let packet = frame.get(Ethernet2Header::LEN..).unwrap_or_default();
            let _ = self.raw.send_to(packet, &SocketAddr::new(target.server.ip(), 0).into());
        }
        Ok(())
    }
}
