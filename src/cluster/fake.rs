//! A cluster without a thread, for tests of the director.

use std::sync::{Arc, Mutex};

use tokio::sync::{mpsc, watch};

use super::cib::sample::{TEXT, cluster_state};
use super::os::Waker;
use super::peers::Calls;
use super::sync::SyncThread;
use super::{ClusterEvent, ClusterReport, Handle, Names};
use crate::support::events::Events;

/// A cluster in which other nodes own all VIPs. Dropping the returned sender ends the cluster.
pub(crate) fn handle() -> (Handle, mpsc::Sender<ClusterEvent>) {
    let (sender, events) = mpsc::channel(1);
    let report = ClusterReport { left: true, ..ClusterReport::clone(&cluster_state(TEXT, |_| {}).report) };
    let handle = Handle {
        commands: None,
        waker: Waker::new().unwrap(),
        events,
        report: watch::channel(Arc::new(report)).1,
        names: Names::default(),
        witness: false,
        sync: SyncThread::start(Events::default(), Calls::default()).unwrap(),
        sync_settings: None,
        received_keys: None,
        old_rejections: Arc::default(),
        thread: Mutex::default(),
    };
    (handle, sender)
}
