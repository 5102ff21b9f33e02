//! What a command line asks for.

use ipvs::{Op, Role, ServiceId, SyncDaemon, Timeouts};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `-h`
    Help,
    /// `-v`
    Version,
    /// `-A`, `-E`, `-D`, `-a`, `-e` and `-d`.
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
    /// Does not shorten large numbers.
    pub exact: bool,
    /// In the order of ipvsadm, not of the kernel.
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
    /// Forwarding method, weight and connections.
    Plain,
    /// Totals.
    Stats,
    /// Rates per second.
    Rate,
    Thresholds,
    PersistentConn,
    /// As `Plain`, and the tunnel type.
    TunnelInfo,
}
