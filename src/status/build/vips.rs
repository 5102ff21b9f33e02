//! Builds the status of the VIPs, as this director's kernel has them.

use std::iter::zip;

use healthcheck::Health;

use super::routed_vip::{ClusterView, Route, routed_vip};
use super::snapshot::Snapshot;
use crate::config;
use crate::kernel::{ADVERTISED_INTERFACE, InterfaceAddress, mac_text};
use crate::realservers::health::vip_monitors;
use crate::reconcile::routed_vips::{self, RouteInputs};
use crate::status::cluster::{Conflict, LeaseState};
use crate::status::{RouteState, RoutedVip, Snat, Vip, VipMonitor};

impl Snapshot<'_> {
    pub(super) fn vips(&self) -> Vec<Vip> {
        let mut vips = Vec::with_capacity(self.config.vips.len());
        for (vip, (rules, active)) in zip(&self.config.vips, &self.nat_rules) {
            let mut status = match &self.cluster {
                Some(cluster) => cluster.vip(vip),
                None => self.standalone_vip(vip),
            };
            status.has_routes = !vip.routes.is_empty() || !vip.rules.is_empty();
            status.snat = (!rules.is_empty()).then(|| Snat { rules: rules.clone(), active: *active });
            for (monitor, (key, _)) in zip(&mut status.monitors, vip_monitors(vip)) {
                let last = self.targets.get(&key).and_then(|target| target.last_check.as_ref());
                monitor.last_check =
                    last.map(|check| format!("{} {}", check.outcome.code, check.outcome.detail));
            }
            for address in vip.addresses.iter().map(ipnet::IpNet::addr) {
                let conflict = |(mac, at)| Conflict { address: address.to_string(), mac: mac_text(mac), at };
                status.conflicts.extend(self.conflicts.current(address, self.now).map(conflict));
                status.conflicts_total += self.conflicts.count(address);
            }
            vips.push(status);
        }
        vips
    }

    fn standalone_vip(&self, vip: &config::Vip) -> Vip {
        let interface = vip.interface.clone();
        let holds = |&net| {
            let assignment = InterfaceAddress { interface: interface.clone(), net };
            self.kernel.has_address(&assignment)
        };
        let mine = vip.addresses.iter().all(holds);
        let has_interface = self.kernel.links.contains_key(&vip.interface);
        let reason = if !has_interface && vip.interface.is_auto() {
            "no interface has an address in the VIP's network".to_owned()
        } else if !has_interface {
            format!("this machine has no interface {}", vip.interface)
        } else if mine {
            "this director is standalone".to_owned()
        } else {
            "an address of the VIP is missing".to_owned()
        };
        Vip {
            name: vip.name.to_string(),
            addresses: vip.addresses.clone(),
            interface: vip.interface.to_string(),
            owner: mine.then(|| self.node.to_owned()),
            mine,
            since: self.file.loaded_at,
            reason,
            lease: if mine { LeaseState::Held } else { LeaseState::None },
            monitors: self.standalone_monitors(vip),
            ..Vip::default()
        }
    }

    fn standalone_monitors(&self, vip: &config::Vip) -> Vec<VipMonitor> {
        let monitors = vip_monitors(vip).map(|(key, monitor)| {
            let health = self.health.get(&key).map(|record| record.health);
            let nodes_with =
                |wanted| if health == Some(wanted) { vec![self.node.to_owned()] } else { Vec::new() };
            VipMonitor {
                passes_on: nodes_with(Health::Up),
                fails_on: nodes_with(Health::Down),
                ..VipMonitor::of(monitor)
            }
        });
        monitors.collect()
    }

    pub(super) fn routed_vips(&self) -> Vec<RoutedVip> {
        let cluster = self.cluster.as_ref().map(|cluster| ClusterView {
            me: cluster.me,
            names: cluster.names,
            view: &cluster.report.view,
        });
        let vips = zip(&self.config.routed_vips, &self.route_inputs).map(|(vip, inputs)| {
            let services = self.config.services.iter().filter(|service| vip.has_service(service)).count();
            routed_vip(vip, services, self.node, &self.route(vip, *inputs), cluster)
        });
        vips.collect()
    }

    /// The state of this director's advertisement of a routed VIP, verified against the kernel.
    fn route(&self, vip: &config::RoutedVip, inputs: RouteInputs) -> Route {
        let RouteInputs { serving, standby, realservers, .. } = inputs;
        let route = self.routes.get(&vip.name);
        let state = match route.map(|route| route.state) {
            Some(routed_vips::RouteState::Advertised) => RouteState::Advertised,
            Some(routed_vips::RouteState::Withdrawing(_)) => RouteState::Withdrawing,
            Some(routed_vips::RouteState::Starting | routed_vips::RouteState::Withdrawn) | None => {
                RouteState::Withdrawn
            }
        };

        let advertised = self.kernel.routes().advertised;
        let is_missing = state == RouteState::Advertised
            && !vip.addresses.iter().all(|address| advertised.contains(address));
        let lacks_realservers = realservers == routed_vips::Realservers::Elsewhere;
        let error = if is_missing {
            Some(format!("the kernel lacks its addresses on {ADVERTISED_INTERFACE}"))
        } else if state != RouteState::Advertised && lacks_realservers {
            Some(inputs.to_string())
        } else {
            None
        };
        Route {
            state: if is_missing { RouteState::Withdrawn } else { state },
            since: route.map_or(self.now, |route| self.timestamp(route.since)),
            serving,
            standby,
            error,
        }
    }
}
