//! What the directors of a pair tell each other by broadcast. A claim travels in a request for the gateway's MAC address, so it arrives
//! while heartbeats are lost. `core/claims.rs` explains what follows from a claim.

use std::time::Duration;

use sha2::{Digest as _, Sha256};

use crate::cib::Declaration;
use crate::types::VipId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The sender's `deadtime`.
    pub lease: Duration,
    pub addresses: AddressDigest,
    /// The frame went to the receiver alone, and so does not show that broadcasts arrive.
    pub is_unicast: bool,
    /// The sender has heard a recent broadcast of the receiver.
    pub hears_broadcasts: bool,
    /// The sender's kernel enforces leases.
    pub is_enforced: bool,
    /// Empty while heartbeats work.
    pub vips: Vec<(VipId, Stake)>,
}

/// A director's interest in a VIP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stake {
    pub tenure: Tenure,
    pub service: Service,
}

/// How well a director serves the clients of a VIP, or would serve them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Service {
    /// The director cannot get the addresses.
    #[default]
    None,
    /// A monitor fails, or the director lacks its network or its realservers.
    Impaired,
    Full,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(u8)]
pub enum Tenure {
    #[default]
    None,
    /// The director is about to acquire the VIP.
    Requested,
    /// The director can have the addresses.
    Held,
}

/// How often claims are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Heartbeats work.
    Slow,
    Fast,
}

/// Equal on two directors whose files give the same addresses to each VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressDigest(pub u32);

/// Tells the claims of one director from those of other clusters in the same network. The tag is no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderTag(pub u32);

/// The directors whose claims a socket receives.
#[derive(Clone, Debug, Default)]
pub struct Senders {
    pub tags: Vec<SenderTag>,
    /// Selects each director with these addresses, whatever its tag is.
    pub addresses: Option<AddressDigest>,
}

impl Claim {
    #[must_use]
    pub fn stake(&self, vip: VipId) -> Stake {
        self.vips.iter().find(|(id, _)| *id == vip).map_or_default(|(_, stake)| *stake)
    }

    /// The VIPs that the sender holds or requests.
    pub fn claimed(&self) -> impl Iterator<Item = VipId> {
        self.vips.iter().filter(|(_, stake)| stake.tenure != Tenure::None).map(|(vip, _)| *vip)
    }
}

impl AddressDigest {
    #[must_use]
    pub fn of(declaration: &Declaration) -> Self {
        let mut lines = Vec::new();
        for vip in &declaration.vips {
            lines.extend(vip.addresses.iter().map(|address| format!("{} {address}\n", vip.name)));
        }
        lines.sort_unstable();
        Self(short_hash(&lines.concat()))
    }
}

impl SenderTag {
    /// `identity` names a director. It must not depend on addresses or on the cluster's key, because a wrong address or key is a usual cause
    /// of lost heartbeats.
    #[must_use]
    pub fn of(identity: &str) -> Self {
        Self(short_hash(&format!("lvsd claim {identity}")))
    }
}

fn short_hash(text: &str) -> u32 {
    let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(text));
    u32::from_be_bytes([a, b, c, d])
}
