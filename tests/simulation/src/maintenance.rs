//! Operators who stop a process while its VIP stays in place, with `lvsd vip unmanage` and `lvsd vip manage`.

use std::time::Duration;

use failover::cib::{Document, Reservation, Version};
use failover::{NoQuorumPolicy, NodeId, VipId};

use crate::setup;
use crate::world::{Occurrence, World};

#[derive(Clone, Debug)]
pub(crate) struct Maintenance {
    vip: String,
    node: NodeId,
    step: Step,
    /// The daemon may be stopped until then, unless all faults end earlier.
    until: Duration,
    /// The version in which the last step was complete. An earlier document can look as if the next step were complete too.
    version: Version,
}

/// The next change of the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Reserve,
    Unmanage,
    Manage,
    Remove,
}

/// Begins the maintenance of a VIP's owner. Requires a majority, since nodes can write different documents without one.
pub(crate) fn begin(world: &mut World, vip: String) {
    if world.config.declaration.policy != NoQuorumPolicy::Stop || world.config.tie_break.is_some() {
        return;
    }
    let id = VipId::of(&vip);
    let owner = world.config.nodes().find(|node| world.node(*node).answers(id, world.now));
    if let Some(node) = owner
        && world.maintained.insert(vip.clone())
    {
        let maintenance = Maintenance {
            vip,
            node,
            step: Step::Reserve,
            until: Duration::ZERO,
            version: Version::default(),
        };
        world.after(Duration::ZERO, Occurrence::Maintenance(Box::new(maintenance)));
    }
}

/// Ends maintenance that was finished before a node lost its disk, and with it the end.
pub(crate) fn repeat_end(world: &mut World) {
    let document = world.ids().filter_map(|id| world.document(id)).max_by_key(Document::id);
    let reservations = document.map_or_default(|document| document.cib().reservations.clone());
    for (vip, reservation) in reservations {
        let node = world.ids().find(|id| setup::name(id.index()) == reservation.node);
        if let Some(node) = node.filter(|_| !world.maintained.contains(&vip)) {
            world.maintained.insert(vip.clone());
            let maintenance = Maintenance {
                vip,
                node,
                step: Step::Manage,
                until: Duration::ZERO,
                version: Version::default(),
            };
            world.after(Duration::ZERO, Occurrence::Maintenance(Box::new(maintenance)));
        }
    }
}

impl Maintenance {
    /// Changes the document, or continues with the next step if it has changed.
    pub(crate) fn advance(mut self, world: &mut World) {
        let latest = world.config.nodes().max_by_key(|id| world.document(*id).map(|document| document.id()));
        // The owner itself must know that its lease will end again.
        let reader = if self.step == Step::Manage { self.node } else { latest.unwrap_or(self.node) };
        let Some(document) = world.document(reader) else { return self.retry(world) };
        // Like a proposal of the real command, a step fails on a node that lags. After the loss of a disk, versions can decrease.
        if document.version() < self.version && !world.checks.lost_disk {
            return self.retry(world);
        }
        let known = document.cib().reservations.get(&self.vip).cloned();
        let reserved = |unmanaged| Some(Reservation { node: setup::name(self.node.index()), unmanaged });
        if self.step == Step::Manage && world.now < self.until && !world.faults_ended {
            return self.retry(world);
        }
        // The real command removes only the reservation that it has written. After the loss of a disk, an old document can look like it.
        if self.step == Step::Remove && known == reserved(true) {
            (self.step, self.version) = (Step::Manage, document.version());
            return self.retry(world);
        }
        let (wanted, next, pause) = match self.step {
            Step::Reserve => (reserved(false), Some(Step::Unmanage), world.config.deadtime * 11 / 10),
            Step::Unmanage => (reserved(true), Some(Step::Manage), Duration::ZERO),
            Step::Manage => (reserved(false), Some(Step::Remove), Duration::ZERO),
            Step::Remove => (None, None, Duration::ZERO),
        };
        if known != wanted {
            let vip = self.vip.clone();
            world.edit(reader, |cib| {
                cib.reservations.remove(&vip);
                cib.reservations.extend(wanted.map(|it| (vip, it)));
            });
            return self.retry(world);
        }
        if let Some(next) = next {
            (self.step, self.version) = (next, document.version());
            self.until = world.now + world.random.time(Duration::ZERO..world.config.deadtime * 6);
            world.after(pause, Occurrence::Maintenance(Box::new(self)));
        } else {
            world.maintained.remove(&self.vip);
        }
    }

    fn retry(self, world: &mut World) {
        let pause = world.config.keepalive;
        world.after(pause, Occurrence::Maintenance(Box::new(self)));
    }
}
