//! What the nodes of each release can read. A node announces its [`FormatLevel`], and its peers use a [`Feature`] only if that level has it.
//!
//! | release     | level |
//! |-------------|-------|
//! | up to 0.1.0 | 0     |
//! | 0.2.0       | 3     |
//! | 0.3.0       | 4     |
//! | 0.4.0       | 5     |
//! | unreleased  | 6     |
//!
//! An upgrade can skip releases, so the code for all levels stays. To add a feature, give it the level of the unreleased version.

use serde::{Deserialize, Serialize};

/// The features that a node can read, as one number. A level has the features of all lower levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FormatLevel(pub u8);

impl FormatLevel {
    /// The level that this program announces.
    pub const LATEST: Self = Self(6);

    /// The level of a message's sender, which is the top byte of the sequence number.
    pub(crate) const fn of_sequence(sequence: u64) -> Self {
        let [level, ..] = sequence.to_be_bytes();
        Self(level)
    }

    #[must_use]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.level().0
    }
}

/// An addition to the datagrams, streams, calls or files of a cluster, which nodes of earlier releases refuse or would misread.
/// The variants are sorted by their level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// Nodes ignore the unknown parts of datagrams and of synchronisation messages, and keep the `extensions` of documents.
    Additions,
    /// Nodes apply the overrides of realservers in the CIB.
    SharedOverrides,
    /// Nodes report outages in place of a director that is cut off.
    ReportsForOthers,

    /// A session begins with a [`BootId`](crate::BootId).
    BootIds,
    /// The VIPs of a document can have `with` and `monitors`, and the DC reads the verdicts of monitors.
    VipMonitors,
    /// Nodes count only the [`Voters`](crate::cib::Voters).
    Voters,
    /// Nodes follow the [revisions](crate::rollout) of the configuration file.
    Revisions,
    /// Directors compare their checks.
    ComparedChecks,
    /// The next owner of a VIP answers the message `Compare`, and peers send `Active` and `OfferPoly1305`.
    ComparedMoves,
    /// Directors answer calls for the usage of realservers.
    Usage,
    /// Directors update the bindings of shared overrides.
    OverrideBindings,

    /// Heartbeats have `lacks_committed_address`.
    CommittedAddresses,
    /// Heartbeats have the fault [`NoInterface`](crate::VipFault::NoInterface), and the `reachability` of VIPs.
    NoInterface,
    /// A node without its stored state abstains.
    Abstention,
    /// Directors have a mirror of their connections, and know the messages `CopyIncomplete`, `Recall`, `Translations`, `Local` and `Ended`.
    Mirror,
    /// The owner of a VIP reports its drains.
    SharedDrains,
    /// `lvsd cluster join` can fill the vacancy of a replaced node.
    Vacancies,
    /// Nodes answer tests of links, and change their links while they run.
    LinkChanges,
    /// The answer to the trial of a file has `without_interface`, `obstacles` and `warnings`.
    Forecasts,
    /// After a rotation of the key, a node can answer that its copy of the connections is still running.
    UnfinishedRotation,
    /// A summary of the status has `owned_vips` and `rates`.
    OwnersAndRates,
    /// Nodes accept the settings that 0.4.0 has added to the file.
    SettingsOf0_4,

    /// Heartbeats have `is_sync_hung` and `lacks`, and a node takes a VIP that has failed there too often.
    LastCandidate,
    /// The DC knows [`NotReady::Leases`](crate::NotReady::Leases).
    RepeatedExpiries,
    /// A summary of the status has `missing_addresses`.
    MissingAddresses,
    /// Directors answer calls with the connections that a former owner has ended.
    EndedCalls,
    /// The monitors of a document can be `stateless`.
    StatelessMonitors,
    /// Nodes accept the settings that were added to the file after 0.4.0.
    SettingsAfter0_4,
}

impl Feature {
    /// The lowest level with this feature. A released level never changes.
    #[must_use]
    pub const fn level(self) -> FormatLevel {
        FormatLevel(match self {
            Self::Additions => 1,
            Self::SharedOverrides => 2,
            Self::ReportsForOthers => 3,
            Self::BootIds
            | Self::VipMonitors
            | Self::Voters
            | Self::Revisions
            | Self::ComparedChecks
            | Self::ComparedMoves
            | Self::Usage
            | Self::OverrideBindings => 4,
            Self::CommittedAddresses
            | Self::NoInterface
            | Self::Abstention
            | Self::Mirror
            | Self::SharedDrains
            | Self::Vacancies
            | Self::LinkChanges
            | Self::Forecasts
            | Self::UnfinishedRotation
            | Self::OwnersAndRates
            | Self::SettingsOf0_4 => 5,
            Self::LastCandidate
            | Self::RepeatedExpiries
            | Self::MissingAddresses
            | Self::EndedCalls
            | Self::StatelessMonitors
            | Self::SettingsAfter0_4 => 6,
        })
    }
}
