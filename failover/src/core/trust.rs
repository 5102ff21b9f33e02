//! Flap damping: a node that fails repeatedly gets VIPs back only after an exponential back-off.

use std::time::Duration;

use crate::boot_time::BootTime;
use crate::types::{MAX_NODES, NodeId};

/// Flap damping: a node that recovers from another failure within this time after its last penalty ended gets a longer penalty.
const OBSERVATION: Duration = Duration::from_secs(600);
/// How long flap damping keeps VIPs from returning to a node after its second failure. Each further failure doubles the penalty, up to
/// `LONGEST`.
const FIRST: Duration = Duration::from_secs(30);
const LONGEST: Duration = Duration::from_secs(3600);

/// The flap damping state of each node, indexed by node id.
#[derive(Debug, Default)]
pub(super) struct FlapDamping([Record; MAX_NODES]);

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    state: State,
    /// How long flap damping kept VIPs from returning to the node after its last failure.
    penalty: Duration,
    /// When the flap damping penalty for the node's last failure ends.
    trusted_from: Option<BootTime>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The node has not been seen working yet.
    #[default]
    Unknown,
    Working,
    /// The node has failed. `to_blame` is false if the local node's own isolation may explain the silence.
    Failed {
        to_blame: bool,
    },
}

impl FlapDamping {
    /// Clears the slot of a former member.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(record) = self.0.get_mut(node.index()) {
            *record = Record::default();
        }
    }

    /// Records whether a node works now. For a failed node, `is_to_blame` says whether the failure counts towards a flap damping penalty.
    pub(super) fn update(&mut self, now: BootTime, node: NodeId, works: bool, is_to_blame: bool) {
        let Some(record) = self.0.get_mut(node.index()) else { return };
        record.state = match record.state {
            State::Unknown if !works => State::Unknown,
            State::Working if !works => State::Failed { to_blame: is_to_blame },
            State::Failed { to_blame } if !works => State::Failed { to_blame: to_blame && is_to_blame },
            State::Failed { to_blame: true } => {
                let is_repeated = record.trusted_from.is_some_and(|from| now < from + OBSERVATION);
                let longer = (record.penalty * 2).clamp(FIRST, LONGEST);
                record.penalty = if is_repeated { longer } else { Duration::ZERO };
                record.trusted_from = Some(now + record.penalty);
                State::Working
            }
            State::Unknown | State::Working | State::Failed { to_blame: false } => State::Working,
        };
    }

    /// Until when flap damping keeps a node that failed repeatedly from taking VIPs over.
    pub(super) fn distrusted_until(&self, now: BootTime, node: NodeId) -> Option<BootTime> {
        self.0.get(node.index())?.trusted_from.filter(|from| now < *from)
    }

    /// Clears a node's flap damping penalty after an operator has reset its failures.
    pub(super) fn restore(&mut self, node: NodeId) {
        if let Some(record) = self.0.get_mut(node.index()) {
            *record = Record { state: record.state, ..Record::default() };
        }
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = BootTime> {
        self.0.iter().filter_map(|record| record.trusted_from)
    }
}
