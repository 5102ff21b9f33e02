//! The periods of a service, and their alerts.

use std::time::Duration;

use indexmap::IndexMap;

use super::File;
use super::monitors::{intervals, variables};
use super::syntax::time;
use crate::document::{Keys, Value};
use crate::import::directive::{Block, Directive};
use crate::import::draft::Alert;
use crate::import::programs::Command;
use crate::import::words::{Syntax, split};

const OCCASIONS: [(&str, &str); 3] = [("alert", "down"), ("upalert", "up"), ("startupalert", "startup")];

/// The options of mon's `alertevery`, each with the equivalent value of lvsd's `compare` key.
const COMPARISONS: [(&str, Option<&str>); 5] = [
    ("", None),
    ("summary", None),
    ("observe_detail", Some("detail")),
    ("strict", Some("nothing")),
    ("ignore_summary", Some("nothing")),
];

/// The shortest interval between repeated alerts (`every`) that lvsd accepts.
const MIN_EVERY: Duration = Duration::from_secs(1);

impl File<'_> {
    /// Returns one alert for each distinct command line in each `period` of a service.
    pub(super) fn alerts(&self, service: &Directive) -> Vec<Alert> {
        let (interval, failure_interval) = intervals(service);
        let mut alerts = Vec::new();
        for period in service.block.all("period") {
            // Strip the optional `LABEL:` prefix, which only distinguishes equal periods in mon.
            let times = match period.word(1).split_once(':') {
                Some((label, times)) if !label.contains('{') => times.trim(),
                _ => period.word(1),
            };
            let mut limits =
                Keys::default().with_some("period", Some(times).filter(|times| !times.is_empty()));
            limits.extend(&self::limits(&period.block, failure_interval.unwrap_or(interval)));

            for (lines, occasions) in programs(&period.block) {
                let Some(first) = lines.first() else { continue };
                let mut words = split(first.word(1), Syntax::Perl);
                if words.first().is_some_and(|word| word.starts_with("exit=")) {
                    let exit_option = words.remove(0);
                    first.note(format!("{exit_option} is left out: the program runs after each failure, whatever the exit status"));
                }
                if let Some(program) = words.first_mut() {
                    *program = self.find_program("alertdir", "alert.d", program);
                }
                let command = Command::new(words, None);
                let mut keys = Keys::default().with("on", Value::texts(occasions));
                keys.extend(&command.keys());
                keys.extend(&limits);

                let describe_alert = || format!("an [[alert]] with {}", Value::from(keys.clone()));
                // `accepts` adds notes to the line, so it is called for all lines.
                let mut is_accepted = false;
                for line in &lines {
                    is_accepted |= self.machine.programs.accepts(line, &command, describe_alert);
                }
                if is_accepted {
                    alerts.push((period.at.clone(), keys));
                }
            }
        }

        if !alerts.is_empty() {
            for variable in variables(service) {
                variable.mark_read(1);
                variable.note("the programs of alerts do not get this variable: if they need it, set it in a script that calls them");
            }
        }
        alerts
    }
}

/// Groups the `alert`, `upalert` and `startupalert` lines of a period by command, each group with its values for `on`.
fn programs(period: &Block) -> Vec<(Vec<&Directive>, Vec<&'static str>)> {
    let mut programs: IndexMap<&str, Vec<_>> = IndexMap::new();
    for (name, occasion) in OCCASIONS {
        for line in period.all(name) {
            programs.entry(line.word(1)).or_default().push((line, occasion));
        }
    }
    programs.into_values().map(|lines| lines.into_iter().unzip()).collect()
}

/// The keys that limit how often an alert is sent. Without `alertevery`, mon alerts after each failed check, so `every` is `interval`.
fn limits(period: &Block, interval: Duration) -> Keys {
    let every = period.find("alertevery").and_then(|directive| {
        let (every, word) =
            directive.word(1).split_once(char::is_whitespace).unwrap_or_else(|| (directive.word(1), ""));
        let comparison = COMPARISONS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word.trim()));
        if word.trim().eq_ignore_ascii_case("ignore_summary") {
            directive
                .note("compare = \"nothing\" also holds back the alert about a new outage within this time");
        }
        directive.parse("a time, and what to compare", |_| {
            let (_, compare) = comparison?;
            Some((time(every)?, compare))
        })
    });

    let after = period.find("alertafter").and_then(|directive| {
        directive.parse("a number, a time, or both", |text| match text.split_once(char::is_whitespace) {
            Some((count, within)) => Some(
                Keys::default()
                    .with("count", count.parse::<u32>().ok()?)
                    .with("within", time(within.trim())?)
                    .into(),
            ),
            None => text.parse::<u32>().map(Value::from).ok().or_else(|| time(text).map(Value::from)),
        })
    });

    Keys::default()
        .with_some("after", after)
        .with("every", every.map_or(interval, |(every, _)| every).max(MIN_EVERY))
        .with("append_every", false)
        .with_some("compare", every.and_then(|(_, comparison)| comparison))
        .with_some("limit", period.number::<u32>("numalerts").filter(|limit| *limit > 0))
        .with_some(
            "up_after",
            period.find("upalertafter").and_then(|line| line.parse("a time such as 30s or 5m", time)),
        )
        .with_some("always_up", period.flag("no_comp_alerts").filter(|always| *always))
}
