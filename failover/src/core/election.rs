//! Election of the designated coordinator (DC): Raft's leader election with pre-votes and a leader lease.
//!
//! A node becomes the DC of a term with the votes of a majority, and stays the DC while a majority acknowledges its heartbeats. A node
//! votes once per term, and its vote counts only once it is on disk. It votes for no rival of a DC that it hears, and for no candidate
//! with an older document. Two DCs could delay a failover, but cannot cause two owners. In a pair with a tie-break, one vote can therefore
//! suffice; see `pair.rs`.
//!
//! An election begins when the leader lease expires: after two thirds of `deadtime` without the DC, so that a new DC is in place when the
//! VIP leases end, but not before 2.25 × `keepalive` (capped at `deadtime`). Directors stand before witnesses, in the order of the
//! configuration, a third of `keepalive` apart.
//!
//! After a DC has stepped down, the nodes that hear all directors go first, because they can place VIPs on each; see `resignation.rs`.
//! A node whose file differs from that of most nodes then goes last.
//!
//! # Slow disks and links
//!
//! No timeout may keep an election from ending, however long a write takes:
//!
//! - A candidate asks for votes while it writes its own vote, so that all disks work at the same time.
//! - A node that is writing neither stands nor gives a pre-vote. A later term therefore begins only if a majority has finished writing.
//! - A vote that arrives after the candidate's timeout resumes the candidacy. The timeout only lets faster nodes try.
//! - The wait for pre-votes grows while there is no DC, because a round trip can be longer than `keepalive`.
//! - A DC that is deposed twice within eight times `deadtime` lets the others stand first, because their links may be better. It waits for
//!   three times `deadtime`, provided that they have a majority without it.
//!
//! # States
//!
//! [`State::advance`] makes all transitions. In an empty cell, the state stays.
//!
//! | [`Input`]        | `Follower`     | `PreCandidate` | `Candidate` | `Leader`   |
//! |------------------|----------------|----------------|-------------|------------|
//! | `Timeout`        | `PreCandidate` |                |             |            |
//! | `Majority`       |                | `Candidate`    | `Leader`    |            |
//! | `NoMajority`     |                | `Follower`     | `Follower`  |            |
//! | `LateVote`       | `Candidate`    | `Candidate`    |             |            |
//! | `PreVoteGranted` |                | `Follower`     |             |            |
//! | `OtherLeader`    |                | `Follower`     | `Follower`  | `Follower` |
//! | `StepDown`       |                | `Follower`     | `Follower`  | `Follower` |

use std::time::Duration;

use super::env::Env;
use super::event::{HardState, Notice, Outbox, Output};
use super::quorum::{Grants, granted_by};
use crate::boot_time::BootTime;
use crate::cib::DocumentId;
use crate::guard::Guard;
use crate::lease_duration::{holder_lease, leader_lease};
use crate::message::{ElectionMessage, Heartbeat};
use crate::types::{NodeId, NodeSet, Role, Term};

/// How long a slow write of the vote is reported after it has ended.
const SLOW_WRITE_REPORT: Duration = Duration::from_secs(60);
/// A DC is unstable if it is deposed twice within this multiple of `deadtime`.
const UNSTABLE: u32 = 8;
/// How long an unstable DC leaves the election to the others, as a multiple of `deadtime`. They can pause for twice `deadtime`.
const HEAD_START: u32 = 3;

#[derive(Debug)]
pub(super) struct Election {
    hard_state: HardState,
    /// The persistent election state (term, vote and lease length) that is known to be on disk, which may lag behind `hard_state`.
    stored: HardState,
    /// `false` while a write would hide the loss of the stored state from the next start.
    may_store: bool,
    /// Since when `stored` lags behind `hard_state`.
    writing_since: Option<BootTime>,
    /// When the last write ended, and how long it took.
    last_write: Option<(BootTime, Duration)>,
    state: State,
    /// This process has stood in the present term, and knows of no winner. It can still be elected after a timeout.
    /// The set has the nodes whose votes have arrived.
    open_candidacy: Option<NodeSet>,
    /// The cluster leader (DC) of this term, if it is another node.
    leader: Option<Leader>,
    /// The election timeout: the earliest time at which this node may start a pre-vote.
    timeout: BootTime,
    /// Until when the nodes that hear all directors go first, because the DC has stepped down.
    succession_ends: BootTime,
    /// When this node was last deposed as the DC: it lost its majority, or another node began a later term.
    deposed: Option<BootTime>,
    /// Until when this unstable DC leaves the election to the other nodes. Unlike `timeout`, this outlasts a later term.
    head_start_ends: BootTime,
    /// Since when there is no cluster leader (DC).
    leaderless_since: Option<BootTime>,
    has_quorum: bool,
    random: u64,
}

#[derive(Clone, Copy, Debug)]
struct Leader {
    node: NodeId,
    /// The end of the leader lease, before which this node votes for no other candidate.
    until: BootTime,
}

#[derive(Debug)]
enum State {
    Follower,
    /// This node collects pre-votes before it begins a new term, which would depose a working cluster leader (DC).
    PreCandidate {
        votes: NodeSet,
        until: BootTime,
    },
    Candidate {
        votes: NodeSet,
        /// Until when the latest acknowledgement of each node counts. A vote counts only until then, because a voter that loses its disk
        /// forgets its vote; see `abstention.rs`.
        followers: Grants,
        until: BootTime,
    },
    /// This node is the cluster leader (DC). `followers` holds the end of the leader lease that each node has granted.
    Leader {
        followers: Grants,
    },
}

/// An event that can change this node's role in the leader election: follower, candidate or leader.
#[derive(Clone, Copy, Debug)]
enum Input {
    /// There is no cluster leader (DC), and this node's election timeout has expired.
    Timeout,
    /// A majority of the nodes has given its pre-votes or votes to this candidate.
    Majority,
    /// No majority of pre-votes or votes arrived in time.
    NoMajority,
    /// A vote for this node has reached its disk or has arrived after the candidacy timed out.
    LateVote,
    /// This node has given its pre-vote to another candidate.
    PreVoteGranted,
    /// Another node is the cluster leader (DC) of this term.
    OtherLeader,
    /// A later term has begun, or this node cannot stay the cluster leader (DC).
    StepDown,
}

impl State {
    /// `patience` is the time for which a pre-candidate waits.
    fn advance(&mut self, input: Input, env: &Env, patience: Duration) {
        use Input::{LateVote, Majority, NoMajority, OtherLeader, PreVoteGranted, StepDown, Timeout};
        use State::{Candidate, Follower, Leader, PreCandidate};
        let now = env.now;
        let settings = &env.settings;
        *self = match (&*self, input) {
            (Follower, Timeout) => {
                PreCandidate { votes: NodeSet::from_iter([settings.me]), until: now + patience }
            }
            (PreCandidate { .. }, Majority) | (Follower | PreCandidate { .. }, LateVote) => Candidate {
                votes: NodeSet::default(),
                followers: Grants::default(),
                until: now + settings.deadtime,
            },
            (Candidate { followers, .. }, Majority) => Leader { followers: *followers },
            (PreCandidate { .. } | Candidate { .. }, NoMajority)
            | (PreCandidate { .. }, PreVoteGranted)
            | (_, OtherLeader | StepDown) => Follower,
            (_, Timeout | Majority | NoMajority | LateVote | PreVoteGranted) => return,
        };
    }
}

/// The facts about this node and its peers on which the leader election depends.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct ElectionContext {
    /// The nodes that were heard recently: within the time for which followers wait for a silent leader.
    pub(super) recently_heard: NodeSet,
    /// During a [succession](Election::is_succession), the directors that this node or a live peer hears. Otherwise empty.
    pub(super) directors: NodeSet,
    /// The nodes that are alive.
    pub(super) heard: NodeSet,
    /// Number of voters that are alive.
    pub(super) alive: usize,
    /// Number of votes that elect a cluster leader (DC).
    pub(super) majority: usize,
    /// Whether this node may vote: it does not abstain, and the leases that it granted before a restart have expired.
    pub(super) may_vote: bool,
    /// The term and version of the CIB document on this node's disk. Candidates with an older one get no vote from this node.
    pub(super) document: DocumentId,
    /// This node is not about to stop, and has a vote or an uncommitted CIB document.
    pub(super) may_stand: bool,
    /// This node is about to stop, and all live nodes know that it owns no managed VIP.
    pub(super) handed_over: bool,
    /// Most voters have another configuration file than this node.
    pub(super) has_odd_file: bool,
    /// This director of a pair decides alone, so no pause need let another candidate go first.
    pub(super) is_alone: bool,
}

impl ElectionContext {
    /// Whether the other nodes can elect a DC without this node. In a pair, that needs the tie-break.
    const fn is_replaceable(&self) -> bool {
        self.alive > self.majority
    }

    /// Whether a node that hears these nodes goes first in a succession.
    fn hears_all_directors(&self, heard: NodeSet) -> bool {
        heard.intersection(self.directors) == self.directors
    }
}

/// The current term and its cluster leader (DC), as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) term: Term,
    pub(super) leader: Option<NodeId>,
    /// This node is the cluster leader (DC).
    pub(super) is_dc: bool,
}

impl Election {
    pub(super) fn new(now: BootTime, stored: HardState, random: u64) -> Self {
        Self {
            hard_state: stored,
            stored,
            may_store: true,
            writing_since: None,
            last_write: None,
            state: State::Follower,
            open_candidacy: None,
            leader: None,
            timeout: now,
            succession_ends: now,
            deposed: None,
            head_start_ends: now,
            leaderless_since: Some(now),
            has_quorum: false,
            // The xorshift generator never leaves the state 0.
            random: random | 1,
        }
    }

    fn advance(&mut self, input: Input, env: &Env) {
        self.state.advance(input, env, self.patience(env));
        if self.is_dc() || matches!(input, Input::OtherLeader | Input::StepDown) {
            self.open_candidacy = None;
        }
        if self.is_dc() || matches!(input, Input::OtherLeader) {
            self.succession_ends = env.now;
        }
    }

    /// How long this node waits for the next step of an election: half of the time without a DC, from `keepalive` to `deadtime`.
    fn patience(&self, env: &Env) -> Duration {
        let settings = &env.settings;
        let since = self.leaderless_since.filter(|_| env.guards(Guard::Patience));
        let leaderless = since.map_or(Duration::ZERO, |since| env.now.since(since));
        (leaderless / 2).min(settings.deadtime).max(settings.keepalive)
    }

    pub(super) fn leadership(&self, env: &Env) -> Leadership {
        let is_dc = self.is_dc();
        let other = self.leader.filter(|leader| env.now < leader.until).map(|leader| leader.node);
        Leadership { term: self.term(), leader: if is_dc { Some(env.settings.me) } else { other }, is_dc }
    }

    pub(super) const fn is_dc(&self) -> bool {
        matches!(self.state, State::Leader { .. })
    }

    pub(super) const fn is_candidate(&self) -> bool {
        matches!(self.state, State::PreCandidate { .. } | State::Candidate { .. })
    }

    /// Whether this node needs answers to become or stay the cluster leader (DC).
    pub(super) const fn is_campaigning(&self) -> bool {
        !matches!(self.state, State::Follower)
    }

    pub(super) const fn leaderless_since(&self) -> Option<BootTime> {
        self.leaderless_since
    }

    pub(super) const fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Whether a majority has a cluster leader (DC). Quorum outlasts the loss of the DC by `deadtime`, to allow for an election.
    pub(super) const fn has_quorum(&self) -> bool {
        self.has_quorum
    }

    /// Whether the lease duration on disk covers `lease`, so that this node knows after a crash how long its grants may last.
    pub(super) fn is_lease_stored(&self, lease: Duration) -> bool {
        lease <= self.stored.lease
    }

    /// The longest lease that any node has requested from this one.
    pub(super) const fn longest_lease(&self) -> Duration {
        self.hard_state.lease
    }

    /// Writes the length of a lease to disk before the lease is granted, so that a restarted node knows how long its grants may last.
    pub(super) fn store_lease(&mut self, lease: Duration, out: &mut Outbox) {
        if lease > self.hard_state.lease {
            self.hard_state.lease = lease;
            self.store(out);
        }
    }

    fn store(&self, out: &mut Outbox) {
        if self.may_store {
            out.push(Output::StoreHardState(self.hard_state));
        }
    }

    pub(super) const fn suspend_storing(&mut self) {
        self.may_store = false;
    }

    pub(super) fn resume_storing(&mut self, out: &mut Outbox) {
        self.may_store = true;
        self.store(out);
    }

    pub(super) fn is_stored(&self) -> bool {
        self.stored == self.hard_state
    }

    /// Whether this node must wait for its disk before it stands or gives a pre-vote.
    fn is_writing(&self, env: &Env) -> bool {
        !self.is_stored() && env.guards(Guard::QuietWriter)
    }

    /// How long the present or a recent write of the vote takes, if it delays a failover. An election begins a third of `deadtime` before
    /// the leases of a dead DC end.
    pub(super) fn slow_write(&self, env: &Env, now: BootTime) -> Option<Duration> {
        let present = self.writing_since.map(|since| now.since(since));
        let recent = self.last_write.filter(|(end, _)| now < *end + SLOW_WRITE_REPORT);
        let longest = present.max(recent.map(|(_, duration)| duration))?;
        (longest > env.settings.deadtime / 3).then_some(longest)
    }

    /// Gives up the vote in all terms up to `term`. A follower's vote for itself elects nobody.
    pub(super) fn forfeit_vote(&mut self, env: &Env, term: Term, context: &ElectionContext) {
        if term > self.term() {
            self.begin_term(env, term, context);
        }
        self.hard_state.vote.get_or_insert(env.settings.me);
    }

    /// Records that the election term and vote are on disk. Returns the vote that may now be sent, with its recipient.
    pub(super) fn stored(
        &mut self,
        env: &Env,
        stored: HardState,
        out: &mut Outbox,
    ) -> Option<(NodeId, ElectionMessage)> {
        let former_vote = self.durable_vote(env);
        if (stored.term, stored.lease) >= (self.stored.term, self.stored.lease) {
            self.stored = stored;
        }
        if self.is_stored()
            && let Some(since) = self.writing_since.take()
        {
            self.last_write = Some((env.now, env.now.since(since)));
        }

        let vote = self.durable_vote(env).filter(|vote| former_vote != Some(*vote))?;
        if vote == env.settings.me {
            self.resume_candidacy(env, out);
            out.urgent = true;
            return None;
        }
        // The candidate's disk is probably as slow as this one.
        let last_write = self.last_write.map_or_default(|(_, duration)| duration);
        self.wait_for(env, self.patience(env) + last_write.min(env.settings.deadtime * 4));
        Some((vote, ElectionMessage::Vote(self.term(), vote)))
    }

    /// Asks for the votes of this term again, if the candidacy has timed out and this node's own vote is on disk.
    fn resume_candidacy(&mut self, env: &Env, out: &mut Outbox) {
        let has_timed_out = self.open_candidacy.is_some() && !matches!(self.state, State::Candidate { .. });
        if has_timed_out && self.durable_vote(env).is_some() && env.guards(Guard::LateVote) {
            self.advance(Input::LateVote, env);
            out.urgent = true;
        }
    }

    /// This node's vote in this term, if it is on disk.
    fn durable_vote(&self, env: &Env) -> Option<NodeId> {
        let HardState { term, vote, .. } = self.hard_state;
        let is_stored = self.stored.term == term && self.stored.vote == vote;
        if is_stored || !env.guards(Guard::DurableVote) { vote } else { None }
    }

    /// Steps down if no majority follows this node any more.
    pub(super) fn expire(&mut self, env: &Env, context: &ElectionContext) {
        if let State::Leader { followers } = &self.state
            && granted_by(followers, env.voters.nodes, context.majority) <= Some(env.now)
        {
            self.note_deposition(env);
            self.step_down(env, context);
        }
    }

    fn note_deposition(&mut self, env: &Env) {
        let deadtime = env.settings.deadtime;
        let is_unstable = self.deposed.is_some_and(|at| env.now < at + deadtime * UNSTABLE);
        if is_unstable && env.guards(Guard::UnstableLeader) {
            self.head_start_ends = env.now + deadtime * HEAD_START;
        }
        self.deposed = Some(env.now);
    }

    /// Drops the votes and the leadership of a former member.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.leader.take_if(|leader| leader.node == node);
        self.drop_vote(node);
        if let Some(grant) = self.grant_of(node) {
            *grant = None;
        }
    }

    /// Drops the vote of a node that has restarted or left. The next process can have lost the disk with that vote.
    pub(super) const fn drop_vote(&mut self, node: NodeId) {
        if let State::PreCandidate { votes, .. } | State::Candidate { votes, .. } = &mut self.state {
            *votes = votes.without(node);
        }
    }

    /// The end of the leader lease that a node has granted to this candidate or DC.
    fn grant_of(&mut self, node: NodeId) -> Option<&mut Option<BootTime>> {
        match &mut self.state {
            State::Follower | State::PreCandidate { .. } => None,
            State::Candidate { followers, .. } | State::Leader { followers } => {
                followers.get_mut(node.index())
            }
        }
    }

    pub(super) fn step_down(&mut self, env: &Env, context: &ElectionContext) {
        self.advance(Input::StepDown, env);
        self.leader = None;
        self.restart_timeout(env, context);
    }

    /// Steps down, and leaves the next election to the other nodes for the time `head_start`.
    pub(super) fn resign(&mut self, env: &Env, context: &ElectionContext, head_start: Duration) {
        self.step_down(env, context);
        self.wait_for(env, head_start);
        self.begin_succession(env);
    }

    /// A director without a DC pauses its requests for at most twice `deadtime`. So it is elected if no node hears all directors.
    fn begin_succession(&mut self, env: &Env) {
        self.succession_ends = env.now + env.settings.deadtime * 5 / 2;
    }

    /// Whether a DC has just stepped down.
    pub(super) fn is_succession(&self, env: &Env) -> bool {
        env.now < self.succession_ends
    }

    /// Restarts the election timeout, staggered by `priority` and with jitter, so that nodes do not stand at the same time.
    fn restart_timeout(&mut self, env: &Env, context: &ElectionContext) {
        let me = priority(env, env.settings.me);
        let is_first = |node: &NodeId| priority(env, *node) < me && context.recently_heard.contains(*node);
        let mut rank = env.settings.others().filter(is_first).count();
        if context.has_odd_file && self.is_succession(env) {
            rank += env.settings.count();
        }
        let rank = u32::try_from(rank).unwrap_or(u32::MAX);
        let step = env.settings.keepalive / 3;
        let jitter = step / 4 * u32::from(self.random()) / 256;
        self.timeout = env.now + step * rank + jitter;
    }

    /// The next pseudo-random byte (xorshift64) for the jitter of the election timeout.
    const fn random(&mut self) -> u8 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random.to_be_bytes()[0]
    }

    /// Processes the term, cluster leader (DC) and election message in a peer's heartbeat. Returns the pre-vote or vote to send back, if
    /// any.
    pub(super) fn receive(
        &mut self,
        env: &Env,
        from: NodeId,
        heartbeat: &Heartbeat,
        context: &ElectionContext,
        out: &mut Outbox,
    ) -> Option<ElectionMessage> {
        use ElectionMessage::{PreVoteRequest, VoteRequest};
        let is_candidate = matches!(heartbeat.election, Some(PreVoteRequest(_) | VoteRequest(_)));
        // A candidate's higher term is adopted only when this node votes for the candidate.
        if heartbeat.term > self.term() && !is_candidate {
            self.begin_term(env, heartbeat.term, context);
            self.store(out);
        }
        if heartbeat.term == self.term() {
            self.follow(env, from, heartbeat, context, out);
        }
        self.answer(env, from, heartbeat, context, out)
    }

    fn begin_term(&mut self, env: &Env, term: Term, context: &ElectionContext) {
        if self.is_dc() {
            self.note_deposition(env);
        }
        self.hard_state.term = term;
        self.hard_state.vote = None;
        self.step_down(env, context);
    }

    fn follow(
        &mut self,
        env: &Env,
        from: NodeId,
        heartbeat: &Heartbeat,
        context: &ElectionContext,
        out: &mut Outbox,
    ) {
        let was_leader = self.leader.is_some_and(|leader| leader.node == from);
        // Without a majority, two nodes can be the cluster leader (DC) of one term; see `NoQuorumPolicy`. The node with the lower id stays
        // the DC.
        let is_rival = self.is_dc() && from > env.settings.me;
        if heartbeat.leader == Some(from) && !is_rival {
            self.advance(Input::OtherLeader, env);
            let until = env.now + leader_lease(heartbeat.lease, env.settings.keepalive);
            self.leader = Some(Leader { node: from, until });
            self.store_lease(heartbeat.lease, out);
            if !was_leader {
                out.notify(Notice::Elected(from, self.term()));
                out.urgent = true;
            }
        } else if was_leader && heartbeat.leader.is_none() {
            // The cluster leader (DC) has stepped down.
            self.leader = None;
            self.begin_succession(env);
            self.restart_timeout(env, context);
        }
    }

    /// Grants a peer's request for a pre-vote or vote. Returns the reply to send now, if any.
    fn answer(
        &mut self,
        env: &Env,
        from: NodeId,
        heartbeat: &Heartbeat,
        context: &ElectionContext,
        out: &mut Outbox,
    ) -> Option<ElectionMessage> {
        match heartbeat.election? {
            ElectionMessage::PreVoteRequest(term)
                if term > self.term()
                    && !self.is_writing(env)
                    && self.would_vote(env, from, heartbeat, context)
                    && !self.goes_first(env, from, heartbeat, context) =>
            {
                self.advance(Input::PreVoteGranted, env);
                self.wait_for(env, self.patience(env));
                Some(ElectionMessage::PreVote(term, from))
            }
            ElectionMessage::VoteRequest(term)
                if term >= self.term() && self.would_vote(env, from, heartbeat, context) =>
            {
                if term > self.term() {
                    self.begin_term(env, term, context);
                }
                self.wait_for(env, self.patience(env));
                if self.hard_state.vote.is_none() || !env.guards(Guard::OneVote) {
                    self.hard_state.vote = Some(from);
                    self.store(out);
                }
                // A vote that is not on disk yet is sent later, when `stored` returns it.
                (self.durable_vote(env) == Some(from)).then_some(ElectionMessage::Vote(term, from))
            }
            _ => None,
        }
    }

    /// Records a peer's pre-vote or vote. It names its term, and so also counts if a later heartbeat has overtaken it.
    pub(super) fn count(&mut self, env: &Env, from: NodeId, heartbeat: &Heartbeat, out: &mut Outbox) {
        let me = env.settings.me;
        match heartbeat.election {
            Some(ElectionMessage::PreVote(term, node)) if term == self.term().next() && node == me => {
                if let State::PreCandidate { votes, .. } = &mut self.state {
                    votes.insert(from);
                }
            }
            Some(ElectionMessage::Vote(term, node)) if term == self.term() && node == me => {
                // Each request causes another copy of a vote. If a copy resumed the candidacy, a split vote would never end.
                let is_new = |arrived: &NodeSet| !arrived.contains(from) || !env.guards(Guard::FirstCopy);
                if let Some(arrived) = self.open_candidacy.as_mut().filter(|arrived| is_new(arrived)) {
                    arrived.insert(from);
                    self.resume_candidacy(env, out);
                }
                if let State::Candidate { votes, .. } = &mut self.state {
                    votes.insert(from);
                }
            }
            _ => {}
        }
    }

    fn would_vote(&self, env: &Env, node: NodeId, candidate: &Heartbeat, context: &ElectionContext) -> bool {
        let has_other_leader = self.leadership(env).leader.is_some_and(|leader| leader != node);
        let is_up_to_date = candidate.document.id >= context.document;
        context.may_vote
            && !(has_other_leader && env.guards(Guard::LeaderStickiness))
            && (is_up_to_date || !env.guards(Guard::UpToDate))
    }

    /// Whether this node has the same CIB document as `candidate`, and hears more directors or is a pre-candidate with a higher priority.
    fn goes_first(&self, env: &Env, node: NodeId, candidate: &Heartbeat, context: &ElectionContext) -> bool {
        let hears_more = context.may_stand
            && context.hears_all_directors(context.heard)
            && !context.hears_all_directors(candidate.status.peers_heard);
        let has_priority = matches!(self.state, State::PreCandidate { .. })
            && priority(env, env.settings.me) < priority(env, node);
        (hears_more || has_priority) && candidate.document.id == context.document
    }

    fn wait_for(&mut self, env: &Env, time: Duration) {
        self.timeout = self.timeout.max(env.now + time);
    }

    /// Extends this node's leader lease when a voter or follower acknowledges a heartbeat. The lease counts from when the heartbeat was
    /// sent.
    pub(super) fn acknowledged(
        &mut self,
        env: &Env,
        by: NodeId,
        ack: &Heartbeat,
        sent: BootTime,
        lease: Duration,
    ) {
        if ack.term == self.term() && ack.leader.is_none_or(|leader| leader == env.settings.me) {
            self.followed_by(env, by, sent, lease);
        }
    }

    fn followed_by(&mut self, env: &Env, node: NodeId, since: BootTime, lease: Duration) {
        if let Some(known) = self.grant_of(node) {
            *known = (*known).max(Some(since + usable_leader_lease(env, lease)));
        }
    }

    /// Renews the leader lease that a candidate or the DC grants to itself with each round of heartbeats.
    pub(super) fn on_broadcast(&mut self, env: &Env) {
        self.followed_by(env, env.settings.me, env.now, env.settings.deadtime);
    }

    /// Advances the election: handles timeouts and counts votes. Returns whether this node has just been elected cluster leader (DC).
    pub(super) fn tick(&mut self, env: &Env, context: &ElectionContext, out: &mut Outbox) -> bool {
        let was_elected = self.run_state(env, context, out);
        if self.may_store && !self.is_stored() {
            self.writing_since.get_or_insert(env.now);
        }
        was_elected
    }

    fn run_state(&mut self, env: &Env, context: &ElectionContext, out: &mut Outbox) -> bool {
        if self.leader.is_some_and(|leader| leader.until <= env.now) {
            self.leader = None;
            self.restart_timeout(env, context);
        }
        match &mut self.state {
            State::Follower if self.leader.is_none() && (env.now >= self.timeout || context.is_alone) => {
                let may_stand = context.may_vote && context.may_stand && !self.is_writing(env);
                let lets_others_stand = env.now < self.head_start_ends && context.is_replaceable();
                if may_stand
                    && !lets_others_stand
                    && context.alive >= context.majority
                    && context.hears_all_directors(context.heard)
                {
                    self.advance(Input::Timeout, env);
                    out.urgent = true;
                    self.count_pre_votes(env, context, out);
                }
            }
            State::PreCandidate { .. } => self.count_pre_votes(env, context, out),
            State::Candidate { .. } => return self.count_votes(env, context, out),
            State::Leader { .. } if context.handed_over => {
                self.step_down(env, context);
                out.urgent = true;
            }
            State::Follower | State::Leader { .. } => {}
        }
        false
    }

    fn count_pre_votes(&mut self, env: &Env, context: &ElectionContext, out: &mut Outbox) {
        let State::PreCandidate { votes, until } = &self.state else { return };
        if env.voters.among(*votes) >= context.majority || !env.guards(Guard::PreVote) {
            self.hard_state.term = self.term().next();
            self.hard_state.vote = Some(env.settings.me);
            self.advance(Input::Majority, env);
            self.open_candidacy = Some(NodeSet::default());
            self.store(out);
            out.urgent = true;
        } else if *until <= env.now {
            self.give_up(env, context);
        }
    }

    /// Ends the candidacy once it has a majority or has timed out. Returns whether this node has become the cluster leader (DC).
    fn count_votes(&mut self, env: &Env, context: &ElectionContext, out: &mut Outbox) -> bool {
        let me = env.settings.me;
        let has_own_vote = self.durable_vote(env) == Some(me);
        let State::Candidate { votes, followers, until } = &self.state else { return false };
        let voters = env.voters.nodes.intersection(votes.with(me));
        let has_majority = granted_by(followers, voters, context.majority) > Some(env.now);
        if !has_own_vote || !has_majority {
            if *until <= env.now {
                self.give_up(env, context);
            }
            return false;
        }

        self.advance(Input::Majority, env);
        self.leader = None;
        out.notify(Notice::Elected(me, self.term()));
        out.urgent = true;
        true
    }

    fn give_up(&mut self, env: &Env, context: &ElectionContext) {
        self.advance(Input::NoMajority, env);
        self.restart_timeout(env, context);
        // The nodes that have given their pre-votes wait for `patience`, and then need time for their own round.
        self.timeout = self.timeout + (self.patience(env) * 2).saturating_sub(env.settings.keepalive);
    }

    /// The pre-vote request or vote request to send to all peers, if this node is standing for election.
    pub(super) const fn request(&self) -> Option<ElectionMessage> {
        match self.state {
            State::PreCandidate { .. } => Some(ElectionMessage::PreVoteRequest(self.term().next())),
            State::Candidate { .. } => Some(ElectionMessage::VoteRequest(self.term())),
            State::Follower | State::Leader { .. } => None,
        }
    }

    /// Whether this node waits for votes or, as the cluster leader (DC), for a majority to acknowledge its last round of heartbeats.
    pub(super) fn awaits_answers(&self, env: &Env, last_broadcast: BootTime, votes: usize) -> bool {
        match &self.state {
            State::Follower => false,
            State::PreCandidate { .. } | State::Candidate { .. } => true,
            State::Leader { followers } => {
                let renewed = last_broadcast + usable_leader_lease(env, env.settings.deadtime);
                granted_by(followers, env.voters.nodes, votes) < Some(renewed)
            }
        }
    }

    /// Reports quorum as gained when there is a cluster leader (DC), and as lost after `deadtime` without a DC.
    pub(super) fn update_quorum(&mut self, env: &Env, out: &mut Outbox) {
        let has_leader = self.leadership(env).leader.is_some();
        let was_led = self.leaderless_since.is_none();
        if has_leader != was_led {
            self.leaderless_since = (!has_leader).then_some(env.now);
            out.urgent = true;
        }

        let is_election = self.quorum_timeout(env).is_none_or(|at| env.now < at);
        let has_quorum = has_leader || (self.has_quorum && is_election);
        if self.has_quorum != has_quorum {
            self.has_quorum = has_quorum;
            out.notify(Notice::Quorum(has_quorum));
        }
    }

    fn quorum_timeout(&self, env: &Env) -> Option<BootTime> {
        self.leaderless_since.map(|since| since + env.settings.deadtime)
    }

    pub(super) fn timeouts(&self, env: &Env, votes: usize) -> impl Iterator<Item = BootTime> {
        let state = match &self.state {
            State::Follower => None,
            State::PreCandidate { until, .. } | State::Candidate { until, .. } => Some(*until),
            State::Leader { followers } => granted_by(followers, env.voters.nodes, votes),
        };
        let leader = self.leader.map(|leader| leader.until);
        [
            Some(self.timeout),
            Some(self.head_start_ends),
            Some(self.succession_ends),
            leader,
            state,
            self.quorum_timeout(env),
        ]
        .into_iter()
        .flatten()
    }
}

/// Directors become the cluster leader (DC) before witnesses, and a lower id comes first. Nodes that retire or have no vote come last.
fn priority(env: &Env, node: NodeId) -> (bool, bool, NodeId) {
    (!env.voters.stays(node), env.settings.role(node) == Role::Witness, node)
}

/// How long a cluster leader (DC) may rely on a follower, counted from the sending of the heartbeat that it acknowledged.
fn usable_leader_lease(env: &Env, lease: Duration) -> Duration {
    holder_lease(leader_lease(lease, env.settings.keepalive))
}
