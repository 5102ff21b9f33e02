//! The data of the traffic diagram: the path from clients through VIPs and directors to services.

use rustc_hash::FxHashMap;

use super::context::Context;
use super::limits::{Limited, worst};
use crate::cluster::{Cluster, Node, NodeState};
use crate::delivery::Shown;
use crate::wording::Level;
use crate::{RoutedVipDirector, Service, Status, Vip};

const MAX_PATHS: usize = 8;
/// The maximum number of services shown per VIP.
const MAX_SERVICES: usize = 6;

/// The status page's diagram of the traffic from the clients to the services of one VIP.
pub(super) struct VipPath<'a> {
    /// The VIP that the traffic diagram shows. `None` groups the services that have no configured VIP.
    pub(super) vip: Option<VipBox<'a>>,
    pub(super) directors: Vec<DirectorBox<'a>>,
    pub(super) services: Limited<ServiceBox<'a>>,
}

pub(super) struct VipBox<'a> {
    pub(super) name: &'a str,
    pub(super) addresses: Vec<String>,
    pub(super) level: Level,
}

pub(super) struct DirectorBox<'a> {
    pub(super) name: &'a str,
    pub(super) level: Level,
    pub(super) role: &'static str,
    /// Whether the director receives the VIP's traffic.
    pub(super) serves: bool,
}

pub(super) struct ServiceBox<'a> {
    pub(super) service: &'a Service,
    pub(super) level: Level,
    pub(super) state: &'static str,
}

impl VipPath<'_> {
    /// Whether any director receives the VIP's traffic.
    pub(super) fn is_served(&self) -> bool {
        self.directors.iter().any(|director| director.serves)
    }

    fn level(&self) -> Level {
        let services = self.services.list.iter().map(|service| service.level);
        services.chain(self.vip.iter().map(|vip| vip.level)).max().unwrap_or(Level::Good)
    }
}

/// The traffic diagrams to draw, one per VIP. If there are too many, those in the worst state are kept.
pub(super) fn paths<'a>(cx: &Context<'a>) -> Limited<VipPath<'a>> {
    let status = cx.status;
    let deliveries = &cx.deliveries;
    let mut by_vip = services_by_vip(cx);
    let mut take_services = |vip| {
        let services = by_vip.remove(&vip).unwrap_or_default();
        worst(services, MAX_SERVICES, |service| service.level)
    };

    let mut paths = Vec::new();
    for vip in &status.vips {
        let directors = match &status.cluster {
            Some(cluster) => cluster.directors().map(|node| director(cluster, vip, node)).collect(),
            None => vec![this_director(status, vip.mine)],
        };
        let level = deliveries.level(vip);
        let vip_box = VipBox { name: &vip.name, addresses: vip.address_texts(), level };
        let services = take_services(Some(vip_box.name));
        paths.push(VipPath { vip: Some(vip_box), directors, services });
    }
    for vip in &status.routed_vips {
        let directors = vip.directors.iter().map(routed_director).collect();
        let level = if vip.advertisers().next().is_some() { Level::Good } else { Level::Bad };
        let vip_box = VipBox { name: &vip.name, addresses: vip.address_texts(), level };
        let services = take_services(Some(vip_box.name));
        paths.push(VipPath { vip: Some(vip_box), directors, services });
    }
    let others = take_services(None);
    if !others.list.is_empty() {
        paths.push(VipPath { vip: None, directors: vec![this_director(status, true)], services: others });
    }
    worst(paths, MAX_PATHS, VipPath::level)
}

/// The boxes of the services at each VIP. The key `None` has the services without a VIP.
fn services_by_vip<'a>(cx: &Context<'a>) -> FxHashMap<Option<&'a str>, Vec<ServiceBox<'a>>> {
    let mut by_vip: FxHashMap<_, Vec<_>> = FxHashMap::default();
    for service in &cx.status.services {
        let Shown { level, state, .. } = cx.deliveries.shown(service);
        for vip in service.vips() {
            by_vip.entry(Some(vip)).or_default().push(ServiceBox { service, level, state });
        }
        if service.vip.is_none() {
            by_vip.entry(None).or_default().push(ServiceBox { service, level, state });
        }
    }
    by_vip
}

fn routed_director(director: &RoutedVipDirector) -> DirectorBox<'_> {
    let (level, role) = match director.advertised {
        Some(true) => (Level::Good, "advertises it"),
        Some(false) => (Level::Note, "does not advertise it"),
        None => (Level::Bad, "not heard"),
    };
    DirectorBox { name: &director.node, level, role, serves: director.advertised == Some(true) }
}

/// The local director's box in the traffic diagram, for addresses that no cluster manages.
fn this_director(status: &Status, serves: bool) -> DirectorBox<'_> {
    let (level, role) =
        if serves { (Level::Good, "this director") } else { (Level::Bad, "lacks its addresses") };
    DirectorBox { name: &status.node, level, role, serves }
}

fn director<'a>(cluster: &Cluster, vip: &Vip, node: &'a Node) -> DirectorBox<'a> {
    let serves = vip.owner.as_ref() == Some(&node.name);
    let (level, role) = match node.state {
        _ if serves => (Level::Good, "owns it"),
        NodeState::Online if !cluster.quorate => (Level::Warn, "has no quorum"),
        NodeState::Online if vip.obstacles.contains_key(&node.name) => (Level::Warn, "cannot take over"),
        NodeState::Online => (Level::Note, "ready"),
        _ => (node.level(), cluster.state_of(node)),
    };
    DirectorBox { name: &node.name, level, role, serves }
}
