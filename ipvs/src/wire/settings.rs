//! The netlink attributes of timeouts, the IPVS version, the family lookup and synchronisation daemons. The DAEMON nest contains:
//!
//! | type | name | value |
//! |---|---|---|
//! | 1 | STATE | u32: 1 master, 2 backup |
//! | 2 | `MCAST_IFN` | text |
//! | 3 | `SYNC_ID` | u32 |
//! | 4 | `SYNC_MAXLEN` | u16 |
//! | 5 | `MCAST_GROUP` | 4 bytes |
//! | 6 | `MCAST_GROUP6` | 16 bytes |
//! | 7 | `MCAST_PORT` | u16, in the host's order unlike every other port |
//! | 8 | `MCAST_TTL` | u8 |

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use neli::consts::genl::CtrlAttr;
use neli::genl::{AttrTypeBuilder, NlattrBuilder};

use super::netlink::{Attributes, DecodeError, Writer, append};
use crate::{Group, Info, Interface, Role, SyncDaemon, Timeouts, Unknown};

/// The top-level attribute that contains a synchronisation daemon (`IPVS_CMD_ATTR_DAEMON`).
const DAEMON: u16 = 3;

const STATE: u16 = 1;
const INTERFACE: u16 = 2;
const SYNC_ID: u16 = 3;
const MAX_LENGTH: u16 = 4;
const GROUP: u16 = 5;
const GROUP6: u16 = 6;
const PORT: u16 = 7;
const TTL: u16 = 8;

/// The netlink attribute types of the IPVS connection timeouts.
const TIMEOUT_TCP: u16 = 4;
const TIMEOUT_TCP_FIN: u16 = 5;
const TIMEOUT_UDP: u16 = 6;

/// The netlink attribute types in the answer to `IPVS_CMD_GET_INFO`.
const VERSION: u16 = 1;
const CONNECTION_TABLE_SIZE: u16 = 2;

pub(super) fn write_family_name(writer: &mut Writer<'_>) {
    let kind = AttrTypeBuilder::default().nla_type(CtrlAttr::FamilyName).build().expect("the type is set");
    let name = NlattrBuilder::default().nla_type(kind).nla_payload("IPVS").build();
    append(writer.0, &name.expect("all required fields are set"));
}

/// Reads the generic netlink family ID of IPVS from the controller's answer.
pub fn read_family(attributes: &[u8]) -> Result<u16, Unknown> {
    let read = || Ok(u16::from_ne_bytes(Attributes::parse(attributes)?.required(CtrlAttr::FamilyId.into())?));
    read().map_err(|error: DecodeError| error.at(None, None))
}

fn state(role: Role) -> u32 {
    match role {
        Role::Master => 1,
        Role::Backup => 2,
    }
}

pub(super) fn write_role(writer: &mut Writer<'_>, role: Role) {
    writer.nest(DAEMON, |writer| writer.bytes(STATE, &state(role).to_ne_bytes()));
}

pub(super) fn write_daemon(writer: &mut Writer<'_>, daemon: &SyncDaemon) {
    writer.nest(DAEMON, |writer| {
        writer.bytes(STATE, &state(daemon.role).to_ne_bytes());
        writer.text(INTERFACE, daemon.interface.as_str());
        writer.bytes(SYNC_ID, &u32::from(daemon.sync_id).to_ne_bytes());
        if let Some(length) = daemon.max_length {
            writer.bytes(MAX_LENGTH, &length.to_ne_bytes());
        }
        match daemon.group.map(Group::address) {
            Some(IpAddr::V4(v4)) => writer.bytes(GROUP, &v4.octets()),
            Some(IpAddr::V6(v6)) => writer.bytes(GROUP6, &v6.octets()),
            None => {}
        }
        if let Some(port) = daemon.port {
            writer.bytes(PORT, &port.to_ne_bytes());
        }
        if let Some(ttl) = daemon.ttl {
            writer.bytes(TTL, &[ttl]);
        }
    });
}

pub fn read_daemon(message: &[u8]) -> Result<SyncDaemon, Unknown> {
    let read = || {
        let nest = Attributes::parse_nest(message, DAEMON)?;
        let role = match u32::from_ne_bytes(nest.required(STATE)?) {
            1 => Role::Master,
            2 => Role::Backup,
            number => return Err(DecodeError::Value("daemon's state", number.into())),
        };
        let sync_id = u32::from_ne_bytes(nest.required(SYNC_ID)?);
        let group4 = nest.optional::<4>(GROUP)?.map(|bytes| Ipv4Addr::from(bytes).into());
        let group6 = nest.optional::<16>(GROUP6)?.map(|bytes| Ipv6Addr::from(bytes).into());
        Ok(SyncDaemon {
            role,
            interface: Interface::new(nest.text(INTERFACE)?.ok_or(DecodeError::Missing(INTERFACE))?)?,
            sync_id: u8::try_from(sync_id).map_err(|_| DecodeError::Value("sync id", sync_id.into()))?,
            max_length: nest.optional(MAX_LENGTH)?.map(u16::from_ne_bytes),
            group: group4.or(group6).map(Group::new).transpose()?,
            port: nest.optional(PORT)?.map(u16::from_ne_bytes),
            ttl: nest.optional(TTL)?.map(u8::from_ne_bytes),
        })
    };
    read().map_err(|error: DecodeError| error.at(None, None))
}

pub(super) fn write_timeouts(writer: &mut Writer<'_>, timeouts: Timeouts) {
    let Timeouts { tcp, tcp_fin, udp } = timeouts;
    for (kind, seconds) in [(TIMEOUT_TCP, tcp), (TIMEOUT_TCP_FIN, tcp_fin), (TIMEOUT_UDP, udp)] {
        writer.bytes(kind, &seconds.to_ne_bytes());
    }
}

/// Reads the connection timeouts. A kernel without IPVS support for TCP or UDP omits that protocol's timeouts, which read as 0.
pub fn read_timeouts(message: &[u8]) -> Result<Timeouts, Unknown> {
    let read = || {
        let message = Attributes::parse(message)?;
        let seconds = |kind| Ok::<_, DecodeError>(message.optional(kind)?.map_or(0, u32::from_ne_bytes));
        Ok(Timeouts {
            tcp: seconds(TIMEOUT_TCP)?,
            tcp_fin: seconds(TIMEOUT_TCP_FIN)?,
            udp: seconds(TIMEOUT_UDP)?,
        })
    };
    read().map_err(|error: DecodeError| error.at(None, None))
}

pub fn read_info(message: &[u8]) -> Result<Info, Unknown> {
    let read = || {
        let message = Attributes::parse(message)?;
        let [_, major, minor, patch] = u32::from_ne_bytes(message.required(VERSION)?).to_be_bytes();
        Ok(Info {
            version: (major, minor, patch),
            connection_table_size: u32::from_ne_bytes(message.required(CONNECTION_TABLE_SIZE)?),
        })
    };
    read().map_err(|error: DecodeError| error.at(None, None))
}
