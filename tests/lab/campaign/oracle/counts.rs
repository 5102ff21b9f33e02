//! Rule 6 for planned moves: the number of surviving connections in `last_move` agrees with the clients.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::three_directors::NAMES;
use jiff::Timestamp;
use serde_json::Value;

use super::connections::Tracked;
use super::{History, Rule, Violation};
use crate::campaign::action::{Action, Command};
use crate::campaign::model::Model;
use crate::campaign::scenario::Form;

/// A former owner finds only the handshakes whose last SYN is younger.
const MAX_HANDSHAKE_AGE: Duration = Duration::from_secs(10);

/// What lvsd and the clients say about the moves of one step.
pub(crate) struct Counts {
    began: Timestamp,
    /// The `last_move` of this step, by VIP and reporting director.
    reports: BTreeMap<(usize, usize), Value>,
    /// A connection whose loss only a move explains, by VIP.
    losses: BTreeMap<usize, String>,
    /// The filler's connections before the step, by director. Empty without a filler.
    filler: Vec<u32>,
    /// The last packet of the oldest half-open connection to the first VIP before a planned move. Known only with a filler.
    oldest_handshake: Option<Timestamp>,
}

impl Counts {
    pub(crate) fn begin(filler: Vec<u32>, oldest_handshake: Option<Timestamp>) -> Self {
        Self {
            began: Timestamp::now(),
            reports: BTreeMap::new(),
            losses: BTreeMap::new(),
            filler,
            oldest_handshake,
        }
    }

    pub(crate) fn note_status(&mut self, director: usize, status: &Value) {
        for vip in status["vips"].as_array().unwrap() {
            let Some(at) = vip["last_move"]["at"].as_str() else { continue };
            if at.parse::<Timestamp>().unwrap() >= self.began {
                let index = vip["name"].as_str().unwrap().trim_start_matches("vip").parse().unwrap();
                self.reports.insert((index, director), vip["last_move"].clone());
            }
        }
    }

    pub(crate) fn note_session(&mut self, history: &History, tracked: &Tracked) {
        if tracked.is_lost_by_move(history) {
            let vip = history.before.scenario.service_of(tracked.slot.realserver).vip;
            self.losses.insert(vip, tracked.session.to_string());
        }
    }

    /// Judges a finished step. `filler` has the filler's present connections, by director.
    pub(crate) fn judge(&self, history: &History, filler: &[u32]) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (&(vip, director), report) in &self.reports {
            let Some(&from) = history.phases[0].forwarders[vip].first.first() else { continue };
            let Some(&to) = history.now().forwarders[vip].last.first() else { continue };
            if history.has_lost_forwarder(vip) || !history.has_moved(vip) || report["to"] != NAMES[to] {
                continue;
            }
            let mut loss = self.losses.get(&vip).map(String::as_str);
            if vip == 0 && filler.get(to) < self.filler.get(from) {
                loss = Some("a part of the filler");
            }
            let survived = &report["connections"];
            let total = &report["connections_total"];
            // After several moves, a connection can have been lost before the reported move.
            let is_only_move = from != to && history.forwarders_seen(vip).len() == 2;
            // An unverified number is only a lower bound. Earlier releases lack the key.
            let reports_loss = survived != total && report["verified"] != false;
            let truth = match loss {
                Some(client) if survived == total && is_only_move => format!("{client} is lost"),
                None if reports_loss && history.models().all(|model| has_all_realservers(model, vip)) => {
                    "no client has lost one".to_owned()
                }
                _ => continue,
            };
            violations.push(Rule::Reports.violated(format!(
                "{} says that {survived} of {total} connections of vip{vip} survived, but {truth}",
                NAMES[director]
            )));
        }
        violations.extend(self.judge_filler(history, filler));
        violations
    }

    /// A single move by a command, in a cluster without faults, must have a report that includes the filler.
    fn judge_filler(&self, history: &History, filler: &[u32]) -> Option<Violation> {
        let [phase] = history.phases.as_slice() else { return None };
        let from = *phase.forwarders[0].first.first()?;
        let to = *phase.forwarders[0].last.first()?;
        let count = *self.filler.get(from)?.min(filler.get(to)?);
        let scenario = &phase.model.scenario;
        let is_planned =
            matches!(phase.action?, Action::Command(_, Command::Move { .. } | Command::Standby(_)));
        let is_only_move = from != to && history.forwarders_seen(0).len() == 2;
        if !is_planned || !is_only_move || scenario.vips[0].is_routed || !phase.model.faults.is_empty() {
            return None;
        }
        // In a large table, UDP flows and old handshakes that only the kernel still counts leave a report unverified.
        let has_flows = scenario
            .services
            .iter()
            .any(|service| service.vip == 0 && (service.is_udp || service.form == Form::Protocols));
        let report = self.reports.get(&(0, from)).unwrap_or(&Value::Null);
        let may_be_unverified = has_flows || self.has_old_handshake(report);
        // Such a report still has to confirm each connection that it knows, or the UDP flows in its number could hide lost TCP connections.
        let confirms_all_known =
            report["connections"] == report["connections_total"] || !has_all_realservers(&phase.model, 0);
        if report["connections"].as_u64() >= Some(count.into())
            && (report["verified"] != false || (may_be_unverified && confirms_all_known))
        {
            return None;
        }
        Some(Rule::Reports.violated(format!(
            "{count} connections of the filler survived, but {} reports {report}",
            NAMES[from]
        )))
    }

    /// Whether a handshake was too old for a handover at the time of a `last_move`.
    fn has_old_handshake(&self, report: &Value) -> bool {
        let (Some(handshake), Some(at)) = (self.oldest_handshake, report["at"].as_str()) else {
            return false;
        };
        handshake + MAX_HANDSHAKE_AGE <= at.parse::<Timestamp>().unwrap()
    }
}

/// Whether each director can continue all connections of a VIP. lvsd also counts those that no client watches, such as past UDP flows.
fn has_all_realservers(model: &Model, vip: usize) -> bool {
    let scenario = &model.scenario;
    (0..scenario.realservers.len()).filter(|realserver| scenario.service_of(*realserver).vip == vip).all(
        |realserver| {
            (0..scenario.directors).all(|director| {
                model.passes(director, realserver)
                    && !model.missing_drains.contains(&(director, realserver))
                    && !model.forgotten_drains.contains(&(director, realserver))
            })
        },
    )
}
