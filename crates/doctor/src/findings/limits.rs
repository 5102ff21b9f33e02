//! The limits that checks have reached. Only the status has these findings: clients are served, so `lvsd doctor` must not fail.

use config::{Config, Diagnostic};
use healthcheck::Counters;
use status::{Code, Finding};
use support::object::Object;

use super::edit;

/// Reports the limits that health checks have reached. `paths` are the warnings about checks through VIPs that got no firewall mark.
pub fn reached_limits(
    config: &Config,
    paths: &[Diagnostic],
    checks: &Counters,
) -> impl Iterator<Item = Finding> {
    let path_findings = paths
        .iter()
        .map(|warning| Code::PathsLimited.finding(Object::File, warning.to_string(), edit(config)));
    let check_finding = checks.is_at_limit.then(|| {
        let what = format!(
            "the limit of {} simultaneous checks is reached, so further checks start late; use a shorter `timeout` or a longer `interval`",
            checks.in_flight
        );
        Code::ChecksLimited.finding("host", what, edit(config))
    });
    path_findings.chain(check_finding)
}
