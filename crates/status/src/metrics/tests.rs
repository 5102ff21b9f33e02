mod reference;

use std::collections::BTreeSet;

use support::events::Events;

use super::*;
use crate::sample::{hostile, rich};

/// Returns the type of each family and the value of each series. Panics if a scraper would refuse the text.
fn scrape(text: &str) -> (BTreeMap<String, String>, BTreeMap<String, f64>) {
    let mut helped = BTreeSet::new();
    let mut types = BTreeMap::new();
    let mut series = BTreeMap::new();
    for line in text.strip_suffix('\n').unwrap().split('\n') {
        if let Some(help) = line.strip_prefix("# HELP ") {
            assert!(helped.insert(help.split_once(' ').unwrap().0.to_owned()), "twice: {line}");
        } else if let Some(of) = line.strip_prefix("# TYPE ") {
            let (family, of) = of.split_once(' ').unwrap();
            assert!(helped.contains(family), "no help: {line}");
            assert!(types.insert(family.to_owned(), of.to_owned()).is_none(), "twice: {line}");
        } else {
            let (labelled, value) = line.rsplit_once(' ').unwrap();
            let name = labelled.split('{').next().unwrap();
            let family = match name {
                name if types.contains_key(name) => name,
                name => {
                    ["_sum", "_count", "_bucket"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap()
                }
            };
            assert!(types.contains_key(family) && name.starts_with("lvsd_"), "no type: {line}");
            // Quotes and backslashes come in pairs or are escaped.
            let labels = labelled.replace("\\\\", "").replace("\\\"", "");
            assert_eq!(labels.matches('"').count() % 2, 0, "{line}");
            series.insert(labelled.to_owned(), value.parse().unwrap());
        }
    }
    (types, series)
}

#[test]
fn metrics_match_the_snapshot() {
    let events = Events::default();
    events.record(Kind::Applied, "f", "w", "start");
    let (types, series) = scrape(&render(&rich(), &events.totals()).unwrap());
    assert_eq!(types["lvsd_realserver_state"], "gauge");
    assert_eq!(types["lvsd_service_connections_total"], "counter");
    let table = [
        ("lvsd_build_info{version=\"0.1.0\"}", 1.0),
        ("lvsd_config_last_reload_successful", 1.0),
        ("lvsd_events_total{kind=\"applied\"}", 1.0),
        ("lvsd_events_total{kind=\"refused\"}", 0.0),
        ("lvsd_problems{severity=\"critical\"}", 1.0),
        ("lvsd_problems{severity=\"degraded\"}", 2.0),
        ("lvsd_vip_owned{vip=\"web\"}", 1.0),
        ("lvsd_vip_owned{vip=\"mail\"}", 0.0),
        ("lvsd_vip_transitions_total{vip=\"web\"}", 2.0),
        ("lvsd_vip_conflicts_total{vip=\"web\"}", 0.0),
        ("lvsd_vip_conflicts_total{vip=\"mail\"}", 1.0),
        ("lvsd_takeover_ready{vip=\"web\"}", 1.0),
        ("lvsd_takeover_ready{vip=\"spare\"}", 0.0),
        ("lvsd_takeover_blockers{vip=\"spare\",reason=\"its interface has no carrier\"}", 1.0),
        ("lvsd_vip_snat_active{vip=\"web\"}", 1.0),
        ("lvsd_routed_vip_advertised{vip=\"anycast\"}", 1.0),
        ("lvsd_routed_vip_selection_match{vip=\"anycast\",node=\"litsha22\"}", 0.0),
        ("lvsd_vip_owner{vip=\"mail\",node=\"litsha22\"}", 1.0),
        ("lvsd_vip_owner{vip=\"spare\",node=\"litsha22\"}", 0.0),
        ("lvsd_vip_lease_remaining_seconds{vip=\"web\"}", 0.83),
        ("lvsd_vip_announcements_total{vip=\"web\"}", 5.0),
        ("lvsd_vip_neighbours{vip=\"web\",set=\"asked\"}", 2.0),
        ("lvsd_vip_neighbours{vip=\"web\",set=\"confirmed\"}", 1.0),
        ("lvsd_cluster_quorate", 1.0),
        ("lvsd_cluster_redundancy_lost", 1.0),
        ("lvsd_cluster_term", 7.0),
        ("lvsd_cluster_votes", 2.0),
        ("lvsd_cluster_dc{node=\"litsha21\"}", 1.0),
        ("lvsd_cluster_dc{node=\"litsha22\"}", 0.0),
        ("lvsd_datagrams_rejected_total{reason=\"replayed\"}", 12.0),
        ("lvsd_datagrams_rejected_total{reason=\"short\"}", 0.0),
        ("lvsd_datagrams_unknown_senders_total", 3.0),
        ("lvsd_node_state{node=\"litsha23\",state=\"dead\"}", 1.0),
        ("lvsd_node_state{node=\"litsha23\",state=\"online\"}", 0.0),
        ("lvsd_node_config_match{node=\"litsha22\"}", 0.0),
        ("lvsd_node_cib_match{node=\"litsha21\"}", 1.0),
        ("lvsd_node_cib_match{node=\"litsha22\"}", 0.0),
        (
            "lvsd_node_cib_info{node=\"litsha22\",version=\"0.3.0\",term=\"7\",digest=\"0ddba110ddba1100\"}",
            1.0,
        ),
        ("lvsd_heartbeats_late_total{node=\"litsha22\"}", 3.0),
        ("lvsd_link_up{node=\"litsha22\",address=\"192.168.68.202\"}", 1.0),
        ("lvsd_link_up{node=\"litsha22\",address=\"192.168.69.202\"}", 0.0),
        ("lvsd_heartbeats_lost_total{node=\"litsha22\",address=\"192.168.69.202\"}", 69.0),
        ("lvsd_heartbeats_received_total{node=\"litsha22\",address=\"192.168.68.202\"}", 45_000.0),
        ("lvsd_service_state{service=\"http\",state=\"panic\"}", 1.0),
        ("lvsd_service_state{service=\"http\",state=\"up\"}", 0.0),
        ("lvsd_service_realservers{service=\"http\",set=\"configured\"}", 7.0),
        ("lvsd_service_realservers{service=\"http\",set=\"enabled\"}", 5.0),
        ("lvsd_service_realservers{service=\"http\",set=\"healthy\"}", 2.0),
        ("lvsd_service_realservers{service=\"http\",set=\"serving\"}", 3.0),
        ("lvsd_service_min_serving{service=\"http\"}", 3.0),
        ("lvsd_service_connections_total{service=\"http\"}", 123_456.0),
        ("lvsd_service_incoming_packets_total{service=\"http\"}", 1_234_560.0),
        ("lvsd_service_outgoing_packets_total{service=\"http\"}", 2_469_120.0),
        ("lvsd_service_incoming_bytes_total{service=\"http\"}", 98_764_800.0),
        ("lvsd_service_outgoing_bytes_total{service=\"http\"}", 3_209_856_000.0),
        ("lvsd_realserver_state{service=\"http\",realserver=\"litstat1\",state=\"held\"}", 1.0),
        ("lvsd_realserver_weight{service=\"http\",realserver=\"litstat2\",kind=\"configured\"}", 2.0),
        ("lvsd_realserver_weight{service=\"http\",realserver=\"litstat2\",kind=\"effective\"}", 0.0),
        ("lvsd_realserver_connections{service=\"http\",realserver=\"apache1\",state=\"active\"}", 3.0),
        ("lvsd_realserver_connections_total{service=\"http\",realserver=\"apache1\"}", 4711.0),
        ("lvsd_check_runs_total{result=\"L4TOUT\"}", 12.0),
        ("lvsd_checks_inflight", 3.0),
        ("lvsd_check_lateness_seconds_count", 70_015.0),
        ("lvsd_check_lateness_seconds_bucket{le=\"0.05\"}", 70_010.0),
        ("lvsd_check_lateness_seconds_bucket{le=\"+Inf\"}", 70_015.0),
        ("lvsd_check_duration_seconds_bucket{service=\"http\",le=\"0.001\"}", 39_000.0),
        ("lvsd_check_duration_seconds_bucket{service=\"http\",le=\"0.005\"}", 39_990.0),
        ("lvsd_check_duration_seconds_bucket{service=\"http\",le=\"+Inf\"}", 40_000.0),
        ("lvsd_check_duration_seconds_sum{service=\"http\"}", 52.5),
        ("lvsd_check_duration_seconds_count{service=\"http\"}", 40_000.0),
        ("lvsd_realserver_check_duration_seconds{service=\"http\",realserver=\"apache1\"}", 0.0012),
    ];
    for (name, value) in table {
        assert_eq!(series.get(name), Some(&value), "{name}");
    }
    assert!(
        !series
            .contains_key("lvsd_realserver_check_duration_seconds{service=\"http\",realserver=\"litstat5\"}")
    );
}

#[test]
fn a_standalone_director_has_no_cluster_metrics() {
    let alone = Status { cluster: None, ..rich() };
    let (types, series) = scrape(&render(&alone, &BTreeMap::new()).unwrap());
    let others = [
        "lvsd_cluster",
        "lvsd_takeover",
        "lvsd_node",
        "lvsd_link",
        "lvsd_heartbeats",
        "lvsd_datagrams",
        "lvsd_vip_owner",
    ];
    assert!(
        !types
            .keys()
            .any(|name| others.iter().any(|other| name.starts_with(other) && name != "lvsd_vip_owned"))
    );
    assert_eq!(series.get("lvsd_vip_owned{vip=\"web\"}"), Some(&1.0));
}

#[test]
fn labels_are_escaped() {
    let text = render(&hostile(), &BTreeMap::new()).unwrap();
    let (_, series) = scrape(&text);
    assert!(series.keys().any(|name| name.contains("<script>\\\"x'&\\\\\\n\r")), "{text}");
}

#[test]
fn a_large_service_is_split_into_chunks() {
    let mut status = rich();
    let realserver = status.services[0].realservers[0].clone();
    let numbered = |number| Realserver { name: format!("copy{number}").into(), ..realserver.clone() };
    status.services[0].realservers = (0..300).map(numbered).collect();
    status.services.insert(0, Service::default());
    let chunks: Vec<_> = Chunks::new(Arc::new(status), BTreeMap::new(), true).map(Result::unwrap).collect();
    assert!(chunks.iter().all(|chunk| chunk.len() < 2 * Chunks::SIZE));
    let text = chunks.concat();
    let (_, series) = scrape(&text);
    assert_eq!(
        series.len(),
        text.lines().filter(|line| !line.starts_with('#')).count(),
        "no line is repeated"
    );
    let copies = series.keys().filter(|it| it.starts_with("lvsd_realserver_state") && it.contains("copy"));
    assert_eq!(copies.count(), 300 * RealserverState::VARIANTS.len());
}
