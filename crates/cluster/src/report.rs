//! What the director and the cluster thread send each other.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use failover::cib::{Document, Version};
use failover::core::{LeaseState, LocalStatus, Notice, ProposalError, Shutdown, View};
use failover::{BootTime, Network, NodeId, NodeSet, VipId};
use kernel::InterfaceAddress;
use kernel::neighbour::MacAddr;
use kernel::neighbour::conflicts::Conflict;
use model::vip_monitors::MonitorResults;
use tokio::sync::oneshot;

use super::settings::ClusterSettings;

/// A command to the cluster thread.
#[derive(Debug)]
pub enum Command {
    /// Replaces the status that this node sends in heartbeats. The cluster thread adds the digest of the configuration, and what it knows
    /// of the interfaces.
    SetStatus(LocalStatus),
    /// Replaces the results of the monitors of VIPs.
    SetMonitors(MonitorResults),
    /// Proposes a new version of the CIB to the cluster.
    Propose {
        /// The CIB version that the proposal replaces. The proposal fails if another version is committed.
        base: Version,
        document: Document,
        /// Receives the committed CIB version, or why the proposal failed.
        reply: oneshot::Sender<Result<Version, ProposalError>>,
    },
    /// Hands the VIPs over to other nodes, since the daemon shuts down. [`ClusterReport::left`] says when that is done.
    Leave(Shutdown),
    /// Announces the addresses of this node's VIPs again.
    Announce,
    /// Applies a reloaded configuration.
    Reconfigure(Box<ClusterSettings>),
}

/// An event for the director's log. Each is sent once.
#[derive(Clone, Debug)]
pub enum ClusterEvent {
    /// A notification from the failover core, for example that a node is up or has restarted.
    Notice(Notice),
    /// A committed document has other voters than its predecessor. These are their names.
    VotersChanged(Vec<String>),
    /// Another program removed an address of a VIP that this node owns, and it was added again.
    AddressRestored(InterfaceAddress),
    /// An address of a VIP that this node does not own was on an interface, and was removed.
    AddressRemoved(InterfaceAddress),
    /// An operation on an interface failed.
    InterfaceError(String),
    /// A host that is neither a director nor a realserver answers for an address of a VIP, which is therefore not
    /// acquired.
    AddressInUse(VipId, IpAddr, MacAddr),
    /// A director that no node has ever heard answers for an address of a VIP, which is therefore not acquired.
    UnheardOwner(VipId, IpAddr, NodeId),
    /// Two machines run as this node.
    Duplicate(NodeId),
    /// A realserver answers for an address of a VIP. The VIP is acquired nevertheless.
    RealserverAnswers(VipId, IpAddr, MacAddr),
    /// Another director still answers for an address of a VIP that was granted to this node. If it does so again,
    /// the VIP is acquired nevertheless.
    StaleOwner(VipId, IpAddr, MacAddr),
    /// A reload added an address to a VIP of this node, but another host answers for it. It is added once none does.
    AddedAddressInUse(VipId, IpAddr, MacAddr),
    /// Another host claims an address that this node has.
    AddressConflict(Conflict),
    /// A VIP moves although its next owner has not confirmed in time that it has the connections.
    ConnectionsLate(VipId),
    /// The cluster thread may not use real-time scheduling or lock its memory, so heartbeats can be late.
    RealtimeDenied(String),
    /// Why the kernel does not enforce VIP leases, and what it does instead.
    LeasesNotEnforced(String),
    /// Another program removed the filter that enforces leases from an interface, and it was attached again.
    LeaseFilterRestored,
    /// A CIB file on disk was unusable at start-up.
    StoredFileRejected(String),
    /// The number of events that were dropped because the queue was full.
    EventsLost(u64),
}

/// The state of the cluster as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterReport {
    /// When the cluster thread took this snapshot of its state.
    pub at: BootTime,
    /// The state of the failover core.
    pub view: View,
    /// How far each of this node's VIPs has been announced to its neighbours.
    pub announced: Vec<(VipId, Announced)>,
    /// The number of dropped datagrams by reason: the reasons of [`Rejection`](failover::channel::Rejection), and
    /// `overrun` for those from a peer's address that the kernel dropped.
    pub rejections: Vec<(&'static str, u64)>,
    /// The number of datagrams from addresses that belong to no peer.
    pub unknown_senders: u64,
    /// The nodes that run on two machines.
    pub duplicates: NodeSet,
    /// The VIPs of this node whose leases the kernel enforces.
    pub enforced: Vec<VipId>,
    /// The addresses of this node's VIPs that the kernel has refused.
    pub refused: Vec<(VipId, IpAddr)>,
    /// The configured addresses that another director has as part of another VIP.
    pub yielded: Vec<IpAddr>,
    /// Why the kernel does not enforce some VIP leases, and what it does instead.
    pub enforcement_error: Option<String>,
    pub storage_errors: Vec<StorageError>,
    /// Whether this node has left the cluster, after [`Command::Leave`].
    pub left: bool,
    /// The VIPs that keep their addresses and leases when the daemon ends.
    pub staying: Vec<VipId>,
    /// The fallbacks of routed VIPs behind an interface that has no carrier, or on which no host answers any more.
    pub unreachable_fallbacks: BTreeSet<IpAddr>,
}

/// A file of the cluster's state that cannot be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageError {
    /// What the file contains: `vote` or `cib`.
    pub object: &'static str,
    pub file: &'static str,
    pub reason: String,
}

impl ClusterReport {
    /// Whether hosts answer any heard director on the interface of a VIP.
    #[must_use]
    pub fn is_network_reached(&self, vip: VipId) -> bool {
        let mut heard = self.view.nodes.iter().filter(|node| node.state.is_heard());
        heard.any(|node| node.status.reachability.of(vip).network == Network::Reached)
    }

    /// Clears the timestamps and counters that change in an idle cluster, or that any host on the link can raise. The receivers of reports
    /// are notified only if the rest has changed.
    pub(super) fn steady(mut self) -> Self {
        self.at = BootTime::default();
        self.view.slow_write = self.view.slow_write.map(|_| Duration::ZERO);
        self.rejections = Vec::new();
        self.unknown_senders = 0;
        for (_, progress) in &mut self.announced {
            *progress = Announced::default();
        }
        for node in &mut self.view.nodes {
            node.silence = None;
            for link in &mut node.links {
                link.received = 0;
                link.lost = 0;
            }
        }
        for vip in &mut self.view.vips {
            // A lease until `BootTime::MAX` never expires, so renewals do not change its end.
            if let LeaseState::Held { until, .. } = &mut vip.lease
                && *until < BootTime::MAX
            {
                *until = BootTime::default();
            }
        }
        self
    }
}

/// The progress of announcing a VIP's new location to the neighbours.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announced {
    /// How many announcements were sent since the VIP was acquired.
    pub times: u64,
    /// The neighbours that were sent ARP requests or neighbour solicitations from the VIP's addresses.
    pub asked: Vec<IpAddr>,
    /// The neighbours that replied to these requests, and so know the VIP's new location.
    pub confirmed: Vec<IpAddr>,
}

#[cfg(test)]
mod tests {
    use failover::core::LinkView;

    use super::*;
    use crate::cib::sample::{TEXT, cluster_state};

    #[test]
    fn a_failed_link_is_a_change_but_counters_are_not() {
        let steady = |up, count| {
            let state = cluster_state(TEXT, |view| {
                view.nodes[1].silence = Some(Duration::from_millis(count));
                view.nodes[1].links = vec![LinkView { up, received: count, lost: count }];
            });
            let report = ClusterReport {
                announced: vec![(VipId::of("web"), Announced { times: count, ..Announced::default() })],
                rejections: vec![("overrun", count)],
                unknown_senders: count,
                ..ClusterReport::clone(&state.report)
            };
            report.steady()
        };
        assert_eq!(steady(true, 1), steady(true, 2));
        assert_ne!(steady(true, 1), steady(false, 1));
    }
}
