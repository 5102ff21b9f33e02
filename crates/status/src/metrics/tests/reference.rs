//! Generates `docs/reference/metrics.md` from the text that Prometheus gets.

use std::fmt::Write as _;

use regex::Regex;
use support::events::Events;

use crate::Path;
use crate::metrics::{render, wrong_tokens};
use crate::sample::rich;

const INTRODUCTION: &str = "\
# Metrics

This list is generated from the program. The [status reference](status.md#metrics) shows how to let Prometheus read the metrics, and has
further notes on some of them.

| metric | type | labels | meaning |
|---|---|---|---|
";

/// The text of a director that has a sample of each metric.
fn all_metrics() -> String {
    let mut status = rich();
    let realserver = &mut status.services[0].realservers[0];
    let check = realserver.check.as_deref().unwrap().clone();
    realserver.path = Some(Box::new(Path { works: true, vip: "192.0.2.205:80".parse().unwrap(), check }));
    realserver.source_ports_used = Some(1);
    realserver.other_role = true;
    render(&status, &Events::default().totals()).unwrap() + &wrong_tokens(&status, 0).unwrap()
}

#[test]
fn the_reference_lists_each_metric() {
    let family = Regex::new(r"# HELP (\S+) (.*)\n# TYPE \S+ (.*)\n([^#\n].*)?").unwrap();
    let label = Regex::new(r#"[{,](\w+)=""#).unwrap();
    let mut rows = Vec::new();
    let mut unsampled = Vec::new();
    let metrics = all_metrics();
    for found in family.captures_iter(&metrics) {
        let (name, help, kind) = (&found[1], &found[2], &found[3]);
        let Some(sample) = found.get(4) else {
            unsampled.push(name.to_owned());
            continue;
        };
        let labels: Vec<_> = label.captures_iter(sample.as_str()).map(|it| format!("`{}`", &it[1])).collect();
        rows.push(format!("| `{name}` | {kind} | {} | {help} |", labels.join(", ")));
    }
    assert!(unsampled.is_empty(), "without a sample, the labels of these metrics are unknown: {unsampled:?}");
    rows.sort();

    let mut page = INTRODUCTION.to_owned();
    for row in rows {
        writeln!(page, "{row}").unwrap();
    }
    fixtures::assert_golden("docs/reference/metrics.md", &page);
}
