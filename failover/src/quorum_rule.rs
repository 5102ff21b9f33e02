//! What a cluster does without a majority. The core, the status and the commands all ask this rule.

use crate::types::NoQuorumPolicy;

/// The settings that decide whether a director without a majority can own VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumRule {
    pub voters: usize,
    pub policy: NoQuorumPolicy,
    /// Whether the file has `tie_break`, which need not [apply](Self::breaks_tie).
    pub tie_break: bool,
}

impl QuorumRule {
    /// Whether the tie-break applies, which needs exactly two voters. For example, a pair that a witness has joined has three voters,
    /// although its file can still have `tie_break`.
    #[must_use]
    pub const fn breaks_tie(self) -> bool {
        self.tie_break && self.voters == 2
    }

    /// Whether a director without a majority can take over a VIP.
    #[must_use]
    pub const fn acquires_without_majority(self) -> bool {
        self.breaks_tie() || matches!(self.policy, NoQuorumPolicy::Ignore)
    }

    /// Whether a director without a majority can keep the VIPs that it has.
    #[must_use]
    pub const fn keeps_without_majority(self) -> bool {
        self.acquires_without_majority() || matches!(self.policy, NoQuorumPolicy::Freeze)
    }
}
