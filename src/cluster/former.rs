//! Former members: the nodes that `lvsd cluster remove` or `lvsd cluster recover` has taken out of the cluster.
//!
//! The CIB lists them in `extensions.former`.

use std::net::IpAddr;

use failover::MemberId;
use failover::cib::Cib;
use serde::{Deserialize, Serialize};
use toml::Value;

use crate::config::Node;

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
struct Entry {
    id: MemberId,
    name: String,
    links: Vec<IpAddr>,
    reason: Reason,
    /// The director on which the command ran.
    by: String,
}

/// Lists a node as a former member. `by` is the director on which the command runs. Only the latest entries stay.
pub fn add(cib: &mut Cib, node: &Node, reason: Reason, by: &str) {
    let mut entries = entries(cib);
    entries.retain(|it| it.id != node.id);
    entries.push(Entry {
        id: node.id,
        name: node.name.to_string(),
        links: node.links.clone(),
        reason,
        by: by.to_owned(),
    });
    entries.drain(..entries.len().saturating_sub(MAX_ENTRIES));
    cib.set_extension(KEY, Value::try_from(entries).ok());
}

fn entries(cib: &Cib) -> Vec<Entry> {
    cib.extension(KEY).and_then(|it| it.try_into().ok()).unwrap_or_default()
}
