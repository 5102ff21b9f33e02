//! Probes one path from a VIP to a realserver.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use etherparse::TcpHeaderSlice;
use failover::packet::PacketListener;
use healthcheck::{Check, CheckContext, CheckId, Code, Monitor, Origin, Prober};
use tokio::sync::{Semaphore, mpsc};

use crate::mtu::BlackHole;

/// The timeout of a probe. It allows for one SYN retransmission, which happens after a second.
const TIMEOUT: Duration = Duration::from_millis(1500);
pub(super) const MAX_PROBES: usize = 256;
/// The maximum number of concurrent packet sockets. Each socket slows down all traffic on its interface.
const MAX_LISTENERS: usize = 8;
/// How many captured frames are searched for the MSS. Replies to other checks of the realserver can be among them.
const MAX_FRAMES: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The realserver responds through the VIP. For a tunnel, `mss` is the MSS that the realserver announces.
    Works { mss: Option<u32> },
    /// Only small packets get through to the realserver: an MTU black hole.
    LosesLargePackets(BlackHole),
    /// The realserver replies, but this director drops the replies.
    Dropped,
    /// The realserver responds at its own address, but not through the VIP.
    Silent,
    /// The realserver accepts connections at its own address, but refuses them through the VIP.
    Refused,
    /// The realserver serves neither through the VIP nor at its own address.
    Down,
    /// Inconclusive: the realserver ignores the TCP probe, but its service does not use TCP.
    Unknown,
}

#[derive(Clone, Copy, PartialEq)]
enum Answer {
    Given,
    Refused,
    None,
}

/// The prober and the concurrency limits that all probes of one `lvsd doctor` run share.
pub(super) struct Shared {
    prober: Prober,
    probes: Semaphore,
    listeners: Semaphore,
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            prober: Prober::new(0),
            probes: Semaphore::new(MAX_PROBES),
            listeners: Semaphore::new(MAX_LISTENERS),
        }
    }
}

pub(super) struct Probe {
    /// The realserver's own address.
    pub(super) address: SocketAddr,
    /// A health check that connects to the realserver through the VIP.
    pub(super) monitor: Monitor,
    /// Whether the probe uses the protocol of the service. Otherwise, a refused connection is as good as an answer.
    pub(super) has_protocol: bool,
    pub(super) answers_from: IpAddr,
    /// The index of the interface that leads to the realserver.
    pub(super) interface: u32,
    /// The size of the largest encapsulated packet, or `None` if the path has no tunnel.
    pub(super) largest_packet: Option<u32>,
}

impl Probe {
    pub(super) async fn run(self, shared: &Shared) -> Verdict {
        let _permit = shared.probes.acquire().await;
        let answer = self.ask(shared, &self.monitor.origin).await;
        if answer != Answer::Given
            && let Some(verdict) = self.diagnose_failure(shared, answer).await
        {
            return verdict;
        }

        let Some(size) = self.largest_packet else { return Verdict::Works { mss: None } };
        match BlackHole::find(self.address.ip(), size).await {
            Some(hole) => Verdict::LosesLargePackets(hole),
            None if self.has_protocol && !self.monitor.check.uses_udp() => {
                Verdict::Works { mss: self.segment_size(shared).await }
            }
            None => Verdict::Works { mss: None },
        }
    }

    /// Repeats a failed probe while capturing its replies, and also probes the realserver's own address. Returns `None` if the path works.
    async fn diagnose_failure(&self, shared: &Shared, first_answer: Answer) -> Option<Verdict> {
        // A refused probe finishes at once, so it can afford to wait for a packet socket.
        let permit = match first_answer {
            Answer::Refused => shared.listeners.acquire().await.ok(),
            _ => shared.listeners.try_acquire().ok(),
        };
        let listener = if permit.is_some() { self.listen() } else { None };

        let direct_origin = Origin::default();
        let (mut via_vip, direct) =
            tokio::join!(self.ask(shared, &self.monitor.origin), self.ask(shared, &direct_origin));
        let has_reply_arrived =
            listener.is_some_and(|listener| matches!(listener.receive(&mut [0]), Ok(Some(_))));
        // A realserver without the tunnel refuses the outer packet, by ICMP.
        let is_tunnel = self.largest_packet.is_some();
        if via_vip == Answer::Refused && is_tunnel && !has_reply_arrived {
            via_vip = Answer::None;
        }

        match (via_vip, direct) {
            (Answer::Given, _) => None,
            (Answer::Refused, _) if !self.has_protocol => None,
            (Answer::Refused, Answer::Given) => Some(Verdict::Refused),
            (Answer::None, _) if has_reply_arrived => Some(Verdict::Dropped),
            (Answer::None, Answer::None) if !self.has_protocol => Some(Verdict::Unknown),
            (Answer::Refused, _) | (Answer::None, Answer::None) => Some(Verdict::Down),
            (Answer::None, _) => Some(Verdict::Silent),
        }
    }

    fn listen(&self) -> Option<PacketListener> {
        let (_, slot) = self.monitor.origin.through()?;
        PacketListener::answers(self.interface, self.answers_from, slot.range()).ok()
    }

    /// Captures the MSS in the realserver's SYN-ACK. The socket's MSS would mislead: IPVS lowers it to fit the tunnel, which it cannot do
    /// for remote clients.
    async fn segment_size(&self, shared: &Shared) -> Option<u32> {
        let _permit = shared.listeners.acquire().await;
        let listener = self.listen()?;
        self.ask(shared, &self.monitor.origin).await;

        // The TCP header follows the Ethernet and IP headers.
        let start = if self.answers_from.is_ipv4() { 14 + 20 } else { 14 + 40 };
        let mut frame = [0; 128];
        for _ in 0..MAX_FRAMES {
            let Ok(Some(length)) = listener.receive(&mut frame) else { break };
            if let Some(mss) = frame.get(start..length).and_then(announced_size) {
                return Some(mss.into());
            }
        }
        None
    }

    /// Sends one probe. Any response counts; validating its content is left to the monitors.
    async fn ask(&self, shared: &Shared, origin: &Origin) -> Answer {
        let check = if self.monitor.check.uses_udp() { self.monitor.check.clone() } else { Check::Tcp };
        let monitor = Monitor { check, origin: origin.clone(), timeout: TIMEOUT, ..self.monitor.clone() };
        let (sender, _) = mpsc::channel(1);
        let context = CheckContext::new(CheckId::default(), sender);
        let outcome = shared.prober.check(self.address, &monitor, context).await;
        match outcome.code {
            Code::L4Connection if outcome.error == Some(ErrorKind::ConnectionRefused) => Answer::Refused,
            Code::L4Connection | Code::L4Timeout | Code::L7Timeout => Answer::None,
            _ => Answer::Given,
        }
    }
}

/// Parses the MSS option from the header of a TCP SYN segment (RFC 9293, 3.2).
fn announced_size(header: &[u8]) -> Option<u16> {
    const NO_OPERATION: u8 = 1;
    const MSS: u8 = 2;

    let header = TcpHeaderSlice::from_slice(header).ok().filter(TcpHeaderSlice::syn)?;
    // The option iterator of etherparse would stop at the first unknown option, such as Multipath TCP.
    let mut options = header.options();
    loop {
        options = match *options {
            [MSS, 4, high, low, ..] => return Some(u16::from_be_bytes([high, low])),
            [NO_OPERATION, ..] => options.get(1..)?,
            // Any other option has its kind, then its total length. Kind 0 ends the list.
            [3..=255, length @ 2..=40, ..] => options.get(usize::from(length)..)?,
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests;
