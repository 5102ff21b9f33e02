//! The part of the cluster's report that decisions about routed VIPs and VIP programs depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use failover::cib::Digest;
use failover::core::{LeaseState, View};
use failover::{NodeId, NodeState, NotReady, VipFault, VipId};

use crate::cluster::ClusterReport;

/// What this director knows from its cluster about VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(in crate::director) struct ClusterRoutes {
    /// The failover VIPs that this director owns.
    pub(in crate::director) owned: Vec<VipId>,
    /// The failover VIPs whose lease this director holds. A VIP leaves this list before its addresses are gone.
    pub(in crate::director) leased: Vec<VipId>,
    /// The failover VIPs that this director cannot own, because an interface or a required monitor of their group fails here.
    pub(in crate::director) faulty: Vec<VipId>,
    /// The VIPs whose failures on this director an operator has just reset.
    pub(in crate::director) cleaned: Vec<VipId>,
    /// Whether this director is in standby, or is being removed.
    pub(in crate::director) standby: bool,
    /// Whether this director is cut off from the majority of the cluster's voters.
    pub(in crate::director) isolated: bool,
    /// Whether no other node is heard on one of the heartbeat links.
    pub(in crate::director) has_silent_link: bool,
    /// See [`ClusterReport::unreachable_fallbacks`].
    pub(in crate::director) unreachable_fallbacks: BTreeSet<IpAddr>,
    /// For each routed VIP, the other directors that advertise it, and how many of its services each can serve.
    pub(in crate::director) elsewhere: BTreeMap<VipId, BTreeMap<NodeId, u8>>,
    /// The digest of the committed CIB, which has the overrides of realservers.
    pub(in crate::director) document: Digest,
    /// Whether this director is in contact with a majority of the voters, and no node has a later CIB.
    pub(in crate::director) is_latest: bool,
}

impl ClusterRoutes {
    pub(in crate::director) fn new(report: &ClusterReport, me: Option<NodeId>) -> Self {
        let owned = report.announced.iter().map(|(vip, _)| *vip).collect();
        let document = report.view.latest_document();
        let heard_nodes = || report.view.nodes.iter().filter(|node| node.state.is_heard());
        let voters = heard_nodes().filter(|node| node.is_voter && !report.view.abstains(node));
        let hears_majority = voters.count() >= report.view.needed;
        let has_highest_version = heard_nodes()
            .filter_map(|node| node.document)
            .all(|other| other.id.version <= document.version());

        let leased = report.view.vips.iter().filter(|vip| matches!(vip.lease, LeaseState::Held { .. }));
        let own_name = me.and_then(|me| report.view.node(me)).map(|node| &node.name);
        let mut cleaned = Vec::new();
        for ((vip, node), fail_count) in &document.cib().failures {
            // `lvsd vip cleanup` writes a fail count of 0.
            if Some(node) == own_name && *fail_count == 0 {
                cleaned.push(VipId::of(vip));
            }
        }

        let mut routes = Self {
            owned,
            leased: leased.map(|vip| vip.id).collect(),
            faulty: faulty_vips(&report.view, me),
            cleaned,
            isolated: !report.view.quorate,
            has_silent_link: has_silent_link(report, me),
            unreachable_fallbacks: report.unreachable_fallbacks.clone(),
            document: document.digest(),
            is_latest: hears_majority && has_highest_version,
            ..Self::default()
        };

        for (node, view) in report.view.nodes() {
            match view.state {
                state if Some(node) == me => routes.standby = state == NodeState::Standby,
                // Ignore a director that hangs: the addresses of its routed VIPs expire.
                NodeState::Online | NodeState::Suspect if view.status.not_ready != Some(NotReady::Hung) => {
                    for vip in view.status.routed_vips.iter().filter(|vip| vip.advertised) {
                        routes.elsewhere.entry(vip.vip).or_default().insert(node, vip.serving);
                    }
                }
                _ => {}
            }
        }
        routes
    }
}

fn faulty_vips(view: &View, me: Option<NodeId>) -> Vec<VipId> {
    let Some(node) = me.and_then(|me| view.node(me)) else { return Vec::new() };
    let unlinked = node
        .status
        .faults
        .iter()
        .filter(|(_, fault)| matches!(fault, VipFault::LinkDown | VipFault::NoInterface));
    let barred = node.status.verdicts.iter().filter(|verdicts| verdicts.failing & verdicts.required != 0);
    let mut faulty: BTreeSet<_> =
        unlinked.map(|(vip, _)| *vip).chain(barred.map(|verdicts| verdicts.vip)).collect();

    let declaration = &view.document.cib().declaration;
    for vip in &declaration.vips {
        if faulty.contains(&VipId::of(&vip.name)) {
            faulty.extend(declaration.group_of(&vip.name).map(VipId::of));
        }
    }
    faulty.into_iter().collect()
}

fn has_silent_link(report: &ClusterReport, me: Option<NodeId>) -> bool {
    let peers = || report.view.nodes().filter(|(id, _)| Some(*id) != me).map(|(_, peer)| peer);
    let count = peers().map(|peer| peer.links.len()).max().unwrap_or_default();
    (0..count).any(|index| peers().filter_map(|peer| peer.links.get(index)).all(|link| !link.up))
}
