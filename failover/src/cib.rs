//! The cluster information base (CIB): the document that directors agree on.
//!
//! The document contains what `lvsd.toml` declares (nodes and VIPs), what operators changed since (standby, moves, constraints), and the
//! fail counts of VIPs. Directors store, send and show it as TOML. `Cib` is the parsed content; `Document` adds the exact text, its
//! `Digest` and its `DocumentId`. These types are plain values, which the module `core::replica` replicates.
//!
//! All releases refuse unknown sections and keys, since these are usually typing errors. What the placement does not need is in the
//! table `extensions`. This crate reads only its entry `voters`, and keeps the rest in each document. The first releases refuse a
//! document with this table, so only a node that knows that all others can read it may add the table: see the format level in
//! [`wire`](crate::wire).

#[cfg(test)]
pub(crate) mod arbitrary;
mod document;
mod duration;
mod text;
mod version;
mod voters;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::format_level::{Feature, FormatLevel};
use crate::types::{NoQuorumPolicy, Role};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::score::Score;

pub use document::{Digest, Document};
pub use duration::Time;
pub use text::{MAX_BYTES, Problems};
pub use version::{DocumentId, InvalidVersion, Version};
pub use voters::Voters;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cib {
    pub version: Version,
    /// The part of the CIB document that changes only through `lvsd.toml`.
    pub declaration: Declaration,
    /// The names of the declared nodes that are in standby.
    pub standby: BTreeSet<String>,
    /// The operators' constraints on the placement of VIPs, by constraint id.
    pub constraints: BTreeMap<String, Constraint>,
    /// The node to which an operator moved a VIP, by VIP.
    pub moves: BTreeMap<String, String>,
    /// How often a VIP failed recently on a node, by VIP and node.
    pub failures: BTreeMap<(String, String), u32>,
    /// The VIPs that only one chosen node may own, by VIP name.
    pub reservations: BTreeMap<String, Reservation>,
    /// The members that vote, which the text has in `extensions`. `None` in a cluster whose nodes have no ids.
    pub voters: Option<Voters>,
    /// The operators' overrides of realservers, and data that later releases add to the CIB, as an inline TOML table. Empty if there are
    /// none.
    pub extensions: String,
}

/// Reserves a VIP for a node: no other node may own the VIP, even if the chosen node is dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    pub node: String,
    /// The node's lease does not expire, so the VIP stays while the daemon there is stopped.
    pub unmanaged: bool,
}

impl Cib {
    /// One entry of the table `extensions`.
    #[must_use]
    pub fn extension(&self, key: &str) -> Option<Value> {
        self.extension_table().remove(key)
    }

    /// Sets or removes one entry of the table `extensions`. An empty table is left out, so that the first releases can read the document.
    pub fn set_extension(&mut self, key: &str, value: Option<Value>) {
        let mut table = self.extension_table();
        table.remove(key);
        table.extend(value.map(|value| (key.to_owned(), value)));
        self.extensions = if table.is_empty() { String::new() } else { Value::Table(table).to_string() };
    }

    fn extension_table(&self) -> Table {
        self.extensions.parse::<Value>().ok().and_then(|value| value.try_into().ok()).unwrap_or_default()
    }

    /// The CIB's location constraints, which score nodes for a VIP, with their ids.
    pub fn locations(&self) -> impl Iterator<Item = (&str, &Location)> {
        self.constraints.iter().filter_map(|(id, constraint)| match constraint {
            Constraint::Location(location) => Some((id.as_str(), location)),
            _ => None,
        })
    }

    /// The CIB's colocation constraints, which keep VIPs together or apart, with their ids.
    pub fn colocations(&self) -> impl Iterator<Item = (&str, &Colocation)> {
        self.constraints.iter().filter_map(|(id, constraint)| match constraint {
            Constraint::Colocation(colocation) => Some((id.as_str(), colocation)),
            _ => None,
        })
    }

    /// The CIB's order constraints, which make one VIP wait for another, with their ids.
    pub fn orders(&self) -> impl Iterator<Item = (&str, &Order)> {
        self.constraints.iter().filter_map(|(id, constraint)| match constraint {
            Constraint::Order(order) => Some((id.as_str(), order)),
            _ => None,
        })
    }

    /// Replaces the nodes, VIPs and settings that the CIB takes from `lvsd.toml`, and removes standbys, moves and failures of nodes and
    /// VIPs that are no longer declared. Reservations stay, since a VIP can still be on the interface of a node whose daemon is stopped.
    pub fn declare(&mut self, declaration: Declaration) {
        let has_node = |name: &String| declaration.nodes.iter().any(|(known, _)| known == name);
        let has_vip = |name: &String| declaration.vips.iter().any(|known| known.name == *name);
        self.standby.retain(|node| has_node(node));
        self.moves.retain(|vip, node| has_vip(vip) && has_node(node) && declaration.leader_of(vip) == vip);
        self.failures.retain(|(vip, node), _| has_vip(vip) && has_node(node));
        self.declaration = declaration;
    }
}

/// The size of the largest file from which a CIB document is imported.
pub const MAX_FILE_BYTES: usize = 10 << 20;

/// The functions that read and write `cib.xml`. The command line passes them to the daemon, which thus needs no XML crate.
#[derive(Clone, Copy, Debug)]
pub struct Xml {
    pub read: fn(&[u8]) -> Result<Imported, String>,
    pub write_heartbeat: fn(&Cib) -> String,
    pub write_pacemaker: fn(&Cib) -> String,
}

/// A CIB document from an operator's file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    pub cib: Cib,
    /// Whether the imported XML file was a whole `<cib>`, rather than a fragment as `cibadmin -x` takes.
    pub whole: bool,
    /// Notes on the parts of the file that the import ignored.
    pub notes: Vec<String>,
}

/// The part of the CIB that comes from `lvsd.toml`: nodes, VIPs, the no-quorum policy and the ping multiplier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub policy: NoQuorumPolicy,
    /// What each ping host that a node reaches adds to its attribute `pingd`.
    pub multiplier: u32,
    /// The names and roles of the nodes, in the order of `lvsd.toml`.
    pub nodes: Vec<(String, Role)>,
    /// The VIPs, in the order of `lvsd.toml`.
    pub vips: Vec<Resource>,
}

impl Declaration {
    /// Whether a VIP or its leader has a required monitor.
    #[must_use]
    pub fn has_required_monitor(&self, vip: &str) -> bool {
        let leader = self.leader_of(vip);
        self.vips.iter().any(|resource| resource.name == leader && resource.has_required_monitor())
    }

    /// Whether a VIP or its leader [is stateful](Resource::is_stateful).
    #[must_use]
    pub fn is_stateful(&self, vip: &str) -> bool {
        let leader = self.leader_of(vip);
        self.vips.iter().any(|resource| resource.name == leader && resource.is_stateful())
    }

    /// The VIP that `with` of this VIP names, or else the VIP itself.
    #[must_use]
    pub fn leader_of<'a>(&'a self, vip: &'a str) -> &'a str {
        let resource = self.vips.iter().find(|resource| resource.name == vip);
        resource.and_then(|resource| resource.with.as_deref()).unwrap_or(vip)
    }

    /// The VIPs that stay together with this VIP, and then the VIP itself, even if it is not declared.
    pub fn group_of<'a>(&'a self, vip: &'a str) -> impl Iterator<Item = &'a str> {
        let leader = self.leader_of(vip);
        self.vips
            .iter()
            .filter(move |other| other.name != vip && other.with.as_ref().unwrap_or(&other.name) == leader)
            .map(|other| other.name.as_str())
            .chain([vip])
    }

    /// The declaration as far as nodes of this format level can read it.
    #[must_use]
    pub fn at_level(&self, level: FormatLevel) -> Cow<'_, Self> {
        if level.has(Feature::StatelessMonitors)
            || self.vips.iter().all(|vip| vip.with.is_none() && vip.monitors.is_empty())
        {
            return Cow::Borrowed(self);
        }
        let mut declaration = self.clone();
        for vip in &mut declaration.vips {
            if !level.has(Feature::VipMonitors) {
                vip.with = None;
                vip.monitors.clear();
            }
            for monitor in &mut vip.monitors {
                monitor.stateless = false;
            }
        }
        Cow::Owned(declaration)
    }
}

impl Default for Declaration {
    fn default() -> Self {
        Self { policy: NoQuorumPolicy::default(), multiplier: 1, nodes: Vec::new(), vips: Vec::new() }
    }
}

/// A declared VIP: a resource, in Pacemaker's terms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resource {
    pub name: String,
    /// The VIP's addresses in CIDR notation, as in `lvsd.toml`.
    pub addresses: Vec<String>,
    pub interface: String,
    /// The VIP's preference scores, by node name.
    #[serde(default)]
    pub prefer: BTreeMap<String, Score>,
    #[serde(default)]
    pub stickiness: Score,
    /// The fail count at which the VIP leaves a node; 0 means never.
    pub migration_threshold: u32,
    /// A VIP's fail count on a node expires after this time without a new failure.
    #[serde(deserialize_with = "duration::deserialize")]
    pub failure_timeout: Duration,
    /// For how long another node has to be preferred before the VIP leaves an owner that works.
    #[serde(default, deserialize_with = "duration::deserialize")]
    pub preempt_delay: Duration,
    /// The VIP on whose owner this VIP always is. That VIP is the leader of a group, and this VIP a follower.
    pub with: Option<String>,
    #[serde(default)]
    pub monitors: Vec<DeclaredMonitor>,
}

impl Resource {
    #[must_use]
    pub fn has_required_monitor(&self) -> bool {
        self.monitors.iter().any(|monitor| monitor.required)
    }

    /// Whether the VIP requires a program with state, such as a database. The monitors can also pass on a director whose state is outdated,
    /// so the VIP stays on its owner for as long as possible.
    #[must_use]
    pub fn is_stateful(&self) -> bool {
        self.monitors.iter().any(|monitor| monitor.required && !monitor.stateless)
    }

    /// Whether the VIP has required monitors, and all directors on which they pass are equally good.
    #[must_use]
    pub fn is_stateless(&self) -> bool {
        self.has_required_monitor() && !self.is_stateful()
    }
}

/// A monitor of a VIP, as far as the placement and its explanations need it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredMonitor {
    /// What the monitor checks, such as `process haproxy`.
    pub name: String,
    pub required: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
}

/// A rule for the placement of VIPs that an operator added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Constraint {
    Location(Location),
    Colocation(Colocation),
    Order(Order),
}

/// Adds a score for a VIP on all nodes that match a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub vip: String,
    pub score: LocationScore,
    pub rule: Rule,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocationScore {
    Score(Score),
    /// The score of a location constraint is the value of the named node attribute.
    Attribute(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A node must satisfy all expressions of the location rule. Every node matches an empty list.
    All(Vec<Expression>),
    /// A node must satisfy at least one expression of the location rule. No node matches an empty list.
    Any(Vec<Expression>),
}

/// A location rule's condition on an attribute of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expression {
    pub attribute: String,
    pub operation: Operation,
    /// The value to compare a node's attribute with. Empty for `defined` and `not_defined`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
}

/// How a location rule compares a node's attribute with a value: numerically if both are integers, otherwise as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Operation {
    Lt,
    Gt,
    Lte,
    Gte,
    Eq,
    Ne,
    /// The location rule's condition holds if the node has the attribute, whatever its value.
    Defined,
    NotDefined,
}

impl Operation {
    pub const ALL: [Self; 8] =
        [Self::Lt, Self::Gt, Self::Lte, Self::Gte, Self::Eq, Self::Ne, Self::Defined, Self::NotDefined];

    /// The name of the comparison operator in TOML and XML, such as `lte`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// Whether a location rule's operator needs a value to compare with, unlike `defined` and `not_defined`.
    #[must_use]
    pub const fn compares(self) -> bool {
        !matches!(self, Self::Defined | Self::NotDefined)
    }
}

/// A colocation constraint: adds a score for `vip` on the node where the VIP `with` is placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Colocation {
    pub vip: String,
    /// The VIP that a colocated VIP follows or avoids. It is placed first, regardless of the colocation.
    pub with: String,
    /// An infinite score makes the colocation mandatory: the VIPs are always together, or never.
    pub score: Score,
}

/// An order constraint: the VIP `then` is placed on a node only while the VIP `first` has an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub first: String,
    pub then: String,
}
