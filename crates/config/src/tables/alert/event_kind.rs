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
    /// The configuration was applied to the kernel.
    Applied,
    /// A reload was refused.
    Refused,
    /// lvsd undid another program's change to something that lvsd manages.
    DriftRepaired,
    /// The realservers of a host name or a file are unknown, or many fewer than before.
    LookupFailed,
    /// Another program added an IPVS service that lvsd does not manage.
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
    /// A ping host started or stopped answering, or a monitor of the cluster started or stopped passing.
    ConnectivityChanged,
    /// An operator ran a command that changes a realserver, a node, a VIP or the cluster document.
    OperatorCommand,
    /// An override of a realserver began or ended at this director, wherever the command ran.
    OverrideChanged,
    AlertFailed,
    /// This director attempted to deliver an alert on behalf of another director.
    AlertRelayed,
    /// The configuration is valid but risky.
    Warned,
    NodeUp,
    NodeDead,
    /// A node left the cluster because its daemon is stopping.
    NodeLeft,
    NodeStandby,
    NodeOnline,
    /// A node became a member of the cluster.
    NodeAdded,
    /// A node is no longer a member of the cluster.
    NodeRemoved,
    /// A node gained or lost its vote.
    VotersChanged,
    LinkUp,
    LinkDown,
    /// A node was silent for longer than `warntime`.
    HeartbeatLate,
    DcElected,
    QuorumGained,
    QuorumLost,
    /// The DC (the elected coordinator of the cluster) placed a VIP on another node.
    VipMoved,
    /// This director became the owner of a VIP.
    VipAcquired,
    VipReleased,
    /// This director released a VIP because no majority renewed the lease.
    LeaseExpired,
    /// This director began to advertise a routed VIP, so routers send the VIP's packets here.
    VipAdvertised,
    /// This director withdrew a routed VIP, so routers stop sending the VIP's packets here.
    VipWithdrawn,
    /// A fault keeps this director from owning a VIP, or the fault has ended.
    VipFault,
    /// Another host uses an address of a VIP.
    VipConflict,
    /// A program of a VIP, such as `on_acquire`, failed.
    VipProgramFailed,
    /// A monitor of a VIP began to fail on this director.
    VipMonitorFailed,
    VipMonitorPassed,
    /// A majority of the nodes has committed a new version of the cluster document.
    CibChanged,
    /// This node cannot read or write a cluster document.
    CibRejected,
    ClusterError,
    /// NAT rules were added or removed.
    RulesChanged,
    RulesError,
    /// Connections were deleted from conntrack because their translation is obsolete.
    FlowsForgotten,
    /// This director has received all IPVS connection entries of another director.
    SyncComplete,
    /// This director does not receive the IPVS connection entries of one or all other directors.
    SyncFailed,
    /// A VIP moved as planned, with its connections.
    ConnectionsMoved,
}

impl Kind {
    /// The alternative name under which older lvsd versions know this kind of event, if any.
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
            | Self::VipMonitorFailed
            | Self::SyncFailed
            | Self::Warned => Level::WARN,
            _ => Level::INFO,
        }
    }
}
