//! The chains of lvsd's nftables table.

use strum::{IntoStaticStr, VariantArray};

/// An nftables chain. The variants are in the order of the table. The owner of a rule determines its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Chain {
    BeforeConntrack,
    AfterConntrack,
    #[strum(serialize = "input")]
    Checks,
    InputBeforeIpvs,
    InputAfterIpvs,
    OutputBeforeIpvs,
    OutputAfterIpvs,
    #[strum(serialize = "postrouting")]
    Nat,
}

impl Chain {
    pub(super) fn of(owner: Option<&str>) -> Self {
        Self::VARIANTS.iter().copied().find(|chain| Some(chain.owner()) == owner).unwrap_or(Self::Nat)
    }

    /// The owner named in the nftables comment of all rules in this chain. Only the rules in [`Self::Nat`] have various owners.
    pub(super) const fn owner(self) -> &'static str {
        match self {
            Self::Checks => "checks",
            chain => chain.into_str(),
        }
    }

    /// The chain's type, hook and priority. IPVS schedules at the priorities 99 (input) and -98 (output), and translates replies one step
    /// earlier. The first chain that sets a flow's source wins, so [`Self::Nat`] precedes the chains at `srcnat` (100).
    pub(super) const fn hook(self) -> &'static str {
        match self {
            Self::BeforeConntrack => "filter hook prerouting priority -290",
            // Firewall marks are set up to `mangle` (-150), and firewalls filter at 0.
            Self::AfterConntrack => "filter hook input priority -140",
            Self::Checks => "filter hook input priority 90",
            Self::InputBeforeIpvs => "filter hook input priority 97",
            Self::InputAfterIpvs => "filter hook input priority 100",
            Self::OutputBeforeIpvs => "filter hook output priority -99",
            Self::OutputAfterIpvs => "filter hook output priority -97",
            Self::Nat => "nat hook postrouting priority 90",
        }
    }
}
