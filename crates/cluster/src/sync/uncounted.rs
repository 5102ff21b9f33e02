//! Knows when the counts of a move omit connections that may continue at the next owner.
//!
//! A director does not count the connections of a realserver whose checks fail. If only its own path has failed, as after the loss of its
//! VLAN, the next owner still has that realserver and the copies of these connections.

use std::collections::BTreeMap;
use std::sync::Mutex;

use failover::{BootTime, VipId};
use support::threads;

use super::Context;
use super::ended::MEMORY;
use super::mirror::Target;

/// The targets whose open connections have been removed from the mirror lately, with the time.
#[derive(Default)]
pub(super) struct Uncounted(Mutex<BTreeMap<Target, BootTime>>);

impl Uncounted {
    pub(super) fn remember(&self, time: BootTime, targets: impl IntoIterator<Item = Target>) {
        threads::lock(&self.0).extend(targets.into_iter().map(|target| (target, time)));
    }

    pub(super) fn expire(&self, now: BootTime) {
        threads::lock(&self.0).retain(|_, time| now < *time + MEMORY);
    }
}

/// Whether the VIP has, or has lately had, connections to a realserver that this director has removed for its failed checks.
pub(super) fn has_connections(context: &Context, vip: VipId) -> bool {
    let vip_filter = context.own_connections(&[vip].into());
    let mut targets: Vec<Target> = context.feed.mirror().targets().into_keys().collect();
    targets.extend(threads::lock(&context.feed.uncounted.0).keys());
    targets.retain(|target| target.group.is_connection && vip_filter.contains(&target.group));

    let inputs = context.inputs.borrow();
    targets.iter().any(|target| {
        let has_failed = target.destinations().any(|destination| inputs.failed.contains(&destination));
        has_failed && target.lacks_realserver(&inputs.kernel)
    })
}
