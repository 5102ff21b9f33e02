//! The kinds of findings. `docs/reference/doctor.md` documents them. A name never changes.

use strum::{EnumMessage, EnumString, IntoStaticStr, VariantArray};

/// The kind of a diagnosed problem. Each variant's `message` describes the effect on clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumMessage, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Code {
    #[strum(
        message = "those that get this realserver hang while they connect, unless it ignores only this director"
    )]
    RealserverLacksVip,
    #[strum(message = "those that get this realserver are refused")]
    RealserverRefusesVip,
    #[strum(message = "this realserver serves none")]
    RealserverDown,
    #[strum(message = "those that get this realserver hang while they connect")]
    RealserverBehindRouter,
    #[strum(message = "at times all reach this one realserver, and connections break when that changes")]
    RealserverAnswersArp,
    #[strum(message = "those that get this realserver hang while they connect")]
    NatBypass,
    #[strum(message = "those in this network hang while they connect")]
    ClientsInRealserverNetwork,
    #[strum(message = "uploads hang for those whose firewall drops ICMP")]
    TunnelMss,
    #[strum(message = "uploads hang")]
    TunnelMtu,
    #[strum(message = "nothing, but lvsd cannot tell whether they are served")]
    AnswersDropped,
    #[strum(message = "they hang while they connect")]
    NatAnswersDropped,
    #[strum(message = "those behind a router hang while they connect")]
    NatAnswersUnrouted,
    #[strum(message = "they hang or are refused")]
    PacketsDropped,
    #[strum(message = "they do not reach the realservers")]
    PacketsDiverted,
    #[strum(
        message = "closed connections stay open in IPVS and on realservers, and a client that reuses its port fails"
    )]
    FinsDropped,
    #[strum(message = "they hang or are refused")]
    InterfaceInVrf,
    #[strum(message = "their connections hang after the first packets")]
    FlowtableBypassesIpvs,
    #[strum(message = "they hang while they connect")]
    HandshakesFail,
    #[strum(message = "nothing, until the director or the realservers are overloaded")]
    SynBurst,
    #[strum(message = "when no port is free, new connections hang")]
    SourcePorts,
    #[strum(message = "each of their packets costs more, so the director is overloaded sooner")]
    ConnectionTableSmall,
    #[strum(message = "those of the omitted connections can lose them when a VIP moves")]
    MirrorFull,
    #[strum(message = "either none is served, or they notice nothing")]
    PathsUnverified,
    #[strum(message = "nothing, but lvsd cannot tell whether these realservers serve them")]
    PathsLimited,
    #[strum(message = "they get a failed realserver for longer")]
    ChecksLimited,
    #[strum(message = "they lose realservers that work, because their checks fail")]
    ChecksFromVip,
    #[strum(message = "none reaches this address")]
    AddressMissing,
    #[strum(message = "some reach the other host, and connections break")]
    AddressConflict,
    #[strum(message = "their packets, or the answers, take another way than the file says")]
    RouteUnused,
    #[strum(message = "those in the network of the vip hang, unless the router sends their answers back")]
    LocalAnswersRouted,
    #[strum(message = "they are refused, or hang")]
    ProgramMissesVip,
    #[strum(message = "they drop its answers")]
    UdpAnswersFromOtherAddress,
    #[strum(message = "all share one realserver while the others are idle")]
    SchedulerUsesOneRealserver,
    #[strum(message = "the kernel drops their packets, or the answers to checks through the vip")]
    RpFilter,
    #[strum(message = "none reaches the vip after its announcement is forgotten")]
    ArpIgnore,
    #[strum(message = "none is served while a backup daemon of IPVS runs")]
    BackupOnly,
    #[strum(message = "one that uses a port again returns to its realserver, even to a dead one")]
    ConnReuseMode,
    #[strum(message = "the answers of realservers by NAT do not reach them")]
    ForwardingOff,
    #[strum(message = "when it is full, new connections hang")]
    ConntrackFull,
    #[strum(message = "new connections hang long before the table reaches its limit")]
    ConntrackBuckets,
    #[strum(message = "when it is full, realservers and routers become unreachable")]
    NeighboursFull,
    #[strum(message = "both programs undo each other's changes, and connections break")]
    OtherBalancer,
    #[strum(message = "connections stall whenever it configures the interface again")]
    NetworkdRemovesVips,
    #[strum(message = "their answers take another way whenever it configures any interface")]
    NetworkdRemovesRoutes,
    #[strum(message = "connections stall whenever it configures the interface again")]
    NetworkManagerRemovesVips,
    #[strum(message = "all are refused")]
    FirewalldBlocksPort,
    #[strum(message = "the answers of realservers by NAT do not reach them")]
    DockerDropsForwarding,
    #[strum(message = "nothing yet, but what only one release can do changes with a failover")]
    PeerVersion,
    #[strum(message = "after a failover, they get other services or realservers")]
    PeerFile,
    #[strum(message = "they may get realservers that an operator has drained: the latest command counts")]
    PeerClock,
    #[strum(
        message = "nothing yet, but large heartbeats and documents are lost, so vips may move without a reason"
    )]
    HeartbeatMtu,
    #[strum(message = "they are served by the former file, until the next reload or restart")]
    FileNotLoaded,
    #[strum(message = "they get this machine again if the file has it under another name or address")]
    OverrideEnded,
    #[strum(message = "see `lvsd status`")]
    StatusProblem,
}

impl Code {
    /// Whether a VIP can move despite this kind of problem, without breaking established or new connections.
    #[must_use]
    pub const fn is_harmless_in_move(self) -> bool {
        matches!(
            self,
            Self::ClientsInRealserverNetwork
                | Self::TunnelMss
                | Self::TunnelMtu
                | Self::AnswersDropped
                | Self::FinsDropped
                | Self::PathsUnverified
                | Self::PathsLimited
                | Self::ChecksLimited
                | Self::SchedulerUsesOneRealserver
                | Self::RouteUnused
                | Self::ConnReuseMode
                | Self::ConntrackBuckets
                | Self::PeerVersion
                | Self::PeerClock
                | Self::FileNotLoaded
        )
    }
}
