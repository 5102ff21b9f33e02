//! Ranges of addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The most addresses that a range can have.
const MAX_RANGE: u16 = 1024;

/// The addresses from `first` to `last`.
pub(super) fn between(first: IpAddr, last: IpAddr) -> Result<impl ExactSizeIterator<Item = IpAddr>, String> {
    let distance = match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => last.to_bits().checked_sub(first.to_bits()).map(u128::from),
        (IpAddr::V6(first), IpAddr::V6(last)) => last.to_bits().checked_sub(first.to_bits()),
        _ => None,
    };
    let distance =
        distance.and_then(|distance| u16::try_from(distance).ok()).filter(|distance| *distance < MAX_RANGE);
    let distance = distance.ok_or_else(|| format!("a range has 1 to {MAX_RANGE} addresses of one family"))?;
    Ok((0..=distance).map(move |offset| match first {
        IpAddr::V4(first) => Ipv4Addr::from(first.to_bits() + u32::from(offset)).into(),
        IpAddr::V6(first) => Ipv6Addr::from(first.to_bits() + u128::from(offset)).into(),
    }))
}
