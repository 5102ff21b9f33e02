//! Prints the results.

use std::time::Duration;

use common::failover::daemon::Timing;
use common::failover::udp_probe::Interruption;

use crate::Figures;

pub(crate) fn timers(timing: &Timing) -> String {
    format!("heartbeat {:?}, deadtime {:?}", timing.heartbeat, timing.deadtime)
}

pub(crate) fn head(title: &str) {
    println!("\n{title}");
    row("", "lvsd", "keepalived", "ratio", "");
}

/// Prints all figures, with the limits of the two gaps unless they are empty.
pub(crate) fn print(ours: &Figures, theirs: &Figures, [cut_limit, stop_limit]: [&str; 2]) {
    interruptions("cut off", &ours.cut, &theirs.cut, cut_limit);
    interruptions("stopped", &ours.stop, &theirs.stop, stop_limit);
    let requests = |figures: &Figures| {
        let requests = figures.requests;
        format!("{} of {}", requests.failed, requests.answered + requests.failed)
    };
    row("stopped: requests failed", &requests(ours), &requests(theirs), "", "0");
    pair("two owners, of 8 s (s)", ours.two_owners.as_secs_f64(), theirs.two_owners.as_secs_f64(), "0");
    pair("heartbeats (bytes/s)", ours.heartbeat_bytes, theirs.heartbeat_bytes, "");
}

fn interruptions(what: &str, ours: &[Interruption], theirs: &[Interruption], limit: &str) {
    let times = |all: &[Interruption]| all.iter().map(|interruption| interruption.gap).collect::<Vec<_>>();
    gaps(&format!("{what}: gap (ms)"), &times(ours), &times(theirs), limit);
    let lost = |all: &[Interruption]| {
        let lost: usize = all.iter().map(|interruption| interruption.lost).sum();
        let outside: usize = all.iter().map(|interruption| interruption.lost_outside_gap).sum();
        format!("{lost}, {outside} outside the gap")
    };
    row(&format!("{what}: datagrams lost"), &lost(ours), &lost(theirs), "", "");
}

fn gaps(what: &str, ours: &[Duration], theirs: &[Duration], limit: &str) {
    let (ours, theirs) = (sorted(ours), sorted(theirs));
    row(what, &spread(&ours), &spread(&theirs), &format!("{:.2}", median(&ours) / median(&theirs)), limit);
}

pub(crate) fn sorted(gaps: &[Duration]) -> Vec<f64> {
    let mut gaps: Vec<f64> = gaps.iter().map(|gap| 1e3 * gap.as_secs_f64()).collect();
    gaps.sort_by(f64::total_cmp);
    gaps
}

fn median(sorted: &[f64]) -> f64 {
    sorted[sorted.len() / 2]
}

pub(crate) fn spread(sorted: &[f64]) -> String {
    format!("{:.0} ({:.0}..{:.0})", median(sorted), sorted[0], sorted[sorted.len() - 1])
}

fn pair(what: &str, ours: f64, theirs: f64, limit: &str) {
    let ratio = if theirs > 0.0 { format!("{:.2}", ours / theirs) } else { String::new() };
    row(what, &format!("{ours:.2}"), &format!("{theirs:.2}"), &ratio, limit);
}

fn row(what: &str, ours: &str, theirs: &str, ratio: &str, limit: &str) {
    let limit = if limit.is_empty() { String::new() } else { format!("  (limit: {limit})") };
    println!("  {what:<26}  {ours:<24}  {theirs:<24}  {ratio:>5}{limit}");
}
