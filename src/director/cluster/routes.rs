//! The part of the cluster's report that decisions about routed VIPs and VIP programs depend on.

use std::collections::BTreeMap;

use failover::cib::Digest;
use failover::{NodeId, NodeState, NotReady, VipId};

use crate::cluster::Report;

/// What this director knows from its cluster about VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::director) struct ClusterRoutes {
    /// The VIPs with one owner that are on this director.
    pub(in crate::director) owned: Vec<VipId>,
    /// Whether this director is in standby.
    pub(in crate::director) standby: bool,
    /// Whether this director hears no majority.
    pub(in crate::director) isolated: bool,
    /// How many services of a VIP the best other director can serve that advertises it.
    pub(in crate::director) elsewhere: BTreeMap<VipId, u8>,
    /// The committed document, which has the overrides of realservers.
    pub(in crate::director) document: Digest,
    /// Whether a majority is heard, and no node of it has a later document.
    pub(in crate::director) is_latest: bool,
}

impl ClusterRoutes {
    pub(in crate::director) fn new(report: &Report, me: Option<NodeId>) -> Self {
        let owned = report.announced.iter().map(|(vip, _)| *vip).collect();
        let document = &report.view.document;
        let heard = || report.view.nodes.iter().filter(|node| node.state.is_heard());
        let is_latest = heard().count() >= report.view.needed
            && heard().filter_map(|node| node.document).all(|it| it.id.version <= document.version());
        let mut routes = Self {
            owned,
            isolated: !report.view.quorate,
            document: document.digest(),
            is_latest,
            ..Self::default()
        };
        for (node, view) in report.view.nodes() {
            match view.state {
                state if Some(node) == me => routes.standby = state == NodeState::Standby,
                // The addresses of a director that hangs expire.
                NodeState::Online | NodeState::Suspect if view.status.not_ready != Some(NotReady::Hung) => {
                    for vip in view.status.routed_vips.iter().filter(|vip| vip.advertised) {
                        let best = routes.elsewhere.entry(vip.vip).or_default();
                        *best = vip.serving.max(*best);
                    }
                }
                _ => {}
            }
        }
        routes
    }
}
