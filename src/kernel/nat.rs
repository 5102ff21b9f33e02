//! Source NAT: keeps the nftables rules of the configuration in the kernel.
//!
//! A [`RuleSet`] lists the rules of a configuration. [`RulesThread`] is the only thread that runs `nft`. Others request
//! rules through [`Rules`], which never blocks.

mod chain;
pub mod conntrack;
#[cfg(test)]
pub(crate) mod fake;
mod handle;
pub mod nft;
mod rules;
mod thread;

pub use handle::{Outcome, Revision, Rules};
pub use rules::{Action, Change, InstalledRule, Match, Rule, RuleSet, changes, summary};
pub use thread::{NatEvent, RulesThread};
