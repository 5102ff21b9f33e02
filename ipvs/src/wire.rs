//! Encodes requests to IPVS and decodes its answers.
//!
//! ```text
//!  0        4      6       8        12     16        17        18    20
//!  +--------+------+-------+--------+------+---------+---------+-----+---------------
//!  | length | type | flags | number | port | command | version |  0  | attributes ...
//!  +--------+------+-------+--------+------+---------+---------+-----+---------------
//!  netlink header (nlmsghdr) --------------> generic (genlmsghdr) -->
//!
//!  0        2      4
//!  +--------+------+----------+-----------------+
//!  | length | type | value .. | padding to 4    |     length: without the padding
//!  +--------+------+----------+-----------------+
//!  attribute (nlattr); a nest is an attribute whose value is attributes
//! ```
//!
//! Numbers are in the host's order unless marked `be`. A whole message has these attributes:
//!
//! | type | name | value | in commands about |
//! |---|---|---|---|
//! | 1 | SERVICE | nest, see `service` | services and destinations |
//! | 2 | DEST | nest, see `destination` | destinations |
//! | 3 | DAEMON | nest, see `settings` | synchronisation daemons |
//! | 4, 5, 6 | `TIMEOUT_TCP`, `TIMEOUT_TCP_FIN`, `TIMEOUT_UDP` | u32 seconds | timeouts |
//!
//! and, in the answer to `GET_INFO` only, 1 VERSION and 2 `CONN_TAB_SIZE`, u32 both. Messages of the [`CONTROLLER`] have
//! 1 `FAMILY_ID`, u16, and 2 `FAMILY_NAME`, text.
//!
//! A write replaces the whole object: a missing attribute means zero, so every write has all attributes. The kernel
//! ignores attributes that it does not know.
//!
//! Source: `include/uapi/linux/ip_vs.h`, `include/uapi/linux/genetlink.h` and `net/netfilter/ipvs/ip_vs_ctl.c` of Linux.
//!
//! neli carries the messages, but does not encode them. With its builder, 10,100 requests take 8.4 ms instead of 2.0 ms to encode, and a
//! quarter longer to apply in User-Mode Linux.

mod destination;
mod netlink;
mod service;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;

use neli::consts::genl::CtrlCmd;

pub use destination::read_destination;
pub use netlink::{Content, MalformedMessage, Message, messages, request_ack};
pub use service::read_service;
pub use settings::{read_daemon, read_family, read_info, read_timeouts};

use crate::{Op, Role, ServiceId, SyncDaemon, Timeouts};

/// The generic netlink controller, which resolves family names to IDs (`GENL_ID_CTRL`).
pub const CONTROLLER: u16 = 16;

#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Asks the generic netlink controller for the family ID of IPVS, which changes whenever its module is loaded.
    Family,
    Change(&'a Op),
    /// Lists the services without their destinations.
    Services,
    /// Reads one service, without its destinations.
    Service(ServiceId),
    /// Lists the destinations of a service. The list is empty if the service does not exist.
    Destinations(ServiceId),
    Daemons,
    StartDaemon(&'a SyncDaemon),
    StopDaemon(Role),
    Timeouts,
    SetTimeouts(Timeouts),
    Info,
    /// Resets the counters of one service, or all counters.
    Zero(Option<ServiceId>),
    /// Deletes all IPVS services.
    Flush,
}

impl Request<'_> {
    fn command(&self) -> u8 {
        match self {
            Self::Family => CtrlCmd::Getfamily.into(),
            Self::Change(Op::AddService(..)) => 1,
            Self::Change(Op::EditService(..)) => 2,
            Self::Change(Op::DeleteService(..)) => 3,
            Self::Services | Self::Service(_) => 4,
            Self::Change(Op::AddDestination { .. }) => 5,
            Self::Change(Op::EditDestination { .. }) => 6,
            Self::Change(Op::DeleteDestination { .. }) => 7,
            Self::Destinations(_) => 8,
            Self::StartDaemon(_) => 9,
            Self::StopDaemon(_) => 10,
            Self::Daemons => 11,
            Self::SetTimeouts(_) => 12,
            Self::Timeouts => 13,
            Self::Info => 15,
            Self::Zero(_) => 16,
            Self::Flush => 17,
        }
    }

    /// Whether the request starts a netlink dump. The kernel runs only one dump per socket at a time.
    #[must_use]
    pub fn is_dump(&self) -> bool {
        matches!(self, Self::Services | Self::Destinations(_) | Self::Daemons)
    }

    #[must_use]
    pub fn is_write(&self) -> bool {
        !self.is_dump() && !matches!(self, Self::Family | Self::Service(_) | Self::Timeouts | Self::Info)
    }

    /// Appends the request to `buffer`. `family` is the id of IPVS or the [`CONTROLLER`], `number` the sequence number.
    pub fn encode(&self, buffer: &mut Vec<u8>, family: u16, number: u32) {
        netlink::write_message(buffer, family, number, self.command(), self.is_dump(), |writer| match self {
            Self::Change(Op::AddService(id, settings) | Op::EditService(id, settings)) => {
                service::write(writer, *id, settings);
            }
            Self::Change(
                Op::AddDestination { service, endpoint, destination }
                | Op::EditDestination { service, endpoint, destination },
            ) => {
                service::write_id(writer, *service);
                destination::write(writer, *endpoint, destination);
            }
            Self::Change(Op::DeleteDestination { service, endpoint }) => {
                service::write_id(writer, *service);
                destination::write_id(writer, *endpoint);
            }
            Self::Change(Op::DeleteService(id))
            | Self::Service(id)
            | Self::Destinations(id)
            | Self::Zero(Some(id)) => service::write_id(writer, *id),
            Self::StartDaemon(daemon) => settings::write_daemon(writer, daemon),
            Self::StopDaemon(role) => settings::write_role(writer, *role),
            Self::SetTimeouts(timeouts) => settings::write_timeouts(writer, *timeouts),
            Self::Family => settings::write_family_name(writer),
            Self::Services | Self::Daemons | Self::Timeouts | Self::Info | Self::Zero(None) | Self::Flush => {
            }
        });
    }
}

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(op) => op.fmt(f),
            Self::Family => f.write_str("ask for the netlink family of IPVS"),
            Self::Services => f.write_str("list the services"),
            Self::Service(id) => write!(f, "read service {id}"),
            Self::Destinations(id) => write!(f, "list the destinations of service {id}"),
            Self::Daemons => f.write_str("list the synchronisation daemons"),
            Self::StartDaemon(SyncDaemon { role, interface, .. }) => {
                write!(f, "start the {role} synchronisation daemon on {interface}")
            }
            Self::StopDaemon(role) => write!(f, "stop the {role} synchronisation daemon"),
            Self::Timeouts => f.write_str("read the timeouts"),
            Self::SetTimeouts(_) => f.write_str("set the timeouts"),
            Self::Info => f.write_str("read the version of IPVS"),
            Self::Zero(Some(id)) => write!(f, "zero the counters of service {id}"),
            Self::Zero(None) => f.write_str("zero all counters"),
            Self::Flush => f.write_str("flush the table"),
        }
    }
}
