//! Arranges the NAT rules of services below verdict maps, so that a new flow does not walk the rules of all other services.
//!
//! A map jumps to a branch: a regular chain with the rules for one address, port or mark. These rules keep all their matches, and a flow
//! that none of them matches returns. Only rules that exclude each other change their order, so the first match stays the same.
//!
//! The maps are anonymous. The kernel lets no program change their elements, so the tags of the rules suffice to detect drift.

use std::collections::BTreeMap;

use config::port_text;
use ipvs::ServiceId;

use super::{Body, Clients, InstalledRule, Match, Rule, ip_keyword, tag};
use crate::nat::chain::{Branch, Chain};

/// The owner in the tags of the rules that jump to a branch.
pub(super) const OWNER: &str = "lookup";
/// Bounds the number of maps for each of the [`KEYS`]. The kernel's time for a transaction grows with the square of that number: 2,500
/// maps exceed the timeout of `nft`.
const MAX_MAPS: usize = 256;

/// Returns an nft expression, and the only value of it with which a rule can match. Different results of one function exclude each other.
type Key = fn(&Match) -> Option<(String, String)>;

/// Address and port have separate maps, because nft 1.0.6 lists an anonymous map with both without its ports.
const KEYS: [Key; 3] = [address, port, mark];

fn address(matches: &Match) -> Option<(String, String)> {
    let address = matches.service_address()?;
    Some((format!("ct original {} daddr", ip_keyword(address.into())), address.to_string()))
}

fn port(matches: &Match) -> Option<(String, String)> {
    let Match::Service(ServiceId::Address { protocol, endpoint }, _) = matches else { return None };
    (endpoint.port() != 0)
        .then(|| (format!("meta l4proto {protocol} ct original proto-dst"), endpoint.port().to_string()))
}

fn mark(matches: &Match) -> Option<(String, String)> {
    let Match::Service(ServiceId::Mark { mark, .. }, _) = matches else { return None };
    Some(("meta mark".to_owned(), mark.to_string()))
}

/// The content of the table for these rules, in the order in which `nft` lists it: the base chains, and then the branches.
pub(in crate::nat) fn layout(rules: &[Rule]) -> Vec<InstalledRule> {
    let mut tree = Tree { branches: Vec::new(), min_rules: rules.len() / MAX_MAPS };
    let mut table = tree.arrange(&Vec::from_iter(rules), &KEYS);
    for (index, rules) in tree.branches.into_iter().enumerate() {
        table.extend(rules.into_iter().map(|rule| InstalledRule { branch: Some(Branch(index)), ..rule }));
    }
    table
}

struct Tree {
    branches: Vec<Vec<InstalledRule>>,
    /// Only more rules than this get a map.
    min_rules: usize,
}

impl Tree {
    /// Returns the rules of one chain, and adds the branches to which they jump.
    fn arrange(&mut self, rules: &[&Rule], keys: &[Key]) -> Vec<InstalledRule> {
        let Some((key, further_keys)) = keys.split_first() else {
            let runs =
                rules.chunk_by(|one, next| one.matches.scattered_ports() == next.matches.scattered_ports());
            return runs.flat_map(|run| self.select_ranges(run)).collect();
        };

        let keyed: Vec<_> = rules.iter().map(|rule| (key(&rule.matches), *rule)).collect();
        let mut chain = Vec::new();
        // A rule without the key can match the same flows as its neighbours, so no rule may pass it.
        for run in keyed.chunk_by(|(a, _), (b, _)| a.is_some() == b.is_some()) {
            // The rules by the expression of their key, and then by its value.
            let mut maps = BTreeMap::<&str, BTreeMap<&str, Vec<_>>>::new();
            let mut unkeyed = Vec::new();
            for (key, rule) in run {
                match key {
                    Some((expression, value)) => {
                        maps.entry(expression).or_default().entry(value).or_default().push(*rule)
                    }
                    None => unkeyed.push(*rule),
                }
            }
            chain.extend(self.arrange(&unkeyed, further_keys));
            for (expression, cases) in maps {
                chain.extend(self.select(expression, &cases, further_keys));
            }
        }
        chain
    }

    /// Puts rules for the same ranges of ports into one branch, and returns a map that leads there. Other rules are returned as they are.
    ///
    /// nft 1.0.6 lists a set after `ct original proto-dst` in a form that it cannot load, and would then refuse a saved copy of the host's
    /// whole firewall. It lists a map correctly.
    fn select_ranges(&mut self, rules: &[&Rule]) -> Vec<InstalledRule> {
        let installed: Vec<_> = rules.iter().copied().map(InstalledRule::from).collect();
        let Some(group) = rules.first().and_then(|rule| rule.matches.scattered_ports()) else {
            return installed;
        };
        let branch = Branch(self.branches.len());
        self.branches.push(installed);
        let jump = |range| format!("{} : jump {branch}", port_text(range));
        let elements: Vec<_> = group.ports.ranges.iter().map(jump).collect();
        let expression = format!("{} ct original proto-dst", Clients::default().text_at(group));
        vec![verdict_map(&expression, &elements)]
    }

    /// Returns a rule that jumps to the rules for the expression's value, or all the rules if they are too few for a map.
    fn select(
        &mut self,
        expression: &str,
        cases: &BTreeMap<&str, Vec<&Rule>>,
        keys: &[Key],
    ) -> Vec<InstalledRule> {
        if cases.len() == 1 || cases.values().map(Vec::len).sum::<usize>() <= self.min_rules {
            return cases.values().flat_map(|rules| self.arrange(rules, keys)).collect();
        }
        let mut elements = Vec::new();
        for (value, rules) in cases {
            let branch = self.arrange(rules, keys);
            elements.push(format!("{value} : jump {}", Branch(self.branches.len())));
            self.branches.push(branch);
        }
        vec![verdict_map(expression, &elements)]
    }
}

fn verdict_map(expression: &str, elements: &[String]) -> InstalledRule {
    let text = format!("{expression} vmap {{ {} }}", elements.join(", "));
    InstalledRule { tag: tag(OWNER, &text), body: Body::Plain(text), chain: Chain::Nat, branch: None }
}
