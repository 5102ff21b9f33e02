//! Monitors of the types `http`, `https`, `grpc` and `tls`.

use std::ops::RangeInclusive;

use healthcheck::{Check, Expected, Grpc, Http, HttpVersion, Statuses, Tls, Trust, UnpairedName};
use reqwest::Method;
use reqwest::header::HeaderName;
use rustls::pki_types::DnsName;
use toml::de::DeValue;

use super::answer::{RegexCache, expected};
use super::payload::hexadecimal;
use crate::reading::credentials::credentials;
use crate::reading::secret;
use crate::reading::section::{At, Section, one_or_many, read_all};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Reported, quoted};

const VERSIONS: [(&str, HttpVersion); 2] = [("1.0", HttpVersion::Http10), ("1.1", HttpVersion::Http11)];

const STATUS_HELP: &str = "write status = 200, status = \"200-399\", or status = [200, \"300-399\"]";

/// The upper limit of `redirects`: as many redirects as browsers follow (Fetch standard, section 4.4).
const MAX_REDIRECTS: u32 = 20;

const DEFAULT_MAX_BODY: usize = 64 * 1024;
const LARGEST_MAX_BODY: u32 = 1024 * 1024;

/// The HTTP headers that a monitor generates itself, each with the advice shown if the configuration sets it.
const OWN_HEADERS: [(&str, &str); 4] = [
    ("host", "write host = \"www.example.com\" beside `headers`"),
    ("connection", "remove it, because every check has its own connection"),
    ("content-length", "remove it, because the request has no body"),
    ("transfer-encoding", "remove it, because the request has no body"),
];

/// Reads the keys of an HTTP monitor, except for the TLS keys.
pub(super) fn http(section: &Section<'_>, regexes: &RegexCache) -> Result<Http, Reported> {
    let version = section.optional("version", value::word(&VERSIONS));
    let method = section.optional_at("method", method);
    let path = section.optional("path", path);
    let host = section.optional("host", host);
    let headers = secret::headers(section, "write headers = { Accept = \"text/plain\" }", check_header);
    let credentials = credentials(section);
    let statuses = statuses(section);
    let body = expected_body(section, regexes);
    let max_body = section.optional("max_body", size);
    let redirects = section.optional_at("redirects", value::integer(0..=MAX_REDIRECTS))?;

    if let Some(at) = redirects
        && at.value > 0
        && section.raw_text("via") == Some("vip")
    {
        let what = "a check through the VIP cannot follow redirects";
        return Err(section.problems.add(at.span, what, "remove it, and write the final `path`"));
    }
    let method = method?;
    let body = body?;
    // A digest covers the whole body, so `max_body` then defaults to its maximum.
    let default_max_body = match body {
        Some(Expected::Digest(_)) => LARGEST_MAX_BODY as usize,
        _ => DEFAULT_MAX_BODY,
    };
    if let Some(method) = &method
        && method.value == "HEAD"
        && body.is_some()
    {
        let what = "the answer to HEAD has no body";
        return Err(section.problems.add(
            method.span,
            what,
            "use GET, or remove `contains`, `matches` or `digest`",
        ));
    }

    Ok(Http {
        tls: None,
        version: version?.unwrap_or(HttpVersion::Http11),
        method: method.map_or_else(|| "GET".to_owned(), |at| at.value),
        path: path?.unwrap_or_else(|| "/".to_owned()),
        host: host?,
        headers: headers?,
        credentials: credentials?,
        statuses: statuses?,
        body,
        max_body: max_body?.unwrap_or(default_max_body),
        redirects: redirects.map_or(0, |at| at.value),
    })
}

/// Reads one of `contains`, `matches` and `digest`.
fn expected_body(section: &Section<'_>, regexes: &RegexCache) -> Result<Option<Expected>, Reported> {
    let pattern = expected(section, regexes)?;
    section.exclusive("digest", "contains")?;
    section.exclusive("digest", "matches")?;
    let digest = section.optional("digest", digest)?;
    Ok(pattern.or(digest))
}

fn digest(value: &DeValue<'_>) -> Result<Expected, Fault> {
    const HELP: &str =
        "write the 32 hexadecimal digits that `curl URL | md5sum` prints, without the dash after them";
    let bytes =
        value.as_str().and_then(|text| hexadecimal(text).ok()).and_then(|bytes| bytes.try_into().ok());
    bytes.map(Expected::Digest).ok_or_else(|| Fault::new("this is not an MD5 digest", HELP))
}

fn method(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write a method like \"GET\" or \"HEAD\"";
    value::text_if(value, "a method", HELP, |text| text.parse::<Method>().is_ok())
}

fn path(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "start the path with a slash, for example \"/health?full=1\", and percent-encode spaces and \
                        non-ASCII characters, as in %20";
    let allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'#';
    value::text_if(value, "a path", HELP, |text| text.starts_with('/') && text.bytes().all(allowed))
}

fn host(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write a host name, with or without a port, for example \"www.example.com\"";
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%[]:".contains(&byte);
    value::text_if(value, "a host", HELP, |text| !text.is_empty() && text.bytes().all(allowed))
}

fn check_header(name: &HeaderName) -> Result<(), Fault> {
    match OWN_HEADERS.iter().find(|(header, _)| name == header) {
        Some((name, help)) => Err(Fault::new(format!("the monitor sets the header `{name}` itself"), *help)),
        None => Ok(()),
    }
}

fn statuses(section: &Section<'_>) -> Result<Statuses, Reported> {
    let Some(value) = section.get("status") else {
        return Ok(Statuses::default());
    };
    match one_or_many(value) {
        [] => Err(section.problems.add(
            value.span().into(),
            "this list is empty, so no status would pass",
            STATUS_HELP,
        )),
        values => read_all(section.problems, values, status).map(Statuses),
    }
}

fn status(value: &DeValue<'_>) -> Result<RangeInclusive<u16>, Fault> {
    let text = match value {
        DeValue::Integer(_) => {
            let status = u16::try_from(value::integer(100..=599)(value)?).unwrap_or_default();
            return Ok(status..=status);
        }
        DeValue::String(text) => text,
        other => return Err(Fault::new(wrong_type("a number or a range", other), STATUS_HELP)),
    };
    let number = |text: &str| {
        if text.len() != 3 || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        text.parse().ok().filter(|status| (100..=599).contains(status))
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last => Ok(first..=last),
        _ => Err(Fault::new(format!("{} is not a range of HTTP status codes", quoted(text)), STATUS_HELP)),
    }
}

/// Reads a number of bytes, or a string in KiB or MiB.
fn size(value: &DeValue<'_>) -> Result<usize, Fault> {
    const HELP: &str = "write 1 to 1048576, or \"1KiB\" to \"1024KiB\", or \"1MiB\"";
    let bytes = match value {
        DeValue::Integer(_) => Some(value::integer(1..=LARGEST_MAX_BODY)(value)?),
        DeValue::String(text) => parse_size(text),
        other => return Err(Fault::new(wrong_type("a number or a string", other), HELP)),
    };
    match bytes.filter(|bytes| (1..=LARGEST_MAX_BODY).contains(bytes)) {
        Some(bytes) => Ok(usize::try_from(bytes).unwrap_or(DEFAULT_MAX_BODY)),
        None => Err(Fault::new("this is not a valid size for `max_body`", HELP)),
    }
}

fn parse_size(text: &str) -> Option<u32> {
    let unit_start = text.find(|c: char| !c.is_ascii_digit())?;
    let (digits, unit) = text.split_at_checked(unit_start)?;
    let unit_bytes = match unit {
        "KiB" => 1024,
        "MiB" => 1024 * 1024,
        _ => return None,
    };
    digits.parse::<u32>().ok()?.checked_mul(unit_bytes)
}

pub(super) fn grpc(section: &Section<'_>) -> Result<Grpc, Reported> {
    const HELP: &str = "write a name like \"shop.Orders\", or remove `service` to check the whole server";
    let service = section.optional("service", |value| {
        value::text_if(value, "the name of a gRPC service", HELP, |text| {
            text.len() <= 255 && !text.contains(char::is_control)
        })
    });
    let host = section.optional("host", host);
    Ok(Grpc { tls: optional_tls(section)?, service: service?.unwrap_or_default(), host: host? })
}

/// Reads the TLS keys of a type that uses TLS only with `tls = true`.
pub(super) fn optional_tls(section: &Section<'_>) -> Result<Option<Tls>, Reported> {
    if section.optional("tls", value::boolean)? == Some(true) {
        return tls(section).map(Some);
    }
    section.not_misspelt("tls")?;
    for key in ["ca", "sni", "verify", "verify_name"] {
        if let Some(span) = section.key_span(key) {
            let what = format!("`{key}` has no effect without TLS");
            return Err(section.problems.add(span, what, "write tls = true, or remove it"));
        }
    }
    Ok(None)
}

pub(super) fn tls(section: &Section<'_>) -> Result<Tls, Reported> {
    const CA_HELP: &str = "write ca = \"/etc/ssl/certs/our-authority.pem\"";
    let ca = section.optional_at("ca", |value| section.directory.authorities(value::text(value, CA_HELP)?));
    let server_name = section.optional("sni", server_name);
    let verify_name = section.optional_at("verify_name", value::boolean);
    let verify = section.optional_at("verify", value::boolean)?;

    let verify_off = verify.filter(|verify| !verify.value);
    let trust = match (ca?, verify_off) {
        (Some(ca), Some(verify)) => {
            let what = "`ca` has no effect with verify = false";
            let help = "remove one of them";
            return Err(section.problems.add_collision(ca.span, verify.span, what, help));
        }
        (Some(ca), None) => Trust::Authorities(ca.value),
        (None, Some(_)) => Trust::Anybody,
        (None, None) => Trust::System,
    };
    let trust = match verify_name? {
        Some(verify_name) => with_verify_name(section, trust, verify_name)?,
        None => trust,
    };
    Ok(Tls { server_name: server_name?, trust })
}

fn with_verify_name(section: &Section<'_>, trust: Trust, verify_name: At<bool>) -> Result<Trust, Reported> {
    match trust {
        Trust::Anybody => {
            let what = "`verify_name` has no effect with verify = false";
            Err(section.problems.add(verify_name.span, what, "remove `verify` or `verify_name`"))
        }
        _ if verify_name.value => Ok(trust),
        Trust::Authorities(file) | Trust::AnyNameFrom(file) => Ok(Trust::AnyNameFrom(file)),
        Trust::System => {
            section.not_misspelt("ca")?;
            let what = "without `ca`, the certificate of any public site would pass";
            Err(section.problems.add(verify_name.span, what, "add `ca` with the certificate of your own CA"))
        }
    }
}

/// Warns if only one of `host` and `sni` names the site.
pub(super) fn warn_of_unpaired_name(section: &Section<'_>, check: &Check) {
    let Some(unpaired) = check.unpaired_name() else { return };
    let what =
        format!("{}, so the server may refuse the check, or answer for another site", unpaired.cause());
    let help = match unpaired {
        UnpairedName::Host(name) => format!("add sni = \"{name}\""),
        UnpairedName::Sni(name) => format!("add host = \"{name}\""),
    };
    section.problems.advise(section.span, &what, help);
}

fn server_name(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write the name in the server's certificate, for example \"www.example.com\"";
    value::text_if(value, "a host name", HELP, |text| DnsName::try_from(text).is_ok())
}
