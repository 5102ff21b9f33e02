//! Chooses one director of a cluster for the messages that all directors would send.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use failover::{NodeId, NodeState};

use super::CHECK_INTERVAL;
use super::send::Delivery;
use crate::config::Occasion;
use crate::events::Kind;

/// Kinds of events that all directors of a cluster record.
const COMMON: [Kind; 17] = [
    Kind::RealserverUp,
    Kind::PathBroken,
    Kind::PathRestored,
    Kind::RealserverDown,
    Kind::ConnectionsExpired,
    Kind::OverrideChanged,
    Kind::ServiceChanged,
    Kind::NodeUp,
    Kind::NodeDead,
    Kind::NodeLeft,
    Kind::NodeStandby,
    Kind::NodeOnline,
    Kind::DcElected,
    Kind::QuorumGained,
    Kind::QuorumLost,
    Kind::VipMoved,
    Kind::CibChanged,
];

/// How long a director must have been online before it sends for the others. When it has just started, old events are new to it.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Whether all directors of a cluster would send a message about this.
pub(super) fn is_common(occasion: Occasion) -> bool {
    match occasion {
        Occasion::Down | Occasion::Up => true,
        Occasion::Startup => false,
        Occasion::Event(kind) => COMMON.contains(&kind),
    }
}

/// The directors of a cluster, as this one sees them.
#[derive(Clone, Debug)]
pub struct Directors {
    pub me: NodeId,
    pub states: Vec<DirectorState>,
    /// The silence after which a director counts as dead.
    pub deadtime: Duration,
}

#[derive(Clone, Copy, Debug)]
pub struct DirectorState {
    pub id: NodeId,
    pub state: NodeState,
    /// How often it has restarted without being dead in between.
    pub restarts: u32,
}

impl Directors {
    /// The directors that are online, with the numbers of their restarts.
    fn online(&self) -> impl Iterator<Item = (NodeId, u32)> {
        let is_online = |it: &&DirectorState| {
            matches!(it.state, NodeState::Online | NodeState::Standby | NodeState::Suspect)
        };
        self.states.iter().filter(is_online).map(|it| (it.id, it.restarts))
    }
}

/// The messages that wait until it is known who sends them, and whether that director survives.
#[derive(Debug, Default)]
pub(super) struct SharedMessages {
    /// By the id and the number of restarts.
    online_since: BTreeMap<(NodeId, u32), Instant>,
    waiting: Vec<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    delivery: Delivery,
    /// The director that sends it, and since when this is known.
    sender: Option<(NodeId, Instant)>,
}

impl SharedMessages {
    /// Adds messages, and returns those that this director has to send now.
    pub(super) fn select(
        &mut self,
        new: Vec<Delivery>,
        directors: &Directors,
        now: Instant,
    ) -> Vec<Delivery> {
        let online: BTreeSet<(NodeId, u32)> = directors.online().collect();
        self.online_since.retain(|director, _| online.contains(director));
        for director in &online {
            self.online_since.entry(*director).or_insert(now);
        }
        let has_settled = |since: &Instant| now.saturating_duration_since(*since) >= SETTLE_TIME;
        let settled = self.online_since.iter().filter(|(_, since)| has_settled(since));
        let settled: Vec<NodeId> = settled.map(|((id, _), _)| *id).collect();
        let sender = settled.first().map(|node| (*node, now));

        let mut due = Vec::new();
        let is_relevant = |delivery: &Delivery| {
            settled.contains(&directors.me) || !matches!(delivery.message.occasion, Occasion::Event(_))
        };
        let new = new.into_iter().filter(is_relevant).map(|delivery| Waiting { delivery, sender: None });
        for Waiting { delivery, sender: earlier } in mem::take(&mut self.waiting).into_iter().chain(new) {
            // A director that has left may not have sent it.
            let earlier = earlier.filter(|(id, _)| online.iter().any(|(other, _)| other == id));
            match earlier.or(sender) {
                Some((node, _)) if node == directors.me => due.push(delivery),
                Some((_, since))
                    if now.saturating_duration_since(since) > 2 * directors.deadtime + CHECK_INTERVAL => {}
                sender => self.waiting.push(Waiting { delivery, sender }),
            }
        }
        due
    }
}
