//! Translates the IDs and reasons of the failover core into names and sentences.

use config::{Cluster, Config, Name, VipMonitor};
use failover::{NodeId, PlacementReason, VipFault, VipId};

/// The configured names of nodes and VIPs by their IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    nodes: Vec<(NodeId, String)>,
    vips: Vec<(VipId, String)>,
    routed_vips: Vec<(VipId, String)>,
    /// The monitors that decide about each VIP: its own, or those of its leader.
    monitors: Vec<(VipId, VipMonitor)>,
}

impl Names {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let nodes = config.cluster.iter().flat_map(Cluster::slots);
        let with_id = |name: &Name| (VipId::of(name.as_str()), name.to_string());
        let monitors = config.vips.iter().flat_map(|vip| {
            let leader =
                config.vips.iter().find(|other| vip.with.as_ref() == Some(&other.name)).unwrap_or(vip);
            leader.monitors.iter().map(|monitor| (VipId::of(vip.name.as_str()), monitor.clone()))
        });
        Self {
            monitors: monitors.collect(),
            nodes: nodes.map(|(id, node)| (id, node.name.to_string())).collect(),
            vips: config.vips.iter().map(|vip| with_id(&vip.name)).collect(),
            routed_vips: config.routed_vips.iter().map(|vip| with_id(&vip.name)).collect(),
        }
    }

    #[must_use]
    pub fn node(&self, node: NodeId) -> String {
        let entry = self.nodes.iter().find(|(id, _)| *id == node);
        entry.map_or_else(|| "a former node".to_owned(), |(_, name)| name.clone())
    }

    /// The node with this name, in upper or lower case.
    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.eq_ignore_ascii_case(name)).map(|(id, _)| *id)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|(_, name)| name.as_str())
    }

    /// The names of the failover VIPs, which have one owner at a time, unlike routed VIPs.
    pub fn vips(&self) -> impl Iterator<Item = &str> {
        self.vips.iter().map(|(_, name)| name.as_str())
    }

    pub fn routed_vips(&self) -> impl Iterator<Item = &str> {
        self.routed_vips.iter().map(|(_, name)| name.as_str())
    }

    #[must_use]
    pub fn vip(&self, vip: VipId) -> String {
        let entry = self.vips.iter().chain(&self.routed_vips).find(|(id, _)| *id == vip);
        entry.map_or_else(
            || format!("a VIP that is not in the configuration ({:08x})", vip.bits()),
            |(_, name)| name.clone(),
        )
    }

    /// Describes why the cluster has placed a VIP on its node.
    #[must_use]
    pub fn reason(&self, vip: VipId, reason: PlacementReason, tense: Tense) -> String {
        let has = if tense == Tense::Past { "had" } else { "has" };
        let monitors = || self.monitors.iter().filter(|(id, _)| *id == vip).map(|(_, monitor)| monitor);
        let names: Vec<_> = monitors().map(VipMonitor::name).collect();
        let required: Vec<_> = monitors().filter(|monitor| monitor.required).map(VipMonitor::name).collect();
        match reason {
            PlacementReason::Fault(node, VipFault::Monitor) if !names.is_empty() => {
                format!("the monitor {} failed on {}", names.join(" or "), self.node(node))
            }
            PlacementReason::NoCandidate if !required.is_empty() => {
                format!("no director can own it (it requires the monitor {})", required.join(" and "))
            }
            PlacementReason::Unowned => "it had no owner".to_owned(),
            PlacementReason::Dead(node) => format!("{} {has} no connection to the leader", self.node(node)),
            PlacementReason::Left(node) => format!("{} was stopped", self.node(node)),
            PlacementReason::Standby(node) => format!("{} was put into standby", self.node(node)),
            PlacementReason::Fault(node, fault) if tense == Tense::Past => {
                format!("{} could not own it ({})", self.node(node), past_fault(fault))
            }
            PlacementReason::Fault(node, fault) => format!("{} cannot own it ({fault})", self.node(node)),
            PlacementReason::Connectivity(node) => format!("{} {has} worse connectivity", self.node(node)),
            PlacementReason::Preferred => "its owner is the preferred director".to_owned(),
            PlacementReason::Moved => "an operator moved it".to_owned(),
            PlacementReason::NoCandidate => "no director can own it".to_owned(),
        }
    }
}

/// The tense of the reason for a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tense {
    /// For an event, which has the time of the move.
    Present,
    /// For the status, because the former owner may have recovered since the move.
    Past,
}

fn past_fault(fault: VipFault) -> String {
    let text = match fault {
        VipFault::LinkDown => "its interface had no carrier",
        VipFault::NoInterface => "its interface was missing",
        VipFault::AddressInUse => "another host used an address of the VIP",
        VipFault::NotConfigured => "its configuration did not have the VIP",
        VipFault::Monitor => "a monitor of the VIP did not pass",
        VipFault::Follower => "a VIP of the same group had a fault",
        VipFault::FailedTooOften | VipFault::Other => return fault.to_string(),
    };
    text.to_owned()
}
