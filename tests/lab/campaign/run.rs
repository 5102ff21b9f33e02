//! Runs one step after the other, observes the cluster until it has settled, and asks the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::arp_watcher::ArpWatcher;
use harness::client::Load;
use harness::three_directors::NAMES;
use jiff::Timestamp;
use serde_json::Value;

use super::action::{Action, Command, Fault, Slowness, Step};
use super::clients::{self, Clients, Kind, Slot};
use super::config::{PAGERDUTY_PORT, WEBHOOK_PORT};
use super::filler;
use super::forwarders::ForwarderWatcher;
use super::local_clients::LocalClients;
use super::model::Model;
use super::operator::Operator;
use super::oracle::connections::Tracked;
use super::oracle::counts::Counts;
use super::oracle::exemptions::Exemptions;
use super::oracle::gaps::Gaps;
use super::oracle::reports::{self, Alerts};
use super::oracle::{History, Phase, Rule, Violation, files, placement, requests};
use super::scenario::address;
use super::testbed::Testbed;
use super::{hooks, provider, runs_release, schedule};
use crate::alert::webhooks::Webhook;

/// The watcher asks much more often after a new owner has announced the address.
const ARP_INTERVAL: Duration = Duration::from_millis(500);
/// The new clients of each service in one observation.
const BURST: usize = 6;
/// The shortest pause between two observations. A step ends only if no VIP has moved for this time.
const PAUSE: Duration = Duration::from_secs(1);
/// Younger connections can break when their director fails (docs/rules/failover.md, "Connections after a move").
const SYNC_DELAY: Duration = Duration::from_secs(2);
/// The time that an observation leaves sessions for their answers, unless the links are slow.
const ROUND_TRIP: Duration = Duration::from_millis(50);

pub(super) struct Run {
    model: Model,
    /// By service.
    clients: Vec<Clients>,
    sessions: Vec<Tracked>,
    /// `None` with a release, which lets these clients wait.
    local_clients: Option<LocalClients>,
    forwarders: ForwarderWatcher,
    arp_watchers: Vec<(String, ArpWatcher)>,
    webhook: Webhook,
    pagerduty: Webhook,
    alerts: Alerts,
    exemptions: Exemptions,
    gaps: Gaps,
    /// The violations of the previous step. Those that continue are neither waited for nor reported again.
    known: BTreeSet<String>,
    /// When the last outage of a node began.
    outage_began: Instant,
    disks_were_slow: Option<Instant>,
    operator: Option<Operator>,
    testbed: Testbed,
}

impl Run {
    pub(super) fn start(model: Model, program: PathBuf) -> Self {
        let testbed = Testbed::start(&model, program);
        let (scenario, cluster) = (&model.scenario, &testbed.cluster);
        let owned = (0..scenario.vips.len()).filter(|vip| !scenario.vips[*vip].is_routed);
        let watch = |vip: String| {
            let watcher =
                ArpWatcher::start(&cluster.station, &address(99, vip.contains(':')), &vip, ARP_INTERVAL);
            (vip, watcher)
        };
        Self {
            clients: (0..scenario.services.len())
                .map(|it| Clients::new(&cluster.client, scenario, it))
                .collect(),
            sessions: Vec::new(),
            local_clients: (!runs_release()).then(|| LocalClients::new(&cluster.client)),
            forwarders: ForwarderWatcher::start(&model, cluster),
            arp_watchers: owned.flat_map(|vip| scenario.vip_addresses(vip)).map(watch).collect(),
            webhook: Webhook::start(&cluster.client, WEBHOOK_PORT, None),
            pagerduty: Webhook::start(&cluster.client, PAGERDUTY_PORT, None),
            alerts: Alerts::default(),
            exemptions: Exemptions::default(),
            gaps: Gaps::default(),
            known: BTreeSet::new(),
            outage_began: Instant::now(),
            disks_were_slow: None,
            operator: None,
            testbed,
            model,
        }
    }

    pub(super) fn allow_apply(&mut self, seed: u64, replacement: Option<usize>) {
        self.operator = Some(Operator::start(seed, replacement, &self.testbed.cluster));
    }

    pub(super) fn fill(&self) {
        if self.model.scenario.has_filler {
            filler::fill(&self.testbed.cluster, self.model.scenario.directors);
        }
    }

    fn filler_connections(&self) -> Vec<u32> {
        if !self.model.scenario.has_filler {
            return Vec::new();
        }
        self.testbed.cluster.nodes.iter().map(filler::connections).collect()
    }

    /// Lists the large table only before a planned move, since a listing is slow.
    fn oldest_handshake_beside_filler(&self, step: &Step) -> Option<Timestamp> {
        let is_planned_move =
            matches!(step.0[..], [Action::Command(_, Command::Move { .. } | Command::Standby(_))]);
        if !self.model.scenario.has_filler || !is_planned_move {
            return None;
        }
        let owners = &self.forwarders.current()[0].last;
        owners.iter().filter_map(|owner| filler::oldest_handshake(&self.testbed.cluster.nodes[*owner])).min()
    }

    pub(super) fn allows(&self, step: &Step) -> bool {
        schedule::after(&self.model, step).is_some()
    }

    /// Describes which directors have the VIPs.
    pub(super) fn placement(&self) -> String {
        let names = |nodes: &BTreeSet<usize>| nodes.iter().map(|it| NAMES[*it]).collect::<Vec<_>>().join("+");
        self.forwarders.current().iter().map(|it| names(&it.last)).collect::<Vec<_>>().join(", ")
    }

    /// The lines that `print_statistics` in scripts/stages.sh adds up for all seeds.
    pub(super) fn statistics(&self) -> String {
        format!("{}{}", self.exemptions, self.gaps)
    }

    pub(super) fn step(&mut self, number: usize, step: &Step, is_last: bool) -> Vec<Violation> {
        self.let_sessions_age(step);
        let oldest_handshake = self.oldest_handshake_beside_filler(step);
        let pause = clients::pause_in(step);
        let traffic: Vec<Load> = self.clients.iter().map(|clients| clients.start(pause)).collect();
        let mut violations = Vec::new();
        let mut counts = Counts::begin(self.filler_connections(), oldest_handshake);
        let mut history = self.apply(number, step, &mut violations);
        sleep(history.shortest_wait());
        let mut observed = Instant::now();
        while !self.observe(&mut history, &mut counts, is_last, &mut violations) {
            sleep(PAUSE.max(history.now().applied.elapsed() / 6));
            observed = Instant::now();
        }
        traffic.iter().for_each(Load::end_requests);
        let reports: Vec<_> = traffic.into_iter().map(Load::stop).collect();
        history.phases.last_mut().unwrap().forwarders = self.forwarders.take();
        for (service, report) in reports.into_iter().enumerate() {
            violations.extend(self.gaps.judge_new_clients(&history, service, report.longest_gap(), pause));
            for request in report.requests {
                let request = self.clients[service].identify(request);
                violations.extend(requests::during_step(&history, &request, &mut self.exemptions));
            }
        }
        violations.extend(placement::moves(&history));
        violations.extend(counts.judge(&history, &self.filler_connections()));
        for (vip, watcher) in &self.arp_watchers {
            let owners = watcher.take_most_owners();
            if owners != 1 {
                violations.push(Rule::OneOwner.violated(format!("{owners} hosts have answered for {vip}")));
            }
        }
        violations.extend(self.sessions.iter().filter_map(|it| it.judge_gap(&history, &mut self.gaps)));
        self.sessions.retain_mut(|it| it.finish_step(&history, observed, &mut self.exemptions));
        self.open_sessions(history.now());
        violations.extend(self.local_clients.iter_mut().flat_map(|it| it.finish_step(&history)));
        if history.has_slow_disk() {
            self.disks_were_slow = Some(Instant::now());
        }
        self.testbed.print_logs();
        if violations.iter().any(|it| matches!(it.rule, Rule::Placement)) {
            self.testbed.print_explanations(history.now().model.scenario.vips.len());
        }
        println!("the step took {:.1?}", history.phases[0].began.elapsed());

        let distinct: BTreeMap<_, _> = violations.into_iter().map(|it| (it.what.clone(), it)).collect();
        let known = std::mem::replace(&mut self.known, distinct.keys().cloned().collect());
        distinct.into_values().filter(|it| !known.contains(&it.what)).collect()
    }

    /// Waits before the failure of a node until all sessions must survive that failure.
    fn let_sessions_age(&self, step: &Step) {
        let is_failure = |action: &Action| {
            matches!(action, Action::Begin(Fault::Node(..) | Fault::Program(_), _) | Action::LoseMajority(_))
        };
        if step.0.iter().any(is_failure)
            && let Some(youngest) = self.sessions.iter().map(|tracked| tracked.session.opened).max()
        {
            sleep(SYNC_DELAY.saturating_sub(youngest.elapsed()));
        }
    }

    fn apply(&mut self, number: usize, step: &Step, violations: &mut Vec<Violation>) -> History {
        let mut history = History {
            before: self.model.clone(),
            phases: Vec::new(),
            was_warned: false,
            outage_began: self.outage_began,
            disks_were_slow: self.disks_were_slow,
        };
        let phase = |action, began, model: &Model| Phase {
            action,
            began,
            applied: Instant::now(),
            model: model.clone(),
            forwarders: Vec::new(),
        };
        for &action in &step.0 {
            if let Some(previous) = history.phases.last_mut() {
                previous.forwarders = self.forwarders.take();
            }
            println!("{:.3} {action}", Timestamp::now());
            history.was_warned |= self.testbed.warns_of_realserver(action);
            let began = Instant::now();
            self.model.apply(action);
            let is_settled = history.phases.is_empty() && self.model.faults.is_empty();
            let concerns_members = matches!(action, Action::ChangeMembers | Action::End(Fault::Node(..)));
            let is_unhindered =
                is_settled || concerns_members && schedule::allows(&self.model, Action::ChangeMembers);
            let operator = if is_unhindered { self.operator.as_mut() } else { None };
            let result = operator
                .and_then(|it| it.carry_out(number, &mut self.testbed.cluster, &mut self.model, action));
            if let Err(answer) = result.unwrap_or_else(|| self.testbed.apply(&mut self.model, action)) {
                violations.push(Rule::Commands.violated(format!("lvsd has answered {answer}")));
            }
            if let Action::Begin(Fault::Node(..), _) = action {
                self.outage_began = Instant::now();
                history.outage_began = self.outage_began;
            }
            self.forwarders.update(&self.model, &self.testbed.cluster);
            history.phases.push(phase(Some(action), began, &self.model));
            if let Action::Begin(_, time) = action {
                sleep(time);
            }
        }
        if history.phases.is_empty() {
            history.phases.push(phase(None, Instant::now(), &self.model));
        }
        history
    }

    /// Adds the violations whose grace has ended, and returns whether nothing is left to wait for.
    fn observe(
        &mut self,
        history: &mut History,
        counts: &mut Counts,
        is_last: bool,
        violations: &mut Vec<Violation>,
    ) -> bool {
        let (began, age) = (Instant::now(), history.now().applied.elapsed());
        history.phases.last_mut().unwrap().forwarders = self.forwarders.current();
        let ask =
            |it: &Tracked| it.is_due(history, is_last).then(|| it.session.send_request()).map(|()| began);
        let mut asked = self.sessions.iter().map(ask).collect::<Vec<_>>().into_iter();
        let mut found = placement::owners(history);
        found.extend(placement::expired_routes(history));
        found.extend(placement::assignments(history, |vip| provider::assignee(&self.testbed.cluster, vip)));
        found.extend(placement::occasions(history, |node, vip| {
            hooks::last_occasion(&self.testbed.cluster, node, vip)
        }));
        let requests = clients::burst(&self.clients, BURST);
        sleep(self.answer_time());
        found.extend(requests.iter().filter_map(|it| requests::after_step(history, it)));

        history.phases.last_mut().unwrap().forwarders = self.forwarders.current();
        found.extend(
            requests.iter().filter_map(|it| requests::during_step(history, it, &mut self.exemptions)),
        );
        self.sessions.retain(|session| {
            let violation = session.judge(history, asked.next().unwrap());
            found.extend(violation.clone());
            counts.note_session(history, session);
            let is_broken = violation.is_some_and(|it| age >= it.grace);
            if is_broken {
                self.testbed.print_connections(session.session.source.ip());
            }
            !is_broken
        });
        found.extend(self.local_clients.iter_mut().flat_map(|it| it.judge(history)));
        let mut is_changing =
            history.now().forwarders.iter().any(|it| it.changed.is_some_and(|at| at + PAUSE > began));
        is_changing |= placement::may_still_return(history);
        for director in self.model.connected() {
            let status = self.testbed.status(director);
            found.extend(reports::status(history, director, &status));
            found.extend(reports::lost_vlan(history, director, &status));
            found.extend(files::judge(
                history,
                director,
                &self.testbed.cluster.directors[director].file(),
                &status,
            ));
            counts.note_status(director, &status);
            self.testbed.end_distrust(director, &status);
            is_changing |= self.has_unready_director(&status);
        }
        found.extend(self.alerts.judge(history, &self.webhook.messages_with_times()));
        if !runs_release() {
            found.extend(reports::incidents(history, &self.pagerduty.open_incidents()));
        }

        let (due, pending): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|it| age >= it.grace || self.known.contains(&it.what));
        violations.extend(due);
        if let Some(first) = pending.first() {
            println!("after {age:.1?}, waiting because {}", first.what);
        }
        pending.is_empty() && (!is_changing || age > history.grace() + 2 * PAUSE)
    }

    /// The time that a session gets for its answer. A persistent client needs two round trips, and each crosses the links of two nodes if
    /// its realserver runs on another director.
    fn answer_time(&self) -> Duration {
        match self.model.slowness {
            Some(Slowness::Links(delay)) => ROUND_TRIP + 4 * delay,
            Some(Slowness::Disks(_)) | None => ROUND_TRIP,
        }
    }

    /// Whether a director is still returning. The times of the next step would not apply to it.
    fn has_unready_director(&self, status: &Value) -> bool {
        let mut directors = self.model.connected().filter(|it| self.model.failed_disk() != Some(*it));
        directors.any(|it| !status["cluster"]["nodes"][it]["not_ready"].is_null())
    }

    /// Gives each server that gets new clients a session of each kind.
    fn open_sessions(&mut self, now: &Phase) {
        for service in self.model.services().filter(|it| now.has_answer(*it)) {
            let kinds = Kind::all_of(&self.model.scenario.services[service]);
            let directors = now.forwarders_of(service).last.iter();
            let servers: BTreeSet<usize> =
                directors.flat_map(|it| self.model.answering(*it, service)).collect();
            let wanted = servers
                .iter()
                .flat_map(|&realserver| kinds.iter().map(move |&kind| Slot { realserver, kind }));
            let missing = wanted.filter(|slot| !self.sessions.iter().any(|tracked| tracked.slot == *slot));
            let opened = self.clients[service].open_sessions(missing.collect());
            self.sessions.extend(opened.into_iter().map(|(slot, session)| Tracked::new(slot, session)));
        }
    }
}
