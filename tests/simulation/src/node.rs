//! A node: its process, its disk and its interface.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use failover::channel::Channel;
use failover::cib::Document;
use failover::core::{Core, HardState, LocalStatus, Settings, StoredDocuments};
use failover::{BootTime, NoQuorumPolicy, NodeId, NotReady, VipId};

use crate::clock::Clock;
use crate::members::File;
use crate::world::Occurrence;

/// A node that can run a director.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) settings: Settings,
    /// `None` until the node first joins.
    pub(crate) file: Option<File>,
    /// The file from before the last change of the members.
    pub(crate) former_file: Option<File>,
    /// The status from before the node got a file without the monitor.
    pub(crate) former_status: Option<LocalStatus>,
    pub(crate) clock: Clock,
    pub(crate) process: Option<Process>,
    /// The number of processes until now.
    pub(crate) incarnation: u64,
    /// How often the machine has lost power. `None` turns off the rules against clones, whose waits could hide a missing guard.
    pub(crate) boots: Option<u64>,
    pub(crate) disk: Disk,
    pub(crate) interface: BTreeMap<VipId, Address>,
    pub(crate) local_status: LocalStatus,
    /// For each other node: the connection for which it copies, or has copied, that node's connections.
    pub(crate) copying: BTreeMap<NodeId, BootTime>,
    /// The services that it does not serve, one bit for each.
    pub(crate) unserved: u8,
    pub(crate) takeover: Takeover,
    /// A permanent reason not to be ready.
    pub(crate) not_ready: Option<NotReady>,
    /// It runs an older release, which has no CIB.
    pub(crate) earlier: bool,
    /// Its kernel enforces leases.
    pub(crate) enforces_leases: bool,
}

/// How the thread that adds addresses works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Takeover {
    Works,
    /// Adding addresses takes this long.
    Slow(Duration),
    /// The interface accepts only some addresses of each VIP.
    Partial,
    /// The interface accepts no addresses.
    Fails,
    Hangs,
}

/// A running or stopped director.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) core: Core,
    pub(crate) channel: Channel,
    /// The number of its latest timer.
    pub(crate) timer: u64,
    /// The events that it receives when it continues. `None` while it runs.
    pub(crate) backlog: Option<VecDeque<Occurrence>>,
    pub(crate) leaving: bool,
}

/// Data that survives a crash.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    pub(crate) durable: Option<HardState>,
    pub(crate) writing: VecDeque<HardState>,
    pub(crate) documents: StoredDocuments,
    pub(crate) writing_documents: VecDeque<Document>,
    /// The previously accepted document.
    pub(crate) stale: Option<Document>,
    pub(crate) snapshot: Option<Snapshot>,
    /// The longest duration of a write.
    pub(crate) latency: Duration,
    /// No write ends.
    pub(crate) hangs: bool,
    /// The node loses power during its next write.
    pub(crate) power_loss_on_write: bool,
    /// Its next write fails.
    pub(crate) next_write_fails: bool,
}

impl Disk {
    pub(crate) const fn has_state(&self) -> bool {
        self.durable.is_some() && self.documents.accepted.is_some()
    }
}

/// A copy of the state directory.
#[derive(Debug)]
pub(crate) struct Snapshot {
    /// The generation of the voters in `documents`.
    pub(crate) generation: u32,
    pub(crate) hard_state: Option<HardState>,
    pub(crate) documents: StoredDocuments,
}

/// The state of a VIP on the interface.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Address {
    pub(crate) on: bool,
    /// The real time at which the lease ends unless it is renewed.
    pub(crate) until: Duration,
    /// The number of the core's latest command for it.
    pub(crate) order: u64,
    /// The real time of the latest command to add it.
    pub(crate) acquired: Duration,
}

impl Address {
    /// Whether the lease never ends.
    pub(crate) fn is_unmanaged(&self) -> bool {
        self.until > Duration::from_secs(1 << 32)
    }
}

impl Node {
    pub(crate) fn now(&self, real: Duration) -> BootTime {
        self.clock.shows(real)
    }

    pub(crate) const fn lacks_monitor(&self) -> bool {
        self.former_status.is_some()
    }

    pub(crate) fn runs(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.backlog.is_none())
    }

    /// Whether the node answers for a VIP. A running process removes addresses in time, even if the kernel enforces no
    /// leases.
    pub(crate) fn answers(&self, vip: VipId, real: Duration) -> bool {
        let address = self.interface.get(&vip).filter(|address| address.on);
        address.is_some_and(|address| self.runs() || !self.enforces_leases || real < address.until)
    }

    /// Whether the policy `freeze` lets the node answer for a VIP whose lease has ended.
    pub(crate) fn has_frozen(&self, vip: VipId, real: Duration) -> bool {
        let has_ended = |address: &Address| address.is_unmanaged() || address.until <= real;
        self.settings.declaration.policy == NoQuorumPolicy::Freeze
            && self.interface.get(&vip).is_some_and(has_ended)
    }

    /// Removes addresses whose leases have ended, as a process does when it starts or continues. Until then, the kernel
    /// drops their traffic. Returns their VIPs.
    pub(crate) fn remove_expired(&mut self, real: Duration) -> Vec<VipId> {
        let expired = self.interface.iter_mut().filter(|(_, address)| address.on && address.until <= real);
        expired
            .map(|(vip, address)| {
                address.on = false;
                *vip
            })
            .collect()
    }

    /// Passes the current leases to the kernel.
    pub(crate) fn renew(&mut self) {
        let Some(process) = &self.process else { return };
        for (vip, address) in &mut self.interface {
            if let Some(lease) = process.core.lease(*vip) {
                address.until = self.clock.real(lease);
            }
        }
    }
}
