use tokio::sync::watch;

use super::*;
use crate::cluster::cib::sample::{TEXT, cluster_state};
use crate::cluster::fake::proposer;

fn command(number: u32, action: Action) -> Override {
    Override {
        at: Some(Timestamp::now()),
        realserver: format!("web{number:04}"),
        service: Some("http".into()),
        action,
        until: None,
        by: Some("alice".into()),
        node: Some("director1".into()),
        is_local: false,
        former_names: Vec::new(),
    }
}

#[tokio::test]
async fn a_full_document_refuses_a_drain_until_a_realserver_is_enabled() {
    let fits = |all: &Overrides| document::size(all) <= document::MAX_BYTES - RESERVE;
    let full = (0..400)
        .rev()
        .map(|count| (0..count).map(|it| command(it, Action::Drain)).collect())
        .step_by(10)
        .find(fits)
        .unwrap();
    let mut cib = Cib::read(TEXT.as_bytes()).unwrap();
    document::write(&mut cib, &full);
    let (reports, report) = watch::channel(cluster_state(&cib.to_string(), |_| {}).report);
    let (mut proposer, _cluster) = proposer(report, move |_, document| {
        reports.send_modify(|report| Arc::make_mut(report).view.document = document.clone());
        Ok(document.version())
    });
    let too_many: Vec<_> = (1000..1020).map(|number| command(number, Action::Drain)).collect();
    let before = document::read(proposer.committed().cib());
    assert!(matches!(store(&mut proposer, &too_many, None, &[].into()).await, Err(Unshared::Full)));
    assert_eq!(document::read(proposer.committed().cib()), before, "no part of a batch is stored");
    let shared = SharedOverrides { committed: before, ..SharedOverrides::default() };
    assert!(!shared.has_room_for(&too_many, &Config::default()), "the prediction agrees");

    let mut number = 1000;
    while store(&mut proposer, &[command(number, Action::Drain)], None, &[].into()).await.is_ok() {
        number += 1;
    }
    let stored = |proposer: &Proposer| document::read(proposer.committed().cib());
    assert!(
        fits(&stored(&proposer)) && stored(&proposer).iter().count() > 270,
        "{}",
        stored(&proposer).iter().count()
    );

    store(&mut proposer, &[command(0, Action::Enable)], None, &[].into()).await.unwrap();
    let drain = command(number, Action::Drain);
    assert!(matches!(store(&mut proposer, &[drain], None, &[].into()).await, Err(Unshared::Full)));
    let enables = stored(&proposer).iter().filter(|it| it.action == Action::Enable).cloned().collect();
    store(&mut proposer, &[command(999, Action::Drain)], None, &enables).await.unwrap();
}
