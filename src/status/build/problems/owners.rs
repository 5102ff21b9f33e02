//! Adds the problems of services whose clients go through another director.

use super::List;
use crate::status::{Finding, Health, Status, Topic};
use crate::support::object::Object;

impl List<'_> {
    /// Repeats the problems that the owner of a VIP has with its services, unless this director has one that is as severe.
    /// The directors that advertise a routed VIP count as its owners, unless this director is among them.
    pub(super) fn services_at_owners(&mut self, status: &Status) {
        let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        for node in nodes.filter(|node| node.name != status.node && node.state.is_heard()) {
            for problem in &node.problems {
                let Object::Service(name) = &problem.object else { continue };
                let Some(service) = status.services.iter().find(|it| it.name == *name) else { continue };
                // A firewall mark can belong to any VIP.
                let vips = || {
                    status
                        .vips
                        .iter()
                        .filter(|vip| service.protocol == "fwm" || service.vip.as_ref() == Some(&vip.name))
                };
                let is_owner =
                    vips().any(|vip| vip.owner.as_ref() == Some(&node.name)) && !vips().any(|vip| vip.mine);
                let routed = status.routed_vips.iter().find(|vip| service.vip.as_ref() == Some(&vip.name));
                let advertises =
                    |node: &str| routed.is_some_and(|vip| vip.advertisers().any(|it| it == node));
                let is_advertiser = advertises(&node.name) && !advertises(&status.node);
                let verb = if is_owner { "owns" } else { "advertises" };
                let is_known =
                    |own: &Finding| own.object == problem.object && own.severity >= problem.severity;
                if (is_owner || is_advertiser) && !self.problems.iter().any(is_known) {
                    self.problems.push(Finding {
                        what: format!("on {}, which {verb} its vip: {}", node.name, problem.what),
                        command: format!("ssh {} lvsd status", node.name),
                        // Peers send no topics, but only a service that is down is critical.
                        topic: if problem.severity == Health::Critical {
                            Topic::Service
                        } else {
                            Topic::Other
                        },
                        ..problem.clone()
                    });
                }
            }
        }
    }
}
