//! Advertises and withdraws routed VIPs.

use std::collections::BTreeMap;
use std::time::Instant;

use failover::cib::Digest;
use failover::{NodeId, NodeState, NotReady, VipId};
use healthcheck::Health;

use super::cluster::ClusterMember;
use super::{Director, RequestError};
use crate::cluster::Report;
use crate::config::{Name, RoutedVip, VirtualService};
use crate::realservers::health::Key;
use crate::reconcile::routed_vips::{Change, RouteInputs, RouteState};
use crate::support::events::{Cause, Kind};
use crate::support::watchdog::{Component, REPORT_INTERVAL};

/// What this director knows from its cluster about VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterRoutes {
    /// The VIPs with one owner that are on this director.
    pub(super) owned: Vec<VipId>,
    /// Whether this director is in standby.
    pub(super) standby: bool,
    /// Whether this director hears no majority.
    pub(super) isolated: bool,
    /// How many services of a VIP the best other director can serve that advertises it.
    pub(super) elsewhere: BTreeMap<VipId, u8>,
    /// The committed document, which has the overrides of realservers.
    pub(super) document: Digest,
    /// Whether a majority is heard, and none of them has a later one.
    pub(super) is_latest: bool,
}

impl ClusterRoutes {
    pub(super) fn new(report: &Report, me: Option<NodeId>) -> Self {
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

impl Director {
    /// Decides about all routed VIPs again.
    pub(super) fn update_routes(&mut self) {
        if let Some(member) = &mut self.cluster {
            member.update_routes();
            self.vip_programs.update(&self.config.vips, &member.routes.owned);
        }
        if self.config.routed_vips.is_empty() {
            return;
        }
        let situations = self.situations();
        let changes = self.routed_vips.update(Instant::now(), |vip| situation(&situations, vip));
        self.apply_routes(&changes, None);
    }

    /// Leaves the cluster, withdraws the VIPs that other directors can serve, or `all`, and waits until routers send no more packets.
    pub(super) async fn leave(&mut self, all: bool) {
        self.reconciler.renew_routes();
        let mut unmanaged = Vec::new();
        if let Some(member) = &mut self.cluster {
            // The kernel goes on to serve these.
            unmanaged = member.unmanaged_vips();
            // If all directors stop at the same time, none of them can rely on the others.
            member.leave(!self.config.routed_vips.is_empty(), &self.liveness).await;
            member.update_routes();
        }
        let situations = self.situations();
        self.cluster = None;
        self.liveness.end(Component::Cluster);
        let changes = self.routed_vips.leave(Instant::now(), all, |vip| situation(&situations, vip));
        self.apply_routes(&changes, Some("this director stops"));
        loop {
            self.vip_programs.update(&[], &unmanaged);
            let until = self.routed_vips.next_timeout();
            if until.is_none() && self.vip_programs.is_idle() {
                break;
            }
            self.liveness.report(Component::Director);
            self.reconciler.renew_routes();
            let next_report = Instant::now() + REPORT_INTERVAL;
            let next = until.map_or(next_report, |until| until.min(next_report));
            tokio::select! {
                () = tokio::time::sleep_until(next.into()) => {}
                () = self.vip_programs.next_end() => {}
            }
            self.routed_vips.leave(Instant::now(), all, |vip| situation(&situations, vip));
        }
        self.apply_routes(&[], None);
        // The next start has the whole lifetime.
        self.reconciler.renew_routes();
    }

    fn apply_routes(&mut self, changes: &[Change], reason: Option<&str>) {
        for Change { vip, advertised, situation } in changes {
            let kind = if *advertised { Kind::VipAdvertised } else { Kind::VipWithdrawn };
            let reason = reason.map_or_else(|| situation.to_string(), str::to_owned);
            self.events.record(kind, format!("vip {vip}"), reason, "routes");
        }
        self.reconciler.set_routes(self.routed_vips.routes(), Cause::Check);
    }

    fn situations(&self) -> BTreeMap<Name, RouteInputs> {
        self.config.routed_vips.iter().map(|vip| (vip.name.clone(), self.situation(vip))).collect()
    }

    /// What the decision about a VIP depends on.
    pub(super) fn situation(&self, vip: &RoutedVip) -> RouteInputs {
        let services = || self.services_of(vip);
        let is_known = services().all(|service| self.health.is_known(&service.name))
            && !self.cluster.as_ref().is_some_and(ClusterMember::awaits_document);
        let routes = self.cluster.as_ref().map(|member| &member.routes);
        RouteInputs {
            serving: is_known.then(|| self.serving(vip)),
            services: number(services().count()),
            elsewhere: routes.and_then(|routes| routes.elsewhere.get(&VipId::of(vip.name.as_str())).copied()),
            cut_off: routes.is_some_and(|routes| routes.isolated) && self.reaches_no_realserver(vip),
            standby: self.is_standby(),
        }
    }

    /// Whether the checks of all realservers of a VIP fail, and no fallback serves. Realservers without checks say nothing about the network.
    fn reaches_no_realserver(&self, vip: &RoutedVip) -> bool {
        let realservers = self.services_of(vip).flat_map(|service| {
            service.realservers.iter().map(|it| Key::Realserver(service.name.clone(), it.name.clone()))
        });
        let mut checked = realservers.filter_map(|key| self.health.get(&key)).peekable();
        checked.peek().is_some()
            && checked.all(|record| record.health == Health::Down)
            && self.services_of(vip).all(|service| service.fallback.is_none())
    }

    fn services_of(&self, vip: &RoutedVip) -> impl Iterator<Item = &VirtualService> {
        self.config.services.iter().filter(|service| vip.has_service(service))
    }

    /// The number of services of a VIP that have a server here.
    fn serving(&self, vip: &RoutedVip) -> u8 {
        number(self.services_of(vip).filter(|service| self.reconciler.serves(service)).count())
    }

    pub(super) fn is_standby(&self) -> bool {
        match &self.cluster {
            Some(member) => member.routes.standby,
            None => self.reconciler.state().standby,
        }
    }

    /// The state of the routed VIPs for the other directors.
    pub(super) fn routed_vips_report(&self) -> Vec<failover::RoutedVip> {
        if self.cluster.is_none() {
            return Vec::new();
        }
        let report = |vip: &RoutedVip| failover::RoutedVip {
            vip: VipId::of(vip.name.as_str()),
            advertised: self
                .routed_vips
                .get(&vip.name)
                .is_some_and(|vip| vip.state == RouteState::Advertised),
            serving: self.serving(vip),
            selection: self.selection(vip),
        };
        self.config.routed_vips.iter().map(report).collect()
    }

    /// A digest of the realservers that this director selects for the clients of a VIP.
    fn selection(&self, vip: &RoutedVip) -> u32 {
        self.reconciler.selection(self.services_of(vip).flat_map(|service| &service.ids))
    }

    /// Puts a standalone director into standby, or ends that.
    pub(super) fn set_standby(&mut self, standby: bool) -> Result<String, RequestError> {
        if self.config.routed_vips.is_empty() {
            return Err(RequestError::Alone);
        }
        self.reconciler.set_standby(standby);
        let (kind, what) = if standby {
            (Kind::NodeStandby, "withdraws all routed vips")
        } else {
            (Kind::NodeOnline, "advertises its routed vips again")
        };
        self.events.record(kind, self.node.clone(), what.to_owned(), Cause::Operator);
        self.update_routes();
        Ok(format!("{}: {what}", self.node))
    }
}

fn situation(situations: &BTreeMap<Name, RouteInputs>, vip: &Name) -> RouteInputs {
    situations.get(vip).copied().unwrap_or_default()
}

fn number(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}
