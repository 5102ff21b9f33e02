//! A realserver that is down on this director, and what the other directors have found out about it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use config::{Config, VirtualService};
use failover::{NodeId, NodeSet};
use model::health_report::{RecheckAnswer, RequestId};

/// The time that a request and its answer may need between two directors.
const TRANSIT: Duration = Duration::from_secs(1);
/// How long the connections of a silent realserver are kept at most because no other director can be asked.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(180);

/// How long the connections of a service's failed realservers wait for other directors.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    /// The wait for answers.
    answer: Duration,
    /// The wait for the VIP to move. Before that, the other realservers of the service must have failed too, each at its own time.
    vip_move: Duration,
}

impl Delays {
    pub(super) fn of(config: &Config, service: &VirtualService) -> Self {
        let answer = service.all_monitors().map(|monitor| monitor.timeout).max().unwrap_or_default();
        let interval = service.all_monitors().map(|monitor| monitor.pace.interval).max().unwrap_or_default();
        let placement = config.cluster.as_ref().map_or_default(|cluster| cluster.dampen() + cluster.deadtime);
        Self { answer, vip_move: interval + answer + TRANSIT + placement }
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Failure {
    /// When the realserver went down.
    pub(super) since: Instant,
    pub(super) request: RequestId,
    requested: Instant,
    /// When each director's answer to the request became `Passed`.
    passes: BTreeMap<NodeId, Instant>,
    /// The directors that reach the realserver while this director does not.
    pub(super) reached_by: NodeSet,
    /// Whether any director has received the request.
    is_acknowledged: bool,
    /// Whether all directors that are alive have answered `Failed`.
    is_unanimous: bool,
    forwards: bool,
    /// Until when the connections are kept, unless the failure is unanimous.
    pub(super) keep_until: Instant,
    pub(super) is_expired: bool,
}

impl Failure {
    pub(super) fn new(now: Instant, since: Instant, request: RequestId, delays: Delays) -> Self {
        Self {
            since,
            request,
            requested: now,
            passes: BTreeMap::new(),
            reached_by: NodeSet::default(),
            is_acknowledged: false,
            is_unanimous: false,
            forwards: false,
            keep_until: now + delays.answer,
            is_expired: false,
        }
    }

    /// Discards the answers, and asks for new checks.
    pub(super) fn request_again(&mut self, now: Instant, request: RequestId) {
        self.request = request;
        self.requested = now;
        self.passes.clear();
    }

    /// Takes the answers of all directors that are alive. `recheck` returns whether a check of this director has passed since a given time.
    /// An answer is `None` if that director has not acknowledged the request. `recheck` returns `None` while it has no result.
    pub(super) fn update_answers(
        &mut self,
        now: Instant,
        answers: &[(NodeId, Option<RecheckAnswer>)],
        delays: Delays,
        mut recheck: impl FnMut(Instant) -> Option<bool>,
    ) {
        self.is_acknowledged = answers.iter().any(|(_, answer)| answer.is_some());
        self.is_unanimous = answers.iter().all(|(_, answer)| *answer == Some(RecheckAnswer::Failed));

        let earlier_passes = std::mem::take(&mut self.passes);
        for (peer, answer) in answers {
            if *answer == Some(RecheckAnswer::Passed) {
                let passed_at = earlier_passes.get(peer).copied().unwrap_or(now);
                self.passes.insert(*peer, passed_at);
                self.keep_until = self.keep_until.max(passed_at + delays.vip_move);
            }
        }

        // A realserver that returns passes at one director first, so this director must fail again after the other's pass. That can take a
        // timeout, for which a prompt answer does not wait: the realserver has hardly returned right after its failure.
        let is_prompt = |at: Instant| at <= self.requested + delays.answer + TRANSIT;
        let mut reached_by = NodeSet::default();
        for (&peer, &passed_at) in &self.passes {
            let fails_only_here = match recheck(passed_at) {
                Some(has_passed_here) => !has_passed_here,
                None => is_prompt(passed_at),
            };
            if fails_only_here {
                reached_by.insert(peer);
            }
        }
        self.reached_by = reached_by;
    }

    /// Disregards the latest answers, and begins the wait for answers again, until [`MAX_POSTPONEMENT`] has passed.
    pub(super) fn postpone(&mut self, now: Instant, delays: Delays) {
        let limit = self.since + MAX_POSTPONEMENT;
        if now < limit {
            self.is_unanimous = false;
        }
        self.keep_until = self.keep_until.max(limit.min(now + delays.answer));
    }

    /// Decides whether the connections end. `is_due` says whether they would end on a director without a cluster.
    pub(super) fn update_expiry(&mut self, now: Instant, forwards: bool, is_due: bool, delays: Delays) {
        if forwards && !self.forwards && !self.passes.is_empty() {
            // A VIP that has just arrived may move on.
            self.keep_until = self.keep_until.max(now + delays.vip_move);
        }
        self.forwards = forwards;
        let has_waited = self.is_expired || self.is_unanimous || self.keep_until <= now;
        self.is_expired = forwards && is_due && has_waited;
    }

    /// Whether the fault may lie with this director: another director reaches the realserver, or none can be asked.
    pub(super) const fn is_local(&self) -> bool {
        !self.reached_by.is_empty() || !self.is_acknowledged
    }
}
