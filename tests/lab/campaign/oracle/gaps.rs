//! Rule 9: each kind of step limits how long clients get no answer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::placement::WITHDRAWAL;
use super::{History, REACTION, Rule, Violation, requests};
use crate::campaign::action::{Action, Fault, Outage, Slowness};
use crate::campaign::clients::PAUSE;
use crate::campaign::config::DEADTIME;
use crate::campaign::scenario::NODES;

/// The time that clients can lose to the other programs of their guest. It is too short for a repeated SYN.
const SCHEDULING: Duration = Duration::from_millis(500);
/// docs/rules/failover.md, "A VIP is where its network is": the time in which an owner notices that it reaches no host.
const SILENCE: Duration = Duration::from_secs(3);

/// The default of `initdead`: how long the DC waits for a node that stays down after all nodes have started.
const INITDEAD: Duration = Duration::from_secs(5);

/// What a step means for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    None,
    PlannedMove,
    /// The director that forwarded the client's packets has become silent.
    Failover,
    /// That director has lost its VLAN, and keeps its lease through another link.
    LostVlan,
    /// Checks must first notice that a realserver, a program or an uplink has failed or returned.
    Checks,
    /// The cluster starts, or its last director restarts alone.
    Start,
    /// All nodes were down, and a majority has returned.
    Blackout,
}

/// The longest gaps of a run.
#[derive(Default)]
pub(crate) struct Gaps(BTreeMap<Impact, Longest>);

#[derive(Default)]
struct Longest {
    new_clients: Duration,
    sessions: Duration,
}

impl Impact {
    fn of(history: &History, vip: usize, concerns_realserver: bool) -> Self {
        let has_lost_forwarder = history.has_lost_forwarder(vip);
        match history.phases[0].action {
            None | Some(Action::LoseMajority(_)) => Self::Start,
            _ if history.is_blackout() && !history.has_divided_pair() => Self::Blackout,
            _ if concerns_realserver => Self::Checks,
            Some(Action::Begin(Fault::Program(_) | Fault::Node(_, Outage::WithoutUplink), _))
                if has_lost_forwarder =>
            {
                Self::Checks
            }
            Some(Action::Begin(Fault::Node(_, Outage::WithoutVlan), _))
                if has_lost_forwarder && history.before.scenario.has_two_links =>
            {
                Self::LostVlan
            }
            _ if has_lost_forwarder => Self::Failover,
            _ if history.has_moved(vip) => Self::PlannedMove,
            _ => Self::None,
        }
    }

    /// The longest time in which packets may be lost.
    fn outage(self, history: &History, vip: usize) -> Duration {
        // Slow disks delay only an election.
        let may_elect = history.has_lost_forwarder(vip) && self != Self::LostVlan;
        let is_delayed = may_elect || matches!(history.slowness(), Some(Slowness::Links(_)));
        let delay = if is_delayed { history.delay_by_slowness() } else { Duration::ZERO };
        self.usual_outage(history, vip) + delay
    }

    fn usual_outage(self, history: &History, vip: usize) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            // docs/rules/failover.md, "Connections after a move": the next owner waits so long for copies.
            Self::PlannedMove => DEADTIME / 2,
            // The lease ends after the first `deadtime`. The second is for an election.
            Self::Failover => 2 * DEADTIME,
            // The move begins after `dampen`.
            Self::LostVlan => SILENCE + DEADTIME + Self::PlannedMove.usual_outage(history, vip),
            Self::Checks if history.before.scenario.vips[vip].is_routed => REACTION + WITHDRAWAL,
            Self::Checks | Self::Start => REACTION,
            Self::Blackout => {
                let wait = if starts_without_a_node(history) { INITDEAD } else { Duration::ZERO };
                history.now().applied - history.phases[0].began + wait + REACTION
            }
        }
    }
}

impl Gaps {
    /// Judges the longest time between two answers to new clients of a service, which begin after each `pause`.
    pub(crate) fn judge_new_clients(
        &mut self,
        history: &History,
        service: usize,
        gap: Duration,
        pause: Duration,
    ) -> Option<Violation> {
        if !history.now().has_answer(service) || history.has_outdated_forwarder(service) {
            return None;
        }
        let vip = history.before.scenario.services[service].vip;
        let impact = Impact::of(history, vip, requests::lacks_realserver(history, service));
        let gap = gap.saturating_sub(time_without_servers(history, service));
        let longest = &mut self.0.entry(impact).or_default().new_clients;
        *longest = gap.max(*longest);
        let limit = impact.outage(history, vip) + pause + SCHEDULING;
        judge(&format!("service{service}"), gap, limit, impact)
    }

    /// Judges the longest wait of a session that must continue.
    pub(super) fn judge_session(
        &mut self,
        history: &History,
        realserver: usize,
        session: &str,
        gap: Duration,
    ) -> Option<Violation> {
        let vip = history.before.scenario.service_of(realserver).vip;
        let has_failed_at = |director| history.models().any(|model| !model.passes(director, realserver));
        let impact = Impact::of(history, vip, history.forwarders_seen(vip).into_iter().any(has_failed_at));
        let longest = &mut self.0.entry(impact).or_default().sessions;
        *longest = gap.max(*longest);
        // TCP doubles its pause after each retransmission, and a download waits half a second for each block.
        let limit = 2 * impact.outage(history, vip) + PAUSE / 2 + SCHEDULING;
        judge(session, gap, limit, impact)
    }
}

/// Whether the daemons have started again while a node stays down.
fn starts_without_a_node(history: &History) -> bool {
    let is_start = matches!(
        history.now().action,
        Some(Action::End(Fault::Node(_, Outage::Stopped | Outage::Killed | Outage::PoweredOff)))
    );
    is_start && (0..NODES).any(|node| history.now().model.outage(node).is_some())
}

/// How long the step left a director that got the service's clients without any server for them.
fn time_without_servers(history: &History, service: usize) -> Duration {
    let directors = history.forwarders_seen(history.before.scenario.services[service].vip);
    for model in history.models() {
        if directors.iter().any(|director| model.answering(*director, service).is_empty()) {
            return history.now().applied - history.phases[0].began;
        }
    }
    Duration::ZERO
}

fn judge(client: &str, gap: Duration, limit: Duration, impact: Impact) -> Option<Violation> {
    let what = format!("{client} had a gap of {gap:.1?}; the limit for the impact {impact:?} is {limit:?}");
    (gap > limit).then(|| Rule::Gaps.violated(what))
}

impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (impact, longest) in &self.0 {
            let [new, open] = [longest.new_clients, longest.sessions].map(|gap| gap.as_millis());
            writeln!(
                f,
                "impact {impact:?}: {new} and {open} ms were the longest gaps of new clients and of sessions"
            )?;
        }
        Ok(())
    }
}
