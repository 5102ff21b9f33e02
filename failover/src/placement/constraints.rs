//! The CIB document with the names of nodes and VIPs resolved.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use crate::cib::{Cib, Expression, Location, LocationScore, Operation, Resource, Rule};
use crate::guard::Guard;
use crate::score::Score;
use crate::types::Role;
use crate::types::{MemberId, NodeId, NodeSet, Placements, VipId};

/// Everything in a CIB document that affects placement. It is resolved once, when the document changes.
#[derive(Clone, Debug)]
pub struct Constraints {
    /// The nodes that may own no VIP because they are in standby or retiring.
    pub standby: NodeSet,
    /// The director that has the only vote, unless it is in standby. Another owner would fail whenever either of the two nodes fails,
    /// so another director gets only the VIPs that this one cannot serve.
    pub(super) sole_voter: Option<NodeId>,
    /// The declared VIPs, in the order of the CIB document.
    pub vips: Vec<Vip>,
    /// Names and roles, by node id. A node that the CIB document does not declare has no role.
    pub(super) nodes: Vec<(String, Option<Role>)>,
    pub(super) pingd_multiplier: u32,
    /// Indices of `vips` in the order of allocation: each VIP comes after those that its constraints refer to.
    pub(super) sequence: Vec<usize>,
    /// The rule that the simulation has disabled. `None` in production.
    pub(crate) disabled: Option<Guard>,
}

/// A VIP and its constraints.
#[derive(Clone, Debug)]
pub struct Vip {
    pub id: VipId,
    pub declared: Resource,
    /// The node to which an operator moved the VIP.
    pub moved_to: Option<NodeId>,
    /// The operator's move of the VIP is still pending. The target node then gets the VIP even if it lacks connections or check results, or
    /// is held back by flap damping.
    pub is_moving: bool,
    /// The former owner, for whose restart the VIP waits.
    pub awaits: Option<NodeId>,
    /// The owner has not run the required monitors for too long, and they pass on another node.
    pub has_unchecked_owner: bool,
    /// The stopping owner that keeps its lease for its next process.
    pub kept_by: Option<NodeId>,
    /// The only node that may own the VIP.
    pub reserved_for: Option<NodeId>,
    /// Whether the VIP is unmanaged: the lease of the node for which it is reserved does not expire, even if the daemon there stops.
    pub unmanaged: bool,
    fail_counts: BTreeMap<NodeId, u32>,
    /// The VIP that `with` names, as an index into [`Constraints::vips`].
    pub(super) leader: Option<usize>,
    /// The VIPs that name this VIP in `with`, as such indices.
    pub(super) followers: Vec<usize>,
    pub(super) locations: Vec<(String, Location)>,
    pub(super) colocations: Vec<Colocation>,
    pub(super) orders: Vec<Order>,
}

#[derive(Clone, Debug)]
pub(super) struct Colocation {
    pub(super) id: String,
    /// The VIP to colocate with, as an index into [`Constraints::vips`].
    pub(super) with: usize,
    pub(super) score: Score,
}

#[derive(Clone, Debug)]
pub(super) struct Order {
    pub(super) id: String,
    /// The VIP that must have an owner first, as an index into [`Constraints::vips`].
    pub(super) first: usize,
}

impl Constraints {
    /// Resolves the names in a CIB document. `nodes` are the nodes in the order of their ids, which is that of this director's file; the
    /// document may have another order. Whatever refers to an unknown node or VIP is ignored.
    #[must_use]
    pub fn new(cib: &Cib, nodes: &[(String, Role)]) -> Self {
        let declared = &cib.declaration;
        let node_id = |name: &String| nodes.iter().position(|(node, _)| node == name).and_then(NodeId::new);
        let effective_role = |name: &String, role: Role| {
            let (_, declared_role) = declared.nodes.iter().find(|(node, _)| node == name)?;
            // While the configuration file and the CIB document disagree, a node that is a witness in either owns no VIP.
            Some(if role == Role::Witness { role } else { *declared_role })
        };

        let vips: Vec<Vip> = declared.vips.iter().map(|vip| Vip::new(cib, vip, node_id)).collect();
        let mut visited = BTreeSet::new();
        let mut sequence = Vec::with_capacity(vips.len());
        for vip in 0..vips.len() {
            visit(vip, &vips, &mut visited, &mut sequence);
        }
        Self {
            standby: cib.standby.iter().filter_map(node_id).collect(),
            sole_voter: None,
            vips,
            nodes: nodes.iter().map(|(name, role)| (name.clone(), effective_role(name, *role))).collect(),
            pingd_multiplier: declared.multiplier,
            sequence,
            disabled: None,
        }
    }

    /// Resolves the names in a CIB document to the slots of `members`. An empty slot counts as an undeclared node without a name, and a
    /// retiring member as a standby, unless it is the sole voter.
    #[must_use]
    pub fn of_members<'a>(cib: &Cib, members: impl IntoIterator<Item = (MemberId, &'a str, Role)>) -> Self {
        let mut slots = Vec::new();
        let mut retiring = NodeSet::default();
        let mut sole_voter = None;
        for (id, name, role) in members {
            let index = id.slot().index();
            if slots.len() <= index {
                slots.resize(index + 1, Default::default());
            }
            if let Some(slot) = slots.get_mut(index) {
                *slot = (name.to_owned(), role);
            }

            let Some(voters) = &cib.voters else { continue };
            let is_sole_voter = voters.nodes.keys().eq([&id]);
            if is_sole_voter && role == Role::Director && !cib.standby.contains(name) {
                sole_voter = Some(id.slot());
            } else if voters.retiring.contains(&id) {
                retiring.insert(id.slot());
            }
        }

        let constraints = Self::new(cib, &slots);
        Self {
            standby: constraints.standby.iter().chain(retiring.iter()).collect(),
            sole_voter,
            ..constraints
        }
    }

    /// Resolves the names in a CIB document, and numbers its nodes in its own order.
    #[must_use]
    pub fn of(cib: &Cib) -> Self {
        Self::new(cib, &cib.declaration.nodes)
    }

    /// Notes which VIPs an operator has moved since an earlier CIB document.
    pub fn begin_moves(&mut self, before: &Self) {
        for vip in &mut self.vips {
            let earlier = before.vip(vip.id).map(|before| (before.moved_to, before.is_moving));
            vip.is_moving = match earlier {
                Some((to, is_moving)) if to == vip.moved_to => is_moving,
                _ => vip.moved_to.is_some(),
            };
        }
    }

    /// Ends the operators' pending VIP moves that are carried out, or whose target node is not alive.
    pub(crate) fn end_moves(&mut self, placements: &Placements, alive: NodeSet) {
        for vip in self.vips.iter_mut().filter(|vip| vip.is_moving) {
            let awaits = |node| alive.contains(node) && placements.owner(vip.id) != Some(node);
            vip.is_moving = vip.moved_to.is_some_and(awaits);
        }
    }

    /// The VIPs without `with`.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| vip.leader.is_none())
    }

    /// The VIP that `with` names, or else the VIP itself.
    pub(crate) fn leader_of<'a>(&'a self, vip: &'a Vip) -> &'a Vip {
        vip.leader.and_then(|leader| self.vips.get(leader)).unwrap_or(vip)
    }

    /// Whether an operator has just reset the failures of a node. A reset shows as a fail count of 0, which the cluster leader's next
    /// revision removes.
    pub(crate) fn has_cleaned(&self, node: NodeId) -> bool {
        self.vips.iter().any(|vip| vip.fail_counts.get(&node) == Some(&0))
    }

    #[must_use]
    pub fn vip(&self, id: VipId) -> Option<&Vip> {
        self.vips.iter().find(|vip| vip.id == id)
    }

    /// Whether a location constraint of the VIP at index `vip` uses the attribute `pingd`, which counts the reachable ping hosts.
    #[must_use]
    pub fn uses_pingd(&self, vip: usize) -> bool {
        let locations = self.vips.get(vip).into_iter().flat_map(|vip| &vip.locations);
        locations.into_iter().any(|(_, location)| {
            let (Rule::All(expressions) | Rule::Any(expressions)) = &location.rule;
            expressions.iter().any(|expression| expression.attribute == PINGD)
                || matches!(&location.score, LocationScore::Attribute(name) if name == PINGD)
        })
    }

    pub(super) fn attributes(&self, node: NodeId, is_dc: bool, pings: Option<u32>) -> NodeAttributes<'_> {
        NodeAttributes {
            name: self.nodes.get(node.index()).map_or("", |(name, _)| name),
            is_dc,
            pingd: pings.map(|pings| i64::from(pings) * i64::from(self.pingd_multiplier)),
        }
    }
}

impl Vip {
    fn new(cib: &Cib, vip: &Resource, node_id: impl Fn(&String) -> Option<NodeId>) -> Self {
        let name = &vip.name;
        let index = |name: &String| cib.declaration.vips.iter().position(|vip| vip.name == *name);
        let failures = cib.failures.iter().filter(|((vip, _), _)| vip == name);
        let locations = cib.locations().filter(|(_, location)| location.vip == *name);
        let followers = || cib.declaration.vips.iter().filter(|other| other.with.as_ref() == Some(name));
        // A VIP that waited for itself or for one of its followers would never get an owner.
        let is_other = |other: &String| other != name && followers().all(|follower| follower.name != *other);
        let colocations =
            cib.colocations().filter(|(_, colocation)| colocation.vip == *name && is_other(&colocation.with));
        let orders = cib.orders().filter(|(_, order)| order.then == *name && is_other(&order.first));
        let reservation = cib.reservations.get(name);

        Self {
            id: VipId::of(name),
            declared: vip.clone(),
            moved_to: cib.moves.get(name).and_then(&node_id),
            is_moving: false,
            awaits: None,
            kept_by: None,
            has_unchecked_owner: false,
            leader: vip.with.as_ref().and_then(index),
            followers: followers().filter_map(|follower| index(&follower.name)).collect(),
            reserved_for: reservation.and_then(|reserved| node_id(&reserved.node)),
            unmanaged: reservation.is_some_and(|reserved| reserved.unmanaged),
            fail_counts: failures.filter_map(|((_, node), count)| Some((node_id(node)?, *count))).collect(),
            locations: locations.map(|(id, location)| (id.to_owned(), location.clone())).collect(),
            colocations: colocations
                .filter_map(|(id, colocation)| {
                    Some(Colocation {
                        id: id.to_owned(),
                        with: index(&colocation.with)?,
                        score: colocation.score,
                    })
                })
                .collect(),
            orders: orders
                .filter_map(|(id, order)| Some(Order { id: id.to_owned(), first: index(&order.first)? }))
                .collect(),
        }
    }

    pub(super) fn is_moving_to(&self, node: NodeId) -> bool {
        self.is_moving && self.moved_to == Some(node)
    }

    #[must_use]
    pub fn fail_count(&self, node: NodeId) -> u32 {
        self.fail_counts.get(&node).copied().unwrap_or_default()
    }

    /// Whether a node with this fail count ranks below the others.
    #[must_use]
    pub const fn reaches_threshold(&self, fail_count: u32) -> bool {
        self.declared.migration_threshold > 0 && fail_count >= self.declared.migration_threshold
    }
}

/// A step of a topological sort: appends a VIP after the VIPs that its constraints refer to. A cycle is cut where it is entered.
fn visit(index: usize, vips: &[Vip], visited: &mut BTreeSet<usize>, sequence: &mut Vec<usize>) {
    let Some(vip) = vips.get(index) else { return };
    let is_first_visit = visited.insert(index);
    if !is_first_visit {
        return;
    }
    let colocated = vip.colocations.iter().map(|colocation| colocation.with).chain(vip.leader);
    let references: BTreeSet<usize> = colocated.chain(vip.orders.iter().map(|order| order.first)).collect();
    for reference in references {
        visit(reference, vips, visited, sequence);
    }
    sequence.push(index);
}

const PINGD: &str = "pingd";

/// The node attributes that the expressions of a location rule can refer to.
#[derive(Clone, Copy)]
pub(super) struct NodeAttributes<'a> {
    pub(super) name: &'a str,
    is_dc: bool,
    /// The number of reachable ping hosts times the multiplier; `None` if the number is unknown.
    pingd: Option<i64>,
}

enum Value<'a> {
    Text(&'a str),
    Number(i64),
}

impl NodeAttributes<'_> {
    fn get(&self, attribute: &str) -> Option<Value<'_>> {
        match attribute {
            "#uname" | "#id" => Some(Value::Text(self.name)),
            "#is_dc" => Some(Value::Text(if self.is_dc { "true" } else { "false" })),
            PINGD => self.pingd.map(Value::Number),
            _ => None,
        }
    }

    /// The value of a node's attribute as a placement score, if it is known and a number.
    pub(super) fn score(&self, attribute: &str) -> Option<Score> {
        let Value::Number(number) = self.get(attribute)? else { return None };
        Some(i32::try_from(number).map_or(Score::INFINITY, Score::new))
    }

    pub(super) fn matches(&self, rule: &Rule) -> bool {
        match rule {
            Rule::All(expressions) => expressions.iter().all(|expression| self.satisfies(expression)),
            Rule::Any(expressions) => expressions.iter().any(|expression| self.satisfies(expression)),
        }
    }

    fn satisfies(&self, expression: &Expression) -> bool {
        let value = self.get(&expression.attribute);
        let order = || value.as_ref().map(|value| value.compare(&expression.value));
        match expression.operation {
            Operation::Lt => order().is_some_and(Ordering::is_lt),
            Operation::Gt => order().is_some_and(Ordering::is_gt),
            Operation::Lte => order().is_some_and(Ordering::is_le),
            Operation::Gte => order().is_some_and(Ordering::is_ge),
            Operation::Eq => order().is_some_and(Ordering::is_eq),
            Operation::Ne => order().is_none_or(Ordering::is_ne),
            Operation::Defined => value.is_some(),
            Operation::NotDefined => value.is_none(),
        }
    }
}

impl Value<'_> {
    /// Compares a node's attribute with a rule's value: numerically if both are integers, otherwise as text.
    fn compare(&self, other: &str) -> Ordering {
        let number = match self {
            Self::Text(text) => text.parse().ok(),
            Self::Number(number) => Some(*number),
        };
        match (number, other.parse::<i64>(), self) {
            (Some(number), Ok(other), _) => number.cmp(&other),
            (_, _, Self::Text(text)) => (*text).cmp(other),
            (_, _, Self::Number(number)) => number.to_string().as_str().cmp(other),
        }
    }
}
