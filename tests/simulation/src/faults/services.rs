//! Directors lose services of a VIP, and compare what they serve.

use std::time::Duration;

use failover::{Coverage, Deficit, NodeId};

use super::report_status;
use crate::world::World;

/// Sets the services of each VIP that a node lacks, one bit for each. All nodes report their deficits, each at its own time.
pub(super) fn set_unserved(world: &mut World, node: NodeId, unserved: u8) {
    // Even the same services need a new report, since the file can have new VIPs.
    if std::mem::replace(&mut world.node_mut(node).unserved, unserved) == 0 && unserved == 0 {
        return;
    }
    for id in world.ids() {
        let own = world.node(id);
        let coverage = world.vips().into_iter().filter(|_| own.unserved != 0).map(|vip| {
            let mut coverage = Coverage::without_deficits(vip, 2);
            for other in world.ids().filter(|other| own.unserved & !world.node(*other).unserved != 0) {
                coverage.add(other, Deficit::ConfirmedService);
            }
            coverage
        });
        world.node_mut(id).local_status.coverage = coverage.collect();
        let delay = world.random.time(Duration::ZERO..world.config.keepalive);
        report_status(world, id, delay);
    }
}
