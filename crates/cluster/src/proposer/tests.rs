use failover::Term;
use failover::core::View;

use super::*;
use crate::cib::sample::{TEXT, cluster_state};
use crate::fake::proposer;

/// The next version of the sample document, with node `a` in standby.
fn standby() -> Document {
    let text = TEXT.replace("name = \"a\"\n", "name = \"a\"\nstandby = true\n").replace("0.5.0", "0.6.0");
    Document::read(Term(7), text.as_bytes()).unwrap()
}

#[tokio::test]
async fn an_edit_without_effect_is_repeated_on_the_latest_document() {
    let (reports, report) = watch::channel(cluster_state(TEXT, |_: &mut View| {}).report);
    let latest = standby();
    let (mut proposer, _commands) = proposer(report, move |base, document| {
        if base == latest.version() {
            assert!(document.cib().standby.is_empty());
            return Ok(document.version());
        }
        reports.send_modify(|report| Arc::make_mut(report).view.document = latest.clone());
        Err(ProposalError::Conflict(latest.version()))
    });
    let online = |cib: &mut Cib| {
        cib.standby.remove("a");
    };
    let version = proposer.edit(online).await;
    assert_eq!(version.unwrap(), "0.7.0".parse().unwrap());
}

#[tokio::test]
async fn an_edit_without_effect_keeps_the_latest_document() {
    let (_reports, report) = watch::channel(cluster_state(TEXT, |_: &mut View| {}).report);
    let committed = report.borrow().view.document.clone();
    let digest = committed.digest();
    let (mut proposer, _commands) = proposer(report, move |_, document| {
        assert_eq!(document.digest(), digest);
        Ok(document.version())
    });
    assert_eq!(proposer.edit(|_| {}).await.unwrap(), committed.version());
}
