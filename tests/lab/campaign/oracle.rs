//! The rules, written from the manual and without lvsd's code. Each exemption names the section that allows it.

pub(super) mod connections;
pub(super) mod counts;
pub(super) mod exemptions;
pub(super) mod files;
pub(super) mod gaps;
pub(super) mod placement;
pub(super) mod reports;
pub(super) mod requests;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use super::action::{self, Action, Fault, Outage, Slowness};
use super::config::{DEADTIME, FALL, INTERVAL, TIMEOUT};
use super::forwarders::Forwarders;
use super::model::Model;
use super::runs_release;
use super::scenario::Monitor;

/// The time in which checks notice a change (docs/rules/health.md, "Rise and fall").
const DETECTION: Duration = INTERVAL.saturating_mul(FALL).saturating_add(TIMEOUT);
/// The time in which a VIP then moves: `dampen`, and two seconds for the other directors' checks and the handover.
const REACTION: Duration = DETECTION.saturating_add(DEADTIME).saturating_add(Duration::from_secs(2));
/// docs/rules/failover.md, "The return of a director": a VIP waits for a minute at most.
const RETURN: Duration = Duration::from_secs(60);
/// The same page, "Failover time": how long the status names a slow disk.
const SLOW_DISK_REPORT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    OneOwner,
    Connections,
    Isolation,
    Placement,
    Overrides,
    Reports,
    Availability,
    Commands,
    Gaps,
    Files,
}

#[derive(Clone)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) what: String,
    /// For so long after the last action of the step, lvsd may still correct it.
    pub(super) grace: Duration,
}

/// The time from the beginning of one action to the next one, or to the present.
pub(super) struct Phase {
    pub(super) action: Option<Action>,
    pub(super) began: Instant,
    /// When the action was complete.
    pub(super) applied: Instant,
    pub(super) model: Model,
    /// By VIP.
    pub(super) forwarders: Vec<Forwarders>,
}

/// What has happened in a step so far.
pub(super) struct History {
    pub(super) before: Model,
    pub(super) phases: Vec<Phase>,
    /// Whether the dry run of the step's command has warned that the next owner lacks a realserver.
    pub(super) was_warned: bool,
    /// When the last outage of a node began.
    pub(super) outage_began: Instant,
    /// The end of the last step with a disk that was slow or hung.
    pub(super) disks_were_slow: Option<Instant>,
}

impl Rule {
    pub(super) const fn violated(self, what: String) -> Violation {
        self.violated_after(Duration::ZERO, what)
    }

    pub(super) const fn violated_after(self, grace: Duration, what: String) -> Violation {
        Violation { rule: self, what, grace }
    }
}

impl History {
    pub(super) fn now(&self) -> &Phase {
        self.phases.last().unwrap()
    }

    fn actions(&self) -> impl Iterator<Item = Action> {
        self.phases.iter().filter_map(|phase| phase.action)
    }

    pub(super) fn models(&self) -> impl Iterator<Item = &Model> {
        [&self.before].into_iter().chain(self.phases.iter().map(|phase| &phase.model))
    }

    pub(super) fn forwarders_seen(&self, vip: usize) -> BTreeSet<usize> {
        self.phases.iter().flat_map(|phase| &phase.forwarders[vip].seen).copied().collect()
    }

    fn has_moved(&self, vip: usize) -> bool {
        self.phases.iter().any(|phase| phase.forwarders[vip].changed.is_some())
    }

    pub(super) fn is_blackout(&self) -> bool {
        action::is_blackout(self.actions())
    }

    /// Whether a pair has lost its heartbeats, and nothing else. No VIP may stop or move then (docs/rules/failover.md, "The gateway as
    /// the witness").
    fn has_divided_pair(&self) -> bool {
        let is_partition = |action| matches!(action, Action::Begin(Fault::Node(_, Outage::Partitioned), _));
        self.before.scenario.is_pair() && self.actions().any(is_partition)
    }

    /// What was slow on all nodes during the step.
    fn slowness(&self) -> Option<Slowness> {
        self.models().find_map(|model| model.slowness)
    }

    pub(super) fn has_slow_disk(&self) -> bool {
        let has_hung_disk = |model: &Model| model.faults.iter().any(|it| matches!(it, Fault::HungDisk(_)));
        matches!(self.slowness(), Some(Slowness::Disks(_))) || self.models().any(has_hung_disk)
    }

    /// Whether the status may name a slow disk.
    fn had_slow_disks(&self) -> bool {
        self.has_slow_disk() || self.disks_were_slow.is_some_and(|at| at.elapsed() < SLOW_DISK_REPORT)
    }

    /// Whether a director has failed while it forwarded the VIP's packets.
    fn has_lost_forwarder(&self, vip: usize) -> bool {
        if self.has_divided_pair() {
            return false;
        }
        if self.is_blackout() {
            return true;
        }
        self.phases.iter().any(|phase| match phase.action {
            Some(Action::Begin(Fault::Node(node, outage), _)) => {
                !matches!(outage, Outage::Stopped | Outage::Restarted)
                    && phase.forwarders[vip].first.contains(&node)
            }
            // docs/rules/failover.md, "A VIP that follows a program": the owner releases the VIP at once.
            Some(Action::Begin(Fault::Program(node), _)) => {
                matches!(phase.model.scenario.monitor, Some(Monitor::Required | Monitor::Stateless))
                    && phase.forwarders[vip].first.contains(&node)
            }
            Some(Action::LoseMajority(_)) | None => true,
            _ => false,
        })
    }

    /// Whether a VIP may go to a director that cannot continue a drain (docs/rules/kernel.md, "Draining"). That needs a warning, an owner
    /// that cannot keep the VIP, or a director that reaches more.
    fn may_give_up_drain(&self, vip: usize) -> bool {
        let scenario = &self.before.scenario;
        if runs_release() || self.was_warned || scenario.vips[vip].is_routed {
            return true;
        }
        let Some(&owner) = self.phases[0].forwarders[vip].first.first() else { return true };
        let is_hindered = |model: &Model| {
            let misses =
                |realserver| model.is_in_file(realserver) && model.passes_only_elsewhere(owner, realserver);
            model.outage(owner).is_some()
                || !model.program_runs(owner)
                || (0..scenario.realservers.len()).any(misses)
        };
        self.before.standby.contains(&owner) || self.models().any(is_hindered)
    }

    fn has_outdated_forwarder(&self, service: usize) -> bool {
        self.phases.iter().any(|phase| phase.has_outdated_forwarder(service))
    }

    /// Whether a node has started or returned.
    fn has_return(&self) -> bool {
        self.phases.iter().any(|it| {
            matches!(it.action, None | Some(Action::End(Fault::Node(..)) | Action::LoseMajority(_)))
        })
    }

    /// When a director returned in this step.
    fn director_return(&self) -> Option<Instant> {
        self.phases.iter().find_map(|phase| match phase.action? {
            Action::End(Fault::Node(node, _)) if node < phase.model.scenario.directors => Some(phase.applied),
            _ => None,
        })
    }

    /// The time after the last action in which VIPs and tables must be right.
    pub(super) fn grace(&self) -> Duration {
        if self.has_return() { RETURN } else { REACTION + self.delay_by_slowness() }
    }

    /// How much later lvsd may react (docs/rules/failover.md, "Failover time").
    fn delay_by_slowness(&self) -> Duration {
        match self.slowness() {
            // A vote takes two calls of `fdatasync`.
            Some(Slowness::Disks(time)) => (2 * time).saturating_sub(DEADTIME / 3),
            // A round trip has four delays. A client needs two of them, and so does a move.
            Some(Slowness::Links(delay)) => 4 * 4 * delay,
            None => Duration::ZERO,
        }
    }

    /// The time after the last action in which lvsd can still begin to react, so that it is too early to accept the step.
    pub(super) fn shortest_wait(&self) -> Duration {
        match self.now().action {
            Some(Action::Begin(Fault::FullDisk(_) | Fault::HungDisk(_), _) | Action::Slow(_)) => INTERVAL,
            Some(
                Action::Command(..)
                | Action::Reload(_)
                | Action::Intervene(..)
                | Action::End(Fault::FullDisk(_) | Fault::HungDisk(_)),
            ) => DETECTION,
            _ => DETECTION + DEADTIME,
        }
    }

    /// The services that the step concerns, or `None` if it concerns nodes or VIPs.
    fn scope(&self) -> Option<BTreeSet<usize>> {
        self.before.scope(self.actions().next()?)
    }

    /// The rule that the step violates if it harms a client of this service.
    fn rule_for_harm(&self, service: usize) -> Rule {
        if self.scope().is_some_and(|scope| !scope.contains(&service)) {
            Rule::Isolation
        } else {
            Rule::Connections
        }
    }
}

impl Phase {
    pub(super) fn forwarders_of(&self, service: usize) -> &Forwarders {
        &self.forwarders[self.model.scenario.services[service].vip]
    }

    /// Whether each director that now gets clients of the service has a server for them.
    pub(super) fn has_answer(&self, service: usize) -> bool {
        self.forwarders_of(service).last.iter().all(|it| !self.model.answering(*it, service).is_empty())
    }

    /// Whether a director has advertised the service's routed VIP and can have missed a change of the service. Without a daemon, its kernel
    /// forwards until the route expires (docs/concepts/routed-vips.md, "Maintenance and failures"). Without a majority, it still checks and
    /// reloads, but uses the overrides of the last document (docs/rules/failover.md).
    fn has_outdated_forwarder(&self, service: usize) -> bool {
        let scenario = &self.model.scenario;
        let is_outdated = |node: &usize| match self.model.outage(*node) {
            Some(Outage::Killed | Outage::Frozen) => self.model.changed_in_outage.contains(&service),
            Some(Outage::Partitioned) => self.model.overridden_in_outage.contains(&service),
            _ => false,
        };
        scenario.vips[scenario.services[service].vip].is_routed
            && self.forwarders_of(service).seen.iter().any(is_outdated)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = match self.rule {
            Rule::OneOwner => "1 (one owner)",
            Rule::Connections => "2 (connections)",
            Rule::Isolation => "3 (other services)",
            Rule::Placement => "4 (placement)",
            Rule::Overrides => "5 (overrides)",
            Rule::Reports => "6 (status and alerts)",
            Rule::Availability => "7 (answers)",
            Rule::Commands => "8 (commands)",
            Rule::Gaps => "9 (gaps)",
            Rule::Files => "10 (files)",
        };
        write!(f, "rule {rule}: {}", self.what)?;
        if self.grace.is_zero() { Ok(()) } else { write!(f, ", after {:?}", self.grace) }
    }
}
