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
            let what = "the node runs, but its heartbeats are lost; check its link addresses, its keys, and the \
                        firewalls of both directors";
            let command = format!("ssh {} lvsd status", operand(partner));
            self.degraded(Kind::Divided, Object::Node(partner.clone()), what, command);
        }
        for vip in &pair.contested {
            let what =
                format!("the VIP has two owners: {partner} answers for it too, until one director gives way");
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
                (Health::Degraded, "this director could not serve without its partner")
            } else {
                (Health::Critical, "this director serves no VIP without its partner")
            };
            let what = format!(
                "the gateway {gateway} is the witness of this pair, and does not answer, so {effect}; \
                 give the director its own address in that network, or repair the network"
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
                "the pair can have two owners, because broadcasts do not pass between this director and \
                 {partner}; turn off the isolation of their switch ports, or let a witness join"
            );
            self.degraded(Kind::LostBroadcasts, "cluster".into(), what, "lvsd cluster token --witness");
        }

        let waiting = vips.iter().filter(|vip| vip.lease == LeaseState::Requested && !is_partner_heard);
        for vip in waiting.filter(|vip| vip.monitors.iter().any(crate::VipMonitor::is_stateful)) {
            let what = format!(
                "this director does not acquire the VIP without {partner}, because the VIP has a \
                 required monitor, and {partner} may be a primary that still runs; start lvsd there, or \
                 if that machine is gone for good, run `lvsd cluster recover`"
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
