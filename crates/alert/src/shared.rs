//! Chooses one director of a cluster for the messages that all directors would send.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

use config::{Alert, Occasion};
use failover::{NodeId, NodeState};

use super::CHECK_INTERVAL;
use super::cut_off::{CutOff, Reach};
use super::incident::{Ending, Incident, ending, is_end, is_follow_up};
use super::queue::Delivery;
use super::scope::{is_of_checks, is_of_outage, is_of_total_outage};
use super::send::MAX_AGE;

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

/// One run of a director's daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Incarnation {
    id: NodeId,
    restarts: u32,
}

impl DirectorState {
    const fn incarnation(&self) -> Incarnation {
        Incarnation { id: self.id, restarts: self.restarts }
    }
}

impl Directors {
    fn online(&self) -> impl Iterator<Item = &DirectorState> {
        let is_online = |director: &&DirectorState| {
            matches!(director.state, NodeState::Online | NodeState::Standby | NodeState::Suspect)
        };
        self.states.iter().filter(is_online)
    }
}

/// Cluster-wide notifications, held until it is known which director sends them, and whether that director survives.
#[derive(Debug, Default)]
pub(super) struct SharedMessages {
    /// When each director came online.
    online_since: BTreeMap<Incarnation, Instant>,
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
    /// The directors that had settled well before this one.
    seniors: BTreeSet<Incarnation>,
}

#[derive(Debug)]
struct Waiting {
    delivery: Delivery,
    sender: Option<ChosenSender>,
    /// Whether the message resolves or repeats an incident that this director reported. The other directors may never have seen the
    /// incident.
    follows_own_report: bool,
}

/// The director that is to send a notification.
#[derive(Clone, Copy, Debug)]
struct ChosenSender {
    id: NodeId,
    chosen_at: Instant,
}

/// What the choice of a sender depends on.
struct Candidates {
    /// The directors that have been online for [`SETTLE_TIME`], in the order of preference.
    settled: Vec<NodeId>,
    cut_off: BTreeSet<NodeId>,
    cut_off_from_clients: BTreeSet<NodeId>,
}

/// What this director does with a waiting notification.
enum Step {
    Send,
    /// This director is cut off, see [`SharedMessages::postpone`].
    Postpone,
    Wait(Option<ChosenSender>),
    /// Another director has had the time to send the notification, and has survived.
    Forget,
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
        let candidates = self.update_directors(directors, now);
        self.has_settled = candidates.settled.contains(&directors.me);
        self.update_seniors(directors, now);

        let mut due = Vec::new();
        let mut relevant = Vec::new();
        for delivery in new {
            let may_be_old_event =
                !self.has_settled && matches!(delivery.message.occasion, Occasion::Event(_));
            if !may_be_old_event {
                relevant.push(delivery);
            } else if is_follow_up(&delivery.alert, &delivery.message) {
                // After a restart of all directors, nobody else resolves the incidents of the cluster.
                due.push(delivery);
            }
        }
        self.withdraw_outdated_ends(&relevant);
        let admitted = self.admit(relevant.into_iter());
        self.waiting.extend(admitted);
        if !self.has_settled && self.seniors.iter().any(|senior| !candidates.cut_off.contains(&senior.id)) {
            self.drop_ended_outages();
        }

        for waiting in mem::take(&mut self.waiting) {
            if is_end(&waiting.delivery.message) {
                self.postponed.remove(&Incident::of(&waiting.delivery.message));
            }
            match self.next_step(&waiting, directors, &candidates, now) {
                Step::Send => due.push(waiting.delivery),
                Step::Postpone => self.postpone(waiting.delivery),
                Step::Wait(sender) => self.waiting.push(Waiting { sender, ..waiting }),
                Step::Forget => {}
            }
        }

        let is_connected = !directors.is_isolated
            && !candidates.cut_off.contains(&directors.me)
            && !self.cut_off.is_behind(directors.me);
        if is_connected {
            due.extend(mem::take(&mut self.postponed).into_values().flatten());
        }
        self.note_sent(&due, now);
        self.postponed.retain(|incident, _| self.resolved.contains_key(incident));
        due
    }

    /// Records which directors are online, and which of them are cut off.
    fn update_directors(&mut self, directors: &Directors, now: Instant) -> Candidates {
        let online: BTreeSet<_> = directors.online().map(DirectorState::incarnation).collect();
        self.online_since.retain(|director, _| online.contains(director));
        for director in online {
            if let Entry::Vacant(entry) = self.online_since.entry(director) {
                entry.insert(now);
                self.cut_off.forget_history();
                self.cut_off_from_clients.forget_history();
            }
        }

        let mut reaches = directors.online().map(|director| (director.id, director.reach)).collect();
        let cut_off = self.cut_off.update(&reaches, directors.me, directors.is_isolated, now);
        // The second comparison disregards the realservers.
        for reach in reaches.values_mut() {
            reach.connectivity.realservers = 0;
        }
        let cut_off_from_clients =
            self.cut_off_from_clients.update(&reaches, directors.me, directors.is_isolated, now);

        let settled = self
            .online_since
            .iter()
            .filter(|(_, since)| now.saturating_duration_since(**since) >= SETTLE_TIME)
            .map(|(director, _)| director.id)
            .collect();
        Candidates { settled, cut_off, cut_off_from_clients }
    }

    fn next_step(
        &self,
        waiting: &Waiting,
        directors: &Directors,
        candidates: &Candidates,
        now: Instant,
    ) -> Step {
        let Delivery { alert, message } = &waiting.delivery;
        let is_of_checks = is_of_checks(message.occasion);
        let is_of_owner =
            is_of_outage(message.occasion) && directors.sampled_by_owners.contains(&message.service);
        if is_of_owner && !directors.is_isolated && self.reopens(&waiting.delivery) {
            return Step::Send;
        }

        // Connectivity matters only for the messages that result from checks.
        let cut_off = if is_of_owner { &candidates.cut_off_from_clients } else { &candidates.cut_off };
        let history = if is_of_owner { &self.cut_off_from_clients } else { &self.cut_off };
        let is_excluded = |id: NodeId| is_of_checks && cut_off.contains(&id);
        let is_behind = |id: NodeId| is_of_checks && history.is_behind(id);
        if is_excluded(directors.me) {
            // A director with better connectivity repeats the incident while the problem lasts. A repetition from here could reopen an
            // incident that has ended.
            let is_left_to_peer =
                message.is_repetition && directors.online().any(|director| !is_excluded(director.id));
            return if waiting.follows_own_report && !is_left_to_peer { Step::Send } else { Step::Postpone };
        }

        // A chosen sender that has gone offline or lost connectivity may not have sent the notification.
        let can_send = |id: NodeId| !is_excluded(id) && !is_behind(id);
        let is_online = |id: NodeId| directors.online().any(|director| director.id == id);
        let sender = if let Some(earlier) = waiting.sender
            && can_send(earlier.id)
            && is_online(earlier.id)
        {
            earlier
        } else {
            let preferred = candidates.settled.iter().copied().find(|id| !is_excluded(*id));
            // Choose no sender while the preferred director has worse connectivity: it may only have noticed a failure first.
            match preferred {
                Some(id) if can_send(id) => ChosenSender { id, chosen_at: now },
                _ => return Step::Wait(None),
            }
        };

        // A total outage cannot be relayed, and a sender with an earlier release does not report it.
        let is_sent_by_all = is_of_total_outage(message.occasion);
        if is_sent_by_all && !can_send(directors.me) {
            // The message waits until the other directors find the same failures, or this one counts as cut off.
            return Step::Wait(Some(sender));
        }
        // A restarted director detects an ongoing outage again, but does not learn of past cluster events.
        let may_be_unknown = waiting.follows_own_report || (message.is_repetition && !is_of_checks);
        // A duplicate is harmless: the incident receiver merges this notification with the other director's.
        let sends_duplicate = (may_be_unknown || is_sent_by_all) && alert.action.has_incidents();
        if sender.id == directors.me || sends_duplicate {
            Step::Send
        } else if now.saturating_duration_since(sender.chosen_at) > 2 * directors.deadtime + CHECK_INTERVAL {
            // If the sender had died before sending, this director would have noticed that by now.
            Step::Forget
        } else {
            Step::Wait(Some(sender))
        }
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
                || (alert.action.has_incidents() && ending(message) != Ending::Never)
            {
                self.reported.insert(incident);
            }
        }
    }

    fn update_seniors(&mut self, directors: &Directors, now: Instant) {
        // A director that has started at nearly the same time may leave its notifications to this one.
        let is_new = self.online_since.iter().any(|(director, since)| {
            director.id == directors.me && now.saturating_duration_since(*since) < SETTLE_TIME / 2
        });
        if is_new {
            let settled =
                directors.online().filter(|director| director.has_settled && director.id != directors.me);
            self.seniors.extend(settled.map(DirectorState::incarnation));
        }
        self.seniors.retain(|director| self.online_since.contains_key(director));
    }

    /// Forgets the outages that have ended. A senior director has reported them, and a late `down` would look like a new outage.
    fn drop_ended_outages(&mut self) {
        let mut ended = BTreeSet::new();
        // Go backwards, so that the end of an outage is known when its start is reached.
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

    /// Keeps the waiting end of an outage from arriving last, if the next outage of that service is among the `new` messages.
    ///
    /// For example, a director reports `down`, loses its network, and queues `up` and `down`. Once the director counts as cut off, it would
    /// send the `up` after the second `down` of another director, and drop its own second `down`.
    fn withdraw_outdated_ends(&mut self, new: &[Delivery]) {
        let mut starts: BTreeMap<Incident, Vec<&Alert>> = BTreeMap::new();
        for Delivery { alert, message } in new {
            if is_of_outage(message.occasion) && !is_end(message) {
                starts.entry(Incident::of(message)).or_default().push(alert);
            }
        }
        if starts.is_empty() {
            return;
        }

        for mut waiting in mem::take(&mut self.waiting) {
            let Delivery { alert, message } = &waiting.delivery;
            let incident = Incident::of(message);
            let has_incidents = alert.action.has_incidents();
            // The receiver of an alert that a reload has removed gets no new start, and still needs its resolution.
            let has_begun_again = starts
                .get(&incident)
                .is_some_and(|alerts| !has_incidents || alerts.contains(&alert.as_ref()));
            if !is_end(message) || !has_begun_again {
                self.waiting.push(waiting);
                continue;
            }
            // The end of the next outage will follow this director's report instead.
            if mem::take(&mut waiting.follows_own_report) {
                self.reported.insert(incident);
            }
            // An incident just stays open, since its new start can overtake waiting messages.
            if !has_incidents {
                self.waiting.push(waiting);
            }
        }
    }

    fn admit(&mut self, new: impl Iterator<Item = Delivery>) -> Vec<Waiting> {
        let admit = |delivery: Delivery| {
            let Delivery { alert, message } = &delivery;
            let follows_own_report = (message.occasion == Occasion::Up || is_follow_up(alert, message))
                && self.reported.contains(&Incident::of(message));
            Waiting { delivery, sender: None, follows_own_report }
        };
        // Several alerts can end the same incident, so it leaves `reported` only after all messages were compared with it.
        let new: Vec<_> = new.map(admit).collect();
        for ended in
            new.iter().filter(|waiting| waiting.follows_own_report && !waiting.delivery.message.is_repetition)
        {
            self.reported.remove(&Incident::of(&ended.delivery.message));
        }
        new
    }
}
