//! Finds the problems of routed VIPs.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::{Kind, ProblemList};
use crate::config::text::{operand, shell_word};
use crate::kernel::InterfaceAddress;
use crate::status::cluster::{Cluster, Node, NodeState};
use crate::status::{Health, RouteState, RoutedVip, Topic};
use crate::support::object::Object;

/// How long directors may select different realservers before that is a problem. They detect a failure at different times.
const MAX_MISMATCH: Duration = Duration::from_secs(10);

pub(super) struct RoutedVipContext<'a> {
    /// The name of this node.
    pub(super) node: &'a str,
    pub(super) standby: bool,
    /// The cluster's status. `None` on a standalone director.
    pub(super) cluster: Option<&'a Cluster>,
    /// The addresses of this machine.
    pub(super) addresses: &'a BTreeSet<InterfaceAddress>,
    /// Given a VIP name and a node name, returns since when that node's realserver selection differs from this director's.
    pub(super) mismatch: &'a dyn Fn(&str, &str) -> Option<Timestamp>,
}

impl RoutedVipContext<'_> {
    fn is_online(&self, name: &str) -> bool {
        self.cluster.is_none() || self.node(name).is_some_and(|node| node.state == NodeState::Online)
    }

    fn node(&self, name: &str) -> Option<&Node> {
        self.cluster?.nodes.iter().find(|node| node.name == name)
    }
}

fn explain_command(vip: &RoutedVip) -> String {
    format!("lvsd explain vip {}", operand(&vip.name))
}

pub(super) fn routed_vips(list: &mut ProblemList<'_>, vips: &[RoutedVip], context: &RoutedVipContext<'_>) {
    for vip in vips {
        route(list, context, vip);
        selections(list, context, vip);
        networks(list, context, vip);
    }
}

fn route(list: &mut ProblemList<'_>, context: &RoutedVipContext<'_>, vip: &RoutedVip) {
    let object = || Object::Vip(vip.name.clone());
    let advertisers = vip.directors.iter().filter(|director| director.advertised == Some(true));
    let served_counts: Vec<u8> = advertisers.filter_map(|director| director.serving).collect();
    let none_serves = !served_counts.is_empty() && served_counts.iter().all(|count| *count == 0);
    if vip.services > 0 && none_serves {
        let what = "no director that advertises the VIP has a working realserver for it; find out why the \
                    checks of its services fail";
        list.add_detected(Kind::Unserved, Health::Critical, object(), what.to_owned(), explain_command(vip));
        return;
    }

    let local = vip.directors.iter().find(|director| director.node == context.node);
    let is_active = !context.standby && context.is_online(context.node);
    let has_finished_checks = local.is_some_and(|director| director.serving.is_some());
    let should_advertise = is_active && has_finished_checks;
    if vip.state != RouteState::Advertised && should_advertise {
        let is_served = vip.advertisers().next().is_some();
        let severity = if is_served { Health::Degraded } else { Health::Critical };
        let what = format!("this director does not advertise the VIP: {}", vip.reason);
        list.add_detected(Kind::NotAdvertised, severity, object(), what, explain_command(vip));
    }
}

fn selections(list: &mut ProblemList<'_>, context: &RoutedVipContext<'_>, vip: &RoutedVip) {
    let limit = SignedDuration::try_from(MAX_MISMATCH).unwrap_or_default();
    for director in vip.directors.iter().filter(|director| director.selection_match == Some(false)) {
        let node = &director.node;
        // A differing configuration file is reported as a separate problem.
        let has_same_file = context.node(node).is_some_and(|peer| peer.config_match == Some(true));
        let Some(since) = (context.mismatch)(&vip.name, node) else { continue };
        let is_lasting = list.now().duration_since(since) >= limit;
        let both_are_online = context.is_online(node) && context.is_online(context.node);
        if is_lasting && has_same_file && both_are_online {
            let what = format!(
                "{node} selects other realservers than this director, so connections break when routers \
                 choose another director; compare the checks and the drained or disabled realservers in \
                 `lvsd status` on both"
            );
            let command = format!("ssh {} lvsd status", operand(&node));
            list.add(Topic::Other, Health::Degraded, Object::Vip(vip.name.clone()), what, command, since);
        }
    }
}

/// Reports routed VIPs in a connected subnet, whose hosts would use ARP or neighbour discovery instead of a router.
fn networks(list: &mut ProblemList<'_>, context: &RoutedVipContext<'_>, vip: &RoutedVip) {
    for &address in &vip.addresses {
        let contains = |other: &&InterfaceAddress| {
            let is_subnet = other.net.prefix_len() < other.net.max_prefix_len();
            is_subnet && other.net.contains(&address)
        };
        if let Some(InterfaceAddress { interface, net }) = context.addresses.iter().find(contains) {
            let protocol = if address.is_ipv4() { "ARP" } else { "neighbour discovery" };
            let what = format!(
                "{address} is in the network {} of {interface}, so hosts there look for it by {protocol} \
                 instead of sending to a router; use an address outside the directors' networks",
                net.trunc()
            );
            let command = format!("ip address show {}", shell_word(interface.as_str()));
            list.degraded(Kind::OnLink(address), Object::Vip(vip.name.clone()), what, command);
        }
    }
}

#[cfg(test)]
mod tests;
