//! What this director and its peers tell each other about realservers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failover::core::{NodeView, View};
use failover::{Feature, NodeId, NotReady, Role, Score, VipId};
use ipnet::IpNet;
use ipvs::Family;
use tokio::time::Instant;

use super::ClusterMember;
use crate::cluster::ClusterReport;
use crate::cluster::sync::{Inputs, MAX_INVENTORY_DELAY};
use crate::config::{Config, PortGroup, RoutedVip, Vip};
use crate::kernel::nat::ServiceSource;
use crate::model::{PeerReport, SharedDrain};
use crate::realservers::health::HealthTracker;
use crate::realservers::peers::{DirectorSet, Heartbeats, MissingDrain, PeerDirector, PeerHealth};
use crate::reconcile::Reconciler;

/// How long a former owner goes on reporting the drains of a VIP. The next owner can get their copies as late as with the inventory.
const HANDOVER_TIME: Duration = MAX_INVENTORY_DELAY;
/// A drain takes up to 220 bytes, and a peer closes the stream if a report exceeds 8 MiB.
const MAX_DRAINS: usize = 20_000;

impl ClusterMember {
    /// The directors with which this director compares its checks. `None` if a node has an earlier release.
    pub(in crate::director) fn peers(&self, config: &Config) -> Option<DirectorSet> {
        let report = Arc::clone(&self.handle.report.borrow());
        let peer_reports = self.peer_reports.borrow();
        let view = &report.view;
        if !view.format_level.has(Feature::ComparedChecks) {
            return None;
        }
        let me = self.me?;

        let own_digest = view.node(me).and_then(NodeView::config_digest);
        let peer = |id: NodeId, node: &NodeView| {
            let is_alive = node.state.is_heard() && node.status.not_ready != Some(NotReady::Hung);
            let health =
                if is_alive { peer_reports.get(&id).and_then(|report| report.health.clone()) } else { None };
            let heartbeats =
                node.links.iter().map(|link| Heartbeats { received: link.received, lost: link.lost });
            PeerDirector {
                is_alive,
                report: health,
                has_same_config: node.config_digest() == own_digest,
                heartbeats: heartbeats.collect(),
            }
        };
        let other_directors = view.nodes().filter(|(id, node)| *id != me && node.role == Role::Director);
        Some(DirectorSet {
            me,
            peers: other_directors.map(|(id, node)| (id, peer(id, node))).collect(),
            owners: config.vips.iter().map(|vip| owner(&report, me, vip)).collect(),
            pinned: config.vips.iter().map(|vip| is_pinned(view, vip)).collect(),
            advertisers: config.routed_vips.iter().map(|vip| self.other_advertiser(view, me, vip)).collect(),
            colocated: colocated_vips(view, config).collect(),
        })
    }

    /// The first other director that advertises a routed VIP. `None` if this director advertises the VIP itself.
    fn other_advertiser(&self, view: &View, me: NodeId, vip: &RoutedVip) -> Option<NodeId> {
        let id = VipId::of(vip.name.as_str());
        let own_routes = &view.node(me)?.status.routed_vips;
        if own_routes.iter().any(|route| route.vip == id && route.advertised) {
            return None;
        }
        self.routes.elsewhere.get(&id)?.keys().next().copied()
    }

    /// Tells the peers what only this director can observe, and updates the inputs of the synchronisation.
    pub(in crate::director) fn report_to_peers(
        &mut self,
        config: &Config,
        health: &HealthTracker,
        peers: &PeerHealth,
        reconciler: &Reconciler,
        sends_alerts: bool,
    ) {
        self.update_recently_owned(Instant::now());
        // Only the checks of a VIP's owner take the same network path as the clients. With a routed VIP, each director has its own path.
        let is_authoritative = |address: IpAddr| {
            let failover_vip =
                config.vips.iter().find(|vip| vip.addresses.iter().any(|net| net.addr() == address));
            match failover_vip {
                Some(vip) => self.routes.owned.contains(&VipId::of(vip.name.as_str())),
                None => config.vip_addresses().all(|routed| routed != address),
            }
        };
        let broken_paths =
            health.broken_paths().into_iter().filter(|(vip, _)| is_authoritative(vip.ip())).collect();
        let sync = &self.handle.sync;
        let format_level = self.handle.report.borrow().view.format_level;
        let shares_drains = format_level.has(Feature::SharedDrains) && config.syncs_connections();
        let drains = if shares_drains { self.drains_of_owned_vips(config, reconciler) } else { Vec::new() };

        sync.summaries.publish_report(PeerReport {
            broken_paths,
            sends_alerts,
            own_servers: reconciler.own_servers().clone(),
            health: peers.report(),
            overrides_version: Some(self.overrides.version.to_string()),
            drains: Arc::new(drains),
        });

        sync.inputs.send_replace(Inputs {
            is_set: true,
            kernel: Arc::clone(reconciler.observed()),
            has_services: reconciler.has_services(config),
            removed: Arc::new(reconciler.removed().collect()),
            failed: Arc::new(reconciler.failed_destinations().collect()),
            format_level,
            check_sources: reconciler.check_sources(),
            marks: Arc::clone(&reconciler.state().marks),
            has_source_nat: reconciler.state().has_source_nat(),
            tracking_since: reconciler.tracking_since(),
            sources: Arc::clone(&reconciler.state().sources),
            tracked_services: tracked_services(config, reconciler),
        });
    }

    /// The drains that other directors report, and that this director cannot continue.
    pub(in crate::director) fn missing_drains(
        &self,
        config: &Config,
        reconciler: &Reconciler,
    ) -> BTreeSet<MissingDrain> {
        let kernel = reconciler.observed();
        let mut services = BTreeSet::new();
        for (peer, report) in self.peer_reports.borrow().iter() {
            let lacking = report
                .drains
                .iter()
                .filter(|drain| !kernel.has_destination((drain.service, drain.realserver)));
            services.extend(lacking.map(|drain| (*peer, drain.service)));
        }

        let mut missing = BTreeSet::new();
        for (peer, service) in services {
            let group = PortGroup::of(service, &reconciler.state().marks);
            // An unknown firewall mark can belong to any VIP of its address family.
            let is_of_service = |address: IpAddr| match &group {
                Some(group) => group.address == address,
                None => service.family() == Family::from(address),
            };
            for (index, vip) in config.vips.iter().enumerate() {
                if vip.addresses.iter().any(|net| is_of_service(net.addr())) {
                    missing.insert(MissingDrain { peer, vip: index });
                }
            }
        }
        missing
    }

    /// Records the VIPs that this director owns, and forgets those that have left more than [`HANDOVER_TIME`] ago.
    fn update_recently_owned(&mut self, now: Instant) {
        self.recently_owned.extend(self.routes.owned.iter().map(|vip| (*vip, now)));
        self.recently_owned.retain(|_, last_owned| now.duration_since(*last_owned) < HANDOVER_TIME);
    }

    /// The drains whose connections this director forwards or has just handed over.
    fn drains_of_owned_vips(&self, config: &Config, reconciler: &Reconciler) -> Vec<SharedDrain> {
        let mut drains: Vec<_> = reconciler.drains_with_connections().collect();
        if drains.is_empty() {
            return drains;
        }
        let owned =
            config.vips.iter().filter(|vip| self.recently_owned.contains_key(&VipId::of(vip.name.as_str())));
        let addresses: BTreeSet<IpAddr> = owned.flat_map(|vip| &vip.addresses).map(IpNet::addr).collect();
        drains.retain(|drain| match PortGroup::of(drain.service, &reconciler.state().marks) {
            Some(group) => addresses.contains(&group.address),
            // The firewall mark of another program can belong to any VIP.
            None => !addresses.is_empty(),
        });
        drains.truncate(MAX_DRAINS);
        drains
    }
}

fn owner(report: &ClusterReport, me: NodeId, vip: &Vip) -> Option<NodeId> {
    let id = VipId::of(vip.name.as_str());
    if report.announced.iter().any(|(announced, _)| *announced == id) {
        return Some(me);
    }
    // A director that is cut off still has the placements from before, but no longer the addresses.
    report.view.vip(id)?.owner.filter(|owner| *owner != me)
}

/// Whether an operator has moved a VIP to its owner, or has reserved it for its owner.
fn is_pinned(view: &View, vip: &Vip) -> bool {
    let Some(vip) = view.vip(VipId::of(vip.name.as_str())) else { return false };
    vip.owner.is_some() && (vip.moved_to == vip.owner || vip.reserved_for == vip.owner)
}

/// The pairs of VIPs that must have the same owner, by a colocation in the CIB or by `with` in the configuration.
fn colocated_vips(view: &View, config: &Config) -> impl Iterator<Item = (VipId, VipId)> {
    let mandatory_rules = view.document.cib().colocations().filter(|(_, rule)| rule.score == Score::INFINITY);
    let from_cib = mandatory_rules.map(|(_, rule)| (VipId::of(&rule.vip), VipId::of(&rule.with)));
    let from_config = config.vips.iter().filter_map(|vip| {
        let leader = vip.with.as_ref()?;
        Some((VipId::of(vip.name.as_str()), VipId::of(leader.as_str())))
    });
    from_cib.chain(from_config)
}

fn tracked_services(config: &Config, reconciler: &Reconciler) -> Arc<Vec<ServiceSource>> {
    // Without `keep_source`, a rule of another program may have translated the client's address.
    if !config.tracks_connections() || !config.keeps_source() {
        return Arc::default();
    }
    Arc::clone(&reconciler.state().sources)
}
