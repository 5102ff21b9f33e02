//! The ways in which the daemon ends.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::task::Poll;
use std::time::Duration;

use failover::core::Shutdown;
use tokio::time::timeout;

use crate::cluster::former::{Inquiry, Removal};
use crate::director::Request;
use crate::support::background::Pending;

/// How long a former member waits for its disk before it releases its VIPs.
const RELEASE_DELAY: Duration = Duration::from_millis(500);
/// How long a former member waits for its disk before it ends. systemd kills a stopping service after 90 s.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// Set for the process that follows [`End::Rejoin`]. That process must not ask again: the other director may be restarting for the same
/// reason, and both would take the VIPs once more.
pub const REJOIN_VARIABLE: &str = "LVSD_REJOIN";

#[derive(Debug)]
pub enum End {
    Stop(Shutdown),
    /// `lvsd cluster init` or `lvsd cluster recover` has written a file that needs a new process.
    Restart,
    /// This director runs without `[cluster]`, and its last cluster has answered. A new process continues as a member.
    Rejoin,
    /// This node is no longer a member of its cluster.
    Removed(Removal),
}

impl End {
    /// The request that ends the director.
    pub(super) fn request(&self) -> Request {
        match self {
            Self::Stop(shutdown) => Request::Stop(*shutdown),
            Self::Restart | Self::Rejoin => Request::Stop(Shutdown::Restart),
            Self::Removed(_) => Request::Retire,
        }
    }
}

/// Waits for a director's notice that this node was removed, and stores that notice in the state directory.
pub(super) struct RemovalWatch {
    inquiry: Option<Inquiry>,
    directory: PathBuf,
    /// The write continues while the daemon ends.
    write: Option<Pending<io::Result<()>>>,
}

impl RemovalWatch {
    pub(super) const fn new(inquiry: Option<Inquiry>, directory: PathBuf) -> Self {
        Self { inquiry, directory, write: None }
    }

    /// Returns `None` at once without a cluster.
    pub(super) async fn until_removed(&mut self) -> Option<Removal> {
        let removal = self.inquiry.take()?.until_removed().await;
        let (copy, directory) = (removal.clone(), self.directory.clone());
        let write =
            self.write.insert(Pending::start("removal", DISK_TIMEOUT, move || copy.write(&directory)));
        let written =
            poll_fn(|context| if write.poll_end(context) { Poll::Ready(()) } else { Poll::Pending });
        // A slow disk must not delay the release of the VIPs.
        let _ = timeout(RELEASE_DELAY, written).await;
        Some(removal)
    }

    /// Blocks until any notice is stored. Without that file, the node would start as a member again, and could not join anew.
    pub(super) fn finish(self) {
        let Some(write) = self.write else { return };
        if let Err(error) = write.wait().unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())) {
            tracing::warn!(%error, "cannot store that this node was removed; do not start it again");
        }
    }
}
