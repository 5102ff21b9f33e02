//! Chooses one director of a cluster for the messages that all directors would send.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use failover::{NodeId, NodeState};

use super::CHECK_INTERVAL;
use super::cut_off::{CutOff, Reach};
use super::incident::{Incident, is_end, is_follow_up};
use super::queue::Delivery;
use super::scope::{is_of_checks, is_of_outage, is_of_total_outage};
use super::send::MAX_AGE;
use crate::config::Occasion;

/// How long a director must have been online before it sends notifications for the cluster. When it has just started, it takes old events
/// for new ones.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// The directors of a cluster, as this one sees them.
#[derive(Clone, Debug)]
pub struct Directors {
    pub me: NodeId,
    pub states: Vec<DirectorState>,
    /// The time without heartbeats after which a director counts as dead.
    pub deadtime: Duration,
    /// Whether this director is out of contact with a majority of the nodes, and so gets no clients.
    pub is_isolated: bool,
    /// The services whose outages all directors take from the owner of the VIP. The sender need not reach their realservers.
    pub sampled_by_owners: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct DirectorState {
    pub id: NodeId,
    pub state: NodeState,
    /// How often the director has restarted without being declared dead in between.
    pub restarts: u32,
    pub reach: Reach,
    /// Whether the director says that it has run long enough to send notifications for the cluster.
    pub has_settled: bool,
}

impl Directors {
    fn online(&self) -> impl Iterator<Item = &DirectorState> {
        let is_online = |it: &&DirectorState| {
            matches!(it.state, NodeState::Online | NodeState::Standby | NodeState::Suspect)
        };
        self.states.iter().filter(is_online)
    }
}

/// Cluster-wide notifications, held until it is known which director sends them, and whether that director survives.
#[derive(Debug, Default)]
pub(super) struct SharedMessages {
    /// When each director came online, keyed by its ID and restart count.
    online_since: BTreeMap<(NodeId, u32), Instant>,
    cut_off: CutOff,
    /// The same without regard to realservers, for [`Directors::sampled_by_owners`].
    cut_off_from_clients: CutOff,
    /// The outages and other incidents that this director has reported.
    reported: BTreeSet<Incident>,
    /// When this director last resolved each incident, as long as that message can still wait for its receiver.
    resolved: BTreeMap<Incident, Instant>,
    /// The lasting outages that this director has found while it was cut off, and whose incidents are in `resolved`. They are sent after its
    /// return, when its checks count again, because the resolution may have arrived after the reports of the other directors.
    postponed: BTreeMap<Incident, Vec<Delivery>>,
    waiting: Vec<Waiting>,
    /// Whether this director has been online for [`SETTLE_TIME`].
    has_settled: bool,
    /// The directors that had settled well before this one, with their restart counts.
    seniors: BTreeSet<(NodeId, u32)>,
}

#[derive(Debug)]
struct Waiting {
    delivery: Delivery,
    /// The director chosen to send the notification, and when it was chosen.
    sender: Option<(NodeId, Instant)>,
    /// Whether the message resolves or repeats an incident that this director reported. The other directors may never have seen the
    /// incident.
    follows_own_report: bool,
}

impl SharedMessages {
    pub(super) fn has_settled(&self) -> bool {
        self.has_settled
    }

    /// Takes over the incidents that the previous daemon has reported.
    pub(super) fn inherit(&mut self, reported: impl Iterator<Item = Incident>) {
        self.reported.extend(reported);
    }

    /// Queues cluster-wide notifications, and returns those that this director has to send now.
    pub(super) fn select(
        &mut self,
        new: Vec<Delivery>,
        directors: &Directors,
        now: Instant,
    ) -> Vec<Delivery> {
        let online: BTreeSet<(NodeId, u32)> = directors.online().map(|it| (it.id, it.restarts)).collect();
        self.online_since.retain(|director, _| online.contains(director));
        for director in &online {
            if let Entry::Vacant(new) = self.online_since.entry(*director) {
                new.insert(now);
                self.cut_off.forget_history();
                self.cut_off_from_clients.forget_history();
            }
        }
        let mut reaches = directors.online().map(|it| (it.id, it.reach)).collect();
        let cut_off = self.cut_off.update(&reaches, directors.me, directors.is_isolated, now);
        for reach in reaches.values_mut() {
            reach.connectivity.realservers = 0;
        }
        let from_clients =
            self.cut_off_from_clients.update(&reaches, directors.me, directors.is_isolated, now);
        let has_settled = |since: &Instant| now.saturating_duration_since(*since) >= SETTLE_TIME;
        let settled = self.online_since.iter().filter(|(_, since)| has_settled(since));
        let settled: Vec<NodeId> = settled.map(|((id, _), _)| *id).collect();

        self.has_settled = settled.contains(&directors.me);
        self.update_seniors(directors, now);

        let is_relevant = |delivery: &Delivery| {
            self.has_settled || !matches!(delivery.message.occasion, Occasion::Event(_))
        };
        let (new, mut due): (Vec<_>, Vec<_>) = new.into_iter().partition(is_relevant);
        // After a restart of all directors, nobody else resolves the incidents of the cluster.
        due.retain(|it| is_follow_up(&it.alert, &it.message));
        let new = self.admit(new.into_iter());
        self.waiting.extend(new);
        if !self.has_settled && self.seniors.iter().any(|(id, _)| !cut_off.contains(id)) {
            self.drop_ended_outages();
        }
        for Waiting { delivery, sender: earlier, follows_own_report } in mem::take(&mut self.waiting) {
            if is_end(&delivery.message) {
                self.postponed.remove(&Incident::of(&delivery.message));
            }
            let is_of_checks = is_of_checks(delivery.message.occasion);
            let is_of_owner = is_of_outage(delivery.message.occasion)
                && directors.sampled_by_owners.contains(&delivery.message.service);
            if is_of_owner && !directors.is_isolated && self.reopens(&delivery) {
                due.push(delivery);
                continue;
            }
            let (cut_off, history) = if is_of_owner {
                (&from_clients, &self.cut_off_from_clients)
            } else {
                (&cut_off, &self.cut_off)
            };
            let is_excluded = |id: &NodeId| is_of_checks && cut_off.contains(id);
            if is_excluded(&directors.me) {
                if follows_own_report {
                    due.push(delivery);
                } else {
                    self.postpone(delivery);
                }
                continue;
            }
            // Choose no sender while the preferred director has worse connectivity: it may only have noticed a failure first.
            let can_send = |id: &NodeId| !(is_excluded(id) || is_of_checks && history.is_behind(*id));
            let sender =
                settled.iter().find(|id| !is_excluded(id)).filter(|id| can_send(id)).map(|id| (*id, now));
            // A chosen sender that has gone offline or lost connectivity may not have sent the notification.
            let earlier =
                earlier.filter(|(id, _)| can_send(id) && online.iter().any(|(other, _)| other == id));
            // A restarted director detects an ongoing outage again, but does not learn of past cluster events.
            let may_be_unknown = follows_own_report || delivery.message.is_repetition && !is_of_checks;
            // A total outage cannot be relayed, and a sender with an earlier release does not report it.
            let is_sent_by_all = is_of_total_outage(delivery.message.occasion);
            match earlier.or(sender) {
                // The message waits until the other directors find the same failures, or this one counts as cut off.
                sender if is_sent_by_all && !can_send(&directors.me) => {
                    self.waiting.push(Waiting { delivery, sender, follows_own_report });
                }
                Some((node, _)) if node == directors.me => due.push(delivery),
                // A duplicate is harmless: the incident receiver merges this notification with the other director's.
                Some(_) if (may_be_unknown || is_sent_by_all) && delivery.alert.action.has_incidents() => {
                    due.push(delivery)
                }
                Some((_, since))
                    if now.saturating_duration_since(since) > 2 * directors.deadtime + CHECK_INTERVAL => {}
                sender => self.waiting.push(Waiting { delivery, sender, follows_own_report }),
            }
        }
        if !directors.is_isolated && !cut_off.contains(&directors.me) && !self.cut_off.is_behind(directors.me)
        {
            due.extend(mem::take(&mut self.postponed).into_values().flatten());
        }
        self.note_sent(&due, now);
        self.postponed.retain(|incident, _| self.resolved.contains_key(incident));
        due
    }

    /// Keeps the last message of each alert that opens the incident of an outage. Drops other messages.
    fn postpone(&mut self, delivery: Delivery) {
        let Delivery { alert, message } = &delivery;
        if alert.action.has_incidents() && is_of_outage(message.occasion) && !is_follow_up(alert, message) {
            let postponed = self.postponed.entry(Incident::of(message)).or_default();
            postponed.retain(|earlier| earlier.alert != *alert);
            postponed.push(delivery);
        }
    }

    /// Whether a message opens an incident that this director has resolved. For example, a director without its uplink delivers that
    /// resolution minutes later, and would close the incident of the next outage, which the other directors have reported.
    fn reopens(&self, Delivery { alert, message }: &Delivery) -> bool {
        alert.action.has_incidents() && !is_end(message) && self.resolved.contains_key(&Incident::of(message))
    }

    fn note_sent(&mut self, due: &[Delivery], now: Instant) {
        self.resolved.retain(|_, at| now < *at + MAX_AGE);
        for Delivery { alert, message } in due {
            let incident = Incident::of(message);
            if is_end(message) {
                self.reported.remove(&incident);
                self.resolved.insert(incident, now);
            } else if message.occasion == Occasion::Down
                || alert.action.has_incidents() && incident.end().is_some()
            {
                self.reported.insert(incident);
            }
        }
    }

    fn update_seniors(&mut self, directors: &Directors, now: Instant) {
        // A director that has started at nearly the same time may leave its notifications to this one.
        let is_new = self.online_since.iter().any(|((id, _), since)| {
            *id == directors.me && now.saturating_duration_since(*since) < SETTLE_TIME / 2
        });
        let settled = directors.online().filter(|it| is_new && it.has_settled && it.id != directors.me);
        self.seniors.extend(settled.map(|it| (it.id, it.restarts)));
        self.seniors.retain(|director| self.online_since.contains_key(director));
    }

    /// Forgets the outages that have ended. A senior director has reported them, and a late `down` would look like a new outage.
    fn drop_ended_outages(&mut self) {
        let mut ended = BTreeSet::new();
        self.waiting.reverse();
        self.waiting.retain(|Waiting { delivery, follows_own_report, .. }| match delivery.message.occasion {
            Occasion::Up | Occasion::ServiceUp if !follows_own_report => {
                ended.insert(Incident::of(&delivery.message));
                false
            }
            Occasion::Down | Occasion::ServiceDown => !ended.contains(&Incident::of(&delivery.message)),
            _ => true,
        });
        self.waiting.reverse();
    }

    fn admit(&mut self, new: impl Iterator<Item = Delivery>) -> Vec<Waiting> {
        let admit = |delivery: Delivery| {
            let Delivery { alert, message } = &delivery;
            let follows_own_report = (message.occasion == Occasion::Up || is_follow_up(alert, message))
                && self.reported.contains(&Incident::of(message));
            Waiting { delivery, sender: None, follows_own_report }
        };
        let new: Vec<_> = new.map(admit).collect();
        for ended in new.iter().filter(|it| it.follows_own_report && !it.delivery.message.is_repetition) {
            self.reported.remove(&Incident::of(&ended.delivery.message));
        }
        new
    }
}
