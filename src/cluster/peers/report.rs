//! The facts that a director needs from its peers to decide about traffic.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// What a director tells its peers for their decisions about traffic, sent as JSON whenever it changes. Earlier releases have the same
/// fields in the summaries of their status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerReport {
    /// Addresses of the reporting director's VIPs, each with a realserver that does not answer there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub broken_paths: BTreeSet<(SocketAddr, SocketAddr)>,
    /// The addresses at which the reporting director is itself a realserver by direct routing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub own_servers: BTreeSet<IpAddr>,
}
