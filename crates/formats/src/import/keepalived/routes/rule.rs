//! The lines of `virtual_rules`.

use config::VipRule;

use super::syntax::{network, number, table, table_value};
use crate::document::Keys;

/// Converts the arguments of `ip rule`. Returns `None` if lvsd's keys cannot express the rule.
///
/// Without a priority, a rule precedes the `earlier` rules, as with ip(8). `has_ipv6` says whether the VIP has such an address.
pub(super) fn parse(words: &[&str], earlier: usize, has_ipv6: bool) -> Option<Keys> {
    let mut keys = Keys::default();
    for pair in words.chunks(2) {
        match *pair {
            ["from" | "to", "all" | "any" | "default"] => {}
            [key @ ("from" | "to"), net] => keys.set(key, network(net)?.to_string()),
            ["fwmark", word] => keys.set("fwmark", mark(word)?),
            ["table" | "lookup", word] => keys.set("table", table_value(table(word)?)),
            ["priority" | "preference" | "order", word] => {
                keys.set("priority", number(word).filter(|priority| *priority > 0)?);
            }
            _ => return None,
        }
    }
    // Without addresses, keepalived's rule is for IPv4, and lvsd's for each family of the VIP.
    if has_ipv6 && !keys.has("from") && !keys.has("to") {
        keys.set("from", "0.0.0.0/0");
    }
    if !keys.has("priority") && earlier > 0 {
        let offset = earlier.try_into().ok()?;
        keys.set("priority", VipRule::DEFAULT_PRIORITY.checked_sub(offset)?);
    }
    keys.has("table").then_some(keys)
}

/// Reads `MARK[/MASK]`. lvsd compares all bits.
fn mark(word: &str) -> Option<u32> {
    let (mark, bits) = word.split_once('/').unwrap_or((word, "0xffffffff"));
    let has_all_bits = number(bits) == Some(u32::MAX);
    number(mark).filter(|mark| has_all_bits && *mark > 0)
}
