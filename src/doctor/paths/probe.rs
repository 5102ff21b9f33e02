//! The packets that test one path.

use std::iter;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use failover::packet::PacketListener;
use healthcheck::{Check, CheckId, Code, HeldConnection, Monitor, Origin, Prober};
use tokio::sync::{Semaphore, mpsc};

use crate::doctor::mtu::BlackHole;

/// TCP sends its first packet again after a second.
const TIMEOUT: Duration = Duration::from_millis(1500);
const MAX_PROBES: usize = 256;
/// Each one slows down all packets of its interface.
const MAX_LISTENERS: usize = 8;
/// Other checks of the realserver can get answers at the same time.
const MAX_FRAMES: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// For a tunnel, with the maximum segment size that the realserver announces.
    Works { segment: Option<u32> },
    /// It works only for small packets.
    LosesLargePackets(BlackHole),
    /// The realserver answers, and this machine drops that.
    Dropped,
    /// The realserver is there, but does not answer on the path.
    Silent,
    /// It refuses connections only on the path.
    Refused,
    /// It serves at no address.
    Down,
    /// It ignores TCP, which its service does not use.
    Unknown,
}

#[derive(Clone, Copy, PartialEq)]
enum Answer {
    Given,
    Refused,
    None,
}

/// What the probes of an examination share.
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
    /// Of the realserver.
    pub(super) address: SocketAddr,
    /// It has a path.
    pub(super) monitor: Monitor,
    /// Whether the monitor uses the protocol of the service. Otherwise, a refusal is as good as an answer.
    pub(super) has_protocol: bool,
    pub(super) answers_from: IpAddr,
    /// The index of the interface that leads to the realserver.
    pub(super) interface: u32,
    /// That of its tunnel, if it has one.
    pub(super) largest_packet: Option<u32>,
}

impl Probe {
    pub(super) async fn run(self, shared: &Shared) -> Verdict {
        let _permit = shared.probes.acquire().await;
        let mut answer = self.ask(shared, &self.monitor.origin).await;
        if answer != Answer::Given {
            // Refusals take no time.
            let permit = match answer {
                Answer::Refused => shared.listeners.acquire().await.ok(),
                _ => shared.listeners.try_acquire().ok(),
            };
            let listener = permit.as_ref().and_then(|_| self.listen());
            let origin = Origin::default();
            let direct;
            (answer, direct) =
                tokio::join!(self.ask(shared, &self.monitor.origin), self.ask(shared, &origin));
            let has_arrived = listener.is_some_and(|it| matches!(it.receive(&mut [0]), Ok(Some(_))));
            // A realserver without the tunnel refuses the outer packet, by ICMP.
            if answer == Answer::Refused && self.largest_packet.is_some() && !has_arrived {
                answer = Answer::None;
            }
            match (answer, direct) {
                (Answer::Given, _) => {}
                (Answer::Refused, _) if !self.has_protocol => {}
                (Answer::Refused, Answer::Given) => return Verdict::Refused,
                (Answer::None, _) if has_arrived => return Verdict::Dropped,
                (Answer::None, Answer::None) if !self.has_protocol => return Verdict::Unknown,
                (Answer::Refused, _) | (Answer::None, Answer::None) => return Verdict::Down,
                (Answer::None, _) => return Verdict::Silent,
            }
        }
        let Some(size) = self.largest_packet else { return Verdict::Works { segment: None } };
        match BlackHole::find(self.address.ip(), size).await {
            Some(hole) => Verdict::LosesLargePackets(hole),
            None if self.has_protocol && !self.monitor.check.uses_udp() => {
                Verdict::Works { segment: self.segment_size(shared).await }
            }
            None => Verdict::Works { segment: None },
        }
    }

    fn listen(&self) -> Option<PacketListener> {
        let (_, slot) = self.monitor.origin.through()?;
        PacketListener::answers(self.interface, self.answers_from, slot.range()).ok()
    }

    /// The socket does not tell it: IPVS lowers its size to that of the tunnel, which it cannot do for clients.
    async fn segment_size(&self, shared: &Shared) -> Option<u32> {
        let _permit = shared.listeners.acquire().await;
        let listener = self.listen()?;
        self.ask(shared, &self.monitor.origin).await;
        // After the headers of Ethernet and IP.
        let start = if self.answers_from.is_ipv4() { 14 + 20 } else { 14 + 40 };
        let mut frame = [0; 128];
        let sizes = iter::from_fn(|| {
            let length = listener.receive(&mut frame).ok()??;
            Some(frame.get(start..length).and_then(announced_size))
        });
        sizes.take(MAX_FRAMES).flatten().next().map(u32::from)
    }

    /// Any answer counts: the monitors tell whether it is the right one.
    async fn ask(&self, shared: &Shared, origin: &Origin) -> Answer {
        let check = if self.monitor.check.uses_udp() { self.monitor.check.clone() } else { Check::Tcp };
        let monitor = Monitor { check, origin: origin.clone(), timeout: TIMEOUT, ..self.monitor.clone() };
        let held = HeldConnection::new(CheckId::default(), mpsc::channel(1).0);
        let outcome = shared.prober.check(self.address, &monitor, held).await;
        match outcome.code {
            Code::L4Connection if outcome.detail.starts_with("connection refused") => Answer::Refused,
            Code::L4Connection | Code::L4Timeout | Code::L7Timeout => Answer::None,
            _ => Answer::Given,
        }
    }
}

/// The option "maximum segment size" of a TCP header with the flag SYN (RFC 9293, 3.2).
fn announced_size(header: &[u8]) -> Option<u16> {
    const SYN: u8 = 2;
    let &[.., offset, flags] = header.first_chunk::<14>()?;
    let mut options = header.get(20..usize::from(offset >> 4) * 4).filter(|_| flags & SYN != 0)?;
    loop {
        options = match *options {
            [2, 4, high, low, ..] => return Some(u16::from_be_bytes([high, low])),
            [1, ..] => options.get(1..)?,
            [3..=255, length @ 2..=40, ..] => options.get(usize::from(length)..)?,
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests;
