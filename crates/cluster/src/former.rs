//! Former members: the nodes that `lvsd cluster remove` or `lvsd cluster recover` has taken out of the cluster.
//!
//! The CIB lists them in `extensions.former`. The members ignore their heartbeats, so a node asks each director that it does not hear
//! (`inquiry`). At a signed `notice`, its daemon stores the `removal`, releases everything, and ends.
//!
//! A director whose file has lost `[cluster]` is still a member for the others, and looks for them by a `probe`.

mod inquiry;
mod notice;
mod probe;
mod removal;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use config::Node;
use failover::MemberId;
use failover::cib::Cib;
use serde::{Deserialize, Serialize};
use toml::Value;

pub use inquiry::Inquiry;
pub use probe::{ClusterProbe, Standing};
pub use removal::Removal;

const KEY: &str = "former";
const MAX_ENTRIES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    Recovered,
    /// Also stands for the reasons of later releases.
    #[serde(other)]
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: MemberId,
    name: String,
    links: Vec<IpAddr>,
    reason: Reason,
    /// The director on which the command ran.
    by: String,
}

impl Entry {
    #[must_use]
    pub fn new(node: &Node, reason: Reason, by: &str) -> Self {
        Self {
            id: node.id,
            name: node.name.to_string(),
            links: node.links.clone(),
            reason,
            by: by.to_owned(),
        }
    }

    pub fn add_to(self, cib: &mut Cib) {
        let mut entries = entries(cib);
        entries.retain(|entry| entry.id != self.id);
        entries.push(self);
        entries.drain(..entries.len().saturating_sub(MAX_ENTRIES));
        cib.set_extension(KEY, Value::try_from(entries).ok());
    }
}

/// Lists a node as a former member. `by` is the director on which the command runs. Only the latest entries stay.
pub fn add(cib: &mut Cib, node: &Node, reason: Reason, by: &str) {
    Entry::new(node, reason, by).add_to(cib);
}

fn entries(cib: &Cib) -> Vec<Entry> {
    cib.extension(KEY).and_then(|value| value.try_into().ok()).unwrap_or_default()
}
