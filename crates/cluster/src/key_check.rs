//! Finds the nodes that lack the node key of their entry in the file, as after a reinstallation.
//!
//! Heartbeats do not depend on that key, so the loss would otherwise stay hidden until the next `lvsd apply`.
//! The same task notes which rejected heartbeats are too old to explain why a node is silent.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use failover::MemberId;
use failover::channel::Rejection;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::sleep;

use super::peers::Calls;
use super::report::ClusterReport;

/// The pause before the next question to the nodes that have not shown their key. It doubles while the same nodes run.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// What the status needs to know about keys.
#[derive(Debug, Default)]
pub struct KeyState {
    /// The members that have last answered with another node key than the file has.
    pub lost: BTreeSet<MemberId>,
    /// The file whose keys this witness uses in place of `authkeys`.
    pub received: Option<PathBuf>,
    /// Whether a datagram had another key since a node last began or ceased to be heard.
    pub sees_other_key: bool,
}

/// Asks each node for its key when it begins to be heard. A healthy cluster causes no further calls.
pub(super) async fn run(
    calls: Calls,
    mut reports: watch::Receiver<Arc<ClusterReport>>,
    old_rejections: Arc<AtomicU64>,
) {
    let mut verified = BTreeSet::new();
    let mut pause = MIN_PAUSE;
    loop {
        let running = running_members(&reports.borrow());
        verified.retain(|member| running.contains(member));
        let unverified: Vec<_> = running.difference(&verified).copied().collect();
        let answers = join_all(unverified.iter().map(|member| calls.check_key(*member))).await;
        for (member, answer) in unverified.into_iter().zip(answers) {
            if answer.is_ok() {
                verified.insert(member);
            }
        }

        let has_changed =
            async { reports.wait_for(|report| running_members(report) != running).await.is_ok() };
        pause = tokio::select! {
            true = has_changed => MIN_PAUSE,
            () = sleep(pause), if verified != running => MAX_PAUSE.min(pause * 2),
            else => return,
        };
        let report = Arc::clone(&reports.borrow());
        if running_members(&report) != running {
            old_rejections.store(key_rejections(&report), Ordering::Relaxed);
        }
    }
}

/// The number of datagrams with another key since the daemon's start.
pub(super) fn key_rejections(report: &ClusterReport) -> u64 {
    let reasons = [Rejection::UnknownKey.name(), Rejection::BadMac.name()];
    report.rejections.iter().filter(|(reason, _)| reasons.contains(reason)).map(|(_, count)| count).sum()
}

fn running_members(report: &ClusterReport) -> BTreeSet<MemberId> {
    let running = report.view.nodes.iter().filter(|node| node.state.is_heard() && !node.status.leaving);
    running.map(|node| node.member).collect()
}
