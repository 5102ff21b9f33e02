//! Defines what the history records of services, nodes and realservers.
//!
//! Adding a metric also affects the file format: see `history::file`.

use support::format::{duration, rate};

use super::cluster::Node;
use super::summary::Traffic;
use super::{Protocol, Realserver, Service, Status};

/// The quantity that a chart on the status page shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    pub title: &'static str,
    unit: Unit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    One,
    PerSecond,
    BytesPerSecond,
    Seconds,
}

pub(super) const NEW: Metric = Metric { title: "new connections", unit: Unit::PerSecond };
pub(super) const BYTES_IN: Metric = Metric { title: "from clients", unit: Unit::BytesPerSecond };
pub(super) const BYTES_OUT: Metric = Metric { title: "to clients", unit: Unit::BytesPerSecond };
pub(super) const OPEN: Metric = Metric { title: "open connections", unit: Unit::One };
/// 1 while a service is up, 0 while it is not served, and a half in the other states.
pub(super) const AVAILABILITY: Metric = Metric { title: "availability", unit: Unit::One };
pub(super) const CONNECTIONS: Metric = Metric { title: "active and inactive connections", unit: Unit::One };
pub(super) const CHECKS: Metric = Metric { title: "duration of checks", unit: Unit::Seconds };

/// The metrics that the history has under a name, in the order in which it records them.
#[must_use]
pub(crate) fn metrics(name: &str) -> &'static [Metric] {
    if name.starts_with('/') {
        &[OPEN, AVAILABILITY]
    } else if name.contains('/') {
        &[CONNECTIONS, CHECKS]
    } else {
        &[NEW, BYTES_IN, BYTES_OUT]
    }
}

pub(super) fn realserver(realserver: &Realserver) -> [f64; 2] {
    [connections(realserver), realserver.check.as_ref().map_or(f64::NAN, |check| check.seconds)]
}

pub(super) const fn traffic(traffic: Traffic) -> [f64; 3] {
    [traffic.connections_per_second, traffic.bytes_in_per_second, traffic.bytes_out_per_second]
}

pub(super) fn connections(realserver: &Realserver) -> f64 {
    f64::from(realserver.active_everywhere) + f64::from(realserver.inactive_everywhere)
}

/// The established connections of a service at all directors. With UDP, these include the inactive ones: IPVS counts no flow as active.
#[expect(clippy::cast_precision_loss, reason = "no table has 2^53 connections")]
pub(super) fn open_connections(service: &Service) -> f64 {
    service.realservers.iter().map(|realserver| open_at(service, realserver)).sum::<u64>() as f64
}

/// The open connections of a realserver through all directors. The kernel counts UDP flows as inactive.
pub(super) fn open_at(service: &Service, realserver: &Realserver) -> u64 {
    let flows = if service.has_protocol(&Protocol::Udp) { realserver.inactive_everywhere } else { 0 };
    u64::from(realserver.active_everywhere) + u64::from(flows)
}

/// Formats the new connections per second of some services.
pub(super) fn new_connections(services: &[Service]) -> String {
    let rate = services.iter().map(|service| service.total().connections_per_second).sum();
    let mut realservers = services.iter().flat_map(|service| &service.realservers);
    estimate(rate, || realservers.any(|realserver| connections(realserver) > 0.0))
}

/// Formats the new connections per second at a node.
pub(super) fn new_connections_at(status: &Status, node: &Node) -> String {
    estimate(node.traffic.connections_per_second, || {
        status.vips.iter().any(|vip| vip.owner.as_ref() == Some(&node.name))
            || status.routed_vips.iter().any(|vip| vip.advertisers().any(|name| name == node.name))
    })
}

/// The kernel rounds its estimate of a rate to whole numbers, so 0 means less than 1 where there can be clients.
pub(super) fn estimate(rate: f64, has_clients: impl FnOnce() -> bool) -> String {
    if rate <= 0.0 && has_clients() { "<1".to_owned() } else { amount(rate) }
}

/// Formats a count or a rate, without rounding a small one to 0.
pub(super) fn amount(value: f64) -> String {
    match value {
        ..=0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        ..10.0 => format!("{value:.1}").replace(".0", ""),
        _ => rate(value),
    }
}

impl Metric {
    pub(super) fn text(self, value: f64) -> String {
        match self.unit {
            Unit::One => amount(value),
            Unit::PerSecond => amount(value) + "/s",
            Unit::BytesPerSecond => amount(value) + "B/s",
            Unit::Seconds => duration(value),
        }
    }
}
