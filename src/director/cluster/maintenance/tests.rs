use std::thread;

use failover::BootTime;
use failover::cib::Document;

use super::*;
use crate::cluster::cib::sample::{TEXT, cluster_state, id};
use crate::cluster::fake::proposer;

#[tokio::test]
async fn a_commit_that_is_reported_late_is_no_conflict() {
    let state = cluster_state(TEXT, |view| {
        let mut cib = Cib::clone(view.document.cib());
        cib.reservations.insert("web".into(), Reservation { node: "a".into(), unmanaged: true });
        view.document = Document::write(&cib).unwrap();
    });
    let (reports, report) = watch::channel(state.report);
    let reports = Arc::new(reports);
    let (proposer, _commands) = proposer(report.clone(), move |_, document| {
        let reports = Arc::clone(&reports);
        let committed = document.clone();
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(50));
            reports.send_modify(|report| Arc::make_mut(report).view.document = committed);
        });
        Ok(document.version())
    });
    let names = Names::default();
    let deadtime = Duration::ZERO;
    let maintenance = Maintenance { vip: "web".into(), proposer, report, names, deadtime };
    assert_eq!(
        maintenance.manage(true).await.unwrap(),
        "vip web is managed again, so the cluster chooses its owner"
    );
}

#[tokio::test]
async fn a_vip_cannot_be_unmanaged_without_enforced_leases() {
    let state = cluster_state(TEXT, |view| {
        let since = BootTime::default();
        let until = BootTime::MAX;
        view.vips[0].lease = LeaseState::Held { since, until };
    });
    let (_reports, report) = watch::channel(state.report);
    let (proposer, _commands) = proposer(report.clone(), |_, _| panic!("there must be no proposal"));
    let names = Names::default();
    let deadtime = Duration::ZERO;
    let maintenance = Maintenance { vip: "web".into(), proposer, report, names, deadtime };
    let error = maintenance.unmanage(false).await.unwrap_err().to_string();
    assert!(error.contains("the kernel here does not enforce its lease"), "{error}");
}

#[tokio::test]
async fn a_daemon_that_has_just_started_waits_for_the_owner() {
    let state = cluster_state(TEXT, |view| {
        view.vips[0].lease = LeaseState::Held { since: BootTime::default(), until: BootTime::MAX }
    });
    let (reports, report) = watch::channel(cluster_state(TEXT, |view| view.quorate = false).report);
    let (proposer, _commands) = proposer(report.clone(), |_, _| panic!("there must be no proposal"));
    let maintenance =
        Maintenance { vip: "web".into(), proposer, report, names: Names::default(), deadtime: TIMEOUT };
    let (result, _) =
        tokio::join!(biased; maintenance.unmanage(false), async { reports.send_replace(state.report) });
    let error = result.unwrap_err().to_string();
    assert!(error.contains("does not enforce its lease"), "the command must find the owner: {error}");
}

#[tokio::test]
async fn an_owner_that_has_just_started_is_heard() {
    let (reports, report) =
        watch::channel(cluster_state(TEXT, |view| view.nodes[1].state = NodeState::Left).report);
    let (proposer, _commands) = proposer(report.clone(), |_, _| panic!("there must be no proposal"));
    let mut maintenance =
        Maintenance { vip: "web".into(), proposer, report, names: Names::default(), deadtime: TIMEOUT };
    let online = cluster_state(TEXT, |view| view.nodes[1].state = NodeState::Online).report;
    let (is_heard, _) =
        tokio::join!(biased; maintenance.hears(id(1)), async { reports.send_replace(online) });
    assert!(is_heard);
}
