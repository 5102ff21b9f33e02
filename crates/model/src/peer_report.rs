//! The facts that a director needs from its peers to decide about traffic.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_with::{VecSkipError, serde_as};

use crate::SharedDrain;
use crate::health_report::HealthReport;

/// What a director tells its peers for their decisions about traffic, sent as JSON whenever it changes. Earlier releases have
/// `broken_paths` and `own_servers` in the summaries of their status.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerReport {
    /// The version of the CIB whose realserver overrides are in force. Heartbeats tell only the version on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overrides_version: Option<String>,
    /// Addresses of the reporting director's VIPs, each with a realserver that does not answer there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub broken_paths: BTreeSet<(SocketAddr, SocketAddr)>,
    /// The addresses at which the reporting director is itself a realserver by direct routing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub own_servers: BTreeSet<IpAddr>,
    /// Whether the reporting director has run long enough to send alerts for the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sends_alerts: bool,
    /// The results of the checks, from [format level](failover::FormatLevel) 4 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde_as(as = "Option<Arc<_>>")]
    pub health: Option<Arc<HealthReport>>,
    /// The deleted realservers that have connections at the reporting director's VIPs, also shortly after a move, from format level 5 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde_as(as = "Arc<VecSkipError<_>>")]
    pub drains: Arc<Vec<SharedDrain>>,
}
