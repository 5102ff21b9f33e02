//! The entry `voters` of the CIB's table `extensions`: the members whose votes count. `core/voting.rs` explains how they change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Cib, Constraint, DocumentId, LocationScore, Version};
use crate::score::Score;
use crate::types::{MemberId, NodeSet};

pub(super) const KEY: &str = "voters";

/// The members that vote. Proposals may change only `retiring` and `highest`; the DC changes the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// The number of changes of `nodes`.
    pub generation: u32,
    /// A node with an earlier document than this one gets no lease, because it may count other voters.
    #[serde(with = "fence")]
    pub fence: DocumentId,
    /// The names of the voters.
    #[serde(with = "nodes")]
    pub nodes: BTreeMap<MemberId, String>,
    /// The members that an operator is removing, with or without a vote. They lose their VIPs and then their votes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retiring: BTreeSet<MemberId>,
    /// The highest id that a member ever had.
    pub highest: MemberId,
    /// The voter that made the number of voters even. It loses its vote again if no further node can get one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisional: Option<MemberId>,
    /// The DC is about to change the two voters of a pair, so the gateway confirms no lease. Only such pairs write this, at format level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_changing: bool,
}

impl Voters {
    /// The first voters of a cluster.
    #[must_use]
    pub fn new(nodes: BTreeMap<MemberId, String>) -> Self {
        let highest = nodes.keys().copied().fold(MemberId::FIRST, MemberId::max);
        Self {
            generation: 0,
            fence: DocumentId::default(),
            nodes,
            retiring: BTreeSet::new(),
            highest,
            provisional: None,
            is_changing: false,
        }
    }

    /// Whether a member can become a voter: no voter has its slot, and neither the member nor a later one in its slot is retiring.
    #[must_use]
    pub fn admits(&self, id: MemberId) -> bool {
        self.nodes.keys().chain(self.retiring.range(id..)).all(|other| other.slot() != id.slot())
    }

    /// Whether there are voters, and each has its own slot.
    pub(super) fn is_valid(&self) -> bool {
        let slots: NodeSet = self.nodes.keys().map(|id| id.slot()).collect();
        !slots.is_empty() && slots.len() == self.nodes.len()
    }
}

impl Cib {
    /// The document with which the last surviving director continues as the only voter. It keeps the overrides of realservers, but not
    /// standbys, moves, failures, reservations and the constraints that could keep a VIP from the survivor.
    #[must_use]
    pub fn recovered(&self, me: MemberId, name: &str) -> Self {
        let admin_epoch = self.version.admin_epoch.saturating_add(1);
        let version = Version { admin_epoch, ..self.version.next_epoch() };

        let last_position = u16::try_from(self.declaration.nodes.len()).ok().and_then(MemberId::new);
        let former_generation = self.voters.as_ref().map_or(0, |voters| voters.generation);
        let former_highest = self.voters.as_ref().map_or(me, |voters| voters.highest);
        let voters = Voters {
            generation: former_generation.saturating_add(1),
            highest: me.max(former_highest).max(last_position.unwrap_or(me)),
            ..Voters::new([(me, name.to_owned())].into())
        };

        let mut declaration = self.declaration.clone();
        declaration.nodes.retain(|(node, _)| node == name);
        let mut constraints = self.constraints.clone();
        constraints.retain(|_, constraint| match constraint {
            Constraint::Location(location) => location.score != LocationScore::Score(Score::NEG_INFINITY),
            Constraint::Colocation(colocation) => colocation.score != Score::NEG_INFINITY,
            Constraint::Order(_) => true,
        });
        let extensions = self.extensions.clone();
        Self { version, declaration, constraints, voters: Some(voters), extensions, ..Self::default() }
    }
}

/// The id of a document as a table.
mod fence {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::DocumentId;
    use crate::types::Term;

    /// The term is signed, like all integers of TOML.
    #[derive(Serialize, Deserialize)]
    struct Id {
        term: i64,
        version: String,
    }

    pub(super) fn serialize<S: Serializer>(id: &DocumentId, to: S) -> Result<S::Ok, S::Error> {
        Id { term: id.term.0.cast_signed(), version: id.version.to_string() }.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<DocumentId, D::Error> {
        let Id { term, version } = Id::deserialize(from)?;
        Ok(DocumentId { term: Term(term.cast_unsigned()), version: version.parse().map_err(Error::custom)? })
    }
}

/// The voters as a list of ids and names, since the keys of a TOML table cannot be numbers.
mod nodes {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::MemberId;

    type Nodes = BTreeMap<MemberId, String>;

    #[derive(Serialize, Deserialize)]
    struct Node {
        id: MemberId,
        name: String,
    }

    pub(super) fn serialize<S: Serializer>(nodes: &Nodes, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(nodes.iter().map(|(id, name)| Node { id: *id, name: name.clone() }))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Nodes, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().map(|Node { id, name }| (id, name)).collect())
    }
}
