//! Builds the part of the status about routed VIPs.

use std::cmp::Reverse;

use failover::core::View;
use failover::{self as cluster, NodeId, NodeState, NotReady, Role, VipId};
use jiff::Timestamp;

use crate::cluster::Names;
use crate::config;
use crate::status::{RouteState, RoutedVip, RoutedVipDirector};

/// This director's advertisement of a routed VIP.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) state: RouteState,
    pub(super) since: Timestamp,
    /// How many of the routed VIP's services have a server. `None` before the first health checks.
    pub(super) serving: Option<u8>,
    pub(super) standby: bool,
    /// Why the VIP is not advertised, if the heartbeats do not show the reason.
    pub(super) error: Option<String>,
}

/// The cluster, as this node sees it.
#[derive(Clone, Copy)]
pub(super) struct ClusterView<'a> {
    pub(super) me: NodeId,
    pub(super) names: &'a Names,
    pub(super) view: &'a View,
}

/// A director that could advertise a routed VIP.
struct Candidate {
    node: String,
    state: NodeState,
    /// The director's own report on the routed VIP. `None` if its heartbeats do not arrive.
    report: Option<cluster::RoutedVip>,
    is_ready: bool,
}

/// Returns the status of a routed VIP, given the number of its services. `node` is the name of this director.
pub(super) fn routed_vip(
    vip: &config::RoutedVip,
    services: usize,
    node: &str,
    route: &Route,
    cluster: Option<ClusterView<'_>>,
) -> RoutedVip {
    let id = VipId::of(vip.name.as_str());
    let local_report = own_report(id, route, cluster);
    let candidates = match cluster {
        Some(cluster) => candidates(id, local_report, route, cluster),
        None => vec![Candidate {
            node: node.to_owned(),
            state: if route.standby { NodeState::Standby } else { NodeState::Online },
            report: Some(local_report),
            is_ready: route.serving.is_some(),
        }],
    };

    let director = |candidate: &Candidate| RoutedVipDirector {
        node: candidate.node.clone(),
        advertised: candidate.report.map(|report| report.advertised),
        serving: if candidate.is_ready { candidate.report.map(|report| report.serving) } else { None },
        selection_match: candidate.report.map(|report| report.selection == local_report.selection),
        reason: match &route.error {
            Some(error) if candidate.node == node => error.clone(),
            _ => reason(candidate, &candidates, services),
        },
    };
    let directors: Vec<_> = candidates.iter().map(director).collect();
    let local_director = directors.iter().find(|director| director.node == node);
    RoutedVip {
        name: vip.name.to_string(),
        addresses: vip.addresses.clone(),
        state: route.state,
        since: route.since,
        reason: local_director.map_or_default(|director| director.reason.clone()),
        services,
        directors,
    }
}

/// This director's heartbeat entry for a routed VIP, including changes that are not sent yet.
fn own_report(vip: VipId, route: &Route, cluster: Option<ClusterView<'_>>) -> cluster::RoutedVip {
    let node = cluster.and_then(|cluster| cluster.view.node(cluster.me));
    let reported = node.and_then(|node| node.status.routed_vips.iter().find(|report| report.vip == vip));
    cluster::RoutedVip {
        vip,
        advertised: route.state == RouteState::Advertised,
        serving: route.serving.unwrap_or_default(),
        selection: reported.map_or(0, |reported| reported.selection),
    }
}

fn candidates(
    vip: VipId,
    local_report: cluster::RoutedVip,
    route: &Route,
    ClusterView { me, names, view }: ClusterView<'_>,
) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for (id, node) in view.nodes().filter(|(_, node)| node.role == Role::Director) {
        let report = if id == me {
            Some(local_report)
        } else if node.state.is_heard() {
            node.status.routed_vips.iter().find(|report| report.vip == vip).copied()
        } else {
            None
        };
        let may_lack_checks = node.status.not_ready.is_some_and(NotReady::may_be_catching_up);
        let is_ready = if id == me { route.serving.is_some() } else { !may_lack_checks };
        candidates.push(Candidate { node: names.node(id), state: node.state, report, is_ready });
    }
    candidates
}

/// Why a director does or does not advertise a VIP.
fn reason(candidate: &Candidate, all: &[Candidate], services: usize) -> String {
    let Some(report) = candidate.report else {
        return if candidate.state.is_heard() {
            "its file lacks this routed VIP, or its lvsd is too old for it".to_owned()
        } else {
            "is not heard".to_owned()
        };
    };
    if report.advertised {
        return if services == 0 {
            "no service uses it".to_owned()
        } else if !candidate.is_ready {
            "its checks have not finished".to_owned()
        } else if report.serving == 0 {
            "no director that advertises it can serve it, so clients are refused at once".to_owned()
        } else {
            format!("can serve {} of {services} services", report.serving)
        };
    }
    match candidate.state {
        NodeState::Standby => return "is in standby".to_owned(),
        NodeState::Leaving => return "stops".to_owned(),
        _ => {}
    }
    if !candidate.is_ready {
        return "its first checks have not finished".to_owned();
    }

    let others = all.iter().filter(|other| other.node != candidate.node);
    let others = others.filter_map(|other| Some((&other.node, other.report?)));
    // Among equally good directors, choose the first in the configuration.
    let best_advertiser =
        others.filter(|(_, other)| other.advertised).min_by_key(|(_, other)| Reverse(other.serving));
    match best_advertiser {
        Some((node, other)) if other.serving > report.serving => format!(
            "{node} can serve {} of {services} services, and {} only {}",
            other.serving, candidate.node, report.serving
        ),
        Some((node, other)) if other.serving == report.serving && other.selection != report.selection => {
            format!("lacks realservers that serve at {node}")
        }
        _ => "is about to advertise it".to_owned(),
    }
}

#[cfg(test)]
mod tests;
