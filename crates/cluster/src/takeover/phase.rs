//! How far the takeover of one VIP has come, and what keeps this node from taking the VIP.
//!
//! ```text
//!  Idle --> Probing --+--> AwaitingRules --> Idle, with the addresses
//!            ^   |    +--> Idle, with a Conflict
//!            |   v    +--> Blocked --> Joining --> Idle
//!           Probed
//! ```
//!
//! A release returns to `Idle`. `Blocked`, `Joining` and a `Conflict` outlast it: they are the fault for which the core releases the VIP.

use std::collections::BTreeSet;
use std::time::Duration;

use failover::{BootTime, NodeId};
use kernel::InterfaceAddress;
use kernel::nat::Revision;

use super::neighbours::ProbeResult;

/// How long a VIP with an address that an unknown host uses is reported as faulty, before this node may try again.
const CONFLICT_HOLD: Duration = Duration::from_secs(30);
/// How long a VIP stays blocked after its director is heard or has removed the address. Meanwhile the DC places the VIP there, and the
/// other directors copy the connections.
const JOIN_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct VipTakeover {
    pub(super) phase: Phase,
    /// The latest request for the VIP's SNAT rules, if it has any.
    pub(super) rules: Option<Revision>,
    /// Whether the VIP was last reported as serving.
    pub(super) is_serving: bool,
    conflict: Option<Conflict>,
    /// The addresses that were missing when the last probe found another host.
    disputed: Vec<InterfaceAddress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Idle,
    Probing(Purpose),
    /// An [early](Purpose::Early) probe has ended, at this time and with this result.
    Probed(BootTime, ProbeResult),
    /// The addresses are added once the SNAT rules are in the kernel.
    AwaitingRules,
    /// This director, which no node has ever heard, answers for the VIP. The probes continue.
    Blocked(NodeId),
    /// That director is joining the cluster, and has until this time to get the VIP.
    Joining(BootTime),
}

/// Why the addresses of a VIP are probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The owner is silent, and this node may get the lease soon.
    Early,
    /// This node has the lease. If a host answers, the probe is repeated once, and `is_last` is then set.
    Takeover { is_last: bool },
    /// The former owner has released the VIP, so only an unheard director can have it. The DC can have moved the VIP before the probe of
    /// that owner had ended.
    Handover,
    /// The VIP has clients, but lacks some addresses.
    Addition,
}

/// An unknown host uses an address of the VIP.
#[derive(Clone, Copy, Debug)]
struct Conflict {
    /// The fault must last until the DC has taken the VIP away, since only a new grant starts another takeover.
    is_released: bool,
    until: BootTime,
}

impl VipTakeover {
    /// Records that an unknown host has one of the `missing` addresses.
    pub(super) fn begin_conflict(&mut self, now: BootTime, missing: Vec<InterfaceAddress>) {
        self.conflict = Some(Conflict { is_released: false, until: now + CONFLICT_HOLD });
        self.disputed = missing;
    }

    /// Records that an unheard director has one of the `missing` addresses.
    pub(super) fn block(&mut self, node: NodeId, missing: Vec<InterfaceAddress>) {
        self.phase = Phase::Blocked(node);
        self.disputed = missing;
    }

    /// Applies the result of a further probe of a blocked VIP. `is_unheard` says whether its director is still unheard.
    pub(super) fn review_block(&mut self, now: BootTime, result: ProbeResult, is_unheard: bool) {
        self.phase = match result {
            ProbeResult::Unheard(..) if is_unheard => return,
            ProbeResult::Free if is_unheard => Phase::Idle,
            // The machine still runs. A daemon that starts with the cluster's file removes the addresses before it is heard.
            _ => Phase::Joining(now + JOIN_TIME),
        };
    }

    pub(super) const fn is_blocked(&self) -> bool {
        matches!(self.phase, Phase::Blocked(_) | Phase::Joining(_))
    }

    /// Whether another host keeps this node from taking the VIP.
    pub(super) const fn is_in_use(&self) -> bool {
        self.conflict.is_some() || self.is_blocked()
    }

    /// Aborts the takeover.
    pub(super) const fn release(&mut self) {
        if !self.is_blocked() {
            self.phase = Phase::Idle;
        }
        if let Some(conflict) = &mut self.conflict {
            conflict.is_released = true;
        }
    }

    /// Ends a block if a reload has removed one of its addresses. `missing` has the addresses that the VIP lacks now.
    pub(super) fn reconfigure(&mut self, missing: &[InterfaceAddress]) {
        let missing: BTreeSet<_> = missing.iter().map(|address| address.net.addr()).collect();
        let is_corrected = self.disputed.iter().any(|address| !missing.contains(&address.net.addr()));
        if self.is_blocked() && is_corrected {
            self.phase = Phase::Idle;
        }
    }

    /// Ends the faults whose time is over, and a conflict whose addresses a reload has corrected.
    pub(super) fn forget_faults(&mut self, now: BootTime, missing: &[InterfaceAddress]) {
        let is_corrected = missing != self.disputed;
        self.conflict.take_if(|conflict| conflict.until <= now || (conflict.is_released && is_corrected));
        if matches!(self.phase, Phase::Joining(until) if until <= now) {
            self.phase = Phase::Idle;
        }
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = BootTime> {
        let joining = if let Phase::Joining(until) = self.phase { Some(until) } else { None };
        joining.into_iter().chain(self.conflict.map(|conflict| conflict.until))
    }

    /// Whether the record has nothing to remember.
    pub(super) fn is_empty(&self) -> bool {
        self.phase == Phase::Idle && self.rules.is_none() && !self.is_serving && self.conflict.is_none()
    }
}
