//! The kinds of events, which an `[[alert]]` can name. `docs/reference/events.md` documents them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{Display, IntoStaticStr, VariantArray};
use tracing::Level;

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
    Display,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Kind {
    /// The kernel has the configuration.
    Applied,
    /// A reload was refused.
    Refused,
    /// Another program changed something that lvsd manages.
    DriftRepaired,
    /// The realservers of a host name or a file are unknown, or many fewer than before.
    LookupFailed,
    /// Another program added a service.
    ForeignAppeared,
    ForeignGone,
    DrainStarted,
    DrainEnded,
    KernelError,
    KernelRecovered,
    /// lvsd cannot read or write its state.
    StateError,
    /// `lvsd release` removed everything that lvsd made.
    Released,
    RealserverUp,
    RealserverDown,
    /// A realserver passes its checks, but does not answer through the VIP.
    PathBroken,
    PathRestored,
    /// lvsd ended the connections of a dead realserver.
    ConnectionsExpired,
    /// The state of a service changed.
    ServiceChanged,
    /// A ping host answers or not, or a monitor of the cluster passes or fails.
    ConnectivityChanged,
    /// An operator ran a command that changes a realserver, a node, a VIP or the cluster document.
    OperatorCommand,
    /// An override of a realserver began or ended at this director, wherever the command ran.
    OverrideChanged,
    AlertFailed,
    /// This director made an attempt to deliver an alert of another one.
    AlertRelayed,
    /// The configuration is valid but risky.
    Warned,
    NodeUp,
    NodeDead,
    /// A node stops.
    NodeLeft,
    NodeStandby,
    NodeOnline,
    LinkUp,
    LinkDown,
    /// A node was silent for longer than `warntime`.
    HeartbeatLate,
    DcElected,
    QuorumGained,
    QuorumLost,
    /// The DC placed a VIP at another node.
    VipMoved,
    /// This director owns a VIP.
    VipAcquired,
    VipReleased,
    /// This director released a VIP because no majority renewed the lease.
    LeaseExpired,
    /// Routers send packets for a routed VIP to this director.
    VipAdvertised,
    /// Routers send no more packets for a routed VIP to this director.
    VipWithdrawn,
    /// This director cannot own a VIP, or can again.
    VipFault,
    /// Another host uses an address of a VIP.
    VipConflict,
    /// `on_acquire` or `on_release` failed.
    VipProgramFailed,
    /// A majority has a new cluster document.
    CibChanged,
    /// This node cannot read or write a cluster document.
    CibRejected,
    ClusterError,
    /// NAT rules were added or removed.
    RulesChanged,
    RulesError,
    /// Connections were deleted from conntrack because their source address is obsolete.
    FlowsForgotten,
    /// This director has all connections of another one.
    SyncComplete,
    /// This director does not get the connections of another one, or of any.
    SyncFailed,
    /// A VIP moved as planned, with its connections.
    ConnectionsMoved,
}

impl Kind {
    /// The name in the first release, if it was another one.
    #[must_use]
    pub const fn former_name(self) -> Option<&'static str> {
        match self {
            Self::VipAcquired => Some("vip_taken"),
            Self::LeaseExpired => Some("vip_expired"),
            Self::VipFault => Some("vip_barred"),
            Self::CibRejected => Some("cib_refused"),
            Self::OperatorCommand => Some("operator_said"),
            _ => None,
        }
    }

    #[must_use]
    pub const fn level(self) -> Level {
        match self {
            Self::Refused
            | Self::KernelError
            | Self::StateError
            | Self::CibRejected
            | Self::ClusterError
            | Self::QuorumLost
            | Self::RulesError => Level::ERROR,
            Self::DriftRepaired
            | Self::RealserverDown
            | Self::PathBroken
            | Self::AlertFailed
            | Self::NodeDead
            | Self::LinkDown
            | Self::HeartbeatLate
            | Self::LookupFailed
            | Self::LeaseExpired
            | Self::VipFault
            | Self::VipConflict
            | Self::VipProgramFailed
            | Self::SyncFailed
            | Self::Warned => Level::WARN,
            _ => Level::INFO,
        }
    }
}
