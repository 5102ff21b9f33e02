//! The first results of the checks that a reload has added or changed, for the operator. Nothing is reverted because of them.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use healthcheck::CheckerHandle;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::verdict::{FirstChecks, is_after};
use crate::realservers::health::Key;

/// The first results of the checks that the last reload has added or changed.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReloadChecks {
    /// Whether further results are awaited.
    pub running: bool,
    pub failed: bool,
    /// Whether the reload has changed the text of the file, rather than only separate files.
    pub file_changed: bool,
    /// A line for each service, monitor or ping host with such checks.
    pub results: Vec<String>,
    /// How to undo the reload, if checks have failed.
    pub remedy: Option<String>,
}

/// The results of the realservers of a service, or of another object.
#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
    /// The databases that work, but have another role than the monitor demands.
    other_roles: usize,
    awaited: usize,
    first_failure: Option<String>,
}

impl Tally {
    fn describe(&self) -> String {
        let counts = [
            (self.passed, "passed"),
            (self.other_roles, "in another role"),
            (self.awaited, "without a result"),
            (self.failed, "failed"),
        ];
        let parts: Vec<_> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("{count} {what}"))
            .collect();
        let cause = self.first_failure.as_ref().map_or_default(|why| format!(" ({why})"));
        format!("{}{cause}", parts.join(", "))
    }
}

impl ReloadChecks {
    pub(super) async fn read(checker: &CheckerHandle<Key>, targets: &[Key], reloaded_at: Instant) -> Self {
        let mut tallies: BTreeMap<String, Tally> = BTreeMap::new();
        let answers = join_all(targets.iter().map(|key| checker.latest_results(key.clone()))).await;
        for (key, answer) in targets.iter().zip(answers) {
            let object = match key {
                Key::Realserver(service, _) => format!("service {service}"),
                _ => key.object().to_string(),
            };
            let tally = tallies.entry(object).or_default();
            let results = answer.unwrap_or_default();
            let mut known = results.iter().flatten();
            // A check whose CA file has changed still has its former result.
            let has_new_result = known.clone().any(|check| is_after(check, reloaded_at));
            match known.find(|check| !check.streak.passed) {
                _ if !has_new_result => tally.awaited += 1,
                Some(check) if check.outcome.has_other_role => tally.other_roles += 1,
                Some(check) => {
                    tally.failed += 1;
                    tally.first_failure.get_or_insert_with(|| check.outcome.detail.clone());
                }
                None if results.contains(&None) => tally.awaited += 1,
                None => tally.passed += 1,
            }
        }
        Self {
            running: tallies.values().any(|tally| tally.awaited > 0),
            failed: tallies.values().any(|tally| tally.failed > 0),
            results: tallies
                .iter()
                .map(|(object, tally)| format!("first checks of {object}: {}", tally.describe()))
                .collect(),
            ..Self::default()
        }
    }

    /// Adds what would decide about a revert after `lvsd apply`.
    pub(super) fn add(&mut self, verdict: FirstChecks) {
        match verdict {
            FirstChecks::Passed => {}
            // The operator learns of a failure at once, and not only after `fall` repetitions.
            FirstChecks::Running => self.running |= !self.failed,
            FirstChecks::Failed(why) => {
                self.failed = true;
                self.running = false;
                self.results.push(why);
            }
        }
    }
}
