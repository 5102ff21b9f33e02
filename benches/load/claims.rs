//! What lvsd says about its connections. The status is read without its types, so that any version of lvsd can be measured.

use std::time::Duration;

use common::Outcome;
use harness::director::Director;
use harness::three_directors::NAMES;
use jiff::Timestamp;
use serde_json::Value;

use crate::report;
use crate::site::holds_within;

const EVENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Prefixes of kinds of events. Those about VIPs and nodes show when a busy guest has caused a further failover.
const REPORTED_KINDS: [&str; 5] = ["connections_", "sync_", "vip_acquired", "vip_released", "node_dead"];

/// Prints how many connections the owner expects to survive a move to this peer.
pub(crate) fn report_forecast(owner: &Director, peer: usize) -> Outcome<()> {
    let (_, text) = owner.request("GET", "/v1/status")?;
    let status: Value = serde_json::from_str(&text)?;
    let mut nodes = status["cluster"]["nodes"].as_array().into_iter().flatten();
    let node = nodes.find(|node| node["name"] == NAMES[peer]).ok_or("the status lacks the peer")?;
    let sent = &node["sync"]["sent"];
    let number =
        |key: &str| sent[key].as_u64().map_or_else(|| "unknown".to_owned(), |count| count.to_string());
    let state = sent["state"].as_str().unwrap_or("unknown");
    let forecast =
        format!("{} of {} would survive ({state})", number("connections"), number("connections_total"));
    report("lvsd's forecast", forecast);
    Ok(())
}

/// Waits a while for an event of this kind, and prints if there is none.
pub(crate) fn await_event(director: &Director, since: Timestamp, kind: &str) {
    let has_come = || director.events().iter().any(|event| event.at >= since && event.kind == kind);
    if !holds_within(EVENT_TIMEOUT, has_come) {
        report(kind, "no such event");
    }
}

/// Prints the events about connections and moves.
pub(crate) fn report_events(director: &Director, since: Timestamp) {
    for event in director.events().iter().filter(|event| event.at >= since) {
        if REPORTED_KINDS.iter().any(|prefix| event.kind.starts_with(prefix)) {
            let seconds = event.at.duration_since(since).as_secs_f64();
            report(&event.kind, format!("at {seconds:+.2}s: {}", event.what));
        }
    }
}
