//! Finds the problems of two directors with a tie-break, which they learn from their claims.

use config::text::operand;
use support::object::Object;

use super::{Kind, ProblemList};
use crate::cluster::{Cluster, Pair};
use crate::{Health, LeaseState, Vip};

impl ProblemList<'_> {
    pub(super) fn pair(&mut self, cluster: &Cluster, pair: &Pair, vips: &[Vip]) {
        let partner = &pair.partner;
        if pair.divided {
            let what = "runs, but its heartbeats are lost; check its link addresses, its keys, and the firewalls of both directors";
            let command = format!("ssh {} lvsd status", operand(partner));
            self.degraded(Kind::Divided, Object::Node(partner.clone()), what, command);
        }
        for vip in &pair.contested {
            let what = format!("has two owners: {partner} answers for it too, until one director gives way");
            self.add_detected(
                Kind::Contested,
                Health::Critical,
                Object::Vip(vip.clone()),
                what,
                "lvsd events",
            );
        }

        let Some(gateway) = pair.gateway else { return };
        let is_partner_heard = cluster.node(partner).is_some_and(|node| node.state.is_heard());
        if pair.gateway_silent {
            let (severity, effect) = if is_partner_heard {
                (Health::Degraded, "it could not serve without its partner")
            } else {
                (Health::Critical, "it serves no vip without its partner")
            };
            let what = format!(
                "the gateway {gateway} does not answer this director, so {effect}; the director needs its own address in that network"
            );
            self.add_detected(
                Kind::SilentGateway,
                severity,
                "cluster".into(),
                what,
                format!("ip route get {gateway}"),
            );
        } else if pair.broadcasts_lost {
            let what = format!(
                "the pair can have two owners: broadcasts do not pass between this director and {partner}; turn the isolation of their \
                 switch ports off, or let a witness join"
            );
            self.degraded(Kind::LostBroadcasts, "cluster".into(), what, "lvsd cluster token --witness");
        }

        let waiting = vips.iter().filter(|vip| vip.lease == LeaseState::Requested && !is_partner_heard);
        for vip in waiting.filter(|vip| vip.monitors.iter().any(crate::VipMonitor::is_stateful)) {
            let what = format!(
                "has a required monitor, and so is not acquired without {partner}; start lvsd there, or if that machine is gone for good, \
                 run `lvsd cluster recover`"
            );
            let command = format!("ssh {} systemctl status lvsd", operand(partner));
            self.add_detected(
                Kind::AwaitsPartner,
                Health::Critical,
                Object::Vip(vip.name.clone()),
                what,
                command,
            );
        }
    }
}
