//! What the monitors of a VIP say about a director.

use crate::cib::Resource;
use crate::types::VipId;

/// The most monitors of one VIP. Each has a bit in the sets of [`Verdicts`].
pub const MAX_MONITORS: usize = u8::BITS as usize;

/// The results of a VIP's monitors on one director. Each set has one bit for each monitor, the lowest for the first in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdicts {
    pub vip: VipId,
    /// The monitors that must pass on the owner.
    pub required: u8,
    pub failing: u8,
    /// The monitors that have no result yet.
    pub unknown: u8,
}

impl Verdicts {
    /// Looks a VIP up in what a node has reported. A node that does not run the `declared` monitors has no result of them.
    #[must_use]
    pub fn find(reported: &[Self], vip: VipId, declared: &Resource) -> Self {
        Self::complete(reported, vip, declared).unwrap_or_else(|| {
            let required = Self::set(declared.monitors.iter().map(|monitor| monitor.required));
            Self { vip, required, failing: 0, unknown: Self::set(declared.monitors.iter().map(|_| true)) }
        })
    }

    /// What a node has reported about a VIP, unless its file requires fewer monitors than `declared`.
    pub(crate) fn complete(reported: &[Self], vip: VipId, declared: &Resource) -> Option<Self> {
        let required = declared.monitors.iter().filter(|monitor| monitor.required).count();
        reported
            .iter()
            .copied()
            .find(|verdicts| verdicts.vip == vip && Self::positions(verdicts.required).count() >= required)
    }

    /// Builds a set from one flag for each monitor.
    pub fn set(members: impl DoubleEndedIterator<Item = bool>) -> u8 {
        members.rfold(0, |set, is_member| set << 1 | u8::from(is_member))
    }

    /// The positions of the monitors in a set.
    pub fn positions(set: u8) -> impl Iterator<Item = usize> {
        (0..MAX_MONITORS).filter(move |position| set >> position & 1 == 1)
    }

    /// Whether the director may have the VIP. Missing results only keep it from acquiring the VIP, so that an owner can restart.
    #[must_use]
    pub const fn permit(&self, is_owner: bool) -> bool {
        self.failing & self.required == 0 && (is_owner || self.unknown == 0)
    }
}

impl Resource {
    /// Names the monitors in a set of [`Verdicts`]. A node with another file can report monitors that are not declared.
    pub fn monitor_names(&self, set: u8) -> impl Iterator<Item = &str> {
        Verdicts::positions(set)
            .map(|position| self.monitors.get(position).map_or("of the vip", |monitor| &monitor.name))
    }
}
