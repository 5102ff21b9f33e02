//! A cluster of two directors and a witness, for tests.

#![expect(clippy::missing_panics_doc, clippy::unwrap_used, reason = "only tests use this module")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use failover::cib::Document;
use failover::core::{LeaseState, Missing, NodeView, View, VipView};
use failover::message::NodeStatus;
use failover::{BootTime, Connectivity, FormatLevel, MemberId, NodeId, NodeState, Role, Term, VipId};

use super::ClusterState;
use super::connectivity_checks::ConnectivityChecks;
use crate::ClusterReport;

/// A sample cluster document for tests: the VIP `web` prefers node `a`, and the VIP `mail` is on node `b`.
pub const TEXT: &str = include_str!("sample.toml");

#[must_use]
pub fn id(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

/// A fully connected test cluster with the VIP `web` on node `a` and `mail` on node `b`, adjusted by `change`.
pub fn cluster_state(text: &str, change: impl FnOnce(&mut View)) -> ClusterState {
    let node = |slot, name: &str, role| NodeView {
        member: MemberId::of_slot(id(slot)),
        is_voter: true,
        name: name.to_owned(),
        role,
        state: NodeState::Online,
        silence: Some(Duration::ZERO),
        connected_since: None,
        distrusted_until: None,
        format_level: FormatLevel(5),
        late: 0,
        status: NodeStatus {
            config_digest: 7,
            peers_heard: (0..3).map(id).collect(),
            connectivity: Connectivity { pings: 1, realservers: 2 },
            ..NodeStatus::default()
        },
        lease: None,
        document: None,

        links: Vec::new(),
    };
    let vip = |name: &str, owner| VipView {
        id: VipId::of(name),
        owner: Some(id(owner)),
        is_requested_by_peer: false,
        moved_to: None,
        reserved_for: None,
        unmanaged: false,
        reason: None,
        lease: LeaseState::None,
    };
    let mut view = View {
        quorate: true,
        leader: Some(id(0)),
        term: Term(7),
        needed: 2,
        voters: 3,
        spares: failover::NodeSet::default(),
        initdead: Duration::ZERO,
        document: Document::read(Term(7), text.as_bytes()).unwrap(),
        unstored: None,
        slow_write: None,
        pair: None,
        returned: None,
        missing: Missing::default(),
        format_level: FormatLevel(2),
        nodes: vec![node(0, "a", Role::Director), node(1, "b", Role::Director), node(2, "c", Role::Witness)],
        vips: vec![vip("web", 0), vip("mail", 1)],
    };
    change(&mut view);
    let report = ClusterReport {
        at: BootTime::from_origin(Duration::from_secs(1)),
        view,
        announced: Vec::new(),
        enforced: Vec::new(),
        rejections: Vec::new(),
        unknown_senders: 0,
        storage_errors: Vec::new(),
        enforcement_error: None,
        left: false,
        yielded: Vec::new(),
        refused: Vec::new(),
        staying: Vec::new(),
        unreachable_fallbacks: BTreeSet::new(),
        duplicates: failover::NodeSet::default(),
    };
    ClusterState { report: Arc::new(report), checks: ConnectivityChecks::pinging(1), without: None }
}
