//! `monitor`: the health checks of realservers and directors.
//!
//! A monitor is written as a type name, a table, or a list of either. `KEYS` lists which keys each type accepts. This module reads the
//! target, source and timing. `http`, `database`, `local` and `probes` read the keys of the individual types, `payload` the bytes to send,
//! and `answer` the expected response.
//!
//! The result is a `MonitorSpec`, which `realservers` or `cluster` validates against the hosts to be checked. `MonitorContext` interns
//! equal monitors and compiled regular expressions across the file. The `healthcheck` crate runs the checks.

#![expect(
    unused_qualifications,
    reason = "strum qualifies the variants of `Kind`, which this module imports"
)]

mod answer;
mod database;
mod http;
mod local;
mod payload;
mod probes;

use std::cell::RefCell;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use Kind::{
    Agent, Dns, Exec, Grpc, Http, Https, Idle, Link, Mysql, Ping, Postgresql, Process, Redis, Smtp, Systemd,
    Tcp, Tls, Udp,
};
use healthcheck::{Check, CheckTiming, Monitor, Origin, Via, passwords};
use rustc_hash::FxHashSet;
use strum::{IntoStaticStr, VariantArray};
use toml::de::{DeTable, DeValue};

use crate::diagnostic::Span;
use crate::reading::section::{At, Schema, Section, Value, collect_all, read};
use crate::reading::value::{self, wrong_type};
use crate::report::{Reported, listed};

use answer::RegexCache;
pub(crate) use database::warn_of_unfinished_logins;
pub(crate) use payload::hexadecimal;

#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
enum Kind {
    None,
    Tcp,
    Tls,
    Http,
    Https,
    Udp,
    Ping,
    Dns,
    Smtp,
    Exec,
    Idle,
    Agent,
    Mysql,
    Postgresql,
    Redis,
    Grpc,
    Process,
    Systemd,
    Link,
}

const WAYS: [(&str, Via); 2] = [("realserver", Via::Realserver), ("vip", Via::Vip)];

const CHECKS: &[Kind] = &[
    Tcp, Tls, Http, Https, Udp, Ping, Dns, Smtp, Exec, Idle, Agent, Mysql, Postgresql, Redis, Grpc, Process,
    Systemd, Link,
];
const WITH_ADDRESS: &[Kind] =
    &[Tcp, Tls, Http, Https, Udp, Ping, Dns, Smtp, Exec, Idle, Agent, Mysql, Postgresql, Redis, Grpc];
/// The monitor types for which lvsd itself opens a socket.
const WITH_SOCKET: &[Kind] =
    &[Tcp, Tls, Http, Https, Udp, Ping, Dns, Smtp, Idle, Agent, Mysql, Postgresql, Redis, Grpc];
const WITH_PORT: &[Kind] =
    &[Tcp, Tls, Http, Https, Udp, Dns, Smtp, Idle, Agent, Mysql, Postgresql, Redis, Grpc];
const WITH_TLS: &[Kind] = &[Tls, Https, Mysql, Postgresql, Redis, Grpc];
const WITH_HTTP: &[Kind] = &[Http, Https];
const WITH_PAYLOAD: &[Kind] = &[Tcp, Tls, Udp, Agent];
const WITH_ANSWER: &[Kind] = &[Tcp, Tls, Http, Https, Udp];

/// Each key of a monitor, with the monitor types that accept the key.
const KEYS: [(&str, &[Kind]); 51] = [
    ("type", Kind::VARIANTS),
    ("address", WITH_ADDRESS),
    ("port", WITH_PORT),
    ("via", WITH_ADDRESS),
    ("source", WITH_SOCKET),
    (
        "interface",
        &[Tcp, Tls, Http, Https, Udp, Ping, Dns, Smtp, Idle, Agent, Mysql, Postgresql, Redis, Grpc, Link],
    ),
    ("timeout", CHECKS),
    ("interval", CHECKS),
    ("fast_interval", CHECKS),
    ("down_interval", CHECKS),
    (
        "rise",
        &[
            Tcp, Tls, Http, Https, Udp, Ping, Dns, Smtp, Exec, Idle, Mysql, Postgresql, Redis, Grpc, Process,
            Systemd, Link,
        ],
    ),
    ("fall", CHECKS),
    ("required", CHECKS),
    ("stateless", CHECKS),
    ("owner_only", CHECKS),
    ("path", WITH_HTTP),
    ("method", WITH_HTTP),
    ("host", &[Http, Https, Grpc]),
    ("headers", WITH_HTTP),
    ("user", &[Http, Https, Exec, Mysql, Postgresql, Redis]),
    ("password_file", &[Http, Https, Mysql, Postgresql, Redis]),
    ("status", WITH_HTTP),
    ("contains", WITH_ANSWER),
    ("matches", WITH_ANSWER),
    ("digest", WITH_HTTP),
    ("max_body", WITH_HTTP),
    ("redirects", WITH_HTTP),
    ("version", WITH_HTTP),
    ("database", &[Mysql, Postgresql]),
    ("role", &[Mysql, Postgresql, Redis]),
    ("login_only", &[Postgresql]),
    ("min_replicas", &[Redis]),
    ("synced_only", &[Mysql]),
    ("service", &[Grpc]),
    ("unit", &[Systemd]),
    ("tls", &[Mysql, Postgresql, Redis, Grpc]),
    ("ca", WITH_TLS),
    ("sni", WITH_TLS),
    ("verify", WITH_TLS),
    ("verify_name", WITH_TLS),
    ("send", WITH_PAYLOAD),
    ("send_hex", WITH_PAYLOAD),
    ("name", &[Dns, Process]),
    ("record", &[Dns]),
    ("expect", &[Dns]),
    ("hello", &[Smtp]),
    ("command", &[Exec]),
    ("append_host", &[Exec]),
    ("environment", &[Exec]),
    ("weight", &[Exec]),
    ("sandbox", &[Exec]),
];

#[expect(clippy::indexing_slicing, reason = "the compiler would report it")]
const KEY_NAMES: [&str; KEYS.len()] = {
    let mut names = [""; KEYS.len()];
    let mut index = 0;
    while index < KEYS.len() {
        names[index] = KEYS[index].0;
        index += 1;
    }
    names
};

const MONITOR: Schema = Schema {
    title: "monitor",
    help: "write monitor = \"tcp\", or monitor = { type = \"http\", path = \"/\" }; for no checks, write \
           monitor = \"none\"",
    keys: &KEY_NAMES,
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const MAX_DEFAULT_FAST_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_RISE: u32 = 2;
const DEFAULT_FALL: u32 = 3;
/// The default `fall` of `idle` monitors. One failure suffices, because an established connection does not break by chance.
const DEFAULT_IDLE_FALL: u32 = 1;

/// State shared while reading all monitors of a file: compiled regular expressions and interned monitors.
#[derive(Default)]
pub(crate) struct MonitorContext {
    regexes: RegexCache,
    monitors: RefCell<FxHashSet<Arc<Monitor>>>,
}

impl MonitorContext {
    /// Interns a monitor, so that the many realservers with equal monitors share one allocation.
    pub(crate) fn share(&self, monitor: &Monitor) -> Arc<Monitor> {
        let mut monitors = self.monitors.borrow_mut();
        if let Some(shared) = monitors.get(monitor) {
            return Arc::clone(shared);
        }
        let monitor = Arc::new(monitor.clone());
        monitors.insert(Arc::clone(&monitor));
        monitor
    }
}

/// The keys that only the monitors of a VIP have, each with the error for other monitors.
const VIP_KEYS: [(&str, &str); 4] = [
    ("required", "only a monitor of a [[vip]] can be required"),
    ("stateless", "only a monitor of a [[vip]] can be stateless"),
    ("sandbox", "only a monitor of a [[vip]] can run outside the sandbox"),
    ("owner_only", "only a monitor of a [[vip]] can be `owner_only`"),
];

/// A monitor before it is known which realservers it checks.
#[derive(Clone, Debug)]
pub(crate) struct MonitorSpec {
    pub(crate) monitor: Monitor,
    pub(crate) span: Span,
    /// The monitor's `address` and `source` with their spans, for reporting a mismatch of address families.
    pub(crate) addresses: Vec<At<IpAddr>>,
    /// Only the monitors of a VIP can be required, or count on its owner alone.
    pub(crate) required: bool,
    pub(crate) stateless: bool,
    pub(crate) owner_only: bool,
}

/// Reads `monitor` of a service or a realserver.
/// Returns `None` if the key is absent, and an empty list for `monitor = "none"`.
pub(crate) fn monitors(
    section: &Section<'_>,
    context: &MonitorContext,
) -> Result<Option<Vec<MonitorSpec>>, Reported> {
    let problems = section.problems;
    let Some(value) = section.get("monitor") else {
        return Ok(None);
    };
    let DeValue::Array(list) = value.get_ref() else {
        return match monitor(section, value, context)? {
            Some(spec) => Ok(Some(vec![spec])),
            None => Ok(Some(Vec::new())),
        };
    };
    if list.is_empty() {
        return Err(problems.add(value.span().into(), "this list of monitors is empty", MONITOR.help));
    }
    let monitors = list.iter().map(|value| {
        monitor(section, value, context)?.ok_or_else(|| {
            let help = "remove it, or write monitor = \"none\" without a list";
            problems.add(value.span().into(), "\"none\" cannot be part of a list", help)
        })
    });
    collect_all(monitors).map(Some)
}

/// Reads the mandatory key `monitor` of a service.
pub(crate) fn required_monitors(
    section: &Section<'_>,
    context: &MonitorContext,
) -> Result<Vec<MonitorSpec>, Reported> {
    monitors(section, context)?.ok_or_else(|| section.missing("monitor", MONITOR.help))
}

/// Reads a monitor, which is the name of a type or a table. Returns `None` for the type `none`.
fn monitor(
    parent: &Section<'_>,
    value: &Value<'_>,
    context: &MonitorContext,
) -> Result<Option<MonitorSpec>, Reported> {
    let problems = parent.problems;
    let span = value.span().into();
    match value.get_ref() {
        DeValue::Table(table) => {
            let section = parent.child(&MONITOR, span, table);
            let kind = section.required("type", "add type = \"http\"", value::variant)?;
            let keys_check = check_keys(&section, kind);
            let spec = spec(&section, kind, context);
            for (key, what) in VIP_KEYS {
                if let Some(span) = section.key_span(key)
                    && parent.schema.title != "[[vip]]"
                {
                    let help = "remove it, or move the monitor to the [[vip]] that needs it";
                    return Err(problems.add(span, what, help));
                }
            }
            keys_check?;
            spec
        }
        DeValue::String(_) => {
            let kind = read(problems, value, value::variant)?.value;
            spec(&parent.child(&MONITOR, span, &DeTable::new()), kind, context)
        }
        other => Err(problems.add(span, wrong_type("a string or a table", other), MONITOR.help)),
    }
}

/// Reports the keys that a monitor of type `kind` does not accept.
fn check_keys(section: &Section<'_>, kind: Kind) -> Result<(), Reported> {
    let foreign = KEYS.iter().filter(|(_, kinds)| !kinds.contains(&kind));
    collect_all(foreign.map(|(key, kinds)| {
        let Some(span) = section.key_span(key) else {
            return Ok(());
        };
        let names: Vec<&str> = kinds.iter().map(Into::into).collect();
        let what = format!("a monitor of type {:?} has no `{key}`", <&str>::from(kind));
        let help = format!("remove it; it applies only to {}", listed(&names));
        Err(section.problems.add(span, what, help))
    }))
}

fn spec(
    section: &Section<'_>,
    kind: Kind,
    context: &MonitorContext,
) -> Result<Option<MonitorSpec>, Reported> {
    if kind == Kind::None {
        return Ok(None);
    }
    let address = section.optional_at("address", value::address);
    let port = section.optional("port", value::port);
    let source = section.optional_at("source", value::address);
    let interface = section.optional("interface", value::interface);
    let via = section.optional("via", value::word(&WAYS));
    let timeout = section.optional("timeout", value::duration_between("10ms", "60s"));
    let required = section.optional("required", value::boolean);
    let stateless = section.optional("stateless", value::boolean);
    let owner_only = section.optional("owner_only", value::boolean);
    let pace = pace(section, kind);
    let check = check(section, kind, context);

    let address = address?;
    let source = source?;
    if let Some(address) = address
        && let Some(source) = source
        && address.value.is_ipv4() != source.value.is_ipv4()
    {
        let what = "`address` and `source` have different address families";
        let help = "use two IPv4 or two IPv6 addresses";
        return Err(section.problems.add_collision(source.span, address.span, what, help));
    }
    let monitor = Monitor {
        check: check?,
        address: address.map(|at| at.value),
        port: port?,
        origin: Origin {
            address: source.map(|at| at.value),
            interface: interface?.map(|interface| interface.as_str().to_owned()),
            via: via?,
            path: None,
        },
        timeout: timeout?.unwrap_or(DEFAULT_TIMEOUT),
        pace: pace?,
    };

    if monitor.origin.via == Some(Via::Vip) {
        check_via_vip(section, &monitor)?;
    }
    note_passwords(section, &monitor);
    http::warn_of_unpaired_name(section, &monitor.check);
    local::warn_of_hidden_processes(section, &monitor.check);
    warn_of_unfinished_logins(section.problems, section.span, &monitor, []);
    let addresses = [address, source].into_iter().flatten().collect();
    let required = required?.unwrap_or_default();
    let stateless = stateless?.unwrap_or_default();
    let owner_only = owner_only?.unwrap_or_default();
    Ok(Some(MonitorSpec { monitor, span: section.span, addresses, required, stateless, owner_only }))
}

/// Records a monitor's inline passwords as secrets in the file, and warns about passwords sent without TLS.
fn note_passwords(section: &Section<'_>, monitor: &Monitor) {
    let passwords = passwords::in_check(&monitor.check);
    if passwords.iter().any(|password| !password.has_file) {
        section.problems.note_secret(section.span);
    }

    let is_loopback = monitor.address.is_some_and(|address| address.is_loopback());
    if passwords.is_empty() || monitor.check.tls().is_some() || is_loopback {
        return;
    }
    let remedy = match &monitor.check {
        // The logins of these databases send no password in clear text without TLS.
        Check::Mysql(_) | Check::Postgresql(_) | Check::Exec(_) => return,
        Check::Redis(_) => "tls = true, or an account without rights",
        Check::Http(_) => "type = \"https\", or an account without rights",
        Check::Exchange(_) => "type = \"tls\", or an account without rights",
        _ => "an account without rights",
    };
    section.problems.advise(
        section.span,
        "this monitor sends a password without TLS",
        format!("use {remedy}"),
    );
}

/// Refuses `via = "vip"` for a monitor that cannot test the path through the VIP.
fn check_via_vip(section: &Section<'_>, monitor: &Monitor) -> Result<(), Reported> {
    let problems = section.problems;
    let via_span = section.key_or_table_span("via");
    if let Check::Udp(udp) = &monitor.check
        && udp.reply.is_none()
    {
        let what =
            "this monitor expects no answer, so it would also pass for a realserver that lacks the VIP";
        return Err(problems.add(via_span, what, "add `contains` or `matches`"));
    }
    if !monitor.check.can_test_path() {
        let what = format!("a monitor of type {:?} cannot go through the VIP", monitor.check.name());
        let help = "remove `via`, and add another monitor: { type = \"tcp\", via = \"vip\" }";
        return Err(problems.add(via_span, what, help));
    }
    if monitor.origin.interface.is_some() {
        let what = "a check through the VIP cannot have an `interface`, because IPVS chooses it";
        return Err(problems.add(section.key_or_table_span("interface"), what, "remove it"));
    }
    Ok(())
}

fn pace(section: &Section<'_>, kind: Kind) -> Result<CheckTiming, Reported> {
    let read_interval = |key| section.optional_at(key, value::duration_between("10ms", "1d"));
    let interval = read_interval("interval");
    let fast = read_interval("fast_interval");
    let down = read_interval("down_interval");
    let read_count = |key, default| {
        let count = section.optional(key, value::integer(1..=100));
        count.map(|count| NonZeroU32::new(count.unwrap_or(default)).unwrap_or(NonZeroU32::MIN))
    };
    let rise = read_count("rise", DEFAULT_RISE);
    let fall = read_count("fall", if kind == Idle { DEFAULT_IDLE_FALL } else { DEFAULT_FALL });

    let interval = interval?.map_or(DEFAULT_INTERVAL, |at| at.value);
    let fast_interval = match fast? {
        Some(fast) if fast.value > interval => {
            let what = "`fast_interval` is longer than `interval`";
            return Err(section.problems.add(fast.span, what, "make it shorter, or `interval` longer"));
        }
        Some(fast) => fast.value,
        None => interval.min(MAX_DEFAULT_FAST_INTERVAL),
    };
    Ok(CheckTiming {
        interval,
        fast_interval,
        down_interval: down?.map_or(interval, |at| at.value),
        rise: rise?,
        fall: fall?,
    })
}

fn check(section: &Section<'_>, kind: Kind, context: &MonitorContext) -> Result<Check, Reported> {
    let regexes = &context.regexes;
    Ok(match kind {
        Kind::None => Check::Tcp,
        Tcp | Tls => {
            let tls = if kind == Tls { Some(http::tls(section)?) } else { None };
            match probes::exchange(section, regexes, tls.as_ref())? {
                Some(exchange) => Check::Exchange(Box::new(exchange)),
                None => tls.map_or(Check::Tcp, Check::Tls),
            }
        }
        Http => Check::Http(Box::new(http::http(section, regexes)?)),
        Https => {
            let tls = http::tls(section);
            let http = http::http(section, regexes)?;
            Check::Http(Box::new(healthcheck::Http { tls: Some(tls?), ..http }))
        }
        Udp => Check::Udp(probes::udp(section, regexes)?),
        Ping => Check::Ping,
        Dns => Check::Dns(probes::dns(section)?),
        Smtp => Check::Smtp(probes::smtp(section)?),
        Exec => Check::Exec(probes::exec(section)?),
        Idle => Check::Idle,
        Agent => Check::Agent(probes::agent(section)?),
        Mysql => Check::Mysql(Box::new(database::mysql(section)?)),
        Postgresql => Check::Postgresql(Box::new(database::postgresql(section)?)),
        Redis => Check::Redis(Box::new(database::redis(section)?)),
        Grpc => Check::Grpc(Box::new(http::grpc(section)?)),
        Process => Check::Process(local::process(section)?),
        Link => Check::Link(local::link(section)?),
        Systemd => Check::Systemd(local::unit(section)?),
    })
}
