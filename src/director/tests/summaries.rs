//! A director of a cluster builds a status, and with it the summary for its peers, although nobody asks.

use super::*;

/// Runs a director whose peer has another file, and waits for a status that `shows` the change.
async fn until_shown(
    change: impl AsyncFnOnce(&Machine, &mut Director, &watch::Sender<Arc<ClusterReport>>),
    shows: fn(&Status) -> bool,
) {
    let machine = Machine::new();
    let report = cluster_state(TEXT, |view| view.nodes[1].status.config_digest = 8).report;
    let (mut director, reports) = machine.join_as_a(ClusterReport::clone(&report)).await;
    let (_cluster, events) = mpsc::channel(1);
    let (_api, requests) = mpsc::channel(1);
    director.cluster.as_mut().unwrap().handle.events = events;
    let mut status = director.status();
    assert!(!shows(&status.borrow()));
    change(&machine, &mut director, &reports).await;
    tokio::select! {
        result = Box::pin(director.run(requests)) => panic!("{result:?}"),
        () = tokio::time::sleep(Duration::from_secs(30)) => panic!("no status shows the change"),
        result = status.wait_for(|it| shows(it)) => assert!(result.is_ok()),
    }
}

#[tokio::test]
async fn the_end_of_a_problem_in_the_cluster_is_published() {
    Box::pin(until_shown(
        async |_, _, reports| drop(reports.send_replace(cluster_state(TEXT, |_| {}).report)),
        |status| status.problems.iter().all(|it| it.object != "node b".into()),
    ))
    .await;
}

#[tokio::test]
async fn a_new_local_problem_is_published() {
    Box::pin(until_shown(
        async |machine, director, _| drop(machine.reload_with(director, "damaged", false).await),
        |status| status.config.error.is_some(),
    ))
    .await;
}

#[tokio::test]
async fn a_status_from_the_middle_of_a_switch_ends_with_that_switch() {
    let machine = Machine::new();
    let switching = cluster_state(TEXT, |view| view.nodes[1].status.not_ready = Some(NotReady::Config));
    let (mut director, reports) = machine.join_as_a(ClusterReport::clone(&switching.report)).await;
    let shows_switch = |director: &Director| {
        director
            .status
            .latest()
            .problems
            .iter()
            .any(|problem| problem.what.contains("not completed the switch"))
    };
    director.publish_status().await;
    assert!(shows_switch(&director));

    reports.send_replace(cluster_state(TEXT, |_| {}).report);
    director.publish_status().await;
    assert!(!shows_switch(&director));
}
