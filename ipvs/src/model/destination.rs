//! Destinations: the realservers behind a virtual service.

use std::fmt;
use std::num::NonZeroU16;

use super::Invalid;

/// The share of new connections that a destination gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Weight(u32);

impl Weight {
    /// Weight 0: the destination gets no new connections, and its established connections continue.
    pub const QUIESCED: Self = Self(0);
    pub const ONE: Self = Self(1);
    /// The largest weight, 2^31 - 1: the kernel keeps it in a signed integer.
    pub const MAX: Self = Self(i32::MAX.unsigned_abs());

    pub fn new(weight: u32) -> Result<Self, Invalid> {
        if weight <= Self::MAX.0 { Ok(Self(weight)) } else { Err(Invalid::Weight(weight)) }
    }

    #[must_use]
    pub fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Limits of a destination's connections, active and inactive ones together. 0 means no limit.
///
/// At the upper threshold, the destination gets no new connections until it is below the lower threshold. A lower threshold
/// of 0 stands for three quarters of the upper threshold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Thresholds {
    upper: u32,
    lower: u32,
}

impl Thresholds {
    pub const NONE: Self = Self { upper: 0, lower: 0 };

    /// The largest connection threshold of a destination that the kernel accepts: 2^31 - 1.
    pub const MAX: u32 = i32::MAX.unsigned_abs();

    pub fn new(upper: u32, lower: u32) -> Result<Self, Invalid> {
        if upper > Self::MAX || lower > Self::MAX {
            Err(Invalid::Threshold(upper.max(lower)))
        } else if lower > upper {
            Err(Invalid::Thresholds { upper, lower })
        } else {
            Ok(Self { upper, lower })
        }
    }

    #[must_use]
    pub fn upper(self) -> u32 {
        self.upper
    }

    #[must_use]
    pub fn lower(self) -> u32 {
        self.lower
    }
}

/// The checksum option of a GUE tunnel. The numbers are the values of the netlink attribute `IPVS_DEST_ATTR_TUN_FLAGS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::FromRepr)]
pub enum GueChecksum {
    None = 0,
    /// The outer UDP header carries a checksum.
    Full = 1,
    /// The GUE tunnel uses remote checksum offload.
    Remote = 2,
}

/// The checksum option of a GRE tunnel. The numbers are the values of the netlink attribute `IPVS_DEST_ATTR_TUN_FLAGS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::FromRepr)]
pub enum GreChecksum {
    None = 0,
    Full = 1,
}

/// How a tunnel encapsulates packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encapsulation {
    /// IP in IP (RFC 2003).
    Ipip,
    /// Generic UDP encapsulation.
    Gue {
        /// The UDP port on which the realserver receives GUE packets.
        port: NonZeroU16,
        checksum: GueChecksum,
    },
    /// Generic routing encapsulation (RFC 2784).
    Gre { checksum: GreChecksum },
}

/// How packets reach a destination (`IP_VS_CONN_F_FWD_MASK`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Forward {
    /// NAT: the director rewrites the destination address. Replies come back through the director.
    Masquerade,
    /// Delivers packets to the director itself.
    Local,
    /// Sends packets through a tunnel. Replies go directly to the client.
    Tunnel(Encapsulation),
    /// Direct routing: only the link-layer address changes. Replies go directly to the client.
    Route,
    /// Forwards packets to their original destination (for transparent caches).
    Bypass,
}

impl Forward {
    /// The kernel's number of the forwarding method, in netlink messages and in sync records.
    pub(crate) fn number(self) -> u32 {
        match self {
            Self::Masquerade => 0,
            Self::Local => 1,
            Self::Tunnel(_) => 2,
            Self::Route => 3,
            Self::Bypass => 4,
        }
    }
}

/// The settings of a destination, which an [`Endpoint`](super::Endpoint) identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    pub forward: Forward,
    pub weight: Weight,
    pub thresholds: Thresholds,
}

impl Destination {
    /// A destination with weight 1 and without thresholds.
    #[must_use]
    pub fn new(forward: Forward) -> Self {
        Self { forward, weight: Weight::ONE, thresholds: Thresholds::NONE }
    }
}
