//! The metrics, the alert rules and the dashboard in Debian's Prometheus, which `scripts/test` downloads.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::*;
use crate::status::cluster::SyncState;
use crate::status::sample::{healthy, hostile};
use crate::status::{Histogram, RouteState};

/// Much longer than anything takes. It only ends a failed test.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn path(relative: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), relative].iter().collect()
}

fn program(name: &str) -> Command {
    let mut command = Command::new(path("target/samples/prometheus/usr/bin").join(name));
    command.kill_on_drop(true);
    command
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn promtool_accepts_metrics_and_alert_rules() {
    for (name, status) in [("rich", rich()), ("hostile", hostile())] {
        let metrics = metrics::render(&status, &Events::default().totals()).unwrap();
        let mut check = program("promtool");
        check.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut check = check.spawn().expect("promtool is in target/samples");
        check.stdin.take().unwrap().write_all(metrics.as_bytes()).await.unwrap();
        let output = check.wait_with_output().await.unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{name}: {output:?}");
    }
    let rules =
        program("promtool").args(["check", "rules"]).arg(path("configs/prometheus-alerts.yml")).output();
    let output = rules.await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Prometheus with the alert rules.
struct Prometheus {
    client: reqwest::Client,
    address: String,
    _process: Child,
    _directory: TempDir,
}

impl Prometheus {
    /// Reads the metrics of each job's addresses several times a second.
    async fn start(jobs: &[(&str, &[SocketAddr])]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rules = path("configs/prometheus-alerts.yml");
        let mut config = format!(
            "global: {{ scrape_interval: 500ms, evaluation_interval: 500ms }}\nrule_files: [{}]\nscrape_configs:\n",
            rules.display()
        );
        for (job, addresses) in jobs {
            let targets: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            writeln!(config, "  - {{ job_name: {job}, static_configs: [{{ targets: {targets:?} }}] }}")
                .unwrap();
        }
        let file = directory.path().join("prometheus.yml");
        fs::write(&file, config).unwrap();
        let mut process = program("prometheus");
        process.arg(format!("--config.file={}", file.display()));
        process.arg(format!("--storage.tsdb.path={}", directory.path().join("data").display()));
        process.arg("--web.listen-address=127.0.0.1:0").stderr(Stdio::piped());
        let mut process = process.spawn().expect("Prometheus is in target/samples");
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let address = loop {
            let line = log.next_line().await.unwrap().expect("Prometheus starts");
            if let Some((_, address)) = line.split_once("\"Listening on\" address=") {
                break address.to_owned();
            }
        };
        // It would wait if nobody read its log.
        tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
        let client = client(|it| it);
        while !client.get(format!("http://{address}/-/ready")).send().await.unwrap().status().is_success() {
            sleep(POLL_INTERVAL).await;
        }
        Self { client, address, _process: process, _directory: directory }
    }

    async fn get(&self, path: &str, query: &[(&str, &str)]) -> Value {
        let request = self.client.get(format!("http://{}/api/v1/{path}", self.address)).query(query);
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["status"], "success", "{query:?}: {answer}");
        answer["data"].clone()
    }

    async fn has_result(&self, query: &str) -> bool {
        let data = self.get("query", &[("query", query)]).await;
        data["result"].as_array().is_some_and(|result| !result.is_empty())
    }

    /// The names of all alerts, and those of the active ones with their jobs.
    async fn alerts(&self) -> (BTreeSet<String>, BTreeSet<(String, String)>) {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let data = self.get("rules", &[]).await;
        let rules =
            data["groups"].as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap());
        let mut all = BTreeSet::new();
        let mut active = BTreeSet::new();
        for rule in rules {
            all.insert(text(&rule["name"]));
            assert_ne!(rule["health"], "err", "{rule}");
            let alerts = rule["alerts"].as_array().unwrap();
            active.extend(alerts.iter().map(|alert| (text(&rule["name"]), text(&alert["labels"]["job"]))));
        }
        (all, active)
    }
}

/// The status of a healthy director without VIPs.
fn standby() -> Status {
    let mut status = healthy();
    status.vips.iter_mut().for_each(|vip| vip.mine = false);
    status
}

/// A status with every problem that has an alert.
fn broken() -> Status {
    let mut status = rich();
    status.config.error = Some("line 3".to_owned());
    for vip in &mut status.routed_vips {
        vip.state = RouteState::Withdrawn;
    }
    if let Some(cluster) = &mut status.cluster {
        cluster.quorate = false;
        for sync in cluster.nodes.iter_mut().filter_map(|node| node.sync.as_mut()) {
            sync.sent.state = SyncState::Connecting;
        }
    }
    status
}

/// The same a little later.
fn later(mut status: Status) -> Status {
    status.checks.lateness =
        Histogram { count: 90_000, sum_seconds: 30_000.0, buckets: vec![(0.001, 70_000), (5.0, 20_000)] };
    for vip in &mut status.vips {
        vip.moves_total += 20;
        vip.conflicts_total += 1;
    }
    for node in status.cluster.iter_mut().flat_map(|cluster| &mut cluster.nodes) {
        node.late += 100;
    }
    for service in &mut status.services {
        service.check_duration.count += 10;
    }
    status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus"]
async fn alerts_and_dashboard_work_in_prometheus() {
    let (director, status) = watch::channel(Arc::new(broken()));
    let (_healthy_director, healthy_status) = watch::channel(Arc::new(healthy()));
    let events = Events::default();
    // Two directors that both own a VIP, and one that is down.
    let (first, _end) = listen_to(status.clone(), &events).await;
    let (second, _end) = listen_to(status, &events).await;
    let (good, _end) = listen_to(healthy_status, &Events::default()).await;
    let (standby, _end) = listen_with(standby(), &Events::default(), REMOTE).await;
    let down = SocketAddr::from(([127, 0, 0, 1], 1));
    let jobs: [(&str, &[SocketAddr]); 3] =
        [("lvsd-broken", &[first, second, down]), ("lvsd-down", &[down]), ("lvsd-healthy", &[good, standby])];
    let prometheus = Prometheus::start(&jobs).await;
    let deadline = Instant::now() + TIMEOUT;
    while !prometheus.has_result("count(lvsd_build_info) == 4").await {
        assert!(Instant::now() < deadline, "Prometheus does not read the metrics");
        sleep(POLL_INTERVAL).await;
    }
    director.send_replace(Arc::new(later(broken())));
    // A slow answer can cause a false alarm for a moment.
    loop {
        events.record(Kind::DriftRepaired, "f", "w", "drift");
        let (all, active) = prometheus.alerts().await;
        let (false_alarms, active): (Vec<_>, Vec<_>) =
            active.into_iter().partition(|(_, job)| job == "lvsd-healthy");
        let active: BTreeSet<String> = active.into_iter().map(|(name, _)| name).collect();
        let missing: Vec<&String> = all.difference(&active).collect();
        if missing.is_empty() && false_alarms.is_empty() {
            break;
        }
        assert!(Instant::now() < deadline, "not active: {missing:?}; false alarms: {false_alarms:?}");
        sleep(POLL_INTERVAL).await;
    }

    let dashboard = fs::read(path("configs/grafana-dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_slice(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    assert!(panels.len() > 10);
    for panel in panels {
        for target in panel["targets"].as_array().unwrap() {
            let query = target["expr"].as_str().unwrap();
            let query = query
                .replace("job=\"$job\"", "job=~\".*\"")
                .replace("$service", ".*")
                .replace("$__rate_interval", "1m");
            while !prometheus.has_result(&query).await {
                assert!(Instant::now() < deadline, "no data: {query}");
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
