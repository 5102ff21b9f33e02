//! How a service schedules connections: `scheduler`, `flags`, `persistent` and `one_packet`.

use std::net::Ipv4Addr;

use ipvs::{
    EngineName, Family, Flags, Netmask, Persistence, PersistenceTimeout, Protocol, Scheduler, Service,
    ServiceId,
};
use toml::de::DeValue;

use super::policy::HASH_SCHEDULERS;
use crate::reading::foreign;
use crate::reading::section::{At, Schema, Section, Value, check_all, read};
use crate::reading::value::{self, wrong_type};
use crate::report::{Fault, Reported, did_you_mean, listed, quoted};

const PERSISTENT: Schema = Schema {
    title: "persistent",
    help: "write persistent = \"300s\"",
    keys: &["timeout", "netmask", "engine"],
};

/// The value of `one_packet` that also applies by NAT, where answers are lost.
pub(crate) const ALWAYS: &str = "always";

/// Weighted least-connection, the default scheduler of ipvsadm(8).
const DEFAULT_SCHEDULER: &str = "wlc";

/// The default scheduler for routed VIPs: Maglev hashing selects the same realserver on all directors.
const ROUTED_SCHEDULER: &str = "mh";

/// Reads the IPVS scheduling settings of a service. `is_routed` says whether the service is on a routed VIP, which changes the defaults.
pub(crate) fn scheduling(
    section: &Section<'_>,
    ids: &Result<Vec<ServiceId>, Reported>,
    protocol: Result<Protocol, Reported>,
    is_routed: bool,
) -> Result<Service, Reported> {
    let scheduler = scheduler(section, if is_routed { ROUTED_SCHEDULER } else { DEFAULT_SCHEDULER });
    let flags = flags(section, &scheduler, is_routed);
    let persistence = persistence(section, ids, protocol);
    let one_packet = one_packet(section, protocol);
    let (persistence, netmask) = persistence?;
    Ok(Service { scheduler: scheduler?, flags: flags?, persistence, netmask, one_packet: one_packet? })
}

fn scheduler(section: &Section<'_>, default: &str) -> Result<Scheduler, Reported> {
    let name = section.optional_at("scheduler", |value| {
        let schedulers = Scheduler::KNOWN;
        let help = || format!("use one of {}", listed(&schedulers));
        match value {
            DeValue::String(name) if schedulers.contains(&name.as_ref()) => Ok(name.as_ref()),
            DeValue::String(name) => {
                let help = match foreign::value(name, &schedulers) {
                    Some(meant) => did_you_mean(meant).into(),
                    None => section.problems.help_for_unknown(name, schedulers, help()),
                };
                Err(Fault::new(format!("{} is not a scheduler", quoted(name)), help))
            }
            other => Err(Fault::new(wrong_type("a string", other), help())),
        }
    })?;
    let At { value: name, span } = name.unwrap_or(At { value: default, span: section.span });
    Scheduler::new(name)
        .map_err(|invalid| section.problems.add(span, invalid.to_string(), "use another scheduler"))
}

fn flags(
    section: &Section<'_>,
    scheduler: &Result<Scheduler, Reported>,
    is_routed: bool,
) -> Result<Flags, Reported> {
    if section.get("flags").is_none() {
        // Without the fallback, the kernel refuses the clients whose hash selects a realserver with weight 0.
        return Ok(match scheduler.as_ref().map(Scheduler::as_str) {
            Ok(ROUTED_SCHEDULER) if is_routed => Flags::PORT | Flags::FALLBACK,
            Ok(name) if HASH_SCHEDULERS.contains(&name) => Flags::FALLBACK,
            _ => Flags::NONE,
        });
    }

    let mut flags = Ok(Flags::NONE);
    for value in section.list("flags", "write flags = [\"sh-port\"]")? {
        flags = add_flag(section, flags, value, scheduler);
    }
    flags
}

/// Adds the flag in `value` to `flags`. The flag is validated even if an earlier one was invalid.
fn add_flag(
    section: &Section<'_>,
    flags: Result<Flags, Reported>,
    value: &Value<'_>,
    scheduler: &Result<Scheduler, Reported>,
) -> Result<Flags, Reported> {
    let problems = section.problems;
    let words = Flags::NAMES.map(|(name, owner, flag)| (name, (owner, flag)));
    let At { value: (owner, flag), span } = read(problems, value, value::word(&words))?;
    if let Some(owner) = owner {
        let scheduler = scheduler.as_ref()?.as_str();
        if scheduler != owner {
            let what = format!("this flag belongs to the scheduler {owner}, not to {scheduler}");
            return Err(problems.add(span, what, format!("remove it, or use scheduler = \"{owner}\"")));
        }
    }

    let flags = flags?;
    if flags.contains(flag) {
        return Err(problems.add(span, "this flag is already set", "remove it"));
    }
    Ok(flags | flag)
}

fn persistence(
    section: &Section<'_>,
    ids: &Result<Vec<ServiceId>, Reported>,
    protocol: Result<Protocol, Reported>,
) -> Result<(Option<Persistence>, Netmask), Reported> {
    let Some(value) = section.get("persistent") else {
        section.not_misspelt("persistent")?;
        let spans = ["netmask", "engine"].into_iter().filter_map(|key| section.key_span(key));
        check_all(spans.map(|span| {
            let help = "add persistent = \"300s\", or remove it";
            Err(section.problems.add(span, "this key has no effect without `persistent`", help))
        }))?;
        return Ok((None, Netmask::Host));
    };

    let table = section.open_if_table(&PERSISTENT, value);
    let timeout = match &table {
        Some(table) => table.required_at("timeout", "add timeout = \"300s\"", value::seconds),
        None => read(section.problems, value, value::seconds),
    };
    let netmask = netmask(table_with_key("netmask", section, table.as_ref()), ids);
    let engine = engine(table_with_key("engine", section, table.as_ref()), protocol);

    let timeout = timeout?;
    let timeout = PersistenceTimeout::from_seconds(timeout.value)
        .map_err(|invalid| section.problems.add(timeout.span, invalid.to_string(), "use \"1s\" to \"31d\""));
    let persistence = Persistence { timeout: timeout?, engine: engine? };
    Ok((Some(persistence), netmask?))
}

/// Selects the table from which to read a key that can stand inside `persistent` or directly in the service. Reports a key that is in both.
fn table_with_key<'s, 'a>(
    key: &'static str,
    service: &'s Section<'a>,
    persistent: Option<&'s Section<'a>>,
) -> &'s Section<'a> {
    let Some(persistent) = persistent else { return service };
    let Some(inner_span) = persistent.key_span(key) else { return service };
    if let Some(outer_span) = service.key_span(key) {
        let what = format!("`{key}` appears both here and in `persistent`");
        service.problems.add_collision(outer_span, inner_span, what, "remove one of them");
    }
    persistent
}

fn netmask(section: &Section<'_>, ids: &Result<Vec<ServiceId>, Reported>) -> Result<Netmask, Reported> {
    let Some(value) = section.get("netmask") else {
        return Ok(Netmask::Host);
    };
    let ids = ids.as_ref()?;
    let all_are = |family| ids.iter().all(|id| id.family() == family);
    if all_are(Family::V4) {
        return Ok(read(section.problems, value, v4_mask)?.value);
    }
    if all_are(Family::V6) {
        return Ok(read(section.problems, value, v6_mask)?.value);
    }
    let what = "a netmask is for one address family, but the service has IPv4 and IPv6 addresses";
    let help = "write two services, each with an `address` of one family";
    Err(section.problems.add(value.span().into(), what, help))
}

fn v4_mask(value: &DeValue<'_>) -> Result<Netmask, Fault> {
    const HELP: &str = "write a mask such as \"255.255.255.0\", or a prefix length from 1 to 32";
    let mask = match value {
        DeValue::String(text) => text.parse().ok().filter(|mask: &Ipv4Addr| {
            let bits = mask.to_bits();
            bits != 0 && bits.leading_ones() + bits.trailing_zeros() == u32::BITS
        }),
        DeValue::Integer(_) => {
            let length = value::integer(1..=32)(value)?;
            Some(Ipv4Addr::from_bits(u32::MAX << (32 - length)))
        }
        other => return Err(Fault::new(wrong_type("a string or an integer", other), HELP)),
    };
    mask.map(Netmask::v4).ok_or_else(|| Fault::new("this is not a valid netmask", HELP))
}

fn v6_mask(value: &DeValue<'_>) -> Result<Netmask, Fault> {
    let length = value::integer(1..=128)(value)?;
    Netmask::v6(length).map_err(|invalid| Fault::new(invalid.to_string(), "use a number from 1 to 128"))
}

fn engine(
    section: &Section<'_>,
    protocol: Result<Protocol, Reported>,
) -> Result<Option<EngineName>, Reported> {
    let engine = section.optional_at("engine", value::word(&[("sip", "sip")]))?;
    let Some(At { value: name, span }) = engine else {
        return Ok(None);
    };
    if protocol? != Protocol::Udp {
        let what = "the engine `sip` works only with UDP";
        let help = "add protocol = \"udp\" to the service, or remove it";
        return Err(section.problems.add(span, what, help));
    }
    EngineName::new(name)
        .map(Some)
        .map_err(|invalid| section.problems.add(span, invalid.to_string(), "remove it"))
}

fn one_packet(section: &Section<'_>, protocol: Result<Protocol, Reported>) -> Result<bool, Reported> {
    let parse = |value: &DeValue<'_>| match value {
        DeValue::Boolean(value) => Ok(*value),
        DeValue::String(word) if word == ALWAYS => Ok(true),
        other => Err(Fault::new(
            wrong_type("true or false", other),
            "write true or false, without quotes, or \"always\"",
        )),
    };
    let Some(at) = section.optional_at("one_packet", parse)? else {
        return Ok(false);
    };
    let by_mark = section.key_span("fwmark").is_some();
    if at.value && !by_mark && protocol? != Protocol::Udp {
        let what = "`one_packet` works only with UDP";
        return Err(section.problems.add(at.span, what, "add protocol = \"udp\", or remove it"));
    }
    Ok(at.value)
}
