//! Reduces a file to what keepalived makes of it, so that the readers see only valid values.
//!
//! keepalived logs a wrong value and continues: it ignores the line, or uses a part of it. The source is its parser in the versions 2.2.7
//! and 2.4.3, which differ only in the times of a `vrrp_script`. A build with `--enable-strict-config-checks` ignores a number with a suffix.

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use config::Interface;
use ipvs::{Flags, Scheduler, Weight};

use super::values::{self, Reading, boolean, choice, number, port, replaced, strict_number, switch, time};
use crate::import::directive::{Block, Directive};
use crate::import::source::{Location, Notes, relative};

/// The largest `unsigned` of C.
const MAX_NUMBER: u64 = 0xffff_ffff;

/// The range of most times in seconds. keepalived counts microseconds in an `unsigned`.
const TIMES: RangeInclusive<f64> = 0.000_001..=4294.0;
/// The longest pause between checks in seconds. keepalived has no limit of its own, and lvsd's is far lower.
const MAX_PAUSE: f64 = 1e9;
/// `LVS_MAX_TIMEOUT`: 31 days in seconds.
pub(super) const MAX_TIMEOUT: u32 = 2_678_400;

/// Returns the lines of a block as keepalived read them, and notes each difference. `parent` is empty at the top level.
pub(super) fn interpret(parent: &str, block: Block, notes: &mut Notes) -> Block {
    let mut earlier = EarlierLines::default();
    let mut kept = Vec::new();
    for mut line in block {
        match earlier.obstacle(parent, &line).map_or_else(|| reading(parent, &line), Reading::ignored) {
            Reading::AsWritten => {}
            Reading::Tolerated(words) => {
                let text = format!("keepalived read this as `{}`, and so does the import", words.join(" "));
                notes.inform(&line.at, line.text(), text);
                line.set_words(words);
            }
            Reading::Changed(words, cause) => {
                let advice = format!(
                    "keepalived read this as `{}`, since {cause}; if that is not intended, correct it and import again",
                    words.join(" ")
                );
                notes.add(&line.at, line.text(), advice);
                line.set_words(words);
            }
            Reading::LeftOut(reason) => {
                notes.add(&line.at, line.text(), format!("left out: {reason}"));
                continue;
            }
        }
        earlier.add(parent, &line);
        let children = std::mem::take(&mut line.block);
        line.block = interpret(line.name(), children, notes);
        kept.push(line);
    }
    kept.into_iter().collect()
}

/// What the lines of a block so far mean for the next one.
#[derive(Default)]
struct EarlierLines {
    scheduler: String,
    /// The places of the lines that cannot be repeated, by their [`identity`].
    places: HashMap<String, Location>,
}

impl EarlierLines {
    fn add(&mut self, parent: &str, line: &Directive) {
        if ["lb_algo", "lvs_sched"].contains(&line.name()) {
            line.peek(1).clone_into(&mut self.scheduler);
        }
        if let Some(identity) = identity(parent, line) {
            self.places.insert(identity, line.at.clone());
        }
    }

    /// Why keepalived ignores a line at this position.
    fn obstacle(&self, parent: &str, line: &Directive) -> Option<String> {
        if let Some(first) = identity(parent, line).and_then(|identity| self.places.get(&identity)) {
            return Some(format!("it keeps the first one, at {}", relative(first, &line.at)));
        }
        let (_, scheduler, _) = Flags::NAMES.into_iter().find(|(name, ..)| *name == line.name())?;
        let scheduler = scheduler.filter(|scheduler| *scheduler != self.scheduler)?;
        Some(format!("this flag counts only below `lb_algo {scheduler}`"))
    }
}

/// What a line has in common with its repetitions, if the first of them counts. Of other keywords, the last line counts.
fn identity(parent: &str, line: &Directive) -> Option<String> {
    match (parent, line.name()) {
        ("", "vrrp_instance" | "vrrp_sync_group" | "vrrp_script" | "virtual_server_group") => {
            Some(format!("{} {}", line.name(), line.peek(1)))
        }
        (
            "vrrp_instance" | "vrrp_sync_group",
            "notify" | "notify_master" | "notify_backup" | "notify_fault" | "notify_stop",
        )
        | ("track_script", _)
        | ("vrrp_sync_group", "group")
        | ("url", "digest")
        | ("DNS_CHECK", "name") => Some(line.name().to_owned()),
        _ => None,
    }
}

fn reading(parent: &str, line: &Directive) -> Reading {
    match parent {
        "" if line.name() == "virtual_server" && !["group", "fwmark"].contains(&line.peek(1)) => {
            port(line, 2)
        }
        "virtual_server_group" if line.name() != "fwmark" => port(line, 1),
        "global_defs" => of_globals(line),
        "vrrp_instance" | "vrrp_sync_group" => of_instance(line),
        "virtual_ipaddress" | "virtual_ipaddress_excluded" => address(line),
        "vrrp_script" => of_script(line),
        "track_script" => tracked_script(line),
        "virtual_server" => of_service(line),
        "real_server" => of_realserver(line),
        "url" | "host" => of_checker(line),
        _ if parent.ends_with("_CHECK") || parent.ends_with("_GET") => of_checker(line),
        _ => Reading::AsWritten,
    }
}

fn of_globals(line: &Directive) -> Reading {
    match line.name() {
        "smtp_alert" | "smtp_alert_vrrp" | "smtp_alert_checker" => boolean(line),
        "vrrp_strict" => switch(line),
        "vrrp_version" => number(line, 1, &(2..=3)),
        "vrrp_down_timer_adverts" => number(line, 1, &(1..=100)),
        "vrrp_startup_delay" | "vrrp_delay_after_boot" => time(line, &(0.001..=*TIMES.end())),
        _ => Reading::AsWritten,
    }
}

fn of_instance(line: &Directive) -> Reading {
    match line.name() {
        "state" if !["MASTER", "BACKUP"].contains(&line.peek(1)) => {
            Reading::Tolerated(replaced(line, 1, "BACKUP".to_owned()))
        }
        "priority" if !values::is_number(line.peek(1), &(1..=255)) => {
            let cause = "it accepts only a whole number from 1 to 255".to_owned();
            Reading::Changed(replaced(line, 1, "100".to_owned()), cause)
        }
        "interface" if line.peek(1).parse::<IpAddr>().is_ok() => {
            Reading::ignored("it needs the name of an interface")
        }
        "nopreempt" => switch(line),
        "smtp_alert" | "strict_mode" => boolean(line),
        "preempt_delay" => time(line, &(0.0..=1000.0)),
        "advert_int" => time(line, &(0.01..=255.0)),
        "down_timer_adverts" => number(line, 1, &(1..=100)),
        "version" => number(line, 1, &(2..=3)),
        _ => Reading::AsWritten,
    }
}

fn of_script(line: &Directive) -> Reading {
    match line.name() {
        "timeout" if line.peek(1) == "0" => Reading::Tolerated(replaced(line, 1, "1".to_owned())),
        // keepalived 2.2 reads whole seconds here, and ignores what follows them.
        "interval" | "timeout" if values::is_harmless_suffix(values::leading_number(line.peek(1)).1) => {
            number(line, 1, &(1..=MAX_NUMBER))
        }
        "interval" | "timeout" => time(line, &(0.0..=*TIMES.end())),
        "rise" | "fall" => number(line, 1, &(1..=MAX_NUMBER)),
        "weight" => weight(line, 1),
        _ => Reading::AsWritten,
    }
}

/// A line of `track_script`.
fn tracked_script(line: &Directive) -> Reading {
    match line.peek_all() {
        [_] => Reading::AsWritten,
        [_, option, _, ..] if option == "weight" => weight(line, 2),
        _ => Reading::ignored("only `weight` and a number can follow the name of a script"),
    }
}

/// A number with a sign in the word at `index`, which can have a harmless suffix.
fn weight(line: &Directive, index: usize) -> Reading {
    let word = line.peek(index);
    let (_, suffix) = values::leading_number(word.trim_start_matches('-'));
    match word.strip_suffix(suffix) {
        Some(number) if values::is_harmless_suffix(suffix) => {
            Reading::Tolerated(replaced(line, index, number.to_owned()))
        }
        _ => Reading::AsWritten,
    }
}

/// A line of `virtual_ipaddress`.
fn address(line: &Directive) -> Reading {
    let is_long_label =
        |[option, label]: &[String; 2]| option == "label" && label.len() > Interface::MAX_LENGTH;
    if line.peek_all().array_windows().any(is_long_label) {
        return Reading::ignored(format!("a label has at most {} bytes", Interface::MAX_LENGTH));
    }

    let Some((host, prefix)) = line.name().split_once('/') else { return Reading::AsWritten };
    let max_length = if host.contains(':') { 128 } else { 32 };
    if values::is_number(prefix, &(0..=max_length)) {
        return Reading::AsWritten;
    }
    let (length, suffix) = values::leading_number(prefix);
    let words = replaced(line, 0, format!("{host}/{}", length.min(max_length)));
    if length <= max_length && values::is_harmless_suffix(suffix) {
        Reading::Tolerated(words)
    } else {
        Reading::Changed(words, format!("a prefix length is a number up to {max_length}"))
    }
}

fn of_service(line: &Directive) -> Reading {
    match line.name() {
        "lb_algo" | "lvs_sched" => choice(line, &Scheduler::KNOWN),
        "lb_kind" | "sorry_server_lvs_method" => method(line),
        "real_server" | "sorry_server" => port(line, 2),
        "ops" | "inhibit_on_failure" => switch(line),
        "weight" => number(line, 1, &(1..=Weight::MAX.get().into())),
        // keepalived refuses 0 as well, which leaves the service without persistence, as intended.
        "persistence_timeout" if !["", "0"].contains(&line.peek(1)) => {
            strict_number(line, &(1..=MAX_TIMEOUT.into()))
        }
        _ => of_both_servers(line),
    }
}

fn of_realserver(line: &Directive) -> Reading {
    match line.name() {
        "inhibit_on_failure" => boolean(line),
        "weight" => number(line, 1, &(0..=Weight::MAX.get().into())),
        "uthreshold" | "lthreshold" => number(line, 1, &(0..=MAX_NUMBER)),
        _ => of_both_servers(line),
    }
}

/// The keywords that `virtual_server` and `real_server` have in common.
fn of_both_servers(line: &Directive) -> Reading {
    match line.name() {
        "lvs_method" => method(line),
        "smtp_alert" => boolean(line),
        "retry" => strict_number(line, &(1..=MAX_NUMBER)),
        _ => check_time(line),
    }
}

fn of_checker(line: &Directive) -> Reading {
    match line.name() {
        "connect_port" => number(line, 1, &(1..=u16::MAX.into())),
        "retry" | "nb_get_retry" => number(line, 1, &(0..=MAX_NUMBER)),
        "misc_timeout" => number(line, 1, &(0..=MAX_NUMBER / 1_000_000)),
        "misc_dynamic" => switch(line),
        "enable_sni" => boolean(line),
        "http_protocol" => choice(line, &["1.0", "1.0C", "1.0c", "1.1"]),
        "url" if line.block.peek("path").is_none() => Reading::ignored("it has no `path`"),
        "regex" if line.peek_all().len() != 2 => Reading::ignored("an expression is one word, or in quotes"),
        "digest" if !is_digest(line.peek(1)) => Reading::ignored("an MD5 digest has 32 hexadecimal digits"),
        _ => check_time(line),
    }
}

fn is_digest(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The times that a checker has, or inherits from its servers.
fn check_time(line: &Directive) -> Reading {
    match line.name() {
        "connect_timeout" => time(line, &TIMES),
        "delay_loop" => time(line, &(*TIMES.start()..=MAX_PAUSE)),
        "delay_before_retry" => time(line, &(0.0..=MAX_PAUSE)),
        _ => Reading::AsWritten,
    }
}

/// `NAT`, `DR`, or `TUN` with its options.
fn method(line: &Directive) -> Reading {
    match line.peek_all() {
        [_, name, ..] if name == "NAT" || name == "DR" => Reading::AsWritten,
        [keyword, name, options @ ..] if name == "TUN" => match super::tunnel::read(options) {
            Ok(_) => Reading::AsWritten,
            Err(cause) => Reading::Changed(vec![keyword.clone(), name.clone()], cause),
        },
        _ => {
            let reason =
                values::ignored("it knows only NAT, DR and TUN in capitals, and by default uses NAT");
            let is_full_nat = ["FNAT", "FULLNAT"].contains(&line.peek(1));
            let advice =
                if is_full_nat { ". For full NAT, add `source_nat = true` to the result" } else { "" };
            Reading::LeftOut(reason + advice)
        }
    }
}
