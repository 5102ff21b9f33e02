//! The kinds of findings. `docs/reference/doctor.md` documents them. A name never changes.

use strum::{EnumMessage, EnumString, IntoStaticStr, VariantArray};

/// The kind of a diagnosed problem. Each variant's `message` describes the effect on clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumMessage, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Code {
    #[strum(
        message = "clients that get this realserver hang while they connect, unless it ignores only this \
                   director"
    )]
    RealserverLacksVip,
    #[strum(message = "clients that get this realserver are refused")]
    RealserverRefusesVip,
    #[strum(message = "this realserver serves no clients")]
    RealserverDown,
    #[strum(message = "clients that get this realserver hang while they connect")]
    RealserverBehindRouter,
    #[strum(
        message = "at times, all clients reach this one realserver, and connections break when that changes"
    )]
    RealserverAnswersArp,
    #[strum(message = "clients that get this realserver hang while they connect")]
    NatBypass,
    #[strum(message = "clients in this network hang while they connect")]
    ClientsInRealserverNetwork,
    #[strum(message = "uploads hang for clients whose firewall drops ICMP")]
    TunnelMss,
    #[strum(message = "large uploads hang")]
    TunnelMtu,
    #[strum(message = "clients notice nothing, but lvsd cannot tell whether they are served")]
    AnswersDropped,
    #[strum(message = "clients hang while they connect")]
    NatAnswersDropped,
    #[strum(message = "clients behind a router hang while they connect")]
    NatAnswersUnrouted,
    #[strum(message = "clients hang or are refused")]
    PacketsDropped,
    #[strum(message = "clients do not reach the realservers")]
    PacketsDiverted,
    #[strum(
        message = "closed connections stay open in IPVS and on realservers, and a client that reuses its port fails"
    )]
    FinsDropped,
    #[strum(message = "clients hang or are refused")]
    InterfaceInVrf,
    #[strum(message = "connections hang after the first packets")]
    FlowtableBypassesIpvs,
    #[strum(message = "clients hang while they connect")]
    HandshakesFail,
    #[strum(message = "clients notice nothing until the director or the realservers are overloaded")]
    SynBurst,
    #[strum(message = "when no port is free, new connections hang")]
    SourcePorts,
    #[strum(message = "each packet takes more processor time, so the director is overloaded sooner")]
    ConnectionTableSmall,
    #[strum(message = "connections that were not copied can break when a VIP moves")]
    MirrorFull,
    #[strum(message = "either no client is served, or only lvsd's checks are affected")]
    PathsUnverified,
    #[strum(message = "clients notice nothing, but lvsd cannot tell whether these realservers serve them")]
    PathsLimited,
    #[strum(message = "clients are sent to a failed realserver for longer")]
    ChecksLimited,
    #[strum(message = "working realservers get no clients, because their checks fail")]
    ChecksFromVip,
    #[strum(message = "no client reaches this address")]
    AddressMissing,
    #[strum(message = "some clients reach the other host, and connections break")]
    AddressConflict,
    #[strum(message = "packets of clients, or the answers, take another route than the configuration says")]
    RouteUnused,
    #[strum(message = "clients in the VIP's network hang, unless the router sends their answers back")]
    LocalAnswersRouted,
    #[strum(message = "clients are refused, or hang")]
    ProgramMissesVip,
    #[strum(message = "clients drop the server's answers")]
    UdpAnswersFromOtherAddress,
    #[strum(message = "all clients share one realserver while the others are idle")]
    SchedulerUsesOneRealserver,
    #[strum(message = "the kernel drops the packets of clients, or the answers to checks through the VIP")]
    RpFilter,
    #[strum(message = "no client reaches the VIP once the neighbours' ARP entries have expired")]
    ArpIgnore,
    #[strum(message = "no client is served while the backup sync daemon of IPVS runs")]
    BackupOnly,
    #[strum(message = "a client that reuses a port returns to its former realserver, even to a dead one")]
    ConnReuseMode,
    #[strum(message = "the answers of NAT realservers do not reach clients")]
    ForwardingOff,
    #[strum(message = "when the table is full, new connections hang")]
    ConntrackFull,
    #[strum(message = "new connections hang long before the table reaches its limit")]
    ConntrackBuckets,
    #[strum(message = "when the table is full, realservers and routers become unreachable")]
    NeighboursFull,
    #[strum(message = "both programs undo each other's changes, and connections break")]
    OtherBalancer,
    #[strum(message = "connections stall whenever systemd-networkd configures the interface again")]
    NetworkdRemovesVips,
    #[strum(
        message = "answers to clients take another route whenever systemd-networkd configures any interface"
    )]
    NetworkdRemovesRoutes,
    #[strum(message = "connections stall whenever NetworkManager configures the interface again")]
    NetworkManagerRemovesVips,
    #[strum(message = "all clients are refused")]
    FirewalldBlocksPort,
    #[strum(message = "the answers of NAT realservers do not reach clients")]
    DockerDropsForwarding,
    #[strum(
        message = "clients notice nothing yet, but features that only one release has come and go with a failover"
    )]
    PeerVersion,
    #[strum(message = "after a failover, clients get other services or realservers")]
    PeerFile,
    #[strum(
        message = "clients may get realservers that an operator has drained, because the command with the latest \
                   time counts"
    )]
    PeerClock,
    #[strum(
        message = "clients notice nothing yet, but large heartbeats are lost, so VIPs may move without a reason"
    )]
    HeartbeatMtu,
    #[strum(message = "the former configuration serves clients until the next reload or restart")]
    FileNotLoaded,
    #[strum(
        message = "this machine gets clients again if the configuration has it under another name or address"
    )]
    OverrideEnded,
    #[strum(message = "`lvsd status` says what clients notice")]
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
