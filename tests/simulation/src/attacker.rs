//! An attacker on the network who has no key.

use std::time::Duration;

use failover::NodeId;
use fixtures::random::Random;

use crate::world::Datagram;

/// The number of recorded datagrams.
const MAX_RECORDED: usize = 64;

/// Records, replays, reflects, delays and corrupts datagrams.
#[derive(Debug, Default)]
pub(crate) struct Attacker {
    /// Attacks once per this many datagrams.
    pub(crate) attack_one_in: Option<u64>,
    /// The longest delay of a replayed datagram.
    max_delay: Duration,
    pub(crate) attacks: u64,
    recorded: Vec<Datagram>,
}

impl Attacker {
    pub(crate) fn new(attack_one_in: Option<u64>, max_delay: Duration) -> Self {
        Self { attack_one_in, max_delay, ..Self::default() }
    }

    /// Observes a datagram. May return another one with its delay and its receiver.
    pub(crate) fn observe(
        &mut self,
        random: &mut Random,
        datagram: &Datagram,
    ) -> Option<(Duration, NodeId, Datagram)> {
        let attack_one_in = self.attack_one_in?;
        if random.once_in(4) {
            let at = random.below(MAX_RECORDED);
            match self.recorded.get_mut(at) {
                Some(recorded) => recorded.clone_from(datagram),
                None => self.recorded.push(datagram.clone()),
            }
        }
        if !random.once_in(attack_one_in) {
            return None;
        }
        self.attacks += 1;
        let at = random.below(self.recorded.len());
        let mut forged = self.recorded.get(at)?.clone();
        let delay = random.time(Duration::ZERO..self.max_delay);
        let mut to = forged.path.to;
        match random.below(6) {
            0 => to = forged.path.from,
            1 => {
                let at = random.below(forged.bytes.len());
                let bit = 1 << random.below(8);
                forged.bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= bit);
            }
            _ => {}
        }
        Some((delay, to, forged))
    }
}
