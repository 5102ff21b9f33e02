//! Delay, loss and duplication of datagrams.

use std::time::Duration;

use failover::{LinkId, NodeId, NodeSet};
use fixtures::random::Random;

/// The sender, the receiver and the link of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) link: LinkId,
}

/// All links and their impairments.
#[derive(Debug)]
pub(crate) struct Network {
    /// The shortest and the longest delay without faults.
    pub(crate) delay: (Duration, Duration),
    /// One in this many datagrams is lost.
    pub(crate) loss: Option<u64>,
    /// One in this many datagrams is duplicated.
    pub(crate) duplicates: Option<u64>,
    impairments: Vec<(u64, Impairment)>,
}

/// An impairment of traffic between some nodes.
#[derive(Clone, Debug)]
pub(crate) struct Impairment {
    /// For each sender: the affected receivers.
    pub(crate) affected: Vec<NodeSet>,
    /// The affected link. Otherwise all links are affected.
    pub(crate) link: Option<LinkId>,
    pub(crate) effect: Effect,
    /// The impairment alternates between on and off with this period.
    pub(crate) flap_period: Option<Duration>,
}

/// The effect of an impairment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    /// Loses this many of 256 datagrams.
    Loss(u64),
    /// Delays datagrams by up to this long.
    Delay(Duration),
    /// Delays each datagram by this long.
    Latency(Duration),
}

impl Impairment {
    fn covers(&self, path: Path) -> bool {
        let affected =
            self.affected.get(path.from.index()).is_some_and(|affected| affected.contains(path.to));
        affected && self.link.is_none_or(|link| link == path.link)
    }

    fn applies(&self, now: Duration, path: Path) -> bool {
        let is_on = self
            .flap_period
            .is_none_or(|period| (now.as_nanos() / period.as_nanos().max(1)).is_multiple_of(2));
        self.covers(path) && is_on
    }
}

impl Network {
    pub(crate) const fn new(delay: (Duration, Duration), loss: Option<u64>, duplicates: Option<u64>) -> Self {
        Self { delay, loss, duplicates, impairments: Vec::new() }
    }

    pub(crate) fn impair(&mut self, id: u64, impairment: Impairment) {
        self.impairments.push((id, impairment));
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.impairments.retain(|(known, _)| *known != id);
    }

    /// Whether datagrams on a path are lost or delayed, now or from time to time.
    pub(crate) fn is_impaired(&self, path: Path) -> bool {
        self.impairments.iter().any(|(_, impairment)| impairment.covers(path))
    }

    /// Ends all impairments and losses.
    pub(crate) fn clear(&mut self) {
        self.impairments.clear();
        self.loss = None;
    }

    /// Returns the delays of a datagram and of its duplicate. Lost datagrams and missing duplicates have none.
    pub(crate) fn carry(&self, random: &mut Random, now: Duration, path: Path) -> [Option<Duration>; 2] {
        let first = self.delay_of(random, now, path);
        let copied = self.duplicates.is_some_and(|times| random.once_in(times));
        [first, copied.then(|| self.delay_of(random, now, path)).flatten()]
    }

    fn delay_of(&self, random: &mut Random, now: Duration, path: Path) -> Option<Duration> {
        if self.loss.is_some_and(|times| random.once_in(times)) {
            return None;
        }
        let mut delay = random.time(self.delay.0..self.delay.1);
        for (_, impairment) in self.impairments.iter().filter(|(_, impairment)| impairment.applies(now, path))
        {
            match impairment.effect {
                Effect::Loss(share) if random.number() % 256 < share => return None,
                Effect::Loss(_) => {}
                Effect::Delay(most) => delay += random.time(Duration::ZERO..most),
                Effect::Latency(time) => delay += time,
            }
        }
        Some(delay)
    }
}
