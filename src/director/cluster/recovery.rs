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

use crate::cluster::{Handle, Report, now, sync};
use crate::realservers::checks::Checks;

type Synced = Option<BTreeMap<NodeId, BootTime>>;

/// How far this node has copied the connections of its peers. The fields are those of [`Recovery`](failover::core::Recovery).
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Copies {
    pub(super) synced: Synced,
    pub(super) advanced: BTreeMap<NodeId, BootTime>,
}

impl Copies {
    fn new(report: &Report, sync: &sync::Report) -> Self {
        let advanced = sync.peers.iter().filter_map(|(id, peer)| Some((*id, peer.receiving.advanced()?)));
        Self { synced: synced(report, sync), advanced: advanced.collect() }
    }
}

#[derive(Default)]
pub(in crate::director) struct RecoveryTracker {
    pub(super) copies: Copies,
    /// The last rejoin after which all health checks were repeated; see [`Recovery::checked`](failover::core::Recovery::checked).
    pub(super) checked: BootTime,
    /// When this director rejoined, and a task that finishes once all health checks have been repeated since then.
    renewal: Option<(BootTime, JoinHandle<Option<()>>)>,
    /// When this director rejoined the cluster, according to the last report that [`update`](Self::update) has seen.
    pub(super) returned: Option<BootTime>,
}

impl RecoveryTracker {
    /// Begins to wait for new results of all health checks if this director has just rejoined the cluster.
    pub(super) fn update(&mut self, handle: &Handle, checks: &Checks) {
        let report = handle.report.borrow();
        self.copies = Copies::new(&report, &handle.sync.report.borrow());
        self.returned = report.view.returned;
        let known = self.renewal.as_ref().map_or(self.checked, |(returned, _)| *returned);
        if let Some(returned) = self.returned.filter(|returned| *returned > known) {
            self.renewal = Some((returned, tokio::spawn(checks.checker.renew())));
        }
    }

    /// Waits until all health checks have been repeated. Never completes if no repetition is in progress.
    pub(super) async fn renewed(&mut self) {
        if let Some((_, renewed)) = &mut self.renewal {
            if let Ok(Some(())) = renewed.await {
                return;
            }
            // The health check thread has ended, so this director ends, too.
            self.renewal = None;
        }
        std::future::pending().await
    }

    /// Marks the health checks as repeated. Call this after their results have been processed.
    pub(super) fn finish_renewal(&mut self) {
        if let Some((returned, _)) = self.renewal.take() {
            self.checked = returned;
        }
    }
}

/// Waits until the copies of connections change, or the time at which this director rejoined the cluster.
pub(super) async fn change(
    mut report: watch::Receiver<Arc<Report>>,
    mut sync: watch::Receiver<Arc<sync::Report>>,
    known: Copies,
    returned: Option<BootTime>,
) {
    while Copies::new(&report.borrow(), &sync.borrow()) == known && report.borrow().view.returned == returned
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
fn synced(report: &Report, sync: &sync::Report) -> Synced {
    let nodes = report.view.nodes();
    let synced = nodes.filter_map(|(id, node)| {
        let since = node.connected_since?;
        let peer = sync.peers.get(&id)?;
        peer.receiving.is_complete_within(now().since(since)).then_some((id, since))
    });
    (!sync.peers.is_empty()).then(|| synced.collect())
}
