//! The nftables rules of all programs, as `nft` lists them. This includes iptables-nft, but not iptables-legacy.

use std::collections::BTreeMap;
use std::fmt;

use super::nft;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChainId {
    /// `ip`, `ip6`, `inet` and so on.
    pub family: String,
    pub table: String,
    pub name: String,
}

impl ChainId {
    #[must_use]
    pub fn is_in_table_of(&self, other: &Self) -> bool {
        self.family == other.family && self.table == other.table
    }
}

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "table {} {}, chain {}", self.family, self.table, self.name)
    }
}

#[derive(Debug, Default)]
pub struct Chain {
    /// The hook of a base chain.
    pub hook: Option<String>,
    /// The text of each rule without its counter and comment, by handle.
    pub rules: BTreeMap<u64, String>,
}

/// The chains of all tables except lvsd's.
#[derive(Debug, Default)]
pub struct ForeignRules(pub BTreeMap<ChainId, Chain>);

impl ForeignRules {
    pub fn read() -> Result<Self, nft::Error> {
        // `--terse` leaves out the elements of named sets, which can be millions.
        nft::run(&["--handle", "--stateless", "--terse", "list", "ruleset"], "")
            .map(|text| Self::parse(&text))
    }

    pub(crate) fn parse(listing: &str) -> Self {
        let mut chains = BTreeMap::<ChainId, Chain>::new();
        let mut id = ChainId::default();
        for line in listing.lines() {
            // The rules are printed, and control characters must not reach a terminal.
            let line = line.replace(char::is_control, " ");
            let (text, handle) = line.rsplit_once(" # handle ").unwrap_or((&line, ""));
            let text = text.split(" comment \"").next().unwrap_or_default();
            let words: Vec<_> = text.split_whitespace().filter(|word| *word != "counter").collect();
            match words[..] {
                ["table", family, table, "{", ..] => {
                    id = ChainId { family: family.into(), table: table.into(), name: String::new() }
                }
                ["chain", name, "{"] => id.name = name.into(),
                ["}"] => id.name.clear(),
                _ if id.name.is_empty() || id.table == nft::TABLE => {}
                ["type", _, "hook", hook, ..] => {
                    chains.entry(id.clone()).or_default().hook = Some(hook.into())
                }
                _ => {
                    let chain = chains.entry(id.clone()).or_default();
                    if let Ok(handle) = handle.parse() {
                        chain.rules.insert(handle, words.join(" "));
                    }
                }
            }
        }
        Self(chains)
    }

    pub fn rule(&self, chain: &ChainId, handle: u64) -> Option<&str> {
        self.0.get(chain)?.rules.get(&handle).map(String::as_str)
    }

    pub fn rules(&self) -> impl Iterator<Item = (&ChainId, &str)> {
        self.0.iter().flat_map(|(id, chain)| chain.rules.values().map(move |rule| (id, rule.as_str())))
    }
}

/// Whether a rule contains a keyword or number. Case is ignored, since `nft` can show targets of iptables as `xt target "MASQUERADE"`.
#[must_use]
pub fn has_word(rule: &str, word: &str) -> bool {
    rule.split([' ', ',', '"']).any(|token| token.eq_ignore_ascii_case(word))
}

/// Whether iptables-legacy has this table, whose rules nftables can neither list nor trace.
#[must_use]
pub fn has_legacy_table(is_ipv4: bool, table: &str) -> bool {
    let names = format!("/proc/thread-self/net/{}_tables_names", if is_ipv4 { "ip" } else { "ip6" });
    std::fs::read_to_string(names).is_ok_and(|names| names.lines().any(|name| name == table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_yields_only_the_rules_of_others() {
        let rules = ForeignRules::parse(
            "table inet f { # handle 1\n set s { # handle 2\n type ipv4_addr\n }\n chain in { # handle 3\n\
             type filter hook input priority filter; policy drop;\n\
             iifname \"\x1b\" counter accept comment \"drop # handle 9\" # handle 4\n }\n}\n\
             table inet lvsd { # handle 2\n chain postrouting { # handle 1\n masquerade # handle 2\n }\n}\n",
        );
        let id = ChainId { family: "inet".into(), table: "f".into(), name: "in".into() };
        assert_eq!((rules.rules().count(), rules.rule(&id, 4)), (1, Some("iifname \" \" accept")));
        assert_eq!(rules.0[&id].hook.as_deref(), Some("input"));
    }
}
