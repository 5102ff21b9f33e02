//! Writes monitors as TOML, with the defaults filled in. `verify_name`, `login_only`, `min_replicas` and `synced_only` are written only if
//! they have an effect, because earlier releases refuse these keys.

use std::ops::RangeInclusive;
use std::sync::Arc;

use healthcheck::{
    Check, CheckTiming, Credentials, Database, Dns, Exec, Expected, Hosts, Http, HttpVersion, Monitor,
    Payload, Secret, Tls, Trust, Via, WeightSource,
};

use crate::document::{Keys, Value, hexadecimal};

pub(super) fn monitors(monitors: &[Arc<Monitor>]) -> Value {
    match monitors {
        [] => "none".into(),
        [only] => monitor(only).into(),
        several => several.iter().map(|entry| monitor(entry)).collect(),
    }
}

pub(super) fn monitor(Monitor { check, address, port, origin, timeout, pace }: &Monitor) -> Keys {
    let CheckTiming { interval, fast_interval, down_interval, rise, fall } = *pace;
    let keys = Keys::default().with("type", check.name());
    let keys = match check {
        Check::Exchange(exchange) => expected(payload(keys, &exchange.payload), Some(&exchange.answer)),
        Check::Udp(udp) => expected(payload(keys, &udp.payload), udp.reply.as_ref()),
        Check::Agent(agent) => payload(keys, &agent.payload),
        Check::Http(request) => http(keys, request),
        Check::Dns(Dns { name, record: (_, record), expect }) => keys
            .with("name", name.as_str())
            .with("record", *record)
            .with_some("expect", expect.as_ref().map(ToString::to_string)),
        Check::Smtp(smtp) => keys.with("hello", smtp.hello.as_str()),
        Check::Exec(program) => exec(keys, program),
        Check::Mysql(login) | Check::Postgresql(login) | Check::Redis(login) => database(keys, login),
        Check::Grpc(grpc) => keys
            .with("service", grpc.service.as_str())
            .with_some("host", grpc.host.as_deref())
            .with("tls", grpc.tls.is_some()),
        Check::Process(name) => keys.with("name", name.as_str()),
        Check::Systemd(unit) => keys.with("unit", unit.as_str()),
        _ => keys,
    };
    let via = origin.via.map(|via| if via == Via::Vip { "vip" } else { "realserver" });
    check
        .tls()
        .into_iter()
        .fold(keys, tls)
        .with_some("address", address.map(|ip| ip.to_string()))
        .with_some("port", *port)
        .with_some("via", via)
        .with_some("source", origin.address.map(|ip| ip.to_string()))
        .with_some("interface", origin.interface.as_deref())
        .with("timeout", *timeout)
        .with("interval", interval)
        .with("fast_interval", fast_interval)
        .with("down_interval", down_interval)
        .with_some("rise", (!matches!(check, Check::Agent(_))).then_some(rise.get()))
        .with("fall", fall.get())
}

fn payload(keys: Keys, payload: &Payload) -> Keys {
    if !payload.has_files() {
        return keys.with_payload(&payload.expose());
    }
    let text = |bytes: &Vec<u8>| {
        if payload.is_hexadecimal { hexadecimal(bytes) } else { String::from_utf8_lossy(bytes).into_owned() }
    };
    let parts: Value = payload.parts.iter().map(|part| Value::from(&part.map(text))).collect();
    keys.with(if payload.is_hexadecimal { "send_hex" } else { "send" }, parts)
}

fn expected(keys: Keys, expected: Option<&Expected>) -> Keys {
    match expected {
        None => keys,
        Some(Expected::Contains(bytes)) => keys.with("contains", &*String::from_utf8_lossy(bytes)),
        Some(Expected::Matches(regex)) => keys.with("matches", regex.as_str()),
        Some(Expected::Digest(digest)) => {
            keys.with("digest", format!("{:032x}", u128::from_be_bytes(*digest)))
        }
    }
}

fn http(keys: Keys, http: &Http) -> Keys {
    let Http {
        version,
        method,
        path,
        host,
        headers,
        credentials: access,
        statuses,
        body,
        max_body,
        redirects,
        tls: _,
    } = http;
    let status = |range: &RangeInclusive<u16>| match (*range.start(), *range.end()) {
        (first, last) if first == last => Value::from(first),
        (first, last) => format!("{first}-{last}").into(),
    };
    let keys = keys
        .with("method", method.as_str())
        .with("path", path.as_str())
        .with("version", if *version == HttpVersion::Http10 { "1.0" } else { "1.1" })
        .with_some("host", host.as_deref())
        .with_some("headers", table(headers))
        .with("redirects", *redirects)
        .with("status", statuses.0.iter().map(status).collect::<Value>())
        .with_some("max_body", u32::try_from(*max_body).ok());
    expected(credentials(keys, access.as_ref()), body.as_ref())
}

fn database(
    keys: Keys,
    Database { tls, user, password, name, role, login_only, min_replicas, synced_only }: &Database,
) -> Keys {
    keys.with_some("user", user.as_deref())
        .with_some("password_file", password.as_ref().and_then(Secret::file))
        .with_some("database", name.as_deref())
        .with_some("role", role.map(<&str>::from))
        .with_some("login_only", login_only.then_some(true))
        .with_some("min_replicas", (*min_replicas > 0).then_some(*min_replicas))
        .with_some("synced_only", synced_only.then_some(true))
        .with("tls", tls.is_some())
}

fn table(pairs: &[(String, Secret)]) -> Option<Keys> {
    (!pairs.is_empty()).then(|| pairs.iter().map(|(name, value)| (name, Value::from(value))).collect())
}

pub(super) fn credentials(keys: Keys, credentials: Option<&Credentials>) -> Keys {
    keys.with_some("user", credentials.map(|login| login.user.as_str()))
        .with_some("password_file", credentials.and_then(|login| login.password.file()))
}

fn tls(keys: Keys, Tls { server_name, trust }: &Tls) -> Keys {
    let keys = keys.with_some("sni", server_name.as_deref()).with("verify", *trust != Trust::Anybody);
    match trust {
        Trust::Authorities(file) => keys.with("ca", file.as_path()),
        Trust::AnyNameFrom(file) => keys.with("ca", file.as_path()).with("verify_name", false),
        Trust::System | Trust::Anybody => keys,
    }
}

fn exec(keys: Keys, Exec { program, arguments, hosts, environment, user, sandbox, weight }: &Exec) -> Keys {
    let command = std::iter::once(Value::from(program.as_path()))
        .chain(arguments.iter().map(|argument| argument.as_str().into()));
    let append_host = match hosts {
        Hosts::None => Value::from(false),
        Hosts::Own => true.into(),
        Hosts::All(_) => "all".into(),
    };
    keys.with("command", command.collect::<Value>())
        .with("append_host", append_host)
        .with_some("environment", table(environment))
        .with_some("user", user.as_ref().map(|user| user.name.as_str()))
        .with_some("sandbox", (!sandbox).then_some(false))
        .with_some(
            "weight",
            weight.map(|source| if source == WeightSource::Output { "output" } else { "exit_status" }),
        )
}
