//! What this director and its peers tell each other about realservers.

use std::net::IpAddr;
use std::sync::Arc;

use failover::core::{NodeView, VipView};
use failover::{NodeId, NotReady, Role, Score, VipId};

use super::ClusterMember;
use crate::cluster::peers::PeerReport;
use crate::cluster::sync::Inputs;
use crate::config::{Config, RoutedVip, Vip};
use crate::kernel::nat::ServiceSource;
use crate::realservers::health::HealthTracker;
use crate::realservers::peers::{DirectorSet, Heartbeats, Peer, PeerHealth};
use crate::reconcile::Reconciler;

/// The lowest protocol version ([format level](failover::wire)) at which directors compare their checks.
const FORMAT_LEVEL: u8 = 4;

impl ClusterMember {
    /// The directors with which this director compares its checks. `None` if a node has an earlier release.
    pub(in crate::director) fn peers(&self, config: &Config) -> Option<DirectorSet> {
        let (report, reports) = (Arc::clone(&self.handle.report.borrow()), self.peer_reports.borrow());
        let (view, me) = (Some(&report.view).filter(|it| it.format_level >= FORMAT_LEVEL)?, self.me?);
        let peer = |(id, node): (NodeId, &NodeView)| {
            let is_alive = node.state.is_heard() && node.status.not_ready != Some(NotReady::Hung);

            let report = reports.get(&id).filter(|_| is_alive).and_then(|it| it.health.clone());
            let has_same_config = node.config_digest() == view.node(me).and_then(NodeView::config_digest);
            let heartbeats = node
                .links
                .iter()
                .map(|link| Heartbeats { received: link.received, lost: link.lost })
                .collect();
            (id, Peer { is_alive, report, has_same_config, heartbeats })
        };
        // A director that is cut off still has the placements from before, but no longer the addresses.
        let owner = |vip: &Vip| {
            let id = VipId::of(vip.name.as_str());
            if report.announced.iter().any(|(vip, _)| *vip == id) {
                Some(me)
            } else {
                view.vip(id)?.owner.filter(|it| *it != me)
            }
        };
        let is_pinned =
            |vip: &VipView| vip.owner.is_some() && [vip.moved_to, vip.reserved_for].contains(&vip.owner);
        let advertiser = |vip: &RoutedVip| {
            let id = VipId::of(vip.name.as_str());
            let is_here = view.node(me)?.status.routed_vips.iter().any(|it| it.vip == id && it.advertised);
            self.routes.elsewhere.get(&id).filter(|_| !is_here)?.keys().next().copied()
        };
        let colocations = view.document.cib().colocations().filter(|(_, it)| it.score == Score::INFINITY);
        let groups = config.vips.iter().filter_map(|it| Some((it.name.as_str(), it.with.as_ref()?.as_str())));
        let colocated = colocations.map(|(_, it)| (it.vip.as_str(), it.with.as_str())).chain(groups);
        Some(DirectorSet {
            me,
            peers: view
                .nodes()
                .filter(|(id, node)| *id != me && node.role == Role::Director)
                .map(peer)
                .collect(),
            owners: config.vips.iter().map(owner).collect(),
            pinned: config
                .vips
                .iter()
                .map(|vip| view.vip(VipId::of(vip.name.as_str())).is_some_and(is_pinned))
                .collect(),
            advertisers: config.routed_vips.iter().map(advertiser).collect(),
            colocated: colocated.map(|(vip, with)| (VipId::of(vip), VipId::of(with))).collect(),
        })
    }

    /// Tells the peers what only this director can observe, and updates the inputs of the synchronisation.
    pub(in crate::director) fn report_to_peers(
        &self,
        config: &Config,
        health: &HealthTracker,
        peers: &PeerHealth,
        reconciler: &Reconciler,
        sends_alerts: bool,
    ) {
        // Only the checks of a VIP's owner take the same network path as the clients. With a routed VIP, each director has its own path.
        let is_authoritative = |address: IpAddr| match config
            .vips
            .iter()
            .find(|vip| vip.addresses.iter().any(|net| net.addr() == address))
        {
            Some(vip) => self.routes.owned.contains(&VipId::of(vip.name.as_str())),
            None => config.vip_addresses().all(|routed| routed != address),
        };
        let broken_paths =
            health.broken_paths().into_iter().filter(|(vip, _)| is_authoritative(vip.ip())).collect();
        let sync = &self.handle.sync;

        sync.summaries.publish_report(PeerReport {
            broken_paths,
            sends_alerts,
            own_servers: reconciler.own_servers().clone(),
            health: peers.report(),
            overrides_version: Some(self.overrides.version.to_string()),
        });
        let format_level = self.handle.report.borrow().view.format_level;
        sync.inputs.send_replace(Inputs {
            kernel: Arc::clone(reconciler.observed()),
            removed: Arc::new(reconciler.removed().collect()),
            format_level,
            check_sources: reconciler.check_sources(),
            marks: Arc::clone(&reconciler.state().marks),
            has_source_nat: reconciler.state().has_source_nat(),
            sources: Arc::clone(&reconciler.state().sources),
            tracked_services: tracked_services(config, reconciler),
        });
    }
}

fn tracked_services(config: &Config, reconciler: &Reconciler) -> Arc<Vec<ServiceSource>> {
    // Without `keep_source`, a rule of another program may have translated the client's address.
    if !config.tracks_connections() || !config.keeps_source() {
        return Arc::default();
    }
    Arc::clone(&reconciler.state().sources)
}
