//! Rules 2, 3, 7 and 9 for open connections, UDP flows and persistent clients.
//!
//! The sources are "Connections of a dead realserver" in docs/rules/health.md, and "Connections after a move" in docs/rules/failover.md.

use std::time::{Duration, Instant};

use harness::client::Session;
use harness::shared_host::Way;

use super::exemptions::{Exemption, Exemptions};
use super::gaps::Gaps;
use super::{History, Phase, Rule, Violation};
use crate::campaign::action::{Outage, Override};
use crate::campaign::clients::{Kind, Slot};
use crate::campaign::model::Model;

/// The defaults of `expire_after` for TCP, and of `expire_quiesced_after`.
const EXPIRE_AFTER: Duration = Duration::from_secs(30);
const EXPIRE_QUIESCED_AFTER: Duration = Duration::from_secs(300);
/// The time in which a client of a dead realserver learns of it: the checks, up to 5 s more, and the client's next retransmission.
const RESET: Duration = Duration::from_secs(16);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expectation {
    Continues,
    /// It may get no answer now, but must continue when its realserver returns.
    Stalls,
    MayEnd(Exemption),
    Ends,
}

/// A session, with what the oracle remembers about it from earlier steps.
pub(crate) struct Tracked {
    pub(crate) slot: Slot,
    pub(crate) session: Session,
    /// Since when the realserver's health port has refused.
    failing_since: Option<Instant>,
    /// Whether directors have had other realservers or weights than the one that assigned the client.
    has_other_assignment: bool,
}

impl Tracked {
    pub(crate) const fn new(slot: Slot, session: Session) -> Self {
        Self { slot, session, failing_since: None, has_other_assignment: false }
    }

    /// Whether the session must send a request after this step.
    pub(crate) fn is_due(&self, history: &History, is_last_step: bool) -> bool {
        let vip = history.before.scenario.service_of(self.slot.realserver).vip;
        match self.expectation(history) {
            Expectation::Continues => self.slot.kind != Kind::Idle || is_last_step || history.has_moved(vip),
            Expectation::Stalls => false,
            Expectation::MayEnd(_) | Expectation::Ends => true,
        }
    }

    /// Judges the session. `asked` is the time of its request, if that was due.
    pub(crate) fn judge(&self, history: &History, asked: Option<Instant>) -> Option<Violation> {
        let session = &self.session;
        let rule = history.rule_for_harm(history.before.scenario.realservers[self.slot.realserver].service);
        match (self.expectation(history), session.end()) {
            (Expectation::Continues | Expectation::Stalls, Some(end)) => {
                Some(rule.violated(format!("{session} is broken: {end}")))
            }
            // After a stall, TCP can wait as long again until its next retransmission.
            (Expectation::Continues, None) if !session.is_answered_since(asked?) => {
                Some(rule.violated_after(EXPIRE_AFTER, format!("{session} gets no answer")))
            }
            (Expectation::Ends, None) => {
                Some(Rule::Availability.violated_after(RESET, format!("{session} is still bound to it")))
            }
            _ => None,
        }
    }

    /// Whether the session's connection has ended although its realserver works. lvsd does not count persistence as a connection.
    pub(super) fn is_lost_by_move(&self, history: &History) -> bool {
        let has_no_other_cause = matches!(
            self.expectation(history),
            Expectation::Continues | Expectation::MayEnd(Exemption::DeletedWhileDown)
        );
        has_no_other_cause
            && self.failing_since(history).is_none()
            && self.slot.kind != Kind::Persistent
            && self.session.end().is_some()
    }

    /// Judges the longest gap of a finished step.
    pub(crate) fn judge_gap(&self, history: &History, gaps: &mut Gaps) -> Option<Violation> {
        let gap = self.session.take_longest_gap();
        let service = history.before.scenario.service_of(self.slot.realserver);
        let was_removed = self.failing_since(history).is_some() && !service.quiesces;
        if self.expectation(history) != Expectation::Continues || was_removed {
            return None;
        }
        gaps.judge_session(history, self.slot.realserver, &self.session.to_string(), gap)
    }

    /// Remembers a finished step, and returns whether later steps can judge the session. `asked` is the time of the last observation.
    pub(crate) fn finish_step(
        &mut self,
        history: &History,
        asked: Instant,
        exemptions: &mut Exemptions,
    ) -> bool {
        let expectation = self.expectation(history);
        if let Expectation::MayEnd(exemption) = expectation {
            exemptions.count(exemption, !self.session.is_answered_since(asked));
        }
        let continues = matches!(expectation, Expectation::Continues | Expectation::Stalls);
        let fails = !history.now().model.is_checked_port_open(self.slot.realserver);
        self.failing_since = self.failing_since(history).filter(|_| fails);
        self.has_other_assignment = self.has_other_assignment(history);
        continues
    }

    fn expectation(&self, history: &History) -> Expectation {
        let (now, realserver) = (history.now(), self.slot.realserver);
        if self.must_end(now) {
            return Expectation::Ends;
        }
        let exemption = history.phases.iter().find_map(|phase| self.exemption_in(history, phase));
        if let Some(exemption) = exemption.or_else(|| self.exemption_in_move(history)) {
            return Expectation::MayEnd(exemption);
        }
        let Some(since) = self.failing_since(history) else { return Expectation::Continues };
        // Only the health port fails. IPVS gives a persistent client another realserver as soon as its own is removed.
        let service = now.model.scenario.service_of(realserver);
        let limit = match self.slot.kind {
            _ if service.quiesces => EXPIRE_QUIESCED_AFTER,
            _ if service.is_udp => Duration::ZERO,
            Kind::Persistent => Duration::ZERO,
            _ => EXPIRE_AFTER,
        };
        let has_returned = now.model.is_checked_port_open(realserver);
        let until = if has_returned { now.applied + super::DETECTION } else { Instant::now() };
        // Each director counts `expire_after` from its own failed checks.
        let has_failed_earlier = |it: &usize| now.model.early_failures.contains(&(*it, realserver));
        let may_expire_earlier =
            !service.quiesces && history.forwarders_seen(service.vip).iter().any(has_failed_earlier);
        if until - since >= limit || may_expire_earlier {
            Expectation::MayEnd(Exemption::FailedHealthPort)
        } else if has_returned || service.quiesces {
            Expectation::Continues
        } else {
            Expectation::Stalls
        }
    }

    fn failing_since(&self, history: &History) -> Option<Instant> {
        let failing = history.phases.iter().find(|it| !it.model.is_checked_port_open(self.slot.realserver));
        self.failing_since.or_else(|| failing.map(|phase| phase.began))
    }

    /// Clients do not wait for a realserver that is disabled, or dead and removed.
    fn must_end(&self, now: &Phase) -> bool {
        let (model, realserver) = (&now.model, self.slot.realserver);
        let (index, service) =
            (model.scenario.realservers[realserver].service, model.scenario.service_of(realserver));
        let is_persistent = self.slot.kind == Kind::Persistent;
        let is_removed = match model.overrides.get(&realserver) {
            Some(kind) => *kind == Override::Disable,
            None if model.is_in_file(realserver) => model.is_dead(realserver) && !service.quiesces,
            // docs/rules/kernel.md, "Draining".
            None => {
                model.is_dead(realserver) && (service.is_persistent || service.is_udp) && service.is_in_file
            }
        };
        // Without a TCP connection, only the answer of another server shows the end. A stalled connection retransmits too rarely.
        let is_visible = if service.is_udp || is_persistent {
            now.has_answer(index)
        } else {
            self.failing_since.is_none()
        };
        // With the `sloppy_tcp` of routed VIPs, the reset comes from the next server.
        let lacks_reset = model.scenario.vips.iter().any(|it| it.is_routed) && !now.has_answer(index);
        // docs/rules/health.md, "Dead realservers in a cluster": a director that cannot ask the others may keep the connections.
        let is_partitioned = |director: &usize| model.outage(*director) == Some(Outage::Partitioned);
        let is_postponed = model.scenario.vips[service.vip].is_routed
            && model.changed_in_outage.contains(&index)
            && now.forwarders_of(index).seen.iter().any(is_partitioned);
        let may_keep = is_postponed || now.has_outdated_forwarder(index);
        is_removed && is_visible && !lacks_reset && !model.is_standalone && !may_keep
    }

    fn exemption_in(&self, history: &History, phase: &Phase) -> Option<Exemption> {
        let (model, realserver) = (&phase.model, self.slot.realserver);
        let (entry, service) =
            (&model.scenario.realservers[realserver], model.scenario.service_of(realserver));
        let forwarders = phase.forwarders_of(entry.service);
        // An owner that alone misses the realserver must keep its connections until the VIP has moved.
        let has_handed_over = |it: &usize| {
            !model.scenario.vips[service.vip].is_routed
                && forwarders.first.contains(it)
                && !forwarders.last.contains(it)
        };
        let is_persistent = self.slot.kind == Kind::Persistent;
        let misses_realserver =
            |it: &usize| !model.has_path(*it, realserver) && (is_persistent || !has_handed_over(it));
        let has_other_server = |it: &usize| !model.serving(*it, entry.service).is_empty();
        let first_forwarders = &history.phases[0].forwarders[service.vip].first;
        let may_forward =
            |it: &usize| first_forwarders.contains(it) || history.may_give_up_drain(service.vip);
        let lacks_drain = |it: &usize| model.missing_drains.contains(&(*it, realserver)) && may_forward(it);
        let forgot_drain =
            |it: &usize| model.forgotten_drains.contains(&(*it, realserver)) && may_forward(it);
        let has_no_power = |node| model.outage(node) == Some(Outage::PoweredOff);
        let cases = [
            (Exemption::PowerLossOfAll, (0..model.scenario.directors).all(has_no_power)),
            (Exemption::DeadRealserver, model.is_dead(realserver)),
            (Exemption::DisabledRealserver, model.overrides.get(&realserver) == Some(&Override::Disable)),
            (Exemption::UnreachableRealserver, forwarders.seen.iter().any(misses_realserver)),
            (Exemption::RetiredFallback, entry.is_fallback && forwarders.seen.iter().any(has_other_server)),
            (Exemption::DeletedWithoutDrain, !model.is_in_file(realserver) && !service.drains),
            (Exemption::DeletedWhileDown, forwarders.seen.iter().any(lacks_drain)),
            (Exemption::BootDuringDrain, forwarders.seen.iter().any(forgot_drain)),
        ];
        cases.into_iter().find_map(|(exemption, applies)| applies.then_some(exemption))
    }

    fn exemption_in_move(&self, history: &History) -> Option<Exemption> {
        let scenario = &history.before.scenario;
        let service = scenario.service_of(self.slot.realserver);
        if scenario.vips[service.vip].is_routed {
            let may_differ = history.has_moved(service.vip) && self.has_other_assignment(history);
            return may_differ.then_some(Exemption::OtherAssignment);
        }
        // Without `[cluster]`, the source is the address of the director instead of the VIP.
        let is_masqueraded = service.way == Way::SourceNat && history.now().model.is_standalone;
        is_masqueraded.then_some(Exemption::MasqueradingWithoutCluster)
    }

    fn has_other_assignment(&self, history: &History) -> bool {
        let scenario = &history.before.scenario;
        let service = scenario.realservers[self.slot.realserver].service;
        let table = |model: &Model, director| -> Vec<_> {
            model
                .answering(director, service)
                .into_iter()
                .map(|it| (it, model.scenario.realservers[it].weight))
                .collect()
        };
        let first = table(&history.before, 0);
        let has_changed =
            history.models().any(|model| (0..scenario.directors).any(|it| table(model, it) != first));
        let was_outdated = history.phases[0]
            .forwarders_of(service)
            .first
            .iter()
            .any(|it| history.before.outage(*it).is_some());
        self.has_other_assignment || has_changed || was_outdated
    }
}
