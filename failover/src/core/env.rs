//! The values that all components of the failover state machine read.

use super::quorum::Electorate;
use super::settings::Settings;
use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::quorum_rule::QuorumRule;

/// The current time and the cluster's settings, which all parts of the failover state machine read.
#[derive(Debug)]
pub(super) struct Env {
    pub(super) now: BootTime,
    /// When this node's failover state machine started.
    pub(super) started: BootTime,
    pub(super) settings: Settings,
    /// The voters of the accepted CIB document.
    pub(super) voters: Electorate,
    /// The safeguard of the protocol that the simulation has disabled, to show that it is needed. `None` in production.
    pub(super) disabled: Option<Guard>,
}

impl Env {
    pub(super) fn guards(&self, guard: Guard) -> bool {
        self.disabled != Some(guard)
    }

    pub(super) const fn quorum_rule(&self) -> QuorumRule {
        let settings = &self.settings;
        QuorumRule {
            voters: self.voters.count,
            policy: settings.declaration.policy,
            tie_break: settings.tie_break.is_some(),
        }
    }
}
