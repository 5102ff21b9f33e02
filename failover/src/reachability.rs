//! Whether the packets of clients would reach a VIP on a node. A lease and a carrier do not show that: a switch port can lose its VLAN,
//! and a provider can route the address to another machine.

use std::collections::BTreeMap;

use crate::types::VipId;

/// Whether hosts answer a node on the interface of a VIP. Greater is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Network {
    /// No host answers, although a gateway or a ping host has answered before. Or the node is [cut off](Evidence::CutOff).
    Lost,
    /// No host answers. That is normal where the node knows no host that is running.
    Silent,
    /// A host has answered after such a silence, but not for long enough.
    Recovering,
    /// The first answers have just begun, the answers have just ended, there is no host to ask, or the node has an earlier release.
    #[default]
    Unknown,
    Reached,
}

impl Network {
    /// Whether the node is cut off from the network. `is_reached_elsewhere` says whether hosts answer another director.
    #[must_use]
    pub const fn is_isolated(self, is_reached_elsewhere: bool) -> bool {
        match self {
            Self::Lost => true,
            Self::Silent => is_reached_elsewhere,
            Self::Recovering | Self::Unknown | Self::Reached => false,
        }
    }
}

/// What the latest requests of a director show. Directors exchange this to tell the failure of one from a failure that they share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Evidence {
    /// Nobody has doubts, or the node has an earlier release.
    #[default]
    None,
    /// Neighbours answer, but the gateway does not.
    NoGateway,
    /// No host has answered the latest request.
    NoAnswer,
    /// A neighbour has answered a request that was sent after another director had reported no answer.
    Neighbour,
    /// The gateway has answered a request that was sent after another director had reported its doubt.
    Gateway,
    /// The director has stayed without an answer that another director has got since.
    CutOff,
}

/// Whether a provider sends the packets of a VIP to a node. Greater is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Assignment {
    /// The node has failed `migration_threshold` times to get the assignment.
    Failed,
    /// The node does not have the assignment, for example because it does not own the VIP.
    Pending,
    /// The node has the assignment, or the VIP needs none.
    #[default]
    Holds,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reachability {
    pub network: Network,
    pub assignment: Assignment,
    pub evidence: Evidence,
}

impl Reachability {
    pub(crate) fn best(self, other: Self) -> Self {
        Self {
            network: self.network.max(other.network),
            assignment: self.assignment.max(other.assignment),
            evidence: Evidence::None,
        }
    }

    pub(crate) fn worst(self, other: Self) -> Self {
        Self {
            network: self.network.min(other.network),
            assignment: self.assignment.min(other.assignment),
            evidence: Evidence::None,
        }
    }

    /// Replaces a dampened network by a loss that the `latest` evidence proves.
    pub(crate) fn unless_cut_off(self, latest: Self) -> Self {
        if latest.evidence == Evidence::CutOff { Self { network: latest.network, ..self } } else { self }
    }
}

/// The [`Reachability`] of all VIPs on one node. Most VIPs share an interface, so a heartbeat lists only the exceptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reachabilities {
    pub usual: Reachability,
    pub exceptions: Vec<(VipId, Reachability)>,
}

impl Reachabilities {
    /// What applies to a node that reports nothing.
    pub const UNKNOWN: &'static Self = &Self {
        usual: Reachability {
            network: Network::Unknown,
            assignment: Assignment::Holds,
            evidence: Evidence::None,
        },
        exceptions: Vec::new(),
    };

    /// Chooses the most frequent value as the usual one.
    #[must_use]
    pub fn new(mut vips: Vec<(VipId, Reachability)>) -> Self {
        let mut counts = BTreeMap::<Reachability, usize>::new();
        for (_, reachability) in &vips {
            *counts.entry(*reachability).or_default() += 1;
        }
        let most_frequent = counts.into_iter().max_by_key(|(_, count)| *count);
        let usual = most_frequent.map_or_default(|(reachability, _)| reachability);
        vips.retain(|(_, reachability)| *reachability != usual);
        Self { usual, exceptions: vips }
    }

    #[must_use]
    pub fn of(&self, vip: VipId) -> Reachability {
        let exception = self.exceptions.iter().find(|(id, _)| *id == vip);
        exception.map_or(self.usual, |(_, reachability)| *reachability)
    }

    /// The usual value, and then the exceptions.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Reachability> {
        [&self.usual].into_iter().chain(self.exceptions.iter().map(|(_, reachability)| reachability))
    }

    pub(crate) fn has_evidence(&self) -> bool {
        self.values().any(|reachability| reachability.evidence != Evidence::None)
    }

    /// Combines two reports VIP by VIP.
    pub(crate) fn merge(&self, other: &Self, pick: fn(Reachability, Reachability) -> Reachability) -> Self {
        let vips = self.exceptions.iter().chain(&other.exceptions).map(|(vip, _)| *vip);
        let merged: BTreeMap<_, _> = vips.map(|vip| (vip, pick(self.of(vip), other.of(vip)))).collect();
        Self { usual: pick(self.usual, other.usual), exceptions: merged.into_iter().collect() }
    }
}
