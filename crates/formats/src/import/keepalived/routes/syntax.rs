//! The words of routes and rules.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::document::Value;
use crate::import::directive::Directive;
use crate::import::keepalived::values::ignored;

/// `RT_TABLE_DEFAULT`, `RT_TABLE_MAIN` and `RT_TABLE_LOCAL`
const DEFAULT_TABLE: u32 = 253;
pub(super) const MAIN_TABLE: u32 = 254;
const LOCAL_TABLE: u32 = 255;

/// Why keepalived never added an entry that looks valid.
pub(super) fn refusal(line: &Directive, is_route: bool) -> Option<String> {
    let words = line.peek_all();
    let (abbreviation, keyword) = if is_route { ("proto", "protocol") } else { ("pref", "preference") };
    if words.iter().any(|word| word == abbreviation) {
        return Some(ignored(format!("it knows `{keyword}`, but not `{abbreviation}`")));
    }
    let has_gateway = words.iter().any(|word| word == "via" || word == "gw");
    let has_link_scope = words.array_windows().any(|[option, value]| option == "scope" && value == "link");
    let is_ipv4 = !words.iter().any(|word| word.contains(':'));
    if is_route && is_ipv4 && has_gateway && has_link_scope {
        return Some(refused("has no gateway with `scope link`", "take the scope out"));
    }
    let mut networks = words.iter().filter_map(|word| config::address::network(word));
    let net = networks.find(|net| is_route && is_ipv4 && *net != net.trunc())?;
    Some(refused("needs a network", &format!("write {}", net.trunc())))
}

fn refused(cause: &str, remedy: &str) -> String {
    format!(
        "keepalived could not add it either, since a route {cause}; if it should apply, {remedy} and import again"
    )
}

/// Converts a route or rule to arguments for ip(8). `None` if the line has keepalived-only options or shell metacharacters.
pub(super) fn arguments(line: &Directive) -> Option<Vec<&str>> {
    let words = line.words_from(0).iter().map(String::as_str).filter(|word| *word != "no_track");
    let is_known = |word: &str| {
        !["or", "track_group", "weight"].contains(&word)
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "./:_-".contains(c))
    };
    words.map(|word| is_known(word).then_some(if word == "gw" { "via" } else { word })).collect()
}

pub(super) fn network(word: &str) -> Option<IpNet> {
    let net = config::address::network(word).or_else(|| word.parse::<IpAddr>().ok().map(IpNet::from));
    net.map(|net| net.trunc())
}

/// Reads a number as in C: `0x10` and `020` are 16.
pub(super) fn number(word: &str) -> Option<u32> {
    let (digits, radix) = match word.strip_prefix("0x").or_else(|| word.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None if word.starts_with('0') => (word, 8),
        None => (word, 10),
    };
    u32::from_str_radix(digits, radix).ok()
}

/// Reads a routing table. Other names than the kernel's can differ between directors.
pub(super) fn table(word: &str) -> Option<u32> {
    match word {
        "main" => Some(MAIN_TABLE),
        "default" => Some(DEFAULT_TABLE),
        _ => number(word).filter(|number| ![0, LOCAL_TABLE].contains(number)),
    }
}

pub(super) fn table_value(table: u32) -> Value {
    if table == MAIN_TABLE { "main".into() } else { table.into() }
}
