//! Finds the problems that the monitors of VIPs show.

use config::text::operand;
use support::object::Object;

use super::{Kind, ProblemList};
use crate::cluster::NodeState;
use crate::{Health, Status, Topic, Vip, VipMonitor};

impl ProblemList<'_> {
    /// Adds a problem for each monitor of a VIP that fails where it should pass.
    pub fn vip_monitors(&mut self, status: &Status) {
        for vip in &status.vips {
            for (position, monitor) in vip.monitors.iter().enumerate() {
                self.vip_monitor(status, vip, position, monitor);
            }
        }
    }

    fn vip_monitor(&mut self, status: &Status, vip: &Vip, position: usize, monitor: &VipMonitor) {
        let is_online = |name: &&String| {
            let node = status.cluster.as_ref().and_then(|cluster| cluster.node(name));
            node.is_some_and(|node| node.state == NodeState::Online)
        };
        let nodes = monitor.fails_on.join(", ");
        let failure = || monitor.failure(&format!("on {nodes}"));

        let (severity, what, command) = if let Some(owner) =
            vip.owner.as_ref().filter(|owner| monitor.fails(owner))
        {
            // Where the program fails everywhere, the operator can begin on this machine.
            let node = if monitor.fails(&status.node) && !monitor.owner_only { &status.node } else { owner };
            (Health::Critical, failure(), monitor.command(status, vip, node))
        } else if monitor.is_stateful() {
            // Such a monitor fails on all replicas of a database that works.
            return;
        } else if let Some(node) = monitor.fails_on.iter().find(is_online) {
            if monitor.owner_only {
                let what = format!("the VIP avoids {nodes}, where the monitor {} has failed", monitor.name);
                (Health::Degraded, what, format!("lvsd vip cleanup {}", operand(&vip.name)))
            } else {
                (Health::Degraded, failure(), monitor.command(status, vip, node))
            }
        } else {
            return;
        };

        let object = Object::Vip(vip.name.clone());
        // The problem is as old as the oldest failure that still lasts.
        let mut since = self.now();
        for node in &monitor.fails_on {
            since = since.min(self.record_start(Kind::Monitor(position, node.clone()), &object));
        }
        self.add(Topic::Program, severity, object, what, command, since);
    }
}

#[cfg(test)]
mod tests {
    use super::super::ProblemStarts;
    use super::*;
    use crate::sample::{Scenario, before};

    #[test]
    fn a_failure_does_not_inherit_its_start_from_another_node() {
        let mut status = Scenario::Healthy.status();
        let mut starts = ProblemStarts::default();
        for (nodes, ago, since) in [("lb2", 30, 30), ("lb1", 20, 20), ("lb1 lb2", 10, 20)] {
            let fails_on = nodes.split(' ').map(str::to_owned).collect();
            status.vips[0].monitors = vec![VipMonitor { fails_on, ..VipMonitor::default() }];
            let mut list = ProblemList::new(&starts, before(ago));
            list.vip_monitors(&status);
            let (problems, next_starts) = list.finish();
            assert_eq!(problems[0].since, before(since), "{nodes}");
            starts = next_starts;
        }
    }
}
