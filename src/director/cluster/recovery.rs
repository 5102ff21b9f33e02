//! What this director has got since it returned to the cluster: the connections of other directors, and results of checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use failover::{BootTime, NodeId};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::cluster::{Handle, Report, now, sync};
use crate::realservers::checks::Checks;

type Synced = Option<BTreeMap<NodeId, BootTime>>;

#[derive(Default)]
pub(in crate::director) struct RecoveryTracker {
    /// As [`Recovery::synced`](failover::core::Recovery::synced).
    pub(super) synced: Synced,
    /// As [`Recovery::checked`](failover::core::Recovery::checked).
    pub(super) checked: BootTime,
    /// When this director returned, and the end of the checks that have to be repeated since.
    renewal: Option<(BootTime, JoinHandle<Option<()>>)>,
    /// As in the last report that [`update`](Self::update) has seen.
    pub(super) returned: Option<BootTime>,
}

impl RecoveryTracker {
    /// Begins to wait for new results of all checks if this director has just returned.
    pub(super) fn update(&mut self, handle: &Handle, checks: &Checks) {
        let report = handle.report.borrow();
        self.synced = synced(&report, &handle.sync.report.borrow());
        self.returned = report.view.returned;
        let known = self.renewal.as_ref().map_or(self.checked, |(returned, _)| *returned);
        if let Some(returned) = self.returned.filter(|returned| *returned > known) {
            self.renewal = Some((returned, tokio::spawn(checks.checker.renew())));
        }
    }

    /// Waits until the checks are renewed.
    pub(super) async fn renewed(&mut self) {
        if let Some((_, renewed)) = &mut self.renewal {
            if let Ok(Some(())) = renewed.await {
                return;
            }
            // The thread of the checks has ended, so this director ends, too.
            self.renewal = None;
        }
        std::future::pending().await
    }

    /// The results of the checks have been handled.
    pub(super) fn finish_renewal(&mut self) {
        if let Some((returned, _)) = self.renewal.take() {
            self.checked = returned;
        }
    }
}

/// Waits until this director gets or loses all connections of another one, or has to repeat its checks.
pub(super) async fn change(
    mut report: watch::Receiver<Arc<Report>>,
    mut sync: watch::Receiver<Arc<sync::Report>>,
    known: Synced,
    returned: Option<BootTime>,
) {
    while synced(&report.borrow(), &sync.borrow()) == known && report.borrow().view.returned == returned {
        let changed = tokio::select! {
            changed = report.changed() => changed,
            changed = sync.changed() => changed,
        };
        if changed.is_err() {
            std::future::pending().await
        }
    }
}

/// For each director with all its connections here: since when it and this one hear each other.
fn synced(report: &Report, sync: &sync::Report) -> Synced {
    let nodes = report.view.nodes();
    let synced = nodes.filter_map(|(id, node)| {
        let since = node.connected_since?;
        let peer = sync.peers.get(&id)?;
        peer.receiving.is_complete_within(now().since(since)).then_some((id, since))
    });
    (!sync.peers.is_empty()).then(|| synced.collect())
}
