//! The parsed form of an ipvsadm command line.

use ipvs::{Op, Role, ServiceId, SyncDaemon, Timeouts};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `-h`: print the help text.
    Help,
    /// `-v`: print the version.
    Version,
    /// `-A`, `-E`, `-D`, `-a`, `-e` and `-d`: add, edit or delete a service or realserver.
    Change(Op),
    /// `-C`: delete all services.
    Clear,
    Restore,
    Save {
        numeric: bool,
    },
    List(List),
    /// `-Z`: reset the counters of one service, or all counters.
    Zero(Option<ServiceId>),
    SetTimeouts(Timeouts),
    StartDaemon(SyncDaemon),
    StopDaemon(Role),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct List {
    pub subject: Subject,
    pub columns: Columns,
    pub numeric: bool,
    /// `--exact`: print large numbers in full, without K, M, G or T.
    pub exact: bool,
    /// Whether to sort as ipvsadm does, instead of keeping the kernel's order (`--nosort`).
    pub sorted: bool,
}

impl List {
    /// What ipvsadm lists without arguments.
    pub const ALL: Self =
        Self { subject: Subject::Table, columns: Columns::Plain, numeric: false, exact: false, sorted: true };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Table,
    Service(ServiceId),
    Connections,
    Timeouts,
    Daemons,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columns {
    /// The default columns of `ipvsadm -L`: forwarding method, weight and connections.
    Plain,
    /// `--stats`: the connection, packet and byte counters.
    Stats,
    /// `--rate`: connections, packets and bytes per second.
    Rate,
    Thresholds,
    PersistentConn,
    /// `--tun-info`: the columns of `Plain`, plus the tunnel type.
    TunnelInfo,
}
