//! Tracks how far this director has caught up since it rejoined the cluster.
//!
//! The failover core notes since when this node and each peer hear each other, and since when this node hears a majority. `RecoveryTracker`
//! compares the time for each peer with the last message on its connection synchronisation stream, and has all health checks repeated.
//! Until both are up to date, or a minute has passed without progress, heartbeats report this node as not ready.

use std::collections::BTreeMap;
use std::sync::Arc;

use failover::{BootTime, NodeId};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::cluster::{ClusterReport, Handle, now, sync};
use crate::realservers::checks::Checks;

type Synced = Option<BTreeMap<NodeId, BootTime>>;

/// How far this node has copied the connections of its peers. The fields are those of [`Recovery`](failover::core::Recovery).
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Copies {
    pub(super) synced: Synced,
    pub(super) advanced: BTreeMap<NodeId, BootTime>,
}

impl Copies {
    fn new(report: &ClusterReport, sync: &sync::SyncReport) -> Self {
        let advanced = sync.peers.iter().filter_map(|(id, peer)| Some((*id, peer.receiving.advanced()?)));
        Self { synced: synced(report, sync), advanced: advanced.collect() }
    }
}

/// A running repetition of all health checks.
struct Renewal {
    /// When this director rejoined the cluster.
    returned: BootTime,
    /// Finishes once all health checks have been repeated since then.
    task: JoinHandle<Option<()>>,
}

#[derive(Default)]
pub(in crate::director) struct RecoveryTracker {
    pub(super) copies: Copies,
    /// The last rejoin after which all health checks were repeated; see [`Recovery::checked`](failover::core::Recovery::checked).
    pub(super) checked: BootTime,
    renewal: Option<Renewal>,
    /// When this director rejoined the cluster, according to the last report that [`update`](Self::update) has seen.
    pub(super) returned: Option<BootTime>,
}

impl RecoveryTracker {
    /// Begins to wait for new results of all health checks if this director has just rejoined the cluster.
    pub(super) fn update(&mut self, handle: &Handle, checks: &Checks) {
        let report = handle.report.borrow();
        self.copies = Copies::new(&report, &handle.sync.report.borrow());
        self.returned = report.view.returned;
        let last_handled = self.renewal.as_ref().map_or(self.checked, |renewal| renewal.returned);
        if let Some(returned) = self.returned
            && returned > last_handled
        {
            let task = tokio::spawn(checks.checker.renew());
            self.renewal = Some(Renewal { returned, task });
        }
    }

    /// Whether the results of some checks are from before this director rejoined the cluster.
    pub(super) const fn has_former_results(&self) -> bool {
        self.returned.is_none() || self.renewal.is_some()
    }

    /// Waits until all health checks have been repeated. Never completes if no repetition is in progress.
    pub(super) async fn renewed(&mut self) {
        if let Some(Renewal { task, .. }) = &mut self.renewal {
            if let Ok(Some(())) = task.await {
                return;
            }
            // The health check thread has ended, so this director ends, too.
            self.renewal = None;
        }
        std::future::pending().await
    }

    /// Marks the health checks as repeated. Call this after their results have been processed.
    pub(super) fn finish_renewal(&mut self) {
        if let Some(renewal) = self.renewal.take() {
            self.checked = renewal.returned;
        }
    }
}

/// Waits until the copies of connections change, or the time at which this director rejoined the cluster.
pub(super) async fn change(
    mut report: watch::Receiver<Arc<ClusterReport>>,
    mut sync: watch::Receiver<Arc<sync::SyncReport>>,
    last_copies: Copies,
    last_returned: Option<BootTime>,
) {
    while Copies::new(&report.borrow(), &sync.borrow()) == last_copies
        && report.borrow().view.returned == last_returned
    {
        let changed = tokio::select! {
            changed = report.changed() => changed,
            changed = sync.changed() => changed,
        };
        if changed.is_err() {
            std::future::pending().await
        }
    }
}

/// The directors whose connections are fully synchronised to this node, each with the time since which heartbeats pass both ways.
/// `None` if this node synchronises connections with no peer.
fn synced(report: &ClusterReport, sync: &sync::SyncReport) -> Synced {
    if sync.peers.is_empty() {
        return None;
    }
    let mut synced = BTreeMap::new();
    for (id, node) in report.view.nodes() {
        if let Some(connected_at) = node.connected_since
            && let Some(peer) = sync.peers.get(&id)
            && peer.receiving.is_complete_within(now().since(connected_at))
        {
            synced.insert(id, connected_at);
        }
    }
    Some(synced)
}
