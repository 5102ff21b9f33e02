//! Adds the problems of services whose clients go through another director.

use config::text::operand;
use support::object::Object;

use super::ProblemList;
use crate::{Finding, Health, Service, Status, Topic};

impl ProblemList<'_> {
    /// Repeats the problems that the owner of a VIP has with its services, unless this director has one that is as severe.
    /// The directors that advertise a routed VIP count as its owners, unless this director is among them.
    pub fn services_at_owners(&mut self, status: &Status) {
        let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
        for node in nodes.filter(|node| node.name != status.node && node.state.is_heard()) {
            for problem in &node.problems {
                let Object::Service(name) = &problem.object else { continue };
                let Some(service) = status.services.iter().find(|service| service.name == *name) else {
                    continue;
                };
                let verb = if owns_vip_of(status, &node.name, service) {
                    "owns"
                } else if advertises_vip_of(status, &node.name, service) {
                    "advertises"
                } else {
                    continue;
                };
                let is_listed = self
                    .problems
                    .iter()
                    .any(|listed| listed.object == problem.object && listed.severity >= problem.severity);
                if is_listed {
                    continue;
                }

                self.problems.push(Finding {
                    what: format!("on {}, which {verb} its VIP, {}", node.name, problem.what),
                    command: format!("ssh {} lvsd status", operand(&node.name)),
                    // Peers send no topics, but only a service that is down is critical.
                    topic: if problem.severity == Health::Critical { Topic::Service } else { Topic::Other },
                    ..problem.clone()
                });
            }
        }
    }
}

/// Whether a peer, and not this director, owns a VIP of the service.
fn owns_vip_of(status: &Status, peer: &str, service: &Service) -> bool {
    let mut peer_vips = status.vips.iter().filter(|vip| vip.owner.as_deref() == Some(peer));
    if service.uses_firewall_mark() {
        // A firewall mark can belong to any VIP.
        peer_vips.next().is_some() && !status.vips.iter().any(|vip| vip.mine)
    } else {
        peer_vips.any(|vip| !vip.mine && service.has_vip(&vip.name))
    }
}

/// Whether a peer, and not this director, advertises a routed VIP of the service.
fn advertises_vip_of(status: &Status, peer: &str, service: &Service) -> bool {
    status.routed_vips.iter().any(|vip| {
        let advertises = |node: &str| vip.advertisers().any(|advertiser| advertiser == node);
        service.has_vip(&vip.name) && advertises(peer) && !advertises(&status.node)
    })
}

#[cfg(test)]
mod tests {
    use super::super::ProblemStarts;
    use super::*;
    use crate::sample::scenario::fail;
    use crate::sample::{Scenario, now, routed_vip};

    #[test]
    fn the_director_of_each_vip_of_a_service_counts() {
        // This director owns the first VIP of `auth`. Both peers report that the service is down.
        let mut status = Scenario::Healthy.with(|it| (0..5).for_each(|at| fail(&mut it.services[5], at)));
        status.routed_vips = vec![routed_vip()];
        status.routed_vips[0].directors[0].node = "lb3".into();
        for (second, expected) in [
            (None, None),
            (Some("public"), Some("on lb1, which owns its VIP, the state is down")),
            (Some("anycast"), Some("on lb3, which advertises its VIP, the state is down")),
        ] {
            status.services[5].other_vips = second.into_iter().map(Into::into).collect();
            let before = ProblemStarts::default();
            let mut list = ProblemList::new(&before, now());
            list.services_at_owners(&status);
            assert_eq!(list.problems.first().and_then(|it| it.what.split(':').next()), expected);
        }
    }
}
