//! What a director can serve of a VIP, compared with the other directors.
//!
//! A VIP can have thousands of services, which fit into no heartbeat, and the DC can be a witness that knows no service. So the directors
//! compare their checks with each other, and heartbeats carry only the results.

use crate::types::{MAX_NODES, NodeId, VipId};

/// What a director lacks of a VIP, and another director has. Greater is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Deficit {
    #[default]
    None,
    /// The other director may reach a realserver that this director does not reach, or drains one that this director lacks.
    Realserver,
    /// The other director may serve a service that this director does not serve.
    Service,
    /// The same, as shown by a check of the other director that began after the failure on this director.
    ConfirmedService,
}

/// What a director reports about a VIP, unless it equals [`Coverage::without_deficits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coverage {
    pub vip: VipId,
    /// Replaces [`Connectivity::realservers`](crate::Connectivity::realservers) for this VIP. A realserver that no director reaches does
    /// not count.
    pub realservers: u8,
    /// What the director lacks compared with each node, indexed by node id.
    pub deficits: [Deficit; MAX_NODES],
}

impl Coverage {
    /// The coverage of a VIP that a heartbeat does not list. `realservers` is the share in the node's connectivity.
    #[must_use]
    pub const fn without_deficits(vip: VipId, realservers: u8) -> Self {
        Self { vip, realservers, deficits: [Deficit::None; MAX_NODES] }
    }

    /// Looks a VIP up in what a node has reported. `realservers` is the share in the node's connectivity.
    #[must_use]
    pub fn find(reported: &[Self], vip: VipId, realservers: u8) -> Self {
        reported
            .iter()
            .copied()
            .find(|coverage| coverage.vip == vip)
            .unwrap_or_else(|| Self::without_deficits(vip, realservers))
    }

    /// What the director lacks, and `other` has.
    #[must_use]
    pub fn deficit(&self, other: NodeId) -> Deficit {
        self.deficits.get(other.index()).copied().unwrap_or_default()
    }

    /// Notes that the director lacks at least this much of what `other` has.
    pub fn add(&mut self, other: NodeId, deficit: Deficit) {
        if let Some(known) = self.deficits.get_mut(other.index()) {
            *known = deficit.max(*known);
        }
    }
}
