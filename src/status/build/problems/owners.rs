//! Adds the problems of services whose clients go through another director.

use super::List;
use crate::status::{Finding, Status};
use crate::support::object::Object;

impl List<'_> {
    /// Repeats the problems that the owner of a VIP has with its services, unless this director has one that is as severe.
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
                let is_known =
                    |own: &Finding| own.object == problem.object && own.severity >= problem.severity;
                if is_owner && !self.problems.iter().any(is_known) {
                    self.problems.push(Finding {
                        what: format!("on {}, which owns its vip: {}", node.name, problem.what),
                        command: format!("ssh {} lvsd status", node.name),
                        ..problem.clone()
                    });
                }
            }
        }
    }
}
