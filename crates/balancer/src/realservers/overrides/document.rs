//! The overrides of a cluster, in the table `extensions.realservers` of its document. It has one entry for each realserver:
//!
//! ```toml
//! apache1 = [{ action = "drain", by = "alice", node = "lb1", services = { http = 1769860800000, https = 1769860801000 } }]
//! "192.0.2.10" = [{ action = { weight = 5 }, node = "lb2", until = "2026-01-31T14:00:00Z", services = { "*" = 1769860800000 } }]
//! ```
//!
//! The numbers are the times of the commands, in milliseconds since 1970. `*` is all services. Readers ignore what they do not know.

use std::collections::{BTreeMap, BTreeSet};

use failover::cib::Cib;
use jiff::Timestamp;
use model::Action;
use serde::{Deserialize, Serialize};
use toml::Value;

use super::{Override, Overrides};

/// The size limit for overrides: half of the cluster's replicated document. The rest is for nodes, VIPs and constraints.
pub const MAX_BYTES: usize = 32 * 1024;

const KEY: &str = "realservers";
const ALL_SERVICES: &str = "*";

/// The overrides of a realserver that differ only in their service and time.
#[derive(Serialize, Deserialize)]
struct Group {
    action: Action,
    by: Option<String>,
    node: Option<String>,
    until: Option<Timestamp>,
    services: BTreeMap<String, i64>,
}

#[must_use]
pub fn read(cib: &Cib) -> Overrides {
    let Some(Value::Table(entries)) = cib.extension(KEY) else { return Overrides::default() };
    let mut overrides = Vec::new();
    for (realserver, groups) in entries {
        let Some(groups) = groups.as_array() else { continue };
        for group in groups {
            let Ok(Group { action, by, node, until, services }) = group.clone().try_into() else { continue };
            overrides.extend(services.into_iter().map(|(service, at)| Override {
                at: Timestamp::from_millisecond(at).ok(),
                realserver: realserver.clone(),
                service: (service != ALL_SERVICES).then_some(service),
                action,
                until,
                by: by.clone(),
                node: node.clone(),
                is_local: false,
                former_names: Vec::new(),
            }));
        }
    }
    overrides.into_iter().collect()
}

/// Replaces the overrides in the cluster's replicated document.
pub fn write(cib: &mut Cib, overrides: &Overrides) {
    cib.set_extension(KEY, (!overrides.is_empty()).then(|| table(overrides)));
}

/// How many bytes the overrides take in the cluster's replicated document.
#[must_use]
pub fn size(overrides: &Overrides) -> usize {
    table(overrides).to_string().len()
}

fn table(overrides: &Overrides) -> Value {
    let entries = overrides.0.iter().map(|(realserver, commands)| (realserver.clone(), groups(commands)));
    Value::Table(entries.collect())
}

/// The overrides of one realserver, as an array of [`Group`].
fn groups(overrides: &BTreeSet<Override>) -> Value {
    let mut services_by_command: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for Override { at, service, action, until, by, node, .. } in overrides {
        let service = service.as_deref().unwrap_or(ALL_SERVICES).to_owned();
        let services = services_by_command.entry((*action, by.clone(), node.clone(), *until)).or_default();
        services.insert(service, at.unwrap_or_default().as_millisecond());
    }

    let mut groups = Vec::new();
    for ((action, by, node, until), services) in services_by_command {
        if let Ok(group) = Value::try_from(Group { action, by, node, until, services }) {
            groups.push(group);
        }
    }
    Value::Array(groups)
}
