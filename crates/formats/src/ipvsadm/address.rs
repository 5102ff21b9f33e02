//! Addresses, ports and numbers, read and written as ipvsadm does with the C library.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipvs::{Endpoint, Protocol};

use super::names::Names;

/// The length in bytes at which ipvsadm truncates `host:port` in a listing.
const MAX_LISTED: usize = 59;

/// Reads `host[:port]`.
///
/// IPv6 with a port needs brackets, and brackets need a port. The name of a port needs the protocol.
pub(super) fn parse_host_port(
    text: &str,
    protocol: Option<Protocol>,
    names: &dyn Names,
) -> Option<(IpAddr, Option<u16>)> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']')?;
            (host, Some(rest.strip_prefix(':')?))
        }
        None => (text, None),
    };
    let (address, port) = if let Ok(v6) = host.parse::<Ipv6Addr>() {
        (v6.into(), port)
    } else {
        // Like ipvsadm, this ignores a port behind an IPv4 address in brackets.
        let (host, port) = match host.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (host, None),
        };
        (parse_ipv4(host, names)?.into(), port)
    };
    let port = match port {
        Some(port) => Some(parse_number(port, 0..=u16::MAX).or_else(|| names.port(port, protocol?))?),
        None => None,
    };
    Some((address, port))
}

/// Parses an IPv4 address, or resolves a host name to an IPv4 address.
pub(super) fn parse_ipv4(text: &str, names: &dyn Names) -> Option<Ipv4Addr> {
    inet_aton(text).or_else(|| names.address(text))
}

/// Writes `host:port` as ipvsadm lists it.
pub(super) fn listed(endpoint: Endpoint, protocol: Option<Protocol>, names: &dyn Names) -> String {
    let mut text = host_port(endpoint, protocol, names);
    truncate(&mut text, MAX_LISTED);
    text
}

/// Formats `host:port` without the truncation of ipvsadm's listings.
pub(super) fn host_port(endpoint: Endpoint, protocol: Option<Protocol>, names: &dyn Names) -> String {
    let address = endpoint.address();
    let host = names.host(address).unwrap_or_else(|| inet_ntop(address));
    let port = protocol
        .and_then(|protocol| names.service(endpoint.port(), protocol))
        .unwrap_or_else(|| endpoint.port().to_string());
    match address {
        IpAddr::V4(_) => format!("{host}:{port}"),
        IpAddr::V6(_) => format!("[{host}]:{port}"),
    }
}

/// Cuts a text to at most `bytes` bytes.
pub(super) fn truncate(text: &mut String, bytes: usize) {
    let end =
        text.char_indices().map(|(start, c)| start + c.len_utf8()).take_while(|&end| end <= bytes).last();
    text.truncate(end.unwrap_or(0));
}

/// Formats an address like C's `inet_ntop`, which unlike Rust writes `::1.2.3.4` for IPv4-compatible IPv6 addresses.
fn inet_ntop(address: IpAddr) -> String {
    match address {
        IpAddr::V6(v6) if matches!(v6.segments(), [0, 0, 0, 0, 0, 0, high, _] if high != 0) => {
            let [.., a, b, c, d] = v6.octets();
            format!("::{}", Ipv4Addr::new(a, b, c, d))
        }
        address => address.to_string(),
    }
}

/// Parses a decimal number like C's `strtol`, allowing leading blanks and a sign, but no trailing text.
pub(super) fn parse_number<T: FromStr + PartialOrd>(text: &str, range: RangeInclusive<T>) -> Option<T> {
    let text = skip_blanks(text);
    let digits = text.strip_prefix('+').unwrap_or(text);
    if digits.starts_with('+') {
        return None;
    }
    digits.parse().ok().filter(|number| range.contains(number))
}

/// Reads the number that a text begins with, or 0, like C's `atoi`.
pub(super) fn atoi(text: &str) -> u32 {
    let text = skip_blanks(text);
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.get(..end).and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Reads an IPv4 address of one to four parts, each decimal, octal (`0`) or hexadecimal (`0x`).
///
/// The last part fills the remaining bytes. Text after a blank is ignored.
pub(super) fn inet_aton(text: &str) -> Option<Ipv4Addr> {
    let text = text.split(is_blank).next().unwrap_or(text);
    let parts = text.split('.').map(c_integer).collect::<Option<Vec<_>>>()?;
    let (&last, leading) = parts.split_last()?;
    let free_bits = 32_u32.checked_sub(8 * u32::try_from(leading.len()).ok()?)?;
    if leading.len() > 3 || u64::from(last) >> free_bits != 0 {
        return None;
    }
    let mut address = last;
    for (&part, shift) in leading.iter().zip([24, 16, 8]) {
        address |= u32::from(u8::try_from(part).ok()?) << shift;
    }
    Some(address.into())
}

fn c_integer(text: &str) -> Option<u32> {
    let (digits, radix) = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => (text.get(2..)?, 16),
        [b'0', _, ..] => (text, 8),
        _ => (text, 10),
    };
    if digits.starts_with('+') {
        return None;
    }
    u32::from_str_radix(digits, radix).ok()
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

fn skip_blanks(text: &str) -> &str {
    text.trim_start_matches(is_blank)
}
