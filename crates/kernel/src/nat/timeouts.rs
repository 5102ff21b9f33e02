//! Shortens the time for which a closed TCP connection keeps its port, only for the services with source NAT.
//!
//! The timeouts depend on the host and not on the configuration. So `nft` adds them to the rules that it writes, and hides them in those
//! that it reads. When the table is replaced, the connections that are open return to the host's timeouts.

use sha2::{Digest as _, Sha256};

use super::rules::InstalledRule;
use crate::host::read_sysctl;

/// In seconds. A Linux server that closes first keeps the connection for 60 s, and its coarse timer adds up to 2 s at 250 Hz. Until
/// then, it often rejects the SYN of another client from the same port.
pub const TIME_WAIT: u32 = 63;

/// The other timeouts, by their names in nft and in the sysctls. For an omitted one, nft would set its own default instead of the host's.
const OTHERS: [(&str, &str); 9] = [
    ("syn_sent", "syn_sent"),
    ("syn_recv", "syn_recv"),
    ("established", "established"),
    ("fin_wait", "fin_wait"),
    ("close_wait", "close_wait"),
    ("last_ack", "last_ack"),
    ("close", "close"),
    ("retrans", "max_retrans"),
    ("unack", "unacknowledged"),
];

/// A `ct timeout` object of nftables.
pub(super) struct Timeouts {
    /// Contains a digest of the values, which the versions of nft list differently.
    pub(super) name: String,
    policy: String,
}

impl Timeouts {
    /// `None` if the host's own timeout is short enough, or if conntrack is not loaded.
    pub(super) fn for_host() -> Option<Self> {
        Self::new(|name| read_sysctl(&format!("netfilter/nf_conntrack_tcp_timeout_{name}")))
    }

    fn new(of_host: impl Fn(&str) -> Option<u32>) -> Option<Self> {
        if of_host("time_wait")? <= TIME_WAIT {
            return None;
        }
        let mut values = vec![format!("time_wait: {TIME_WAIT}")];
        for (state, sysctl) in OTHERS {
            values.push(format!("{state}: {}", of_host(sysctl)?));
        }
        let policy = values.join(", ");
        let digest = u32::from_be_bytes(*Sha256::digest(&policy).first_chunk()?);
        Some(Self { name: format!("source_nat_{digest:08x}"), policy })
    }

    pub(super) fn definition(&self) -> String {
        let Self { name, policy } = self;
        format!("\tct timeout {name} {{\n\t\tprotocol tcp; l3proto inet; policy = {{ {policy} }};\n\t}}\n")
    }

    /// Returns the rule with these timeouts, if they apply to it.
    pub(super) fn add_to(&self, rule: &InstalledRule) -> InstalledRule {
        let mut rule = rule.clone();
        if let Some(position) = translation(&rule) {
            rule.text.insert_str(position, &format!(" ct timeout set \"{}\"", self.name));
        }
        rule
    }
}

pub(super) fn apply_to(rule: &InstalledRule) -> bool {
    translation(rule).is_some()
}

/// Where the action begins, if the rule can give a service's TCP connections a shared source address.
fn translation(rule: &InstalledRule) -> Option<usize> {
    if !rule.tag.starts_with("service ") || rule.text.split(' ').any(|word| matches!(word, "udp" | "sctp")) {
        return None;
    }
    let position = rule.text.find(" snat ").or_else(|| rule.text.find(" masquerade"))?;
    let keeps_source = rule.text.get(position..)?.contains(" saddr");
    (!keeps_source).then_some(position)
}

/// The name of the object whose definition begins in this line of a listing.
pub(super) fn defined_in(line: &str) -> Option<&str> {
    line.trim().strip_prefix("ct timeout ")?.strip_suffix(" {")
}

/// The text of a rule without its timeouts. `None` if it has none.
pub(super) fn remove_from(text: &str) -> Option<String> {
    let (matches, rest) = text.split_once(" ct timeout set \"")?;
    let (_name, action) = rest.split_once('"')?;
    Some(format!("{matches}{action}"))
}

#[cfg(test)]
mod tests {
    use config::Config;

    use super::*;
    use crate::nat::rules::{Action, RuleSet};

    #[test]
    fn the_texts_of_real_rules_are_recognised() {
        let text = "[[service]]\nname = 'web'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\n\
                    source_nat = true\nrealservers = ['10.0.0.1']\nmonitor = 'none'";
        let config = Config::parse("lvsd.toml".as_ref(), text.as_bytes()).unwrap();
        let rules = RuleSet::new(&config).rules(&[].into());
        let mut rule = rules.into_iter().find(|rule| rule.owner == "service web").unwrap();
        for (action, applies) in [
            (Action::Masquerade, true),
            (Action::Snat([192, 0, 2, 1].into()), true),
            (Action::KeepSource(ipvs::Family::V4), false),
            (Action::ChangePort(ipvs::Family::V4), false),
        ] {
            rule.action = action;
            assert_eq!(apply_to(&InstalledRule::from(&rule)), applies, "{action:?}");
        }
    }

    #[test]
    fn only_a_longer_time_wait_of_the_host_is_changed() {
        assert!(Timeouts::new(|_| Some(30)).is_none());
        let timeouts = Timeouts::new(|_| Some(500)).unwrap();
        assert!(timeouts.policy.starts_with("time_wait: 63, syn_sent: 500, "));
        assert_ne!(timeouts.name, Timeouts::new(|_| Some(501)).unwrap().name);
    }

    #[test]
    fn only_rules_for_tcp_with_source_nat_get_timeouts() {
        let timeouts = Timeouts::new(|_| Some(120)).unwrap();
        for (tag, text, applies) in [
            ("service a 0", "meta mark 7 masquerade", true),
            ("service a 0", "jhash ip saddr mod 2 seed 0x1 == 0 snat ip to 192.0.2.1", true),
            ("service a 0", "meta l4proto udp masquerade", false),
            ("service a 0", "meta l4proto tcp snat ip to ip saddr", false),
            ("host 0", "meta l4proto tcp masquerade", false),
        ] {
            let rule = InstalledRule { tag: tag.to_owned(), text: text.to_owned(), branch: None };
            assert_eq!(remove_from(&timeouts.add_to(&rule).text).as_deref(), applies.then_some(text));
        }
    }
}
