//! All metrics, and their text for `/metrics`.
//!
//! To add a metric, add a row to one of the tables. `UPDATE=1 ./scripts/test --unit status` writes `docs/reference/metrics.md` from them.
//! Source of the format: "Exposition formats" in Prometheus' documentation. `promtool` and all versions of Prometheus read it.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::sync::Arc;

use config::SOURCE_PORTS;
use strum::VariantArray;
use support::events::Kind;

use super::cluster::{Cluster, Link, LinkState, Node, Sync};
use super::redundancy::LostRedundancy;
use super::{Health, Realserver, RealserverState, RouteState, RoutedVip, Service, Status, Vip};

use Type::{Counter, Gauge, Histogram};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone, Copy)]
enum Type {
    Counter,
    Gauge,
    Histogram,
}

impl Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Counter => "counter",
            Gauge => "gauge",
            Histogram => "histogram",
        })
    }
}

/// A metric of each `T`: type, name, help, and a function that writes the samples of one `T`.
type Metric<T> = (Type, &'static str, &'static str, fn(&mut Samples<'_>, &T, &Status) -> fmt::Result);

const DAEMON: [Metric<Status>; 5] = [
    (Gauge, "lvsd_build_info", "Version of lvsd", |out, status, _| {
        out.add(&[("version", &status.version)], 1)
    }),
    (Gauge, "lvsd_config_info", "Active configuration", |out, status, _| {
        out.add(&[("path", &status.config.path), ("sha256", &status.config.sha256)], 1)
    }),
    (
        Gauge,
        "lvsd_config_last_reload_successful",
        "Whether the last reload was successful",
        |out, status, _| out.add(&[], u32::from(status.config.error.is_none())),
    ),
    (
        Gauge,
        "lvsd_config_last_reload_success_timestamp_seconds",
        "Time of the last successful reload",
        |out, status, _| out.add(&[], status.config.loaded_at.as_second().unsigned_abs()),
    ),
    (Gauge, "lvsd_problems", "Problems that an operator has to resolve", |out, status, _| {
        out.add(&[("severity", "degraded")], status.count(Health::Degraded))?;
        out.add(&[("severity", "critical")], status.count(Health::Critical))
    }),
];

const EVENTS: [Metric<BTreeMap<Kind, u64>>; 1] =
    [(Counter, "lvsd_events_total", "Events since the daemon started", |out, events, _| {
        for (kind, total) in events {
            out.add(&[("kind", kind.into_str())], total)?;
            if let Some(former_name) = kind.former_name() {
                out.add(&[("kind", former_name)], total)?;
            }
        }
        Ok(())
    })];

const TOKENS: [Metric<u64>; 1] =
    [(Counter, "lvsd_wrong_tokens_total", "Requests with a wrong token", |out, total, _| {
        out.add(&[], total)
    })];

const CLUSTER: [Metric<Cluster>; 9] = [
    (Gauge, "lvsd_cluster_quorate", "Whether a majority has a leader", |out, cluster, _| {
        out.add(&[], u32::from(cluster.quorate))
    }),
    (
        Gauge,
        "lvsd_cluster_redundancy_lost",
        "Whether absent nodes leave a VIP without a spare vote or director",
        |out, _, status| out.add(&[], u32::from(LostRedundancy::of(status).is_some())),
    ),
    (Gauge, "lvsd_cluster_term", "Term of the leader", |out, cluster, _| out.add(&[], cluster.term)),
    (
        Gauge,
        "lvsd_cluster_votes",
        "Voters that are heard, including this node if it votes",
        |out, cluster, _| out.add(&[], cluster.votes),
    ),
    (Gauge, "lvsd_cluster_votes_needed", "Size of a majority", |out, cluster, _| {
        out.add(&[], cluster.votes_needed)
    }),
    (Gauge, "lvsd_cluster_dc", "Whether a node is the leader (DC)", |out, cluster, _| {
        let mut nodes = cluster.nodes.iter().map(|node| &node.name);
        nodes.try_for_each(|node| out.add(&[("node", node)], u32::from(cluster.dc.as_ref() == Some(node))))
    }),
    (Counter, "lvsd_datagrams_rejected_total", "Rejected datagrams from nodes", |out, cluster, _| {
        cluster.rejected.iter().try_for_each(|(reason, &count)| out.add(&[("reason", reason)], count))
    }),
    (
        Counter,
        "lvsd_datagrams_unknown_senders_total",
        "Datagrams from addresses that belong to no node",
        |out, cluster, _| out.add(&[], cluster.unknown_senders),
    ),
    (
        Counter,
        "lvsd_datagrams_strangers_total",
        "Deprecated: the former name of lvsd_datagrams_unknown_senders_total",
        |out, cluster, _| out.add(&[], cluster.unknown_senders),
    ),
];

/// Metrics of each cluster node, labelled with `node`.
const NODE: [Metric<Node>; 6] = [
    (Gauge, "lvsd_node_state", "State of a node: 1 for the current one", |out, node, _| {
        out.state(node.state)
    }),
    (Gauge, "lvsd_node_config_match", "Whether a node has the same file as this one", |out, node, _| {
        out.add_some(node.config_match.map(u32::from))
    }),
    (Gauge, "lvsd_node_cib_match", "Whether a node has the same document as this one", |out, node, _| {
        out.add_some(node.cib_match.map(u32::from))
    }),
    (Gauge, "lvsd_node_cib_info", "Document of a node", |out, node, _| {
        let Some(cib) = &node.cib else { return Ok(()) };
        let term = cib.term.to_string();
        out.add(&[("version", &cib.version), ("term", &term), ("digest", &cib.digest)], 1)
    }),
    (
        Gauge,
        "lvsd_node_last_heard_timestamp_seconds",
        "Time of the last heartbeat from a node",
        |out, node, status| {
            let now = status.generated_at.as_duration().as_secs_f64();
            out.add_some(node.last_heard_seconds.map(|seconds| now - seconds))
        },
    ),
    (Counter, "lvsd_heartbeats_late_total", "Silences of a node longer than warntime", |out, node, _| {
        out.add(&[], node.late)
    }),
];

/// Metrics of the connection synchronisation to each peer, labelled with `node`.
const SYNC: [Metric<Sync>; 4] = [
    (
        Gauge,
        "lvsd_sync_state",
        "Synchronisation of connections to a node: 1 for the current state",
        |out, sync, _| out.state(sync.sent.state),
    ),
    (
        Gauge,
        "lvsd_sync_connections",
        "Connections of this director, and those of them that a node has",
        |out, sync, _| {
            out.add(&[("set", "all")], sync.sent.connections_total)?;
            out.add(&[("set", "synced")], sync.sent.connections)
        },
    ),
    (
        Gauge,
        "lvsd_sync_last_message_timestamp_seconds",
        "Time of the last message from a node about its connections",
        |out, sync, status| {
            let now = status.generated_at.as_duration().as_secs_f64();
            out.add_some(sync.sent.last_message_seconds.map(|seconds| now - seconds))
        },
    ),
    (Counter, "lvsd_sync_updates_lost_total", "Lost updates of connections to a node", |out, sync, _| {
        out.add(&[], sync.sent.lost)
    }),
];

/// Metrics of each heartbeat link, labelled with `node` and `address`.
const LINK: [Metric<Link>; 3] = [
    (Gauge, "lvsd_link_up", "Whether a node is heard at an address", |out, link, _| {
        out.add(&[], u32::from(link.state == LinkState::Up))
    }),
    (Counter, "lvsd_heartbeats_received_total", "Heartbeats that arrived", |out, link, _| {
        out.add(&[], link.received)
    }),
    (Counter, "lvsd_heartbeats_lost_total", "Heartbeats that did not arrive", |out, link, _| {
        out.add(&[], link.lost)
    }),
];

/// Metrics of each failover VIP, labelled with `vip`.
const VIP: [Metric<Vip>; 2] = [
    (Gauge, "lvsd_vip_owned", "Whether this director owns the VIP", |out, vip, _| {
        out.add(&[], u32::from(vip.mine && !vip.lacks_all_addresses()))
    }),
    (
        Gauge,
        "lvsd_vip_snat_active",
        "Whether this kernel has the rules that replace source addresses with the VIP",
        |out, vip, _| out.add_some(vip.snat.as_ref().map(|snat| u32::from(snat.active))),
    ),
];

/// Metrics of each failover VIP that exist only in a cluster, labelled with `vip`.
const CLUSTER_VIP: [Metric<Vip>; 8] = [
    (Gauge, "lvsd_vip_owner", "Whether a node owns the VIP", |out, vip, status| {
        let mut nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes).map(|node| &node.name);
        let owner = vip.owner.as_ref().filter(|_| !vip.lacks_all_addresses());
        nodes.try_for_each(|node| out.add(&[("node", node)], u32::from(owner == Some(node))))
    }),
    (
        Gauge,
        "lvsd_vip_lease_remaining_seconds",
        "Time until the lease of this director expires if it is not renewed",
        |out, vip, _| out.add_some(vip.lease_remaining_seconds),
    ),
    (
        Counter,
        "lvsd_vip_announcements_total",
        "Announcements of the VIP since this director acquired it",
        |out, vip, _| out.add_some(vip.announced.as_ref().map(|announced| announced.times)),
    ),
    (
        Gauge,
        "lvsd_vip_neighbours",
        "Neighbours that were asked for the location of the VIP, and that confirmed it",
        |out, vip, _| {
            let Some(announced) = &vip.announced else { return Ok(()) };
            out.add(&[("set", "asked")], announced.asked.len())?;
            out.add(&[("set", "confirmed")], announced.confirmed.len())
        },
    ),
    (Counter, "lvsd_vip_transitions_total", "Changes of the owner", |out, vip, _| {
        out.add(&[], vip.moves_total)
    }),
    (
        Counter,
        "lvsd_vip_conflicts_total",
        "Announcements of an address of the VIP by another host",
        |out, vip, _| out.add(&[], vip.conflicts_total),
    ),
    (
        Gauge,
        "lvsd_takeover_ready",
        "Whether this director owns the VIP or can take it over",
        |out, vip, status| out.add(&[], u32::from(!vip.obstacles.contains_key(&status.node))),
    ),
    (Gauge, "lvsd_takeover_blockers", "Why this director cannot take over the VIP", |out, vip, status| {
        let reason = vip.obstacles.get(&status.node);
        reason.map_or(Ok(()), |reason| out.add(&[("reason", reason)], 1))
    }),
];

/// Metrics of each routed VIP, labelled with `vip`.
const ROUTED_VIP: [Metric<RoutedVip>; 2] = [
    (Gauge, "lvsd_routed_vip_advertised", "Whether this director advertises the VIP", |out, vip, _| {
        out.add(&[], u32::from(vip.state == RouteState::Advertised))
    }),
    (
        Gauge,
        "lvsd_routed_vip_selection_match",
        "Whether a node selects the same realservers as this one",
        |out, vip, _| {
            for director in &vip.directors {
                if let Some(matches) = director.selection_match {
                    out.add(&[("node", &director.node)], u32::from(matches))?;
                }
            }
            Ok(())
        },
    ),
];

const CHECKS: [Metric<Status>; 4] = [
    (Counter, "lvsd_check_runs_total", "Completed checks", |out, status, _| {
        status.checks.made.iter().try_for_each(|(code, &count)| out.add(&[("result", code)], count))
    }),
    (Gauge, "lvsd_checks_inflight", "Running checks", |out, status, _| out.add(&[], status.checks.in_flight)),
    (Gauge, "lvsd_checks_held", "Checks that hold a connection open", |out, status, _| {
        out.add(&[], status.checks.held)
    }),
    (Histogram, "lvsd_check_lateness_seconds", "Delays with which checks started", |out, status, _| {
        out.histogram(&status.checks.lateness)
    }),
];

/// Metrics of each virtual service, labelled with `service`.
const SERVICE: [Metric<Service>; 11] = [
    (Gauge, "lvsd_service_info", "Virtual service", |out, service, _| {
        let protocol = service.protocol.to_string();
        let labels = [
            ("address", service.address.as_str()),
            ("protocol", &protocol),
            ("scheduler", &service.scheduler),
            ("forward", &service.forward),
        ];
        out.add(&labels, 1)
    }),
    (Gauge, "lvsd_service_state", "State of a service: 1 for the current one", |out, service, _| {
        out.state(service.state)
    }),
    (
        Gauge,
        "lvsd_service_realservers",
        "Realservers in the file, neither draining nor disabled, with successful checks, and serving",
        |out, service, _| {
            use RealserverState::{Disabled, Draining, Failing, Up};
            let states = || service.configured().map(|realserver| realserver.state);
            let enabled = states().filter(|state| !matches!(state, Draining | Disabled)).count();
            let healthy = states().filter(|state| matches!(state, Up | Failing)).count();
            out.add(&[("set", "configured")], states().count())?;
            out.add(&[("set", "enabled")], enabled)?;
            out.add(&[("set", "healthy")], healthy)?;
            out.add(&[("set", "serving")], service.serving)
        },
    ),
    (
        Gauge,
        "lvsd_service_min_serving",
        "Minimum of realservers that checks leave in service",
        |out, service, _| out.add(&[], service.min_serving),
    ),
    (
        Histogram,
        "lvsd_check_duration_seconds",
        "Durations of the checks of a service's realservers",
        |out, service, _| out.histogram(&service.check_duration),
    ),
    (
        Gauge,
        "lvsd_service_syn_burst_connections",
        "Estimated half-open connections during a burst of SYNs",
        |out, service, _| out.add(&[], service.syn_burst_connections.unwrap_or_default()),
    ),
    (Counter, "lvsd_service_connections_total", "Connections to a service", |out, service, _| {
        out.add(&[], service.connections_total)
    }),
    (Counter, "lvsd_service_incoming_packets_total", "Packets from clients", |out, service, _| {
        out.add(&[], service.packets_in_total)
    }),
    (
        Counter,
        "lvsd_service_outgoing_packets_total",
        "Packets to clients, only with NAT",
        |out, service, _| out.add(&[], service.packets_out_total),
    ),
    (Counter, "lvsd_service_incoming_bytes_total", "Bytes from clients", |out, service, _| {
        out.add(&[], service.bytes_in_total)
    }),
    (Counter, "lvsd_service_outgoing_bytes_total", "Bytes to clients, only with NAT", |out, service, _| {
        out.add(&[], service.bytes_out_total)
    }),
];

/// Metrics of each realserver, labelled with `service` and `realserver`.
const REALSERVER: [Metric<Realserver>; 8] = [
    (Gauge, "lvsd_realserver_state", "State of a realserver: 1 for the current one", |out, realserver, _| {
        out.state(realserver.state)
    }),
    (
        Gauge,
        "lvsd_realserver_weight",
        "Weight of a realserver in the file and in the kernel",
        |out, realserver, _| {
            out.add(&[("kind", "configured")], realserver.weight)?;
            out.add(&[("kind", "effective")], realserver.effective_weight)
        },
    ),
    (Gauge, "lvsd_realserver_connections", "Current connections of a realserver", |out, realserver, _| {
        out.add(&[("state", "active")], realserver.active)?;
        out.add(&[("state", "inactive")], realserver.inactive)
    }),
    (
        Counter,
        "lvsd_realserver_connections_total",
        "Connections to a realserver since it was added",
        |out, realserver, _| out.add(&[], realserver.connections_total),
    ),
    (
        Gauge,
        "lvsd_realserver_source_ports_used_ratio",
        "Share of the ports of source NAT that are in use towards a realserver",
        |out, realserver, _| {
            out.add_some(realserver.source_ports_used.map(|used| f64::from(used) / f64::from(SOURCE_PORTS)))
        },
    ),
    (
        Gauge,
        "lvsd_realserver_path_up",
        "Whether a realserver answers through the VIP",
        |out, realserver, _| out.add_some(realserver.path.as_ref().map(|path| u32::from(path.works))),
    ),
    (
        Gauge,
        "lvsd_realserver_other_role",
        "1 for a database that is down only because of its role",
        |out, realserver, _| out.add_some(realserver.other_role.then_some(1_u32)),
    ),
    (Gauge, "lvsd_realserver_check_duration_seconds", "Duration of the last check", |out, realserver, _| {
        out.add_some(realserver.check.as_ref().map(|check| check.seconds))
    }),
];

/// The metrics in the Prometheus text format, in chunks that are rendered on demand. The whole text has 1.2 kB for each realserver.
pub struct Chunks {
    status: Arc<Status>,
    /// The number of events of each kind since the daemon started. `None` after the first chunk.
    events: Option<BTreeMap<Kind, u64>>,
    /// The metrics that are not complete yet.
    service_metrics: &'static [Metric<Service>],
    realserver_metrics: &'static [Metric<Realserver>],
    /// The positions of the service and of its realserver at which the current metric continues.
    service_index: usize,
    realserver_index: usize,
}

impl Chunks {
    /// The size in bytes after which a chunk ends.
    const SIZE: usize = 32 * 1024;

    #[must_use]
    pub fn new(status: Arc<Status>, events: BTreeMap<Kind, u64>, with_realservers: bool) -> Self {
        let realserver_metrics: &[_] = if with_realservers { &REALSERVER } else { &[] };
        Self {
            status,
            events: Some(events),
            service_metrics: &SERVICE,
            realserver_metrics,
            service_index: 0,
            realserver_index: 0,
        }
    }

    /// Renders the next chunk and advances past it. The chunk is empty after the last metric.
    fn next_chunk(&mut self) -> Result<String, fmt::Error> {
        let status = Arc::clone(&self.status);
        let mut text = Text { status: &status, text: String::new() };
        if let Some(events) = self.events.take() {
            write_director(&mut text, &events)?;
        }
        while text.text.len() < Self::SIZE {
            if let Some(metric) = self.service_metrics.first() {
                self.write_next_service(metric, &mut text)?;
            } else if let Some(metric) = self.realserver_metrics.first() {
                self.write_next_realserver(metric, &mut text)?;
            } else {
                break;
            }
        }
        Ok(text.text)
    }

    /// Writes the current metric for the next service. After the last service, advances to the next metric.
    fn write_next_service(&mut self, metric: &Metric<Service>, text: &mut Text<'_>) -> fmt::Result {
        if self.service_index == 0 {
            text.header(metric)?;
        }
        if let Some(service) = self.status.services.get(self.service_index) {
            text.samples(metric, &[("service", &service.name)], service)?;
            self.service_index += 1;
        } else {
            self.service_metrics.split_off_first();
            self.service_index = 0;
        }
        Ok(())
    }

    /// Writes the current metric for the next realserver, or else advances to the next service or the next metric.
    fn write_next_realserver(&mut self, metric: &Metric<Realserver>, text: &mut Text<'_>) -> fmt::Result {
        if self.service_index == 0 && self.realserver_index == 0 {
            text.header(metric)?;
        }
        let Some(service) = self.status.services.get(self.service_index) else {
            self.realserver_metrics.split_off_first();
            self.service_index = 0;
            return Ok(());
        };
        if let Some(realserver) = service.realservers.get(self.realserver_index) {
            let labels = [("service", service.name.as_str()), ("realserver", &realserver.name)];
            text.samples(metric, &labels, realserver)?;
            self.realserver_index += 1;
        } else {
            self.service_index += 1;
            self.realserver_index = 0;
        }
        Ok(())
    }
}

impl Iterator for Chunks {
    type Item = Result<String, fmt::Error>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.next_chunk() {
            Ok(chunk) if chunk.is_empty() => None,
            result => Some(result),
        }
    }
}

#[cfg(any(test, feature = "test-util"))]
pub fn render(status: &Status, events: &BTreeMap<Kind, u64>) -> Result<String, fmt::Error> {
    Chunks::new(Arc::new(status.clone()), events.clone(), true).collect()
}

/// The metric that only a status page with tokens has.
pub fn wrong_tokens(status: &Status, total: u64) -> Result<String, fmt::Error> {
    let mut text = Text { status, text: String::new() };
    text.write_unlabelled(&TOKENS, &total)?;
    Ok(text.text)
}

/// Writes the metrics that belong neither to a service nor to a realserver.
fn write_director(text: &mut Text<'_>, events: &BTreeMap<Kind, u64>) -> fmt::Result {
    let status = text.status;
    let vips = || status.vips.iter().map(|vip| ([("vip", vip.name.as_str())], vip));
    text.write_unlabelled(&DAEMON, status)?;
    text.write_unlabelled(&EVENTS, events)?;
    if let Some(cluster) = &status.cluster {
        let nodes = || cluster.nodes.iter().map(|node| ([("node", node.name.as_str())], node));
        // The labels borrow their values, so the addresses are printed first.
        let mut printed_links = Vec::new();
        for node in &cluster.nodes {
            for link in &node.links {
                printed_links.push((node.name.as_str(), link.address.to_string(), link));
            }
        }
        let links = || {
            printed_links
                .iter()
                .map(|(node, address, link)| ([("node", *node), ("address", address.as_str())], *link))
        };
        let syncs = || nodes().filter_map(|(labels, node)| Some((labels, node.sync.as_ref()?)));
        text.write_unlabelled(&CLUSTER, cluster)?;
        text.write(&NODE, nodes)?;
        text.write(&SYNC, syncs)?;
        text.write(&LINK, links)?;
        text.write(&CLUSTER_VIP, vips)?;
    }
    text.write(&VIP, vips)?;
    text.write(&ROUTED_VIP, || status.routed_vips.iter().map(|vip| ([("vip", vip.name.as_str())], vip)))?;
    text.write_unlabelled(&CHECKS, status)
}

type Label<'a> = (&'static str, &'a str);

struct Text<'a> {
    status: &'a Status,
    text: String,
}

impl Text<'_> {
    /// Writes Prometheus metrics for a list of objects, such as nodes, each with its labels.
    fn write<'a, T: 'a, const N: usize, I: IntoIterator<Item = ([Label<'a>; N], &'a T)>>(
        &mut self,
        metrics: &[Metric<T>],
        objects: impl Fn() -> I,
    ) -> fmt::Result {
        for metric in metrics {
            self.header(metric)?;
            for (labels, object) in objects() {
                self.samples(metric, &labels, object)?;
            }
        }
        Ok(())
    }

    /// Writes the metrics of an object that exists only once, and so needs no label.
    fn write_unlabelled<T>(&mut self, metrics: &[Metric<T>], object: &T) -> fmt::Result {
        self.write(metrics, || [([], object)])
    }

    fn header<T>(&mut self, (kind, name, help, _): &Metric<T>) -> fmt::Result {
        writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}")
    }

    fn samples<T>(
        &mut self,
        (_, name, _, write): &Metric<T>,
        labels: &[Label<'_>],
        object: &T,
    ) -> fmt::Result {
        write(&mut Samples { text: &mut self.text, name, labels }, object, self.status)
    }
}

/// Writes the Prometheus samples of one metric and one object.
struct Samples<'a> {
    text: &'a mut String,
    name: &'static str,
    /// The Prometheus labels that identify the object, such as a service.
    labels: &'a [Label<'a>],
}

impl Samples<'_> {
    fn add(&mut self, labels: &[Label<'_>], value: impl Display) -> fmt::Result {
        self.sample("", labels, value)
    }

    fn add_some(&mut self, value: Option<impl Display>) -> fmt::Result {
        value.map_or(Ok(()), |value| self.add(&[], value))
    }

    /// Adds a Prometheus sample for each state: 1 for the current one, 0 for the others.
    fn state<S: VariantArray + Copy + PartialEq + Into<&'static str>>(&mut self, current: S) -> fmt::Result {
        S::VARIANTS
            .iter()
            .try_for_each(|&state| self.add(&[("state", state.into())], u32::from(state == current)))
    }

    fn histogram(&mut self, histogram: &super::Histogram) -> fmt::Result {
        let mut sum = 0;
        for (bound, count) in &histogram.buckets {
            sum += count;
            self.sample("_bucket", &[("le", &bound.to_string())], sum)?;
        }
        self.sample("_bucket", &[("le", "+Inf")], histogram.count)?;
        self.sample("_sum", &[], histogram.sum_seconds)?;
        self.sample("_count", &[], histogram.count)
    }

    fn sample(&mut self, suffix: &str, labels: &[Label<'_>], value: impl Display) -> fmt::Result {
        let Self { text, name, .. } = self;
        text.push_str(name);
        text.push_str(suffix);
        let mut separator = '{';
        for (label, label_value) in self.labels.iter().chain(labels) {
            text.push(separator);
            text.push_str(label);
            text.push_str("=\"");
            push_escaped(text, label_value);
            text.push('"');
            separator = ',';
        }
        let has_labels = !self.labels.is_empty() || !labels.is_empty();
        text.push_str(if has_labels { "} " } else { " " });
        writeln!(text, "{value}")
    }
}

/// Appends a label value with Prometheus' escaping.
fn push_escaped(text: &mut String, value: &str) {
    for c in value.chars() {
        match c {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            c => text.push(c),
        }
    }
}

#[cfg(test)]
mod tests;
