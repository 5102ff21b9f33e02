//! Alertmanager of Prometheus as the receiver. `scripts/test` installs Debian's package.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balancer::reconcile::state::Store;
use healthcheck::tls;
use jiff::ZonedDateTime;
use rustls::RootCertStore;
use serde_json::{Value, json};
use support::events::Events;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::incidents::{down, unserved};
use super::receivers::recorder;
use super::{config, sample, seconds, started};
use crate::Moment;

const PROGRAM: &str = "prometheus-alertmanager";

/// Starts an Alertmanager without a cluster that notifies `receiver`. Returns the URL for alerts.
async fn alertmanager(directory: &Path, receiver: &str) -> (Child, String) {
    let config = json!({
        "route": { "receiver": "test", "group_by": ["..."], "group_wait": "0s", "group_interval": "100ms" },
        "receivers": [{ "name": "test", "webhook_configs": [{ "url": receiver }] }],
    });
    fs::write(directory.join("config"), config.to_string()).unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(["--config.file=config", "--storage.path=data"]).current_dir(directory);
    command.args(["--web.listen-address=127.0.0.1:0", "--cluster.listen-address="]);
    let mut process = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().expect(PROGRAM);
    let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
    loop {
        let line = log.next_line().await.unwrap().expect("Alertmanager starts");
        println!("{line}");
        if let Some((_, address)) = line.split_once("\"Listening on\" address=") {
            tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
            return (process, format!("http://{address}/api/v2/alerts"));
        }
    }
}

async fn until_open(url: &str, is_expected: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let tls = tls::client(RootCertStore::empty()).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().build().unwrap();
    loop {
        let alerts: Vec<Value> = client.get(url).send().await.unwrap().json().await.unwrap();
        if is_expected(&alerts) {
            return alerts;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
#[ignore = "needs Alertmanager"]
async fn alertmanager_opens_extends_and_resolves_an_alert() {
    let test = async {
        let directory = tempfile::tempdir().unwrap();
        let (receiver, mut notifications) = recorder().await;
        let (_process, url) = alertmanager(directory.path(), &receiver).await;
        let mut notified = async || notifications.recv().await.unwrap().1["alerts"][0].clone();
        let mut alerts = started(&format!("[[alert]]\nwebhook = '{url}'\nformat = 'alertmanager'"));
        let after = |count| Moment { instant: Instant::now() + seconds(count), wall: ZonedDateTime::now() };
        let down = [sample("http", &[("web1", "no route")], 1)];

        alerts.observe(&after(0), &down, None);
        let firing = notified().await;
        let labels = json!({ "alertname": "lvsd_down", "node": "litsha21", "service": "http", "severity": "critical" });
        assert_eq!((&firing["status"], &firing["labels"]), (&json!("firing"), &labels));
        let first = until_open(&url, |open| open.len() == 1).await;

        alerts.observe(&after(60), &down, None);
        until_open(&url, |open| open.len() == 1 && open[0]["endsAt"].as_str() > first[0]["endsAt"].as_str())
            .await;

        alerts.observe(&after(61), &[sample("http", &[], 0)], None);
        let resolved = notified().await;
        assert_eq!(
            (&resolved["status"], &resolved["fingerprint"]),
            (&json!("resolved"), &firing["fingerprint"])
        );
        until_open(&url, <[_]>::is_empty).await;

        alerts.test().await.unwrap();
        assert_eq!(notified().await["labels"]["alertname"], "lvsd_test");
        let refusal = started(&format!("[[alert]]\nwebhook = '{url}'")).test().await.unwrap_err();
        assert!(refusal.contains("400 Bad Request") && refusal.contains("cannot unmarshal"), "{refusal}");
    };
    timeout(seconds(60), test).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Alertmanager"]
async fn alertmanager_notifies_again_for_the_last_realserver_also_across_restarts() {
    let test = async {
        let directory = tempfile::tempdir().unwrap();
        let (receiver, mut notifications) = recorder().await;
        let (_process, url) = alertmanager(directory.path(), &receiver).await;
        let config = config(&format!("[[alert]]\nwebhook = '{url}'\nformat = 'alertmanager'"));
        let store = Arc::new(Store::open(&directory.path().join("state")).unwrap());
        for (node, restarts) in [("steady", false), ("restarted", true)] {
            let start = || {
                store.flush(seconds(60)).unwrap();
                let mut alerts = super::alerts_with_store(node, Events::default(), &store);
                alerts.reload(&config);
                alerts
            };
            let mut alerts = start();
            for (sample, status, name) in [
                (down("http"), "firing", "lvsd_down"),
                (unserved("http"), "firing", "lvsd_service_down"),
                (down("http"), "resolved", "lvsd_service_down"),
                (sample("http", &[], 0), "resolved", "lvsd_down"),
            ] {
                if restarts {
                    alerts = start();
                }
                alerts.observe(
                    &Moment { instant: Instant::now(), wall: ZonedDateTime::now() },
                    &[sample],
                    None,
                );
                let (_, notification) = notifications.recv().await.unwrap();
                let labels =
                    json!({ "alertname": name, "node": node, "service": "http", "severity": "critical" });
                assert_eq!(notification["commonLabels"], labels);
                assert_eq!(notification["status"], status);
            }
            until_open(&url, <[_]>::is_empty).await;
        }
    };
    timeout(seconds(60), test).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Alertmanager"]
async fn alertmanager_resolves_the_alert_of_a_director_whose_clock_is_ahead() {
    let test = async {
        let directory = tempfile::tempdir().unwrap();
        let (receiver, _notifications) = recorder().await;
        let (_process, url) = alertmanager(directory.path(), &receiver).await;
        for lead in [Duration::from_millis(500), seconds(100), seconds(3600)] {
            let mut alerts = started(&format!("[[alert]]\nwebhook = '{url}'\nformat = 'alertmanager'"));
            let now = || Moment { instant: Instant::now(), wall: &ZonedDateTime::now() + lead };
            alerts.observe(&now(), &[down("http")], None);
            until_open(&url, |open| open.len() == 1).await;
            alerts.observe(&now(), &[sample("http", &[], 0)], None);
            until_open(&url, <[_]>::is_empty).await;
        }
    };
    timeout(seconds(60), test).await.unwrap();
}
