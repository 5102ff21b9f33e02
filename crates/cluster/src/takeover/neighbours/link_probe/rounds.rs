//! The rounds of requests on one interface, and what follows from their answers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use failover::{BootTime, Evidence, Network};
use kernel::neighbour::MacAddr;

use super::segment::Segment;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// How long a round of requests waits for its answer at most.
pub(super) const RETRY: Duration = Duration::from_millis(250);
/// After so long without an answer, the network is no longer reached. A single lost frame means nothing.
const DOUBT_AFTER: Duration = Duration::from_millis(500);
/// After so long without an answer, the network or its router is silent.
pub(super) const SILENT_AFTER: Duration = Duration::from_millis(2500);
/// After answers for so long, the network is reached.
const REACHED_AFTER: Duration = Duration::from_secs(2);
/// So many rounds must be unanswered before a director is cut off, as VRRP waits for three advertisements.
pub(super) const CUT_OFF_ROUNDS: u32 = 3;
/// How many hosts one round asks at most, if rounds are quick and if they are slow. Switches often shut a port above 15 ARP packets a second.
const QUICK_HOSTS: usize = 2;
const SLOW_HOSTS: usize = 6;
/// After about a minute of silence, an interface without an address sends only every tenth round. Its probes from the unspecified address
/// could make a host that starts give up its own address (RFC 5227, section 2.1.1).
const SPARING_AFTER: u32 = 70;
const SPARING_ROUNDS: u32 = 10;
/// How long a returning director waits for its first answer: the hosts may be silent although the interface works.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What one round depends on.
#[derive(Clone, Copy)]
pub(super) struct Setting<'a> {
    pub(super) segment: &'a Segment,
    pub(super) interval: Duration,
    pub(super) retry: Duration,
    pub(super) tolerance: Duration,
    pub(super) peers: Peers,
}

/// A summary of the evidence of the other directors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Peers {
    /// The best answer that some director lacks.
    lacks: Option<Answer>,
    /// The best fresh answer that some director has.
    has: Option<Answer>,
}

/// Who has answered. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Neighbour,
    Router,
}

#[derive(Debug, Default)]
pub(super) struct LinkProbe {
    /// The router that has answered the last round, or else the host that has answered first.
    responder: Option<(IpAddr, MacAddr)>,
    /// The hosts that have ever answered.
    known: BTreeSet<IpAddr>,
    round: Option<Round>,
    next_round: BootTime,
    /// The unanswered rounds since the last answer, and their length.
    misses: u32,
    unanswered: Duration,
    /// The length of the answered rounds since the last doubt.
    answered: Duration,
    /// The length of the rounds since an expected router has first failed to answer. `None` while it answers.
    routerless: Option<Duration>,
    router_asked: BootTime,
    /// Counts the rounds that ask a router, so that routers take turns.
    router_turn: usize,
    /// The router that has answered last.
    last_router: Option<IpAddr>,
    /// When a round last asked as many hosts as a slow round.
    widely_asked: Option<BootTime>,
    /// The requests to routers that were unanswered, although a router had answered another director before.
    router_misses: usize,
    /// The best answer to the latest requests that were sent while another director had doubts.
    fresh: Option<Answer>,
    /// The answer that another director has had, and this director lacks.
    cut_off_from: Option<Answer>,
    has_been_silent: bool,
    has_reached_router: bool,
    first_round: Option<BootTime>,
    /// Whether a host has answered since the interface gained its carrier, or `TIMEOUT` has passed.
    is_tested: bool,
    /// Counts the rounds, so that hosts take turns.
    turn: usize,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    start: BootTime,
    /// The planned length. Rounds are added up instead of time, since a thread that the kernel has delayed has asked nobody.
    length: Duration,
    /// The length if a host answers.
    interval: Duration,
    asks_router: bool,
    answer: Option<Answer>,
    /// What the other directors reported at the start.
    peers: Peers,
}

impl Peers {
    pub(super) fn of(evidence: Option<&BTreeSet<Evidence>>) -> Self {
        let mut peers = Self::default();
        for evidence in evidence.into_iter().flatten() {
            match evidence {
                Evidence::None => {}
                Evidence::NoGateway => peers.lacks = peers.lacks.or(Some(Answer::Router)),
                Evidence::NoAnswer | Evidence::CutOff => peers.lacks = Some(Answer::Neighbour),
                Evidence::Neighbour => peers.has = peers.has.max(Some(Answer::Neighbour)),
                Evidence::Gateway => peers.has = Some(Answer::Router),
            }
        }
        peers
    }

    /// Whether another director gets no answer at all.
    pub(super) fn is_any_unanswered(self) -> bool {
        self.lacks == Some(Answer::Neighbour)
    }
}

impl LinkProbe {
    pub(super) const fn is_tested(&self) -> bool {
        self.is_tested
    }

    pub(super) fn is_silent(&self) -> bool {
        self.unanswered >= SILENT_AFTER
    }

    pub(super) const fn poll_timeout(&self) -> BootTime {
        self.next_round
    }

    /// Follows a change of the other directors' evidence. A new doubt causes a request at once.
    pub(super) fn on_peers(&mut self, now: BootTime, before: Peers, peers: Peers) {
        if peers.lacks != before.lacks {
            self.fresh = self.fresh.filter(|_| peers.lacks.is_some());
            self.hurry(now);
        }
        if peers.has < self.cut_off_from {
            self.cut_off_from = None;
        }
    }

    /// Leaves a round out, because claims test the interface.
    pub(super) fn skip_round(&mut self, now: BootTime) {
        self.round = None;
        self.next_round = now + INTERVAL;
    }

    /// Lets an answer suffice although no rounds are added up.
    pub(super) const fn set_reached(&mut self) {
        self.answered = REACHED_AFTER;
    }

    pub(super) fn on_frame(&mut self, segment: Option<&Segment>, host: IpAddr, mac: MacAddr) {
        self.is_tested = true;
        let is_router = segment.is_some_and(|segment| segment.routers.contains(&host));
        self.on_answer(if is_router { Answer::Router } else { Answer::Neighbour });
        if is_router {
            self.last_router = Some(host);
        }
        if is_router || segment.is_some_and(|segment| segment.others.contains(&host)) {
            self.known.insert(host);
            if is_router || self.responder.is_none() {
                self.responder = Some((host, mac));
            }
        }
    }

    /// Ends an answered round early.
    fn hurry(&mut self, now: BootTime) {
        if let Some(round) = self.round.as_mut().filter(|round| round.answer.is_some()) {
            // A router may answer later than a neighbour.
            let earliest = round.start + MIN_INTERVAL;
            self.next_round = self.next_round.min(now.max(earliest));
            round.length = self.next_round.since(round.start);
        }
    }

    fn on_answer(&mut self, answer: Answer) {
        self.misses = 0;
        self.unanswered = Duration::ZERO;
        if answer == Answer::Router {
            self.has_reached_router = true;
            self.routerless = None;
            self.router_misses = 0;
        }
        if self.cut_off_from.is_some_and(|lacking| answer >= lacking) {
            self.cut_off_from = None;
        }

        let Some(round) = &mut self.round else { return };
        if round.answer.is_none() {
            round.length = round.interval;
            self.next_round = round.start + round.interval;
        }
        round.answer = round.answer.max(Some(answer));
        if round.peers.lacks.is_some() {
            self.fresh = round.answer;
        }
    }

    /// Begins a round. Returns the hosts to ask, each with its MAC address if that is known to be right.
    pub(super) fn next_round(
        &mut self,
        now: BootTime,
        setting: Setting<'_>,
    ) -> Vec<(IpAddr, Option<MacAddr>)> {
        if let Some(round) = self.round.take() {
            self.end_round(round, setting);
        }
        let hosts = self.choose_hosts(now, setting);
        let asks_router = hosts.iter().any(|(host, _)| setting.segment.routers.contains(host));
        if asks_router {
            self.router_asked = now;
            self.router_turn = self.router_turn.wrapping_add(1);
        }
        if hosts.len() > QUICK_HOSTS + 1 {
            self.widely_asked = Some(now);
        }

        let first_round = *self.first_round.get_or_insert(now);
        self.is_tested |= now >= first_round + TIMEOUT;
        self.turn = self.turn.wrapping_add(1);
        let Setting { interval, retry, peers, .. } = setting;
        let length = if self.unanswered < SILENT_AFTER { retry } else { INTERVAL };
        self.round = Some(Round { start: now, length, interval, asks_router, answer: None, peers });
        self.next_round = now + length;
        hosts
    }

    fn end_round(&mut self, round: Round, setting: Setting<'_>) {
        // The answer of another director counts if it was known before this round's requests, and still holds.
        let elsewhere = round.peers.has.min(setting.peers.has);
        if round.answer.is_some() {
            self.answered += round.length;
        } else {
            self.misses = self.misses.saturating_add(1);
            self.unanswered += round.length;
            self.responder = None;
            self.fresh = None;
        }

        let lacks_router = round.asks_router && round.answer != Some(Answer::Router);
        if !setting.segment.expects_router {
            self.routerless = None;
        } else if lacks_router || self.routerless.is_some() {
            *self.routerless.get_or_insert_default() += round.length;
        }
        if elsewhere != Some(Answer::Router) {
            self.router_misses = 0;
        } else if lacks_router {
            self.router_misses += 1;
        }

        let is_unanswered = self.misses >= CUT_OFF_ROUNDS && self.unanswered >= setting.tolerance;
        // A busy router drops some requests, so its silence alone must last longer, and each router is asked twice.
        let is_routerless = self.router_misses >= 2 * setting.segment.routers.len()
            && self.routerless >= Some(SILENT_AFTER.max(setting.tolerance));
        self.cut_off_from = match elsewhere {
            Some(Answer::Router) if is_routerless => Some(Answer::Router),
            Some(_) if is_unanswered => Some(Answer::Neighbour),
            _ => self.cut_off_from,
        };

        if self.unanswered >= DOUBT_AFTER || self.cut_off_from.is_some() {
            self.answered = Duration::ZERO;
        }
        if self.unanswered >= SILENT_AFTER || self.cut_off_from.is_some() {
            self.has_been_silent = true;
        } else if self.answered >= REACHED_AFTER {
            self.has_been_silent = false;
        }
    }

    fn choose_hosts(&self, now: BootTime, setting: Setting<'_>) -> Vec<(IpAddr, Option<MacAddr>)> {
        let segment = setting.segment;
        let mut hosts = Vec::new();
        if self.first_round.is_none() {
            hosts.extend(segment.hosts());
        } else if let Some((responder, _)) = self.responder {
            let pause = if self.routerless < Some(SILENT_AFTER) { setting.retry * 2 } else { INTERVAL };
            if segment.expects_router
                && !segment.routers.contains(&responder)
                && self.router_asked + pause <= now
            {
                let routers: Vec<_> = segment.hosts().filter(|host| segment.routers.contains(host)).collect();
                hosts
                    .extend(self.router_turn.checked_rem(routers.len()).and_then(|index| routers.get(index)));
            }
        } else if self.misses < SPARING_AFTER
            || segment.has_ipv4_source()
            || self.misses.is_multiple_of(SPARING_ROUNDS)
        {
            let may_ask_widely = self.widely_asked.is_none_or(|at| at + INTERVAL <= now);
            let is_slow = (self.misses <= 1 && may_ask_widely) || self.unanswered >= SILENT_AFTER;
            let count = if is_slow && setting.retry < INTERVAL { SLOW_HOSTS } else { QUICK_HOSTS };
            hosts.extend(self.in_turn(segment, &segment.routers, count / 2));
            hosts.extend(self.in_turn(segment, &segment.others, count - hosts.len()));
            // This round can cut the director off, and the hosts whose turn it is may have died long ago.
            let is_decisive = setting.peers.has.is_some() && self.cut_off_from.is_none();
            let last_router = self.last_router.filter(|router| is_decisive && !hosts.contains(router));
            hosts.extend(last_router);
        }
        let responder = self.responder.map(|(host, mac)| (host, Some(mac)));
        responder.into_iter().chain(hosts.into_iter().map(|host| (host, None))).collect()
    }

    /// Chooses up to `count` of the `candidates`. Those that have answered before come first, except in every fourth round.
    fn in_turn(&self, segment: &Segment, candidates: &BTreeSet<IpAddr>, count: usize) -> Vec<IpAddr> {
        let askable = candidates.iter().copied().filter(|host| segment.source(*host).is_some());
        let (mut known, mut unknown): (Vec<_>, Vec<_>) = askable.partition(|host| self.known.contains(host));
        for hosts in [&mut known, &mut unknown] {
            // Without the second summand, every fourth round would get the same of two or four hosts.
            let first = self.turn.wrapping_add(self.turn / 4).checked_rem(hosts.len()).unwrap_or(0);
            hosts.rotate_left(first);
        }
        let is_exploring = self.turn.is_multiple_of(4) && self.misses > CUT_OFF_ROUNDS;
        let ordered = if is_exploring { [unknown, known] } else { [known, unknown] };
        ordered.into_iter().flatten().take(count).collect()
    }

    pub(super) fn network(&self) -> Network {
        if self.cut_off_from.is_some() {
            Network::Lost
        } else if self.unanswered >= SILENT_AFTER {
            if self.has_reached_router { Network::Lost } else { Network::Silent }
        } else if self.answered >= REACHED_AFTER {
            Network::Reached
        } else if self.has_been_silent {
            Network::Recovering
        } else {
            Network::Unknown
        }
    }

    pub(super) fn evidence(&self, peers: Peers) -> Evidence {
        match self.fresh {
            _ if self.cut_off_from.is_some() => Evidence::CutOff,
            _ if self.misses > 0 => Evidence::NoAnswer,
            Some(Answer::Router) if peers.lacks.is_some() => Evidence::Gateway,
            Some(Answer::Neighbour) if peers.lacks == Some(Answer::Neighbour) => Evidence::Neighbour,
            _ if self.routerless.is_some() => Evidence::NoGateway,
            _ => Evidence::None,
        }
    }
}
