//! Converts the `monitor` line of a mon service to a built-in or `exec` monitor.

use std::collections::HashMap;
use std::time::Duration;

use config::text::to_bytes;

use super::syntax::{is_variable, time};
use super::{File, Member};
use crate::document::{Keys, Value};
use crate::import::directive::Directive;
use crate::import::monitor::{
    COUNTS, INTERVALS, Monitor, Pace, TIMEOUTS, expecting, greeting, limited, monitor, request, simple,
};
use crate::import::programs::Command;
use crate::import::words::{Syntax, split};

/// The default `mondir`: where Debian's mon package keeps monitor programs.
const DIRECTORIES: &str = "mon.d:mon-local.d";

/// The check interval for a service whose `interval` is invalid.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// The intervals of a service while it works, and while it fails.
pub(super) fn intervals(service: &Directive) -> (Duration, Option<Duration>) {
    let [interval, failure] = ["interval", "failure_interval"].map(|name| {
        let directive = service.block.find(name)?;
        Some(limited(directive, directive.parse("a time such as 30s or 5m", time)?, &INTERVALS))
    });
    (interval.unwrap_or(DEFAULT_INTERVAL), failure)
}

/// The environment variables for the programs of a mon service, including variables set inside its periods.
pub(super) fn variables(service: &Directive) -> impl Iterator<Item = &Directive> {
    let periods = service.block.all("period").flat_map(|period| period.block.iter());
    service.block.iter().chain(periods).filter(|line| is_variable(line.name()))
}

impl File<'_> {
    /// Converts a mon monitor. It checks `host` or, if the hostgroup's members are not hosts, gets all members (`words`) in one call.
    pub(super) fn monitor(
        &self,
        service: &Directive,
        host: Option<&str>,
        words: Option<&[Member<'_>]>,
    ) -> Option<Monitor> {
        let line = service.block.find("monitor")?;
        let (interval, down_interval) = intervals(service);
        // mon has no timeout for monitors, so use the longest timeout that lvsd accepts.
        let pace = Pace::new(interval, *TIMEOUTS.end());
        let complete_command = line.word(1).strip_suffix(";;");
        let mut arguments = split(complete_command.unwrap_or_else(|| line.word(1)), Syntax::Perl);
        let takes_group = complete_command.is_none();
        let (program, options) = arguments.split_first_mut()?;
        let is_plain = takes_group && words.is_none();
        if is_plain && let Some(monitor) = built_in(line, program, options, host, pace) {
            return Some(monitor.with_some("down_interval", down_interval));
        }

        *program = self.find_program("mondir", DIRECTORIES, program);
        if takes_group && let Some(members) = words {
            arguments.extend(members.iter().map(|(_, word)| (*word).to_owned()));
        }
        let command = Command::new(arguments, None);
        let environment: Keys =
            variables(service).map(|variable| (variable.name(), variable.word(1))).collect();
        // `fping.monitor -a` fails only if all hosts fail, so it needs all hosts in one call.
        let needs_all = command.words.first().is_some_and(|path| path.ends_with("/fping.monitor"))
            && command.words.contains(&"-a".to_owned());
        let hosts = if !is_plain {
            Some(Value::from(false))
        } else if needs_all {
            Some(Value::from("all"))
        } else {
            None
        };
        let wanted = command
            .monitor()
            .with_some("append_host", hosts)
            .with_some("environment", Some(environment).filter(|keys| !keys.is_empty()));
        let wanted = pace.apply(wanted).with_some("down_interval", down_interval);
        Some(self.machine.programs.monitor(line, &command, wanted, pace.substitute(false)))
    }
}

/// The built-in equivalent of a standard monitor program of mon 1.3; `None` if the program or an option has no equivalent.
fn built_in(
    line: &Directive,
    program: &str,
    arguments: &[String],
    host: Option<&str>,
    mut pace: Pace,
) -> Option<Monitor> {
    let mut options = options(arguments)?;
    let mut take_number =
        |name, default: u32| options.remove(&name).map_or(Some(default), |text: &str| text.parse().ok());
    let program = program.rsplit('/').next()?.strip_suffix(".monitor")?;
    // The default port and timeout (in seconds) of each of mon's monitor programs.
    let (port, seconds) = match program {
        "fping" => {
            let milliseconds = take_number('t', 2000)?;
            let retries = take_number('r', 3)?;
            pace.timeout = limited(line, Duration::from_millis(milliseconds.into()), &TIMEOUTS);
            pace.retry_interval = pace.timeout;
            pace.fall = limited(line, retries.saturating_add(1), &COUNTS);
            return options.is_empty().then(|| pace.apply(simple(false)));
        }
        "ping" => {
            pace.timeout = Duration::from_secs(10);
            return options.is_empty().then(|| pace.apply(simple(false)));
        }
        "tcp" => (23, 10),
        "ftp" => (21, 30),
        "smtp" => (25, 30),
        "http" => (80, 30),
        "pop3" => (110, 30),
        _ => return None,
    };

    let port = take_number('p', port)?;
    pace.timeout = limited(line, Duration::from_secs(take_number('t', seconds)?.into()), &TIMEOUTS);
    let path = if program == "http" { options.remove(&'u') } else { None };
    let pattern = if program == "http" { options.remove(&'m') } else { None };
    if !options.is_empty() {
        return None;
    }

    let monitor = match program {
        "ftp" => greeting("tcp", "^220"),
        "pop3" => greeting("tcp", r"^\+OK"),
        "http" => http(line, host, path.unwrap_or("/"), pattern),
        kind => monitor(kind),
    };
    Some(pace.apply(monitor.with("port", port)))
}

/// Reads options that all have a value, as `getopts` does.
fn options(arguments: &[String]) -> Option<HashMap<char, &str>> {
    let mut options = HashMap::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let mut rest = argument.strip_prefix('-')?.chars();
        options
            .insert(rest.next()?, if rest.as_str().is_empty() { arguments.next()? } else { rest.as_str() });
    }
    Some(options)
}

/// With a pattern, `http.monitor` searches the head and the body together, and accepts any status.
fn http(line: &Directive, host: Option<&str>, path: &str, pattern: Option<&str>) -> Monitor {
    let plain = request(false, path).with_some("host", host).with("version", "1.0");
    match pattern {
        None => plain.with("status", Value::List(vec![200_u16.into(), "301-302".into(), 401_u16.into()])),
        Some(pattern) if pattern.starts_with('^') => {
            let header = host.map_or_default(|host| format!("Host: {host}\r\n"));
            expecting(
                monitor("tcp").with_payload(&to_bytes(&format!("GET {path} HTTP/1.0\r\n{header}\r\n"))),
                line,
                pattern,
                "s",
            )
        }
        Some(pattern) => {
            line.note("lvsd searches only the body; for a text in the head, use type = \"tcp\" with `send` and `matches`");
            expecting(plain.with("status", "100-599"), line, pattern, "s")
        }
    }
}
