//! Checkers of a `real_server`.

use ipvs::Endpoint;

use super::syntax::{Directive, seconds};
use crate::document::Value;
use crate::import::draft::Draft;
use crate::import::hosts::Hosts;
use crate::import::monitor::{Monitor, Pace};

/// The settings for a checker, from the inside to the outside: those of the realserver and of the virtual server are defaults.
struct Scopes<'a>([&'a Directive; 3]);

impl<'a> Scopes<'a> {
    fn value(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find_map(|scope| scope.value(name))
    }

    fn pace(&self) -> Pace {
        let time = |name| self.value(name).and_then(seconds).filter(|time| !time.is_zero());
        Pace {
            interval: time("delay_loop"),
            retry_interval: time("delay_before_retry"),
            timeout: time("connect_timeout"),
            fall: self
                .value("retry")
                .and_then(|text| text.parse::<u32>().ok())
                .map(|retry| retry.saturating_add(1)),
        }
    }
}

/// Returns a monitor for each checker of a realserver. All must pass, as in keepalived.
pub(super) fn monitors(
    server: &Directive,
    realserver: &Directive,
    endpoint: Endpoint,
    hosts: &Hosts,
    draft: &mut Draft,
) -> Vec<Monitor> {
    let mut monitors = Vec::new();
    for checker in &realserver.block {
        let scopes = Scopes([checker, realserver, server]);
        let new = match checker.name() {
            "TCP_CHECK" => vec![Monitor::new("tcp")],
            "PING_CHECK" => vec![Monitor::new("ping")],
            "HTTP_GET" | "SSL_GET" => http(checker, &scopes, draft),
            "SMTP_CHECK" => smtp(checker, endpoint, hosts, draft),
            "DNS_CHECK" => vec![dns(checker)],
            "UDP_CHECK" => vec![udp(checker)],
            "MISC_CHECK" => vec![misc(checker, endpoint, draft)],
            "FILE_CHECK" | "BFD_CHECK" => {
                let advice = "not supported: use `lvsd realserver disable`, or another monitor";
                draft.note(&checker.at, checker.name(), advice);
                continue;
            }
            _ => continue,
        };
        let is_program = checker.name() == "MISC_CHECK";
        let timeout = checker.value("misc_timeout").and_then(seconds);
        let pace = if is_program { Pace { timeout, ..scopes.pace() } } else { scopes.pace() };
        // `host` blocks of SMTP_CHECK have their own address.
        let target = if checker.find(&["host"]).is_some() { None } else { Some(checker) };
        monitors.extend(new.into_iter().map(|monitor| {
            let monitor = match target {
                Some(target) if !is_program => connection(monitor, target, endpoint, hosts, draft),
                _ => monitor,
            };
            monitor.paced(pace)
        }));
    }
    monitors.dedup();
    monitors
}

/// Adds the address, port and origin of a check.
fn connection(
    monitor: Monitor,
    settings: &Directive,
    endpoint: Endpoint,
    hosts: &Hosts,
    draft: &mut Draft,
) -> Monitor {
    let mut address = |name| {
        let text = settings.value(name)?;
        let address = hosts.address(text);
        if address.is_none() {
            draft.note(&settings.at, format!("{name} {text}"), "this is not an address");
        }
        address.filter(|address| *address != endpoint.address() || name != "connect_ip")
    };
    let (target, source) = (address("connect_ip"), address("bindto"));
    let port = settings.value("connect_port").and_then(|text| text.parse::<u32>().ok());
    let port = port.filter(|port| *port != u32::from(endpoint.port()) && monitor.kind() != "ping");
    let monitor = monitor
        .with_some("address", target.map(|address| address.to_string()))
        .with_some("port", port)
        .with_some("source", source.map(|address| address.to_string()))
        .with_some("interface", settings.value("bind_if"));
    // A service for a firewall mark has no port.
    if port.is_none() && endpoint.port() == 0 && monitor.kind() != "ping" {
        draft.note(&settings.at, settings.name(), "there is no port to check; the monitor is \"ping\"");
        return Monitor::new("ping");
    }
    monitor
}

/// One monitor for each URL.
fn http(checker: &Directive, scopes: &Scopes<'_>, draft: &mut Draft) -> Vec<Monitor> {
    let is_encrypted = checker.name() == "SSL_GET";
    let urls: Vec<&Directive> = checker.block.iter().filter(|directive| directive.name() == "url").collect();
    let monitor = |url: &Directive, draft: &mut Draft| {
        let path = url.value("path").filter(|path| !path.is_empty() && *path != "/");
        let path = path.map(|path| format!("/{}", path.trim_start_matches('/')));
        let host = url.value("virtualhost").or_else(|| scopes.value("virtualhost"));
        let is_digest = |text: &&str| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let digest = url.value("digest").filter(is_digest);
        if digest.is_some() && url.value("regex").is_some() {
            draft.note(&url.at, "digest", "not checked, because there is a `regex` as well");
        }
        if url.find(&["regex_no_match"]).is_some() {
            draft.note(
                &url.at,
                "regex_no_match",
                "not supported: use `matches` with a text that must be there",
            );
        }
        let regex = url.value("regex").filter(|_| url.find(&["regex_no_match"]).is_none());
        let version = scopes.value("http_protocol").filter(|version| version.starts_with("1.0"));
        let monitor = Monitor::new(if is_encrypted { "https" } else { "http" })
            .with_some("path", path)
            .with_some("host", host)
            .with("status", statuses(url))
            .with_some("version", version.map(|_| "1.0"))
            .with_some("digest", digest.filter(|_| regex.is_none()))
            .expecting(regex.unwrap_or_default());
        // keepalived does not verify certificates.
        if is_encrypted { monitor.with("verify", false) } else { monitor }
    };
    if urls.is_empty() {
        return vec![monitor(checker, draft)];
    }
    urls.into_iter().map(|url| monitor(url, draft)).collect()
}

/// The default of keepalived is 200 to 299.
fn statuses(url: &Directive) -> Value {
    let words = url.find(&["status_code"]).map(|directive| directive.words.as_slice()).unwrap_or_default();
    let status = |word: &String| match word.parse::<u32>() {
        Ok(status) => Value::from(status),
        Err(_) => Value::from(word.as_str()),
    };
    match words.get(1..).unwrap_or_default() {
        [] => "200-299".into(),
        [word] => status(word),
        several => several.iter().map(status).collect(),
    }
}

fn smtp(checker: &Directive, endpoint: Endpoint, hosts: &Hosts, draft: &mut Draft) -> Vec<Monitor> {
    let monitor = || Monitor::new("smtp").with_some("hello", checker.value("helo_name"));
    let targets: Vec<&Directive> =
        checker.block.iter().filter(|directive| directive.name() == "host").collect();
    if targets.is_empty() {
        return vec![monitor()];
    }
    targets.into_iter().map(|target| connection(monitor(), target, endpoint, hosts, draft)).collect()
}

fn dns(checker: &Directive) -> Monitor {
    let name = checker.value("name").unwrap_or(".");
    let record = checker.value("type").unwrap_or("SOA").to_uppercase();
    Monitor::new("dns").with("name", name).with("record", record)
}

fn udp(checker: &Directive) -> Monitor {
    let bytes = |name| {
        let words = checker.find(&[name])?.words.get(1..)?;
        Some(words.concat()).filter(|digits| !digits.is_empty())
    };
    let monitor = Monitor::new("udp").with_some("send_hex", bytes("payload"));
    match bytes("require_reply") {
        Some(digits) => monitor.with("matches", reply_pattern(&digits)),
        None if checker.find(&["require_reply"]).is_some() => monitor.with("matches", "^"),
        None => monitor,
    }
}

/// A regular expression for hexadecimal digits. A byte with the placeholder `x` can have any value.
fn reply_pattern(digits: &str) -> String {
    let digits: Vec<char> = digits.chars().collect();
    let byte = |pair: &[char]| match pair {
        pair if pair.iter().all(char::is_ascii_hexdigit) => format!("\\x{:0>2}", String::from_iter(pair)),
        _ => ".".to_owned(),
    };
    format!("(?s-u)^{}", digits.chunks(2).map(byte).collect::<String>())
}

fn misc(checker: &Directive, endpoint: Endpoint, draft: &mut Draft) -> Monitor {
    let command = checker.value("misc_path").unwrap_or_default();
    let words: Vec<&str> = command.split_whitespace().collect();
    let monitor = draft.exec_monitor(&checker.at, &words, endpoint.port());
    if monitor.kind() != "exec" {
        return monitor;
    }
    monitor
        .with("append_host", false)
        .with_some("weight", checker.find(&["misc_dynamic"]).map(|_| "exit_status"))
}
