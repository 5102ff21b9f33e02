//! The progress of connection synchronisation with each peer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::keys::KeyRing;
use failover::{BootTime, NodeId, VipId};
use support::events::{Events, Kind};
use support::format::connections;
use support::object::Object;
use tokio::sync::watch;

use super::mirror::Overflow;
use crate::peers::{Peer, Settings};

const CAUSE: &str = "sync";
/// The expected gap between two connection count reports of a peer, which are sent every second. Any other gap means that a report was
/// delayed.
const PUNCTUAL: Range<Duration> = Duration::from_millis(500)..Duration::from_millis(1500);
/// After this time without counts, what an interrupted copy had reached says nothing about the next copy.
const OUTDATED: Duration = Duration::from_secs(60);
/// A failed stream is expected back for this long, which allows for three further attempts.
const RECONNECTION: Duration = Duration::from_secs(2);
/// How long an overflow of the mirror stays in the report. A full mirror does not give up its UDP flows in every second.
const OVERFLOW_MEMORY: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub struct SyncReport {
    /// Why connections are not synchronised at all.
    pub error: Option<String>,
    /// Whether the kernel's IPVS sync daemons may be running.
    pub has_daemons: bool,
    /// Whether IPVS can have connections at a VIP. A floating address has none.
    pub needs_copies: bool,
    /// The progress of connection synchronisation with each other director.
    pub peers: BTreeMap<NodeId, PeerProgress>,
    /// The last planned move of each VIP.
    pub moved: BTreeMap<VipId, Moved>,
    /// What the full mirror has given up, and when it last did.
    pub last_overflow: Option<(Overflow, Instant)>,
}

impl SyncReport {
    /// What the full mirror has given up lately.
    #[must_use]
    pub fn overflow(&self) -> Option<Overflow> {
        self.last_overflow.filter(|(_, at)| at.elapsed() < OVERFLOW_MEMORY).map(|(overflow, _)| overflow)
    }

    /// When a VIP last moved or a stream last changed its state.
    #[must_use]
    pub fn last_change(&self) -> Option<Instant> {
        let streams = self.peers.values().flat_map(|peer| [peer.sending.since, peer.receiving.since]);
        streams.chain(self.moved.values().map(|moved| moved.at)).max()
    }

    /// The next owners of VIPs that may still need connections from this director.
    pub fn successors(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| !peer.sending.uncompared.is_empty()).map(|(id, _)| *id)
    }

    /// Whether the first copy of a peer's connections is still on its way to this director.
    pub(super) fn awaits_copy(&self) -> bool {
        self.peers.values().any(|peer| match peer.receiving.state {
            State::Connecting => true,
            State::Copying => peer.receiving.is_in_first_copy,
            State::Complete => false,
            State::Failed(_) => peer.receiving.since.elapsed() < RECONNECTION,
        })
    }

    /// Whether another director sends its connections, or has not failed to do so yet.
    pub(super) fn has_running_peer(&self) -> bool {
        self.peers.values().any(|peer| !matches!(peer.receiving.state, State::Failed(_)))
    }

    /// When a handover last made progress.
    #[must_use]
    pub fn last_inventory(&self) -> Option<Instant> {
        self.peers.values().filter_map(|peer| peer.sending.last_inventory).max()
    }

    /// The names of the peers whose connections this director has not copied on a stream that uses only these keys.
    #[must_use]
    pub fn uncopied_with(&self, keys: &KeyRing) -> Vec<&str> {
        let peers = self.peers.values().filter(|peer| !peer.receiving.is_complete_with(keys));
        peers.map(|peer| peer.node.name.as_str()).collect()
    }

    /// The names of the peers whose stream to this director has failed since the last complete copy, each with the reason.
    pub fn failures(&self) -> impl Iterator<Item = (&str, &str)> {
        self.peers
            .values()
            .filter_map(|peer| Some((peer.node.name.as_str(), peer.receiving.failure.as_deref()?)))
    }

    /// How many connections of this director each peer lacks in spite of a repair, by node name. Leaves out peers that have all.
    #[must_use]
    pub fn missing(&self) -> BTreeMap<String, u64> {
        let peers = self.peers.values().filter(|peer| peer.sending.missing > 0);
        peers.map(|peer| (peer.node.name.clone(), peer.sending.missing)).collect()
    }
}

#[derive(Clone, Debug)]
pub struct PeerProgress {
    node: Peer,
    /// The synchronisation of this director's connections to the peer.
    pub sending: Direction,
    /// The synchronisation of the peer's connections to this director.
    pub receiving: Direction,
}

/// The progress of connection synchronisation with one peer, in one direction.
#[derive(Clone, Debug)]
pub struct Direction {
    pub state: State,
    pub since: Instant,
    /// Why the latest stream has failed. Lasts until a copy is complete, so that a stream that keeps failing is one fault.
    failure: Option<String>,
    /// The keys of the latest stream. Only the receiving director records them.
    keys: Option<KeyRing>,
    /// Whether the first copy of the latest stream has not reached its end. Only the receiving director knows this, from format level 5 on.
    pub is_in_first_copy: bool,
    /// How many connections the receiving director has.
    pub synced: u64,
    /// How many connections the sending director has.
    pub total: u64,
    /// When the peer last reported its connection count.
    pub last_message: Option<Instant>,
    /// When the peer's connection count last arrived on time, that is, after a [`PUNCTUAL`] gap.
    last_punctual: Option<Instant>,
    /// Lasts until a copy is complete, so that a stream that keeps failing does not seem to advance with each attempt.
    minimum: Option<Minimum>,
    /// The most bytes of records that a first copy has brought, and when. It lasts as long as `minimum`.
    furthest: Option<(u64, BootTime)>,
    /// The number of connection updates that were lost. After each loss, all connections are sent again.
    pub lost: u64,
    /// How many connections the receiving director lacks although they were sent again. Only the sending director knows this.
    pub missing: u64,
    /// The VIPs that this director has handed over, and whose connections the peer has not compared with its own yet.
    pub(super) uncompared: BTreeSet<VipId>,
    /// When this director last sent a part of their inventory.
    pub(super) last_inventory: Option<Instant>,
}

/// The fewest connections that the receiving director has lacked during a copy.
#[derive(Clone, Copy, Debug)]
struct Minimum {
    lacking: u64,
    at: BootTime,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Connecting,
    /// The receiving director is getting a copy of all connections.
    Copying,
    /// The receiving director has all connections, and gets every change.
    Complete,
    Failed(String),
}

/// What happened to the connections of a VIP in a planned move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    pub vip: VipId,
    pub to: NodeId,
    pub at: Instant,
    /// How many connections continue at the VIP's new owner.
    pub synced: u64,
    pub total: u64,
    /// If `false`, more than `synced` connections may have survived.
    pub is_verified: bool,
}

impl Moved {
    /// Describes the result of a VIP move, such as `1,204 of 1,204 connections survived`.
    #[must_use]
    pub fn text(&self) -> String {
        let connections = connections(self.synced, self.total);
        if self.is_verified {
            format!("{connections} survived")
        } else if self.total == 0 {
            "an unknown number of connections survived".to_owned()
        } else {
            format!("{connections} are known to have survived")
        }
    }
}

impl PeerProgress {
    fn new(peer: &Peer) -> Self {
        Self { node: peer.clone(), sending: Direction::new(), receiving: Direction::new() }
    }

    /// A peer with a running copy in both directions.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub fn copying(id: NodeId, synced: u64, total: u64) -> Self {
        let member = failover::MemberId::of_slot(id);
        let node = Peer { id, member, key: None, name: String::new(), links: Vec::new() };
        let direction = Direction { state: State::Copying, synced, total, ..Direction::new() };
        Self { node, sending: direction.clone(), receiving: direction }
    }

    /// A peer whose stream to this director has failed.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub fn failed(id: NodeId, name: &str, why: String) -> Self {
        let mut peer = Self::copying(id, 0, 0);
        name.clone_into(&mut peer.node.name);
        peer.receiving.set_state(State::Failed(why));
        peer
    }
}

impl Direction {
    fn new() -> Self {
        let since = Instant::now();
        Self {
            state: State::Connecting,
            since,
            failure: None,
            keys: None,
            is_in_first_copy: false,
            synced: 0,
            total: 0,
            last_message: None,
            last_punctual: None,
            minimum: None,
            furthest: None,
            lost: 0,
            missing: 0,
            uncompared: BTreeSet::new(),
            last_inventory: None,
        }
    }

    /// Whether the receiving director has all connections, and has heard from the sender within `time`. The messages keep their order, so
    /// it then also has what was sent before.
    ///
    /// The messages that TCP retransmits after an interruption do not count. More of them follow, and the sender has no answer yet, so it
    /// would release a VIP without a handover.
    #[must_use]
    pub fn is_complete_within(&self, time: Duration) -> bool {
        let latest = self.last_punctual.map_or(self.since, |at| at.max(self.since));
        self.state == State::Complete && latest.elapsed() < time
    }

    /// When the number of connections that an unfinished copy lacks last reached a new minimum, or the copy came further than before.
    #[must_use]
    pub fn advanced(&self) -> Option<BootTime> {
        self.minimum.map(|minimum| minimum.at).max(self.furthest.map(|(_, at)| at))
    }

    /// Describes a running copy that lacks connections, such as `300 of 1,204 connections copied`.
    #[must_use]
    pub fn progress(&self) -> Option<String> {
        self.is_behind().then(|| format!("{} copied", connections(self.synced, self.total)))
    }

    /// Why a move to the receiving director could break connections now.
    #[must_use]
    pub fn risk(&self) -> Option<String> {
        let reason = match self.state {
            State::Copying if self.total == 0 => return None,
            State::Copying => {
                return self.progress().or_else(|| Some("its copy can lack connections".to_owned()));
            }
            State::Connecting | State::Failed(_) => "it gets no copies of the connections",
            State::Complete if self.missing > 0 => "it lacks copies of some connections",
            State::Complete => return None,
        };
        Some(reason.to_owned())
    }

    fn is_behind(&self) -> bool {
        self.state == State::Copying && self.synced < self.total
    }

    fn is_complete_with(&self, keys: &KeyRing) -> bool {
        self.state == State::Complete && self.keys.as_ref().is_some_and(|used| keys.includes(used))
    }

    pub(super) fn begin_stream(&mut self, keys: KeyRing) {
        self.keys = Some(keys);
        self.is_in_first_copy = true;
        self.set_state(State::Copying);
    }

    pub(super) fn end_copy(&mut self, state: State) {
        self.is_in_first_copy = false;
        self.set_state(state);
    }

    pub(super) fn set_state(&mut self, state: State) {
        match (&self.state, &state) {
            (_, State::Complete) => {
                self.minimum = None;
                self.furthest = None;
                self.failure = None;
            }
            // The attempts to connect again fail for other reasons than the stream did.
            (State::Failed(_), _) | (_, State::Connecting | State::Copying) => {}
            (_, State::Failed(why)) => self.failure = Some(why.clone()),
        }
        if self.state != state {
            self.state = state;
            self.since = Instant::now();
        }
    }

    /// Notes the bytes of records on the latest stream. The counts do not show the closed connections, which are the end of a copy.
    pub(super) fn set_received(&mut self, bytes: u64) {
        let most = self.furthest.map_or(0, |(most, _)| most);
        if self.is_in_first_copy && bytes > most {
            self.furthest = Some((bytes, crate::now()));
        }
    }

    pub(super) fn set_counts(&mut self, synced: u64, total: u64, now: Instant) {
        self.synced = synced;
        self.total = total;
        if self.last_message.is_some_and(|before| now - before > OUTDATED) {
            self.minimum = None;
            self.furthest = None;
        }
        let lacking = total.saturating_sub(synced);
        if self.is_behind() && self.minimum.is_none_or(|minimum| lacking < minimum.lacking) {
            self.minimum = Some(Minimum { lacking, at: crate::now() });
        }
        if self.last_message.is_some_and(|before| PUNCTUAL.contains(&(now - before))) {
            self.last_punctual = Some(now);
        }
        self.last_message = Some(now);
    }
}

/// Updates the published progress of connection synchronisation, and records events.
#[derive(Clone)]
pub(super) struct Reporter {
    report: watch::Sender<Arc<SyncReport>>,
    events: Events,
}

impl Reporter {
    pub(super) fn new(events: Events) -> Self {
        Self { report: watch::Sender::default(), events }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<SyncReport>> {
        self.report.subscribe()
    }

    fn modify(&self, change: impl FnOnce(&mut SyncReport)) {
        self.report.send_modify(|report| change(Arc::make_mut(report)));
    }

    /// Resets the synchronisation progress for new settings. `peers` is `None` if connections are not synchronised.
    pub(super) fn reset(&self, peers: Option<&[Peer]>) {
        self.modify(|report| {
            report.error = None;
            report.peers =
                peers.unwrap_or_default().iter().map(|peer| (peer.id, PeerProgress::new(peer))).collect();
            report.has_daemons |= peers.is_some();
        });
    }

    /// Follows a change of members. The remaining peers keep their progress.
    pub(super) fn set_peers(&self, peers: &[Peer]) {
        self.modify(|report| {
            report.peers.retain(|id, progress| {
                let stays = peers.iter().any(|peer| peer.is_same(&progress.node));
                if !stays {
                    report.moved.retain(|_, moved| moved.to != *id);
                }
                stays
            });
            for peer in peers {
                report.peers.entry(peer.id).or_insert_with(|| PeerProgress::new(peer));
            }
        });
    }

    fn name(&self, peer: NodeId) -> Option<String> {
        self.report.borrow().peers.get(&peer).map(|progress| progress.node.name.clone())
    }

    pub(super) fn fail(&self, error: String) {
        if self.report.borrow().error.as_ref() != Some(&error) {
            self.modify(|report| report.error = Some(error));
        }
    }

    pub(super) fn removed_daemons(&self) {
        self.modify(|report| {
            report.has_daemons = false;
            report.error = None;
        });
    }

    /// A lesser overflow does not replace a recent one.
    pub(super) fn set_overflow(&self, overflow: Option<Overflow>) {
        let Some(overflow) = overflow else { return };
        if self.report.borrow().overflow() <= Some(overflow) {
            self.modify(|report| report.last_overflow = Some((overflow, Instant::now())));
        }
    }

    pub(super) fn set_needs_copies(&self, needs_copies: bool) {
        self.modify(|report| report.needs_copies = needs_copies);
    }

    pub(super) fn recover(&self) {
        self.modify(|report| report.error = None);
    }

    /// Updates the progress of sending connections to a peer. Wakes no subscriber, since the readers of this direction poll it.
    pub(super) fn sending(&self, peer: NodeId, change: impl FnOnce(&mut Direction)) {
        self.report.send_if_modified(|report| {
            if let Some(peer) = Arc::make_mut(report).peers.get_mut(&peer) {
                change(&mut peer.sending);
            }
            false
        });
    }

    pub(super) fn receiving(&self, peer: NodeId, change: impl FnOnce(&mut Direction)) {
        let mut completed = None;
        self.modify(|report| {
            let Some(peer) = report.peers.get_mut(&peer) else { return };
            let was_copying = peer.receiving.state == State::Copying;
            change(&mut peer.receiving);
            if was_copying && peer.receiving.state == State::Complete {
                completed = Some(Object::Node(peer.node.name.clone()));
            }
        });
        if let Some(node) = completed {
            self.events.record(
                Kind::SyncComplete,
                node,
                "connection sync is complete: this director has copies of all connections of the node",
                CAUSE,
            );
        }
    }

    /// Records that a VIP moved before its next owner confirmed that it has the connections.
    pub(super) fn unconfirmed(&self, settings: &Settings, vip: VipId, to: NodeId, error: &str) {
        let vip = settings.vips.iter().find(|configured| configured.id == vip);
        if let Some((vip, peer)) = vip.zip(self.name(to)) {
            let what = format!(
                "{peer} did not confirm that it has the connections of the VIP, so some can break: \
                 {error}"
            );
            self.events.record(Kind::SyncFailed, Object::Vip(vip.name.clone()), what, CAUSE);
        }
    }

    /// Records that the stream from a VIP's former owner ended before this director had the list of its connections.
    pub(super) fn uncompared(&self, settings: &Settings, vip: VipId, from: &str) {
        if let Some(vip) = settings.vips.iter().find(|configured| configured.id == vip) {
            let what = format!(
                "this director could not compare its connections with those of {from}, the former owner, \
                 so some can break"
            );
            self.events.record(Kind::SyncFailed, Object::Vip(vip.name.clone()), what, CAUSE);
        }
    }

    /// Records that inherited connections have no conntrack entries.
    pub(super) fn untracked(&self, error: &std::io::Error) {
        let what = format!(
            "some inherited connections lack their conntrack entry, so a firewall can stall them until \
             the client sends: {error}"
        );
        self.events.record(Kind::SyncFailed, Object::Connections, what, CAUSE);
    }

    pub(super) fn moved(&self, settings: &Settings, moved: Moved) {
        let vip = settings.vips.iter().find(|vip| vip.id == moved.vip);
        // A new owner that is not among the peers is this director, which hears of the move from the former owner.
        let to = self.name(moved.to).unwrap_or_else(|| "this director".to_owned());
        if let Some(vip) = vip {
            let what = format!("{} the move to {to}", moved.text());
            self.events.record(Kind::ConnectionsMoved, Object::Vip(vip.name.clone()), what, CAUSE);
        }
        self.modify(|report| {
            report.moved.insert(moved.vip, moved);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_with_the_former_key_does_not_end_a_rotation() {
        let [former, new] = [[1; 32], [2; 32]].map(KeyRing::generate);
        let mut direction = Direction::new();
        direction.begin_stream(former);
        direction.set_state(State::Complete);
        assert!(!direction.is_complete_with(&new), "this stream is about to end");
        direction.begin_stream(new.clone());
        assert!(!direction.is_complete_with(&new), "copying");
        direction.set_state(State::Complete);
        assert!(direction.is_complete_with(&new));
    }

    #[test]
    fn a_copy_advances_only_with_a_new_minimum() {
        let start = Instant::now();
        let count = |direction: &mut Direction, synced, total, seconds| {
            direction.set_counts(synced, total, start + Duration::from_secs(seconds));
            direction.minimum.map(|minimum| minimum.lacking)
        };
        let mut direction = Direction::new();
        direction.set_state(State::Copying);
        assert_eq!(count(&mut direction, 0, 0, 0), None, "the peer owns nothing yet");
        assert_eq!(count(&mut direction, 10, 100, 1), Some(90));
        assert_eq!(count(&mut direction, 40, 100, 2), Some(60));
        let advanced = direction.advanced();
        assert_eq!(count(&mut direction, 90, 150, 3), Some(60), "only new connections have arrived");
        direction.set_state(State::Failed("it was silent".to_owned()));
        direction.set_state(State::Copying);
        assert_eq!(count(&mut direction, 90, 160, 9), Some(60), "another attempt");
        assert_eq!(direction.advanced(), advanced);
        assert_eq!(count(&mut direction, 0, 500, 100), Some(500), "after a long interruption");
        direction.set_state(State::Complete);
        assert_eq!(count(&mut direction, 499, 500, 101), None);
    }

    #[test]
    fn a_copy_advances_while_closed_connections_arrive() {
        let mut direction = Direction::new();
        let mut receive = |bytes, is_new_stream| {
            if is_new_stream {
                direction.begin_stream(KeyRing::generate([1; 32]));
            }
            direction.set_counts(100, 100, Instant::now());
            direction.set_received(bytes);
            assert_eq!(direction.advanced(), direction.furthest.map(|(_, at)| at));
            direction.furthest.map(|(most, _)| most)
        };
        assert_eq!(receive(0, true), None);
        assert_eq!(receive(9000, false), Some(9000));
        assert_eq!(receive(5000, true), Some(9000), "another attempt");
        direction.end_copy(State::Copying);
        direction.set_received(20_000);
        assert_eq!(
            direction.furthest.map(|(most, _)| most),
            Some(9000),
            "only updates follow an incomplete copy"
        );
    }

    #[test]
    fn a_move_is_risky_until_the_peer_has_all_connections() {
        let is_risky = |state, synced, total, missing| {
            Direction { state, synced, total, missing, ..Direction::new() }.risk().is_some()
        };
        assert!(is_risky(State::Failed("it was silent".to_owned()), 0, 0, 0), "no count has ever arrived");
        assert!(is_risky(State::Copying, 5, 5, 0), "the mirror is not confirmed");
        assert!(is_risky(State::Complete, 4, 5, 1));
        assert!(!is_risky(State::Complete, 4, 5, 0), "a connection is on its way");
        assert!(!is_risky(State::Copying, 0, 0, 0));
    }

    #[test]
    fn connections_are_complete_only_if_the_sender_was_heard_lately() {
        let mut direction = Direction::new();
        let minute = Duration::from_secs(60);
        assert!(!direction.is_complete_within(minute), "connecting");
        direction.set_state(State::Complete);
        assert!(direction.is_complete_within(minute), "the copy has just ended");
        direction.since -= minute;
        assert!(!direction.is_complete_within(minute));
        let mut report_after = |seconds| {
            let now = Instant::now();
            direction.last_message = now.checked_sub(Duration::from_secs(seconds));
            direction.set_counts(1, 1, now);
            direction.is_complete_within(minute)
        };
        assert!(!report_after(2), "it was sent during an interruption");
        assert!(!report_after(0), "so was the next one");
        assert!(report_after(1));
        direction.set_state(State::Failed("it was silent".to_owned()));
        assert!(!direction.is_complete_within(minute));
    }
}
