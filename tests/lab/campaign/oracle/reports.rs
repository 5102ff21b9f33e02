//! Rule 6: the status and the alerts say what clients see.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use harness::three_directors::NAMES;
use jiff::Timestamp;
use serde_json::Value;

use super::{History, Phase, Rule, Violation};
use crate::campaign::action::{Action, Fault, Outage};
use crate::campaign::config::DEADTIME;

/// docs/reference/status.md, "Other directors": the longest time between two summaries.
const SUMMARY: Duration = Duration::from_secs(10);
/// `MIN_PAUSE` in crates/cluster/src/sync/shortfall.rs: the shortest pause between two repairs, which applies to small tables.
const REPAIR: Duration = Duration::from_secs(10);
/// docs/guides/alerts.md, "Alerts of a cluster": outages can wait for 10 s, and lvsd decides once per second.
const ALERT: Duration = Duration::from_secs(11);
/// The same section: directors can disagree about the sender for 13 s after a return. They notice the return with the next heartbeat,
/// and decide once per second.
const DISAGREEMENT: Duration = Duration::from_secs(14).saturating_add(DEADTIME);

/// The services for which no director with their VIP has a realserver.
fn unserved(now: &Phase) -> impl Iterator<Item = usize> {
    now.model.services().filter(|service| {
        now.forwarders_of(*service).last.iter().all(|it| now.model.serving(*it, *service).is_empty())
    })
}

/// Whether the step concerns other services, and the owner has had all realservers of this one. A failure that only a standby sees is no
/// outage, except for routed VIPs (docs/guides/alerts.md, "Alerts of a cluster").
fn is_unaffected(history: &History, service: usize) -> bool {
    let (model, vip) = (&history.before, history.before.scenario.services[service].vip);
    let has_all = |owner| {
        model.scenario.pool(service).all(|it| model.passes(owner, it))
            && !model.serving(owner, service).is_empty()
    };
    history.rule_for_harm(service) == Rule::Isolation
        && !model.scenario.vips[vip].is_routed
        && history.forwarders_seen(vip).into_iter().all(has_all)
}

fn is_about_missing_copies(problem: &Value) -> bool {
    problem["what"].as_str().unwrap().contains("connections or their realservers")
}

/// A director lacks the connections of a realserver that only the others drain (docs/rules/kernel.md, "Draining"). The status reports that
/// (docs/rules/failover.md, "Missing copies of connections").
fn is_about_missing_drain(now: &Phase, problem: &Value) -> bool {
    let is_named = |&(director, realserver): &(usize, usize)| {
        now.model.scenario.service_of(realserver).drains
            && problem["object"] == format!("node {}", NAMES[director])
    };
    is_about_missing_copies(problem) && now.model.missing_drains.iter().any(is_named)
}

pub(crate) fn status(history: &History, director: usize, status: &Value) -> Vec<Violation> {
    let (now, node, health) = (history.now(), NAMES[director], &status["health"]);
    let problems = status["problems"].as_array().unwrap();
    let (mut wrong, mut grace) = (Vec::new(), history.grace() + SUMMARY);
    for service in unserved(now) {
        let name = &now.model.scenario.services[service].name;
        let is_named = problems
            .iter()
            .any(|it| ["object", "what"].iter().any(|key| it[key].as_str().unwrap().contains(name)));
        if health == "ok" || !is_named {
            wrong.push(format!("{name} has no realserver, but the status of {node} does not say so"));
        }
    }
    let is_about_standby = |problem: &Value| {
        problem["what"].as_str().unwrap().starts_with("redundancy is lost")
            && now.model.standby.iter().any(|node| problem["object"] == format!("node {}", NAMES[*node]))
    };
    let is_about_slow_disk = |problem: &Value| {
        problem["what"].as_str().unwrap().contains("is on a slow disk") && history.had_slow_disks()
    };
    let is_explained = !problems.is_empty()
        && problems
            .iter()
            .all(|it| is_about_missing_drain(now, it) || is_about_standby(it) || is_about_slow_disk(it));
    if now.model.faults.is_empty() && unserved(now).next().is_none() && health != "ok" && !is_explained {
        println!("{node} has the problems {}", status["problems"]);
        if problems.iter().all(is_about_missing_copies) {
            grace += REPAIR;
        }
        let objects: Vec<_> = problems.iter().filter_map(|it| it["object"].as_str()).collect();
        wrong.push(format!("all is well, but the status of {node} is {health} because of {objects:?}"));
    }
    wrong.into_iter().map(|what| Rule::Reports.violated_after(grace, what)).collect()
}

/// The status names a director that has lost its VLAN and is heard on another link, and no director that works.
pub(crate) fn lost_vlan(history: &History, director: usize, status: &Value) -> Vec<Violation> {
    let model = &history.now().model;
    let vips = status["vips"].as_array().unwrap();
    let isolated: Vec<_> = vips.iter().filter_map(|vip| vip["isolated"].as_array()).flatten().collect();
    let mut violations = Vec::new();
    for (node, name) in NAMES.iter().enumerate() {
        let is_named = isolated.iter().any(|entry| *entry == name);
        let error = match model.outage(node) {
            Some(Outage::WithoutVlan) if model.scenario.has_two_links && !is_named => "does not call",
            None if is_named => "wrongly calls",
            _ => continue,
        };
        let what = format!("the status of {} {error} {name} cut off", NAMES[director]);
        violations.push(Rule::Reports.violated_after(history.grace(), what));
    }
    violations
}

/// docs/reference/webhooks.md, "A service without a realserver". During a fault, directors can disagree, or be unable to resolve an incident.
pub(crate) fn incidents(history: &History, open: &[Value]) -> Vec<Violation> {
    let model = &history.now().model;
    let outages = open.iter().filter(|incident| incident["class"] == "service_down");
    let reported: BTreeSet<_> = outages.filter_map(|incident| incident["component"].as_str()).collect();
    let is_down =
        |service: &usize| model.connected().all(|director| model.serving(director, *service).is_empty());
    let down: BTreeSet<_> = model
        .services()
        .filter(is_down)
        .map(|service| model.scenario.services[service].name.as_str())
        .collect();
    let mut wrong = Vec::new();
    for name in down.difference(&reported) {
        wrong.push(format!("{name} has no realserver, but no incident service_down"));
    }
    if model.faults.is_empty() {
        for name in reported.difference(&down) {
            wrong.push(format!("the outage of {name} has ended, but its incident service_down is open"));
        }
    }
    wrong.into_iter().map(|what| Rule::Reports.violated_after(history.grace() + ALERT, what)).collect()
}

/// docs/guides/alerts.md, "Alerts of a cluster": each part of a divided cluster sends its own messages. A director without a majority is
/// cut off only if it has no VIP, and routed VIPs need no majority.
fn has_two_sending_parts(now: &Phase) -> bool {
    let scenario = &now.model.scenario;
    let is_partitioned = |director| now.model.outage(director) == Some(Outage::Partitioned);
    (0..scenario.directors).any(is_partitioned) && scenario.vips.iter().any(|vip| vip.is_routed)
}

fn has_same_content(one: &Value, other: &Value) -> bool {
    ["service", "occasion", "summary"].iter().all(|key| one[key] == other[key])
}

/// What the recipient of the alerts knows.
#[derive(Default)]
pub(crate) struct Alerts {
    received: usize,
    /// The last message about each service, and whether it may be repeated.
    latest: BTreeMap<usize, (Value, bool)>,
    /// When a director returned, until all messages from the following [`DISAGREEMENT`] are judged.
    returned: Option<Instant>,
    /// The last observation of each service in a step that could cause its outage.
    affected_until: BTreeMap<usize, Timestamp>,
}

impl Alerts {
    /// Whether a message was written in a recent step that could cause an outage of the service. While a director loses its connectivity,
    /// messages wait for longer than a step lasts; see [`ALERT`]. The attempt to send a message can take as long again.
    fn has_cause(&self, service: usize, message: &Value) -> bool {
        let written: Timestamp = message["at"].as_str().unwrap().parse().unwrap();
        self.affected_until
            .get(&service)
            .is_some_and(|until| written <= *until && Timestamp::now() <= *until + 2 * ALERT)
    }

    /// Takes all messages since the start. An outage needs one alert, and a further one only if other realservers fail.
    pub(crate) fn judge(&mut self, history: &History, messages: &[Value]) -> Vec<Violation> {
        let (now, mut violations) = (history.now(), Vec::new());
        // An outage is reported again after a restart, and a message can arrive twice if its director fails or is separated.
        let may_repeat = history.has_return()
            || history.actions().any(|it| matches!(it, Action::Begin(Fault::Node(..), _)));
        self.latest.values_mut().for_each(|(_, flag)| *flag |= may_repeat);
        let returned = history.director_return().or(self.returned);
        self.returned = returned.filter(|at| at.elapsed() < DISAGREEMENT);
        for service in history.before.services().filter(|service| !is_unaffected(history, *service)) {
            self.affected_until.insert(service, Timestamp::now());
        }
        for (index, message) in messages.iter().enumerate().skip(self.received) {
            println!(
                "alert of {}: {} {} {}",
                message["node"], message["service"], message["occasion"], message["summary"]
            );
            let services = &now.model.scenario.services;
            let Some(service) = services.iter().position(|it| message["service"] == *it.name) else {
                continue;
            };
            let is_allowed_copy = (returned.is_some() || has_two_sending_parts(now))
                && messages[..index]
                    .iter()
                    .any(|it| has_same_content(it, message) && it["node"] != message["node"]);
            let lacks_cause = is_unaffected(history, service) && !self.has_cause(service, message);
            if message["occasion"] == "down" && !is_allowed_copy && lacks_cause {
                violations.push(
                    Rule::Isolation
                        .violated(format!("an alert reports service{service}, whose owner misses nothing")),
                );
            }
            if let Some((former, false)) = self.latest.insert(service, (message.clone(), may_repeat))
                && has_same_content(&former, message)
                && !is_allowed_copy
                && unserved(now).any(|it| it == service)
            {
                let (first, second) = (&former["node"], &message["node"]);
                violations.push(Rule::Reports.violated(format!(
                    "{first} and {second} have sent the same alert about service{service}"
                )));
            }
        }
        self.received = messages.len();
        self.latest.retain(|service, _| now.model.scenario.services[*service].is_in_file);
        for service in unserved(now) {
            if self.latest.get(&service).is_none_or(|(message, _)| message["occasion"] != "down") {
                let what = format!("service{service} has no realserver, but no alert says so");
                violations.push(Rule::Reports.violated_after(history.grace() + ALERT, what));
            }
        }
        violations
    }
}
