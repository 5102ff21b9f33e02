//! The Ethernet segment of a pair: a switch with the two directors and the gateway. It carries claims and the gateway's answers.
//!
//! Its faults stay within the assumptions in `failover/src/core/claims.rs`. For example, no fault isolates the two ports from each other.

use std::time::Duration;

use failover::NodeId;
use fixtures::random::Random;

/// Each loss is a share of 256 frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentFault {
    /// The frames of a director do not reach the switch.
    Sending(NodeId, u64),
    /// A director receives nothing.
    Receiving(NodeId),
    /// The switch drops the broadcasts of a director, as storm control does.
    SentBroadcasts(NodeId),
    /// The switch floods no broadcasts to a director.
    ReceivedBroadcasts(NodeId),
    /// The gateway does not answer.
    Gateway(u64),
    /// The gateway answers a director after this time.
    LateAnswers(NodeId, Duration),
}

#[derive(Debug)]
pub(crate) struct Segment {
    /// The longest time that a frame takes through the switch.
    delay: Duration,
    faults: Vec<(u64, SegmentFault)>,
}

/// After which delays a request has its effects. `None` stands for a loss.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) to_partner: Option<Duration>,
    pub(crate) answer: Option<Duration>,
}

/// The receivers of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    All,
    Partner,
    Gateway,
}

impl Segment {
    pub(crate) const fn new(delay: Duration) -> Self {
        Self { delay, faults: Vec::new() }
    }

    pub(crate) fn add(&mut self, id: u64, fault: SegmentFault) {
        self.faults.push((id, fault));
    }

    /// Adds a part to a fault, unless that fault has ended.
    pub(crate) fn extend(&mut self, id: u64, fault: SegmentFault) {
        if self.faults.iter().any(|(known, _)| *known == id) {
            self.add(id, fault);
        }
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.faults.retain(|(known, _)| *known != id);
    }

    pub(crate) fn clear(&mut self) {
        self.faults.clear();
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = SegmentFault> {
        self.faults.iter().map(|(_, fault)| *fault)
    }

    fn has(&self, fault: SegmentFault) -> bool {
        self.faults().any(|known| known == fault)
    }

    pub(crate) fn receives(&self, node: NodeId) -> bool {
        !self.has(SegmentFault::Receiving(node))
    }

    /// Carries a request of `from` to the switch, and on to its receivers. [`Self::receives`] decides at the time of the arrival.
    pub(crate) fn carry(&self, random: &mut Random, from: NodeId, to: Destination) -> Delivery {
        let mut reaches_partner = to != Destination::Gateway;
        let mut is_answered = to != Destination::Partner;
        let mut lateness = Duration::ZERO;
        for fault in self.faults() {
            match fault {
                SegmentFault::Sending(node, loss) if node == from && random.number() % 256 < loss => {
                    return Delivery::default();
                }
                SegmentFault::SentBroadcasts(node) if node == from && to == Destination::All => {
                    return Delivery::default();
                }
                SegmentFault::ReceivedBroadcasts(node) if node != from && to == Destination::All => {
                    reaches_partner = false;
                }
                SegmentFault::Gateway(loss) => is_answered &= random.number() % 256 >= loss,
                SegmentFault::LateAnswers(node, time) if node == from => lateness = lateness.max(time),
                _ => {}
            }
        }

        let mut delay = || random.time(Duration::ZERO..self.delay);
        Delivery {
            to_partner: reaches_partner.then(&mut delay),
            answer: is_answered.then(|| delay() + delay() + lateness),
        }
    }
}
