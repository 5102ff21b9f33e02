//! Serialises an HTTP/1 request (RFC 9112, section 3).

use std::borrow::Cow;
use std::net::SocketAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::{Credentials, Http, HttpVersion};

/// The initial size of the request buffer in bytes, enough for most requests.
const CAPACITY: usize = 256;

/// Serialises the request. Fails if the method, the path or a header is malformed, which could inject other fields into the request.
pub(super) fn serialize(http: &Http, address: SocketAddr) -> Result<Vec<u8>, String> {
    let version = match http.version {
        HttpVersion::Http10 => "1.0",
        HttpVersion::Http11 => "1.1",
    };
    if !is_token(&http.method) {
        return Err(format!("{:?} is not a method", http.method));
    }
    if !(http.path.starts_with('/') && http.path.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err("the path is invalid".to_owned());
    }
    let mut request = String::with_capacity(CAPACITY);
    request.extend([http.method.as_str(), " ", &http.path, " HTTP/", version, "\r\n"]);
    let host = match &http.host {
        Some(host) => Cow::from(host),
        None => authority(address, if http.tls.is_some() { 443 } else { 80 }).into(),
    };
    let credentials = http.credentials.as_ref().map(|Credentials { user, password }| {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{}", password.expose())))
    });
    let defaults = [
        ("Host", Some(&*host)),
        ("User-Agent", Some("lvsd")),
        ("Connection", Some("close")),
        ("Authorization", credentials.as_deref()),
    ];
    let is_configured = |name: &str| http.headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
    let defaults = defaults.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let configured = http.headers.iter().map(|(name, value)| (name.as_str(), value.expose().as_str()));
    for (name, value) in defaults.filter(|(name, _)| !is_configured(name)).chain(configured) {
        if !is_token(name) {
            return Err(format!("{name:?} is not the name of a header"));
        }
        if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
            return Err(format!("the header {name} has a control character"));
        }
        request.extend([name, ": ", value, "\r\n"]);
    }
    request.push_str("\r\n");
    Ok(request.into_bytes())
}

/// Whether a text is an HTTP token, as methods and header names must be (RFC 9110, section 5.6.2).
fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Formats an address for the Host header, which omits the scheme's default port.
pub(super) fn authority(address: SocketAddr, default_port: u16) -> String {
    match address {
        _ if address.port() != default_port => address.to_string(),
        SocketAddr::V4(address) => address.ip().to_string(),
        SocketAddr::V6(address) => format!("[{}]", address.ip()),
    }
}
