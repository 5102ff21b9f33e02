//! The addresses in a line of a `virtual_server_group`.

use std::net::IpAddr;

use super::syntax::address;
use super::values::ignored;
use crate::import::range::between;

/// Reads an address, `192.0.2.1-10`, `192.0.2.1-192.0.2.10` or `192.0.2.0/28`.
pub(super) fn range(text: &str) -> Result<impl ExactSizeIterator<Item = IpAddr> + use<>, String> {
    let is_host_name = text.contains(char::is_alphabetic) && !text.contains(':');
    let (first, last) = if let Some(network) = config::address::network(text) {
        if network != network.trunc() {
            return Err(ignored(format!("this is an address in the network {}", network.trunc())));
        }
        (network.addr(), network.broadcast())
    } else if !is_host_name && let Some((first, last)) = text.split_once('-') {
        let first = address(first)?;
        let invalid = |_| format!("{last:?} is not a number");
        let is_abbreviated = last.parse::<IpAddr>().is_err();
        let last = match (last.parse::<IpAddr>(), first) {
            (Ok(last), _) => last,
            (_, IpAddr::V4(first)) => {
                let [a, b, c, _] = first.octets();
                IpAddr::from([a, b, c, last.parse().map_err(invalid)?])
            }
            (_, IpAddr::V6(first)) => {
                let mut segments = first.segments();
                segments[7] = u16::from_str_radix(last, 16).map_err(invalid)?;
                IpAddr::from(segments)
            }
        };
        if is_abbreviated && last == first {
            return Err(ignored("this range ends where it begins"));
        }
        (first, last)
    } else {
        let address = address(text)?;
        (address, address)
    };
    between(first, last)
}
