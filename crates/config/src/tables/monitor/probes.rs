//! Monitors of the types `udp`, `dns`, `smtp`, `exec` and `agent`, and those that send bytes over TCP or TLS.

use std::collections::BTreeSet;
use std::net::IpAddr;

use healthcheck::{Agent, Dns, Exchange, Exec, Hosts, Rdata, Smtp, Tls, Udp, User, WeightSource, child};
use toml::de::DeValue;

use super::answer::{RegexCache, expected};
use super::payload::payload;
use crate::reading::program::{Program, named_user, sandbox, warn_of_program};
use crate::reading::secret::secret;
use crate::reading::section::{At, Section, one_or_many, read, read_all};
use crate::reading::value;
use crate::report::{Fault, Reported, quoted};

/// The DNS record types that a monitor can query, with their type codes.
///
/// Source: IANA, Domain Name System (DNS) Parameters.
const RECORDS: [(&str, u16); 8] =
    [("A", 1), ("NS", 2), ("CNAME", 5), ("SOA", 6), ("PTR", 12), ("MX", 15), ("TXT", 16), ("AAAA", 28)];

pub(super) fn udp(section: &Section<'_>, regexes: &RegexCache) -> Result<Udp, Reported> {
    let payload = payload(section);
    let reply = expected(section, regexes);
    Ok(Udp { payload: payload?, reply: reply? })
}

/// Reads what a monitor of type `tcp` or `tls` sends and expects. Returns `None` if it only connects.
pub(super) fn exchange(
    section: &Section<'_>,
    regexes: &RegexCache,
    tls: Option<&Tls>,
) -> Result<Option<Exchange>, Reported> {
    let payload = payload(section);
    let answer = expected(section, regexes);
    let payload = payload?;
    match answer? {
        Some(answer) => Ok(Some(Exchange { tls: tls.cloned(), payload, answer })),
        None if payload.parts.is_empty() => Ok(None),
        None => {
            let key = if section.get("send").is_some() { "send" } else { "send_hex" };
            let help = "add contains = \"OK\" or matches = '^OK'";
            Err(section.problems.add(
                section.key_or_table_span(key),
                "this monitor does not say which answer it expects",
                help,
            ))
        }
    }
}

pub(super) fn agent(section: &Section<'_>) -> Result<Agent, Reported> {
    let payload = payload(section);
    if section.get("port").is_none() {
        return Err(section
            .missing("port", "write monitor = { type = \"agent\", port = 9999 }, with the agent's port"));
    }
    Ok(Agent { payload: payload? })
}

pub(super) fn dns(section: &Section<'_>) -> Result<Dns, Reported> {
    let records = RECORDS.map(|(name, number)| (name, (number, name)));
    let record = section.optional("record", value::word(&records));
    let is_pointer = section.raw_text("record") == Some("PTR");
    let name =
        section.required("name", "write monitor = { type = \"dns\", name = \"example.com\" }", |value| {
            match value::address(value) {
                Ok(address) if is_pointer => Ok(reverse_name(address)),
                _ => domain(value),
            }
        });
    let expect = section.optional_at("expect", |value| {
        if is_pointer { domain(value).map(Rdata::Name) } else { value::address(value).map(Rdata::Address) }
    });

    let (type_code, type_name) = record?.unwrap_or((1, "A"));
    let expect = expect?;
    if let Some(At { value: Rdata::Address(address), span }) = expect
        && type_name != address_record(address)
    {
        let what = format!("a record of type {type_name} cannot hold {address}");
        let help = "an A record holds an IPv4 address, an AAAA record an IPv6 address";
        return Err(section.problems.add(span, what, help));
    }
    Ok(Dns { name: name?, record: (type_code, type_name), expect: expect.map(|at| at.value) })
}

/// The type of the DNS records that can hold `address`.
fn address_record(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "A" } else { "AAAA" }
}

/// The name of the PTR record of an address (RFC 1035, section 3.5; RFC 3596, section 2.5).
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            let labels: Vec<_> = digits.chars().rev().map(String::from).collect();
            format!("{}.ip6.arpa", labels.join("."))
        }
    }
}

/// Reads a domain name; `.` is the root.
fn domain(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write a name like \"example.com\"";
    value::text_if(value, "a domain name", HELP, |text| text == "." || value::is_domain(text))
}

pub(super) fn smtp(section: &Section<'_>) -> Result<Smtp, Reported> {
    let hello = section.optional("hello", hello)?;
    Ok(Smtp { hello: hello.unwrap_or_else(|| "lvsd".to_owned()) })
}

fn hello(value: &DeValue<'_>) -> Result<String, Fault> {
    const HELP: &str = "write this director's name, for example \"director.example.com\"";
    value::text_if(value, "a name for HELO", HELP, |text| {
        (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
    })
}

const WEIGHT_SOURCES: [(&str, WeightSource); 2] =
    [("output", WeightSource::Output), ("exit_status", WeightSource::ExitStatus)];

const ENVIRONMENT_HELP: &str = "write environment = { NAME = \"value\" }";

const COMMAND_HELP: &str = "write command = \"mon.d/http.monitor\", or command = [\"mon.d/http.monitor\", \"-p\", \"80\"]; a \
                            relative path starts in the directory of this file";

pub(super) fn exec(section: &Section<'_>) -> Result<Exec, Reported> {
    let configured_user = named_user(section);
    let sandbox = sandbox(section);
    let valid_user = configured_user.as_ref().ok().and_then(Option::as_ref);
    let command = command(section, valid_user, sandbox.unwrap_or(true));
    let append_host = section.optional("append_host", hosts);
    let environment = section.pairs("environment", ENVIRONMENT_HELP, |name, value| {
        let read_secret = secret(section.directory, ENVIRONMENT_HELP, |text| variable(name, text));
        let value = read_secret(value)?;
        if !child::affects_loader(name) {
            return Ok(value);
        }
        // Dynamic loader variables are passed as command-line arguments, which all users can see, so they cannot hold secrets.
        if value.file().is_some() {
            return Err(Fault::new("this variable cannot be kept secret", ENVIRONMENT_HELP));
        }
        if let Ok(program) = &command {
            section.directory.check_loaded_files(value.expose(), program.user.as_ref())?;
        }
        Ok(value)
    });
    let weight = section.optional_at("weight", value::word(&WEIGHT_SOURCES));

    configured_user?;
    let hosts = append_host?.unwrap_or(Hosts::Own);
    let weight = weight?;
    if let Some(weight) = weight
        && matches!(hosts, Hosts::All(_))
    {
        let what = "a program that checks all realservers at once cannot report a weight for each";
        return Err(section.problems.add(weight.span, what, "remove `weight` or `append_host`"));
    }
    let environment = environment?;
    let Program { path, arguments, user } = command?;
    Ok(Exec {
        program: path,
        arguments,
        hosts,
        environment,
        user,
        sandbox: sandbox?,
        weight: weight.map(|at| at.value),
    })
}

fn hosts(value: &DeValue<'_>) -> Result<Hosts, Fault> {
    match value {
        DeValue::Boolean(true) => Ok(Hosts::Own),
        DeValue::Boolean(false) => Ok(Hosts::None),
        // `ServiceContext::monitor` fills in the addresses once the realservers are known.
        DeValue::String(text) if text == "all" => Ok(Hosts::All(BTreeSet::new())),
        _ => Err(Fault::new("this value is not true, false or \"all\"", "use one of these values")),
    }
}

/// Reads a program and its arguments.
fn command(section: &Section<'_>, user: Option<&User>, sandbox: bool) -> Result<Program, Reported> {
    let problems = section.problems;
    let Some(value) = section.get("command") else {
        return Err(section.missing("command", COMMAND_HELP));
    };

    let Some((program, arguments)) = one_or_many(value).split_first() else {
        return Err(problems.add(value.span().into(), "`command` is empty", COMMAND_HELP));
    };
    let program = read(problems, program, |value| {
        section.directory.program(value::text(value, COMMAND_HELP)?, user, sandbox, COMMAND_HELP)
    });
    let arguments = read_all(problems, arguments, value::argument);

    let program = program?;
    warn_of_program(&program, section);
    Ok(Program { path: program.value.path, arguments: arguments?, user: program.value.user })
}

fn variable(name: &str, value: &str) -> Result<String, Fault> {
    if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
        let help = "use a name without `=`, and no NUL character";
        return Err(Fault::new(format!("{} is not a valid environment variable", quoted(name)), help));
    }
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn addresses_have_reverse_names() {
        let name = |address: &str| super::reverse_name(address.parse().unwrap());
        assert_eq!(name("192.0.2.1"), "1.2.0.192.in-addr.arpa");
        assert_eq!(name("2001:db8::1a"), format!("a.1.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22)));
    }
}
