//! The chains of lvsd's nftables table.

use std::fmt;

use strum::{IntoStaticStr, VariantArray};

/// A base chain. The variants are in the order of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Chain {
    BeforeConntrack,
    AfterConntrack,
    /// `helpers` is a keyword in nft 0.9.8.
    #[strum(serialize = "ftp_control")]
    Helpers,
    FtpTransfers,
    #[strum(serialize = "input")]
    Checks,
    Marks,
    InputBeforeIpvs,
    InputAfterIpvs,
    RestoreMarks,
    StandbyClients,
    OutputBeforeIpvs,
    OutputAfterIpvs,
    Reroute,
    #[strum(serialize = "postrouting")]
    Nat,
}

impl Chain {
    /// The name of [`Self::Helpers`] up to 0.4.0. Its rules keep this owner, so that each release recognises those of the other.
    pub(super) const FORMER_HELPERS: &str = "helpers";

    /// The chain with this name in the listing of any release.
    pub(super) fn named(name: &str) -> Option<Self> {
        if name == Self::FORMER_HELPERS {
            return Some(Self::Helpers);
        }
        Self::VARIANTS.iter().copied().find(|chain| chain.into_str() == name)
    }

    /// The owner named in the nftables comment of all rules in this chain. Only the rules in [`Self::Nat`] have various owners.
    pub(super) const fn owner(self) -> &'static str {
        match self {
            Self::Checks => "checks",
            Self::Helpers => Self::FORMER_HELPERS,
            chain => chain.into_str(),
        }
    }

    /// The named objects that the chain's rules use, each with its definition.
    pub(super) const fn objects(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Helpers => &[("ct helper ftp", "type \"ftp\" protocol tcp; l3proto inet;")],
            Self::Marks => &[
                (
                    "map saved_marks_ip",
                    "type ipv4_addr . inet_service : mark; flags dynamic, timeout; timeout 50ms; size 262144;",
                ),
                (
                    "map saved_marks_ip6",
                    "type ipv6_addr : mark; flags dynamic, timeout; timeout 50ms; size 262144;",
                ),
            ],
            _ => &[],
        }
    }

    /// The chain's type, hook and priority. IPVS schedules at the priorities 99 (input) and -98 (output), and translates replies one step
    /// earlier. The first chain that sets a flow's source wins, so [`Self::Nat`] precedes the chains at `srcnat` (100).
    pub(super) const fn hook(self) -> &'static str {
        match self {
            Self::BeforeConntrack => "filter hook prerouting priority -290",
            // Firewall marks are set up to `mangle` (-150), and firewalls filter at 0.
            Self::AfterConntrack | Self::Helpers => "filter hook input priority -140",
            Self::FtpTransfers => "filter hook forward priority -140",
            Self::Checks => "filter hook input priority 90",
            Self::Marks => "filter hook input priority 95",
            Self::InputBeforeIpvs => "filter hook input priority 97",
            Self::InputAfterIpvs => "filter hook input priority 100",
            // The packets that IPVS forwards begin here, before `raw` (-300).
            Self::RestoreMarks => "filter hook output priority -350",
            // This type of chain sees only the first packet of a flow, and none that IPVS forwards for other hosts.
            Self::StandbyClients => "nat hook output priority -100",
            Self::OutputBeforeIpvs => "filter hook output priority -99",
            Self::OutputAfterIpvs => "filter hook output priority -97",
            Self::Reroute => "route hook output priority -96",
            Self::Nat => "nat hook postrouting priority 90",
        }
    }
}

/// A numbered regular chain, which the chain for source NAT reaches through verdict maps or jumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Branch(pub(super) usize);

impl Branch {
    const PREFIX: &str = "services_";

    pub(super) fn named(name: &str) -> Option<Self> {
        name.strip_prefix(Self::PREFIX)?.parse().ok().map(Self)
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.0)
    }
}
