//! Reads single values of the file: times, addresses, names and so on.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;
use strum::VariantArray;
use toml::de::DeValue;

use super::foreign;
use super::name::{Interface, Name};
use crate::names;
use crate::report::{Fault, did_you_mean, listed, quoted};

pub(crate) fn wrong_type(expected: &str, found: &DeValue<'_>) -> String {
    let found = match found {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "an integer",
        DeValue::Float(_) => "a fraction",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a table",
    };
    format!("expected {expected}, found {found}")
}

/// Reads a TOML string. For any other type, the error shows the example in `help`.
pub(crate) fn text<'a>(value: &'a DeValue<'a>, help: &'static str) -> Result<&'a str, Fault> {
    value.as_str().ok_or_else(|| Fault::new(wrong_type("a string", value), help))
}

/// Reads a string that `is_valid` accepts. `kind` names such strings in the error, for example "a path".
pub(crate) fn text_if(
    value: &DeValue<'_>,
    kind: &str,
    help: &'static str,
    is_valid: impl Fn(&str) -> bool,
) -> Result<String, Fault> {
    match text(value, help)? {
        text if is_valid(text) => Ok(text.to_owned()),
        text => Err(Fault::new(format!("{} is not {kind}", quoted(text)), help)),
    }
}

pub(crate) fn boolean(value: &DeValue<'_>) -> Result<bool, Fault> {
    const HELP: &str = "write true or false, without quotes";
    value.as_bool().ok_or_else(|| Fault::new(wrong_type("true or false", value), HELP))
}

pub(crate) fn integer(range: RangeInclusive<u32>) -> impl Fn(&DeValue<'_>) -> Result<u32, Fault> {
    move |value| {
        let help = || format!("use a number from {} to {}, without quotes", range.start(), range.end());
        let DeValue::Integer(integer) = value else {
            return Err(Fault::new(wrong_type("an integer", value), help()));
        };
        match u32::from_str_radix(integer.as_str(), integer.radix()) {
            Ok(number) if range.contains(&number) => Ok(number),
            _ => {
                let digits = integer.to_string();
                let digits = digits.get(..40).unwrap_or(&digits);
                Err(Fault::new(format!("{digits} is out of range"), help()))
            }
        }
    }
}

pub(crate) fn port(value: &DeValue<'_>) -> Result<u16, Fault> {
    port_from(1, value)
}

/// Reads a port that may be 0.
pub(crate) fn port_or_zero(value: &DeValue<'_>) -> Result<u16, Fault> {
    port_from(0, value)
}

fn port_from(min: u32, value: &DeValue<'_>) -> Result<u16, Fault> {
    if let Some(port) = value.as_str().and_then(names::port) {
        return Ok(port);
    }
    let port = integer(min..=u32::from(u16::MAX))(value)?;
    Ok(u16::try_from(port).unwrap_or_default())
}

/// Returns a parser that accepts one of the listed keywords and yields the associated value.
pub(crate) fn word<T: Copy>(words: &[(&'static str, T)]) -> impl Fn(&DeValue<'_>) -> Result<T, Fault> {
    move |value| {
        let names = || words.iter().map(|&(name, _)| name).collect::<Vec<_>>();
        let help = || match names().as_slice() {
            [only] => format!("the only valid value is `{only}`"),
            names => format!("use one of {}", listed(names)),
        };
        let DeValue::String(text) = value else {
            return Err(Fault::new(wrong_type("a string", value), help()));
        };
        if let Some(&(_, meaning)) = words.iter().find(|(name, _)| name == text) {
            return Ok(meaning);
        }
        let help = foreign::value(text, &names()).map_or_else(help, did_you_mean);
        Err(Fault::new(format!("{} is not a valid choice", quoted(text)), help))
    }
}

/// Reads the name of an enum variant.
pub(crate) fn variant<T: VariantArray + Copy + Into<&'static str>>(value: &DeValue<'_>) -> Result<T, Fault> {
    let words: Vec<_> = T::VARIANTS.iter().map(|&variant| (variant.into(), variant)).collect();
    word(&words)(value)
}

/// Reads an argument for a program.
pub(crate) fn argument(value: &DeValue<'_>) -> Result<String, Fault> {
    let text = text(value, "write each argument as a string, for example \"--to\"")?;
    if text.contains('\0') {
        return Err(Fault::new("an argument cannot contain a NUL character", "remove it"));
    }
    Ok(text.to_owned())
}

pub(crate) fn name(value: &DeValue<'_>) -> Result<Name, Fault> {
    const HELP: &str = "use 1 to 64 of the characters A-Z a-z 0-9 . _ -";
    let text = text(value, HELP)?;
    Name::new(text).ok_or_else(|| Fault::new(format!("{} is not a valid name", quoted(text)), HELP))
}

pub(crate) fn interface(value: &DeValue<'_>) -> Result<Interface, Fault> {
    const HELP: &str = "name an interface that `ip link` shows, for example \"eth0\"";
    let text = text(value, HELP)?;
    Interface::new(text).ok_or_else(|| {
        let what = format!("{} is not a valid interface name", quoted(text));
        match text.split_once(':').and_then(|(device, _)| Interface::new(device)) {
            Some(device) => {
                Fault::new(what, format!("lvsd needs no address labels; write {:?}", device.as_str()))
            }
            None if text.len() > Interface::MAX_LENGTH => {
                let help = format!(
                    "a name has at most {} bytes; use the first one that `ip link` shows",
                    Interface::MAX_LENGTH
                );
                Fault::new(what, help)
            }
            None => Fault::new(what, HELP),
        }
    })
}

/// The longest duration that the file accepts, which is also ipvsadm(8)'s limit.
pub(crate) const MAX_DURATION: &str = "31d";

/// Reads a time of at most [`MAX_DURATION`].
pub(crate) fn duration(value: &DeValue<'_>) -> Result<Duration, Fault> {
    const HELP: &str = "write a whole number and a unit (ms, s, m, h, d) in quotes, for example \"300s\"";
    let text = text(value, HELP)?;
    match parse_duration(text) {
        None => Err(Fault::new(format!("{} is not a valid duration", quoted(text)), HELP)),
        Some(duration) if Some(duration) > parse_duration(MAX_DURATION) => {
            Err(Fault::new(format!("{} is too long", quoted(text)), "the longest duration is \"31d\""))
        }
        Some(duration) => Ok(duration),
    }
}

/// Reads a [`duration`], or `"never"` as `None`.
pub(crate) fn duration_or_never(value: &DeValue<'_>) -> Result<Option<Duration>, Fault> {
    if value.as_str() == Some("never") {
        return Ok(None);
    }
    duration(value)
        .map(Some)
        .map_err(|fault| Fault::new(fault.what, format!("{}, or write \"never\"", fault.help)))
}

/// Reads a time from `min` to `max`, which are written as in the file.
pub(crate) fn duration_between(
    min: &'static str,
    max: &'static str,
) -> impl Fn(&DeValue<'_>) -> Result<Duration, Fault> {
    move |value| {
        let duration = duration(value)?;
        let what = if Some(duration) < parse_duration(min) {
            "this duration is too short"
        } else if Some(duration) > parse_duration(max) {
            "this duration is too long"
        } else {
            return Ok(duration);
        };
        Err(Fault::new(what, format!("use \"{min}\" to \"{max}\"")))
    }
}

/// Parses a whole number and a unit, such as `300s`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let unit_start = text.find(|c: char| !c.is_ascii_digit())?;
    let (digits, unit) = text.split_at_checked(unit_start)?;
    let milliseconds: u64 = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60 * 1000,
        "h" => 60 * 60 * 1000,
        "d" => 24 * 60 * 60 * 1000,
        _ => return None,
    };
    if digits.is_empty() {
        return None;
    }
    // Saturate on overflow, so that the duration is reported as too long instead of malformed.
    let count = digits.parse().unwrap_or(u64::MAX);
    Some(Duration::from_millis(count.saturating_mul(milliseconds)))
}

/// Reads a time in whole seconds, at least one.
pub(crate) fn seconds(value: &DeValue<'_>) -> Result<u32, Fault> {
    let duration = duration(value)?;
    match u32::try_from(duration.as_secs()) {
        Ok(seconds @ 1..) if duration.subsec_nanos() == 0 => Ok(seconds),
        _ => Err(Fault::new(
            "the kernel needs a whole number of seconds here, and at least one",
            "use \"1s\" to \"31d\"",
        )),
    }
}

const ADDRESS_HELP: &str = "write \"192.0.2.10\" or \"2001:db8::10\"; host names are not looked up";

/// Reads a unicast address.
pub(crate) fn address(value: &DeValue<'_>) -> Result<IpAddr, Fault> {
    parse_address(text(value, ADDRESS_HELP)?)
}

/// Unlike other addresses of the file, a gateway can be link-local.
pub(crate) fn gateway(value: &DeValue<'_>) -> Result<IpAddr, Fault> {
    match value.as_str().map(str::parse::<Ipv6Addr>) {
        Some(Ok(address)) if address.is_unicast_link_local() => Ok(address.into()),
        _ => address(value),
    }
}

/// Parses a unicast address.
pub(crate) fn parse_address(text: &str) -> Result<IpAddr, Fault> {
    parse_address_or(text, ADDRESS_HELP)
}

/// Like [`parse_address`]. An error has this `help`, unless the text is an address with a port.
pub(crate) fn parse_address_or(text: &str, help: &'static str) -> Result<IpAddr, Fault> {
    const PORT_HELP: &str = "write the address here and the port as `port`";
    let help = match socket_address(text) {
        Some((address, None)) => return unicast(address),
        Some((_, Some(_))) => PORT_HELP,
        None if has_port_after_space(text) => PORT_HELP,
        None => help,
    };
    Err(Fault::new(format!("{} is not an IP address", quoted(text)), help))
}

/// Whether the text has keepalived's notation, such as `192.0.2.10 80`.
fn has_port_after_space(text: &str) -> bool {
    let Some((address, port)) = text.trim().split_once([' ', '\t']) else { return false };
    address.parse::<IpAddr>().is_ok() && port_number(port.trim()).is_some()
}

/// Parses an address with or without a port: `A`, `A:PORT` or `[A]:PORT`.
pub(crate) fn endpoint(text: &str) -> Result<(IpAddr, Option<u16>), Fault> {
    const HELP: &str = "write \"192.0.2.10\", \"192.0.2.10:80\", \"2001:db8::10\" or \"[2001:db8::10]:80\"; \
                        a realserver can also have a host name";
    match socket_address(text) {
        Some((address, port)) => Ok((unicast(address)?, port)),
        None => Err(Fault::new(format!("{} is not an IP address", quoted(text)), HELP)),
    }
}

fn socket_address(text: &str) -> Option<(IpAddr, Option<u16>)> {
    if let Ok(address) = text.parse() {
        return Some((address, None));
    }
    let (host, port) = text.rsplit_once(':')?;
    let address = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(v6) => IpAddr::V6(v6.parse().ok()?),
        None => IpAddr::V4(host.parse().ok()?),
    };
    Some((address, Some(port_number(port)?)))
}

/// Parses a port number, or a port name from services(5).
fn port_number(text: &str) -> Option<u16> {
    // Check for digits first, because `parse` would also accept "+80".
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { names::port(text) }
}

/// Reads an address of an interface with the length of its prefix.
pub(crate) fn network_address(value: &DeValue<'_>) -> Result<IpNet, Fault> {
    const HELP: &str = "write the address with the length of its prefix, for example \"192.0.2.1/24\"";
    let text = text(value, HELP)?;
    if let Ok(address) = text.parse::<IpAddr>() {
        let example = if address.is_ipv4() { "24" } else { "64" };
        return Err(Fault::new(
            format!("{address} has no prefix length"),
            format!("add the prefix length of its network, for example \"{address}/{example}\""),
        ));
    }
    let net: IpNet = text.parse().map_err(|_| {
        Fault::new(format!("{} is not an IP address with a prefix length", quoted(text)), HELP)
    })?;
    let address = client_address(unicast(net.addr())?)?;
    // /31 and /127 (RFC 3021, RFC 6164) have no network and broadcast addresses.
    let host_bits = net.max_prefix_len() - net.prefix_len();
    if host_bits >= 2 {
        if address == net.network() {
            return Err(Fault::new(
                format!("{address} is the network address of {}, not a host address", net.trunc()),
                "use one of the network's other addresses",
            ));
        }
        if address.is_ipv4() && address == net.broadcast() {
            return Err(Fault::new(
                format!("{address} is the broadcast address of {}", net.trunc()),
                "use one of the network's other addresses",
            ));
        }
    }
    Ok(net)
}

/// Refuses addresses that clients cannot reach.
pub(crate) fn client_address(address: IpAddr) -> Result<IpAddr, Fault> {
    if address.is_loopback() {
        let what = format!("{address} is a loopback address, which clients cannot reach");
        return Err(Fault::new(what, "use an address that clients can reach"));
    }
    Ok(address)
}

/// Parses a host name with an optional port. Returns `None` if the text is invalid or looks like an IP address.
pub(crate) fn host(text: &str) -> Option<(&str, Option<u16>)> {
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port_number(port)?)),
        None => (text, None),
    };
    let labels = name.strip_suffix('.').unwrap_or(name);
    let top = labels.rsplit('.').next()?;
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    // Do not mistake a range such as 192.0.2.1-5, or a mistyped address, for a host name.
    let is_like_address = labels.contains('.')
        && top.starts_with(|c: char| c.is_ascii_digit())
        && labels.split('.').take(2).all(is_number);
    (is_domain(name) && !is_number(top) && !is_like_address).then_some((name, port))
}

/// Whether a text is a domain name, with or without the final dot. Labels can contain `_`, as those of SRV records do.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let labels = text.strip_suffix('.').unwrap_or(text);
    labels.len() <= 253 && labels.split('.').all(is_label)
}

/// Refuses an address that the kernel rejects as a destination, or at which no service can answer.
pub(crate) fn unicast(address: IpAddr) -> Result<IpAddr, Fault> {
    let kind = match address {
        // 0.0.0.0/8, as in the kernel's `ipv4_is_zeronet`.
        IpAddr::V4(v4) if v4.octets().starts_with(&[0]) => "is in 0.0.0.0/8, which no host can use",
        IpAddr::V4(Ipv4Addr::BROADCAST) => "is the broadcast address",
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => "is the unspecified address",
        IpAddr::V6(v6) if v6.is_unicast_link_local() => {
            return Err(Fault::new(
                format!("{address} is a link-local address, which is ambiguous without an interface"),
                "use a global or a unique local (fd00::/8) address",
            ));
        }
        _ if address.to_canonical() != address => {
            let help = format!("write \"{}\"", address.to_canonical());
            return Err(Fault::new(format!("{address} is an IPv4 address in IPv6 form"), help));
        }
        _ if address.is_multicast() => "is a multicast address",
        _ => return Ok(address),
    };
    Err(Fault::new(format!("{address} {kind}"), "use the address of a single host"))
}
