//! The ways in which the daemon ends.

use std::path::PathBuf;
use std::time::Duration;

use failover::core::Shutdown;

use crate::cluster::former::{Inquiry, Removal};
use crate::director::Request;
use crate::support::background::Pending;

/// How long a former member waits for its disk before it releases its VIPs.
const DISK_TIMEOUT: Duration = Duration::from_millis(500);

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

/// Waits for a director's notice, and stores it in the state directory.
pub(super) async fn until_removed(inquiry: Option<Inquiry>, directory: PathBuf) -> Option<Removal> {
    let removal = inquiry?.until_removed().await;
    let copy = removal.clone();
    if let Some(Err(error)) =
        Pending::start("removal", DISK_TIMEOUT, move || copy.write(&directory)).result().await
    {
        tracing::warn!(%error, "cannot store that this node was removed; do not start it again");
    }
    Some(removal)
}
