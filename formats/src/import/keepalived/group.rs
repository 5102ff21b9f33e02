//! The addresses in a line of a `virtual_server_group`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::syntax::address;
use crate::import::machine::Machine;

/// The most addresses that a range can have. Each becomes a service.
const MAX_RANGE: u128 = 1024;

/// Reads an address, `192.0.2.1-10`, `192.0.2.1-192.0.2.10` or `192.0.2.0/28`.
pub(super) fn range(text: &str, machine: &Machine) -> Result<Vec<IpAddr>, String> {
    let (first, last) = if let Ok(network) = text.parse::<IpNet>() {
        (network.addr(), network.broadcast())
    } else if let (Some((first, last)), false) =
        (text.split_once('-'), text.contains(char::is_alphabetic) && !text.contains(':'))
    {
        let first = address(first, machine)?;
        let last = match (last.parse::<IpAddr>(), first) {
            (Ok(last), _) => last,
            (_, IpAddr::V4(first)) => {
                let [a, b, c, _] = first.octets();
                IpAddr::V4(Ipv4Addr::new(
                    a,
                    b,
                    c,
                    last.parse().map_err(|_| format!("{last:?} is not a number"))?,
                ))
            }
            (_, IpAddr::V6(first)) => {
                let last = u16::from_str_radix(last, 16).map_err(|_| format!("{last:?} is not a number"))?;
                let mut segments = first.segments();
                segments[7] = last;
                IpAddr::V6(segments.into())
            }
        };
        (first, last)
    } else {
        return address(text, machine).map(|address| vec![address]);
    };
    let number = |address| match address {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address),
    };
    match number(last).checked_sub(number(first)) {
        Some(length) if length < MAX_RANGE && first.is_ipv4() == last.is_ipv4() => {
            let from_bits = |bits: u128| match (first, u32::try_from(bits)) {
                (IpAddr::V4(_), Ok(bits)) => Ipv4Addr::from(bits).into(),
                _ => Ipv6Addr::from(bits).into(),
            };
            Ok((number(first)..=number(last)).map(from_bits).collect())
        }
        _ => Err(format!("a range has 1 to {MAX_RANGE} addresses")),
    }
}
