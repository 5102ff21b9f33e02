//! Serialises an HTTP/1 request (RFC 9112, section 3).

use std::fmt::Write;
use std::net::SocketAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::{Credentials, Http, HttpVersion};

/// The initial size of the request buffer in bytes, enough for most requests. dlmalloc is slower for blocks of more than 232 bytes.
const CAPACITY: usize = 192;

/// Serialises the request. Fails if the method, the path or a header is malformed, which could inject other fields into the request.
pub(super) fn serialize(http: &Http, address: SocketAddr) -> Result<Vec<u8>, String> {
    let version = match http.version {
        HttpVersion::Http10 => " HTTP/1.0\r\n",
        HttpVersion::Http11 => " HTTP/1.1\r\n",
    };
    if !is_token(&http.method) {
        return Err(format!("{:?} is not a method", http.method));
    }
    if !(http.path.starts_with('/') && http.path.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err("the path is invalid".to_owned());
    }

    let mut request = String::with_capacity(CAPACITY) + &http.method + " " + &http.path + version;
    let lacks = |name: &str| !http.headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
    if lacks("Host") {
        if let Some(host) = &http.host {
            push_header(&mut request, "Host", host)?;
        } else {
            request.push_str("Host: ");
            push_authority(&mut request, address, if http.tls.is_some() { 443 } else { 80 });
            request.push_str("\r\n");
        }
    }
    if lacks("User-Agent") {
        request.push_str("User-Agent: lvsd\r\n");
    }
    if lacks("Connection") {
        request.push_str("Connection: close\r\n");
    }
    // Servers can demand a length for the methods that are defined with content (RFC 9110, section 8.6).
    if matches!(http.method.as_str(), "POST" | "PUT" | "PATCH") && lacks("Content-Length") {
        request.push_str("Content-Length: 0\r\n");
    }
    if let Some(Credentials { user, password }) = &http.credentials
        && lacks("Authorization")
    {
        let encoded = BASE64_STANDARD.encode(format!("{user}:{}", password.expose()));
        request.extend(["Authorization: Basic ", &encoded, "\r\n"]);
    }

    for (name, value) in &http.headers {
        push_header(&mut request, name, value.expose())?;
    }
    request.push_str("\r\n");
    Ok(request.into_bytes())
}

/// Validates and appends a header whose text comes from the configuration or from a redirect.
fn push_header(request: &mut String, name: &str, value: &str) -> Result<(), String> {
    if !is_token(name) {
        return Err(format!("{name:?} is not the name of a header"));
    }
    if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        return Err(format!("the header {name} has a control character"));
    }
    request.extend([name, ": ", value, "\r\n"]);
    Ok(())
}

/// Whether a text is an HTTP token, as methods and header names must be (RFC 9110, section 5.6.2).
fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Appends an address as in the Host header, which omits the scheme's default port.
pub(super) fn push_authority(text: &mut String, address: SocketAddr, default_port: u16) {
    // Writing to a string cannot fail.
    let _ = match address {
        _ if address.port() != default_port => write!(text, "{address}"),
        SocketAddr::V4(address) => write!(text, "{}", address.ip()),
        SocketAddr::V6(address) => write!(text, "[{}]", address.ip()),
    };
}
