//! Maintains lvsd's nftables table, `inet lvsd`. Its rules do source NAT, mark the packets of services with several ports,
//! assign the helper for FTP, let direct routing bypass conntrack, clear the firewall marks of checks on arriving packets, and let packets
//! for the local node bypass IPVS.
//!
//! A [`RuleSet`] lists the rules of a configuration. [`RulesThread`] runs `nft`, which may take seconds. The director and the cluster
//! request rules through the [`Rules`] handle, which never blocks: a request returns a `Revision`, whose `Outcome` is available later.
//!
//! The thread replaces the whole table in one transaction, retries every second after a failure, and undoes changes by other programs.
//! After a change, it deletes the conntrack entries whose source address no longer fits the rules. It reports all this as `NatEvent`s.
//!
//! For diagnoses, `foreign_rules` reads the rules of other programs, and `trace` receives the verdicts of all rules about a packet.

mod chain;
pub mod conntrack;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod foreign_rules;
mod handle;
pub mod nft;
mod rules;
mod thread;
mod timeouts;
pub(crate) mod trace;

pub use chain::Branch;
pub(crate) use handle::INSTALL_TIMEOUT;
pub use handle::{Outcome, Revision, Rules, SlowRequest};
pub(crate) use rules::ip_keyword;
pub use rules::tracked::Services;
pub use rules::{
    Action, Change, Clients, DirectPackets, InstalledRule, Match, Rule, RuleSet, ServiceSource, Source,
    changes, summary,
};
pub use thread::{NatEvent, RulesThread};
pub(crate) use timeouts::TIME_WAIT;
