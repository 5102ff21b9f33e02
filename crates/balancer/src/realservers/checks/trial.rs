//! Runs the new and changed checks of a configuration once, for `lvsd plan --try`. The results change no realserver's health.

mod probes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use healthcheck::{Check, CheckContext, CheckId, Code, Monitor, Outcome, Prober, Via};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use support::format::listed;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::programs::{MAX_PROGRAMS, with_state_directory};
use crate::realservers::health::Key;
use probes::{Probe, ProbeId, new_probes};

/// The most checks of a trial that run at the same time. The regular checks need file descriptors and processor time, too.
const MAX_RUNNING: usize = 256;
/// A trial ends after this time plus its longest `timeout`, even if checks still lack a result.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most causes, and the most realservers for each cause, in a line.
const MAX_LISTED: usize = 3;

/// The new and changed checks of a configuration.
pub struct Trial {
    /// The checks of each realserver or host.
    targets: BTreeMap<Key, Vec<Probe>>,
    /// The number of realservers of each service.
    sizes: HashMap<String, usize>,
}

/// The results of the tried checks of a service, of a ping host, or of a monitor of this director.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tried {
    /// For example `service http` or `ping 192.0.2.1`.
    pub object: String,
    /// The name of the service, if the object is a service.
    #[serde(default)]
    pub service: Option<String>,
    /// The number of all realservers of a service, including the realservers whose checks do not change.
    pub realservers: Option<usize>,
    pub results: Vec<TrialResult>,
}

/// The worst result among the tried checks of one realserver or host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialResult {
    pub realserver: Option<String>,
    pub verdict: TrialVerdict,
    /// For example `status 404 Not Found`.
    pub detail: String,
    /// Known only on the node that has run the trial.
    #[serde(skip)]
    target: Option<Key>,
}

/// Whether a tried check would pass after a reload.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema, strum::Display,
)]
#[serde(rename_all = "lowercase")]
pub enum TrialVerdict {
    #[strum(to_string = "would pass")]
    Pass,
    #[strum(to_string = "gave no result")]
    Unknown,
    #[strum(to_string = "would fail")]
    Fail,
}

impl Tried {
    pub fn verdicts(&self) -> impl Iterator<Item = (&Key, TrialVerdict)> {
        self.results.iter().filter_map(|result| Some((result.target.as_ref()?, result.verdict)))
    }
}

impl Trial {
    #[must_use]
    pub fn new(config: &Config, active: &Config) -> Self {
        let targets = new_probes(config, active);
        let sizes = config
            .services
            .iter()
            .map(|service| (service.name.to_string(), service.realservers.len()))
            .collect();
        Self { targets, sizes }
    }

    /// The realservers, hosts and monitors with a check that does not run yet.
    #[must_use]
    pub fn into_targets(mut self) -> Vec<Key> {
        self.targets.retain(|_, probes| probes.iter().any(|probe| !probe.is_running));
        self.targets.into_keys().collect()
    }

    #[must_use]
    pub fn time_limit(&self) -> Duration {
        let timeouts = self.targets.values().flatten().map(|probe| probe.monitor.timeout);
        TIMEOUT.saturating_add(timeouts.max().unwrap_or_default())
    }

    /// Runs the checks. Dropping the future ends them.
    pub async fn run(self, state_directory: &Path) -> Vec<Tried> {
        let mut outcomes = HashMap::new();
        let all_probes: Vec<_> = self.targets.values().flatten().collect();
        let checks = run_all(all_probes, &mut outcomes, state_directory);
        // After a timeout, `outcomes` has the results so far.
        let _ = tokio::time::timeout(self.time_limit(), checks).await;

        let mut tried: Vec<Tried> = Vec::new();
        for (key, probes) in &self.targets {
            let verdicts = probes.iter().map(|probe| judge(probe, outcomes.get(&probe.id())));
            let worst = verdicts.max();
            let Some((verdict, detail)) = worst else { continue };
            let mut result = TrialResult { realserver: None, verdict, detail, target: Some(key.clone()) };
            let mut realservers = None;
            let object;
            if let Key::Realserver(service, name) = key {
                object = format!("service {service}");
                realservers = self.sizes.get(service.as_str()).copied();
                result.realserver = Some(name.to_string());
            } else {
                object = key.object().to_string();
            }

            // The keys are sorted, so the realservers of a service follow each other.
            match tried.last_mut() {
                Some(last) if last.object == object => last.results.push(result),
                _ => {
                    let service = key.service().map(ToString::to_string);
                    tried.push(Tried { object, service, realservers, results: vec![result] });
                }
            }
        }
        tried
    }
}

async fn run_all(mut waiting: Vec<&Probe>, outcomes: &mut HashMap<ProbeId, Outcome>, state_directory: &Path) {
    // A new prober reads the CA certificates again, and takes no slot from the programs of the regular checks.
    let prober = Arc::new(Prober::new(MAX_PROGRAMS));
    waiting.sort_unstable_by_key(|probe| probe.id());
    waiting.dedup_by_key(|probe| probe.id());

    let mut running = JoinSet::new();
    loop {
        while running.len() < MAX_RUNNING
            && let Some(probe) = waiting.pop()
        {
            let prober = Arc::clone(&prober);
            let monitor = with_state_directory(Arc::clone(&probe.monitor), state_directory);
            let id = probe.id();
            let address = probe.address;
            running.spawn(async move { (id, run_once(&prober, address, &monitor).await) });
        }
        let Some(result) = running.join_next().await else { return };
        if let Ok((id, outcome)) = result {
            outcomes.insert(id, outcome);
        }
    }
}

/// Returns the first result of a check. An `idle` check reports that result while it keeps running.
async fn run_once(prober: &Prober, address: SocketAddr, monitor: &Monitor) -> Outcome {
    let (sender, mut reports) = mpsc::channel(1);
    let mut check = pin!(prober.check(address, monitor, CheckContext::new(CheckId::default(), sender)));
    loop {
        tokio::select! {
            outcome = &mut check => return outcome,
            Some((_, outcome)) = reports.recv() => if !outcome.is_inconclusive {
                return outcome;
            },
        }
    }
}

fn judge(Probe { monitor, is_conclusive, .. }: &Probe, outcome: Option<&Outcome>) -> (TrialVerdict, String) {
    use TrialVerdict::{Fail, Pass, Unknown};
    let Some(outcome) = outcome else { return (Unknown, "the trial ran out of time".to_owned()) };
    let bypasses_vip = monitor.origin.via == Some(Via::Vip);
    let is_unreached = matches!(outcome.code, Code::L4Connection | Code::L4Timeout);
    let verdict = if outcome.is_inconclusive {
        Unknown
    } else if matches!(monitor.check, Check::Agent(_)) {
        match outcome.reply {
            // A silent agent does not fail its realserver.
            None => Unknown,
            Some(reply) if reply.is_up == Some(false) => Fail,
            Some(_) => Pass,
        }
    } else if is_unreached && !is_conclusive {
        Unknown
    } else if outcome.code.passed() {
        Pass
    } else {
        Fail
    };
    let remark = if bypasses_vip { ", tried without the VIP" } else { "" };
    (verdict, format!("{}{remark}", outcome.detail))
}

/// A line for each verdict, such as `service http: 2 of 3 realservers would fail: status 404 Not Found (web1, web2)`.
impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut verdicts: BTreeMap<TrialVerdict, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for TrialResult { realserver, verdict, detail, .. } in &self.results {
            let names_by_cause = verdicts.entry(*verdict).or_default();
            names_by_cause.entry(detail).or_default().extend(realserver.as_deref());
        }

        let tried = self.results.len();
        for (verdict, names_by_cause) in verdicts {
            let count: usize = names_by_cause.values().map(Vec::len).sum();
            let share = match self.realservers {
                Some(all) if tried < all => format!("{count} of {tried} new or changed realservers "),
                Some(all) => format!("{count} of {all} realservers "),
                None => String::new(),
            };
            let mut causes = Vec::new();
            for (detail, names) in names_by_cause {
                // A ping host or a monitor of this director has no realservers, and so no names to list.
                let applies_to_all = names.len() == self.realservers.unwrap_or(0);
                if applies_to_all {
                    causes.push(detail.to_owned());
                } else {
                    causes.push(format!("{detail} ({})", listed(&names, MAX_LISTED)));
                }
            }
            writeln!(f, "{}: {share}{verdict}: {}", self.object, listed(&causes, MAX_LISTED))?;
        }
        Ok(())
    }
}
