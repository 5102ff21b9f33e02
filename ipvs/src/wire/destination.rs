//! The nested netlink attribute DEST, which describes a destination.
//!
//! | type | name | value |
//! |---|---|---|
//! | 1 | ADDR | 16 bytes; an IPv4 address in the first four |
//! | 2 | PORT | u16 be |
//! | 3 | `FWD_METHOD` | u32; the low three bits: 0 masquerade, 1 local, 2 tunnel, 3 route, 4 bypass |
//! | 4 | WEIGHT | u32, at most 2^31 - 1 |
//! | 5, 6 | `U_THRESH`, `L_THRESH` | u32 |
//! | 7, 8, 9 | `ACTIVE_CONNS`, `INACT_CONNS`, `PERSIST_CONNS` | u32, in answers only |
//! | 10, 12 | STATS, STATS64 | nest, in answers only |
//! | 11 | `ADDR_FAMILY` | u16; before 3.18 absent: the service's |
//! | 13 | `TUN_TYPE` | u8: 0 ipip, 1 gue, 2 gre |
//! | 14 | `TUN_PORT` | u16 be |
//! | 15 | `TUN_FLAGS` | u16: 1 checksum, 2 remote checksum |

use std::num::NonZeroU16;

use super::netlink::{Attributes, DecodeError, Writer};
use super::service::{address_bytes, address_of, family_number, family_of, read_statistics};
use crate::{
    Destination, DestinationListing, Encapsulation, Endpoint, Forward, GreChecksum, GueChecksum, ServiceId,
    Thresholds, Unknown, Weight,
};

/// The top-level attribute that contains a destination (`IPVS_CMD_ATTR_DEST`).
const DESTINATION: u16 = 2;

const ADDRESS: u16 = 1;
const PORT: u16 = 2;
const FORWARD: u16 = 3;
const WEIGHT: u16 = 4;
const UPPER: u16 = 5;
const LOWER: u16 = 6;
const ACTIVE: u16 = 7;
const INACTIVE: u16 = 8;
const PERSISTENT: u16 = 9;
const STATS: u16 = 10;
const FAMILY: u16 = 11;
const STATS64: u16 = 12;
const TUNNEL: u16 = 13;
const TUNNEL_PORT: u16 = 14;
const TUNNEL_FLAGS: u16 = 15;

const FORWARD_MASK: u32 = 0b111;

/// Writes the nested netlink attribute of a command that adds or edits a destination.
pub(super) fn write(writer: &mut Writer<'_>, endpoint: Endpoint, destination: &Destination) {
    writer.nest(DESTINATION, |writer| {
        write_endpoint(writer, endpoint);
        let Destination { forward, weight, thresholds } = destination;
        writer.bytes(FORWARD, &forward.number().to_ne_bytes());
        writer.bytes(WEIGHT, &weight.get().to_ne_bytes());
        writer.bytes(UPPER, &thresholds.upper().to_ne_bytes());
        writer.bytes(LOWER, &thresholds.lower().to_ne_bytes());
        write_family(writer, endpoint);
        if let Forward::Tunnel(encapsulation) = *forward {
            write_encapsulation(writer, encapsulation);
        }
    });
}

/// Writes the nested netlink attribute of a command that deletes a destination.
pub(super) fn write_id(writer: &mut Writer<'_>, endpoint: Endpoint) {
    writer.nest(DESTINATION, |writer| {
        write_endpoint(writer, endpoint);
        write_family(writer, endpoint);
    });
}

fn write_endpoint(writer: &mut Writer<'_>, endpoint: Endpoint) {
    writer.bytes(ADDRESS, &address_bytes(endpoint.address()));
    writer.bytes(PORT, &endpoint.port().to_be_bytes());
}

fn write_family(writer: &mut Writer<'_>, endpoint: Endpoint) {
    writer.bytes(FAMILY, &family_number(endpoint.family()).to_ne_bytes());
}

/// Writes the tunnel attributes, except for IP in IP: the default, and the only tunnel type of kernels before 5.2.
fn write_encapsulation(writer: &mut Writer<'_>, encapsulation: Encapsulation) {
    let (kind, port, flags): (u8, _, u16) = match encapsulation {
        Encapsulation::Ipip => return,
        Encapsulation::Gue { port, checksum } => (1, Some(port), checksum as u16),
        Encapsulation::Gre { checksum } => (2, None, checksum as u16),
    };
    writer.bytes(TUNNEL, &[kind]);
    if let Some(port) = port {
        writer.bytes(TUNNEL_PORT, &port.get().to_be_bytes());
    }
    writer.bytes(TUNNEL_FLAGS, &flags.to_ne_bytes());
}

pub fn read_destination(service: ServiceId, message: &[u8]) -> Result<DestinationListing, Unknown> {
    let nest = Attributes::parse_nest(message, DESTINATION).map_err(|error| error.at(Some(service), None))?;
    let endpoint = read_endpoint(&nest, service).map_err(|error| error.at(Some(service), None))?;
    let read = || {
        let number = |kind| nest.required(kind).map(u32::from_ne_bytes);
        let count = |kind| Ok::<_, DecodeError>(nest.optional(kind)?.map_or(0, u32::from_ne_bytes));
        Ok(DestinationListing {
            endpoint,
            destination: Destination {
                forward: read_forward(&nest)?,
                weight: Weight::new(number(WEIGHT)?)?,
                thresholds: Thresholds::new(number(UPPER)?, number(LOWER)?)?,
            },
            active: count(ACTIVE)?,
            inactive: count(INACTIVE)?,
            persistent: count(PERSISTENT)?,
            statistics: read_statistics(&nest, STATS, STATS64)?,
        })
    };
    read().map_err(|error: DecodeError| error.at(Some(service), Some(endpoint)))
}

fn read_endpoint(nest: &Attributes<'_>, service: ServiceId) -> Result<Endpoint, DecodeError> {
    let family = match nest.optional(FAMILY)? {
        Some(number) => family_of(u16::from_ne_bytes(number))?,
        None => service.family(),
    };
    let address = address_of(family, nest.required(ADDRESS)?);
    Ok(Endpoint::new(address, u16::from_be_bytes(nest.required(PORT)?))?)
}

fn read_forward(nest: &Attributes<'_>) -> Result<Forward, DecodeError> {
    match u32::from_ne_bytes(nest.required(FORWARD)?) & FORWARD_MASK {
        0 => Ok(Forward::Masquerade),
        1 => Ok(Forward::Local),
        2 => read_encapsulation(nest).map(Forward::Tunnel),
        3 => Ok(Forward::Route),
        4 => Ok(Forward::Bypass),
        number => Err(DecodeError::Value("forwarding method", number.into())),
    }
}

fn read_encapsulation(nest: &Attributes<'_>) -> Result<Encapsulation, DecodeError> {
    let flags = nest.optional(TUNNEL_FLAGS)?.map_or(0, u16::from_ne_bytes);
    let unknown_flags = DecodeError::Value("tunnel checksum", flags.into());
    match nest.optional(TUNNEL)?.map_or(0, u8::from_ne_bytes) {
        0 => Ok(Encapsulation::Ipip),
        1 => {
            let port = u16::from_be_bytes(nest.required(TUNNEL_PORT)?);
            Ok(Encapsulation::Gue {
                port: NonZeroU16::new(port).ok_or(DecodeError::Value("tunnel port", 0))?,
                checksum: GueChecksum::from_repr(flags.into()).ok_or(unknown_flags)?,
            })
        }
        2 => Ok(Encapsulation::Gre { checksum: GreChecksum::from_repr(flags.into()).ok_or(unknown_flags)? }),
        number => Err(DecodeError::Value("tunnel type", number.into())),
    }
}
