//! The scores of nodes for VIPs: sums of terms, as in Heartbeat 2.

use std::fmt;

use super::constraints::{Constraints, Vip};
use super::standing::{Attempts, Standing};
use crate::cib::LocationScore;
use crate::coverage::Coverage;
use crate::guard::Guard;
use crate::reachability::Reachabilities;
use crate::score::Score;
use crate::types::{Lack, NodeId, NodeState, NotReady, Role, VipFault, VipId};
use crate::verdicts::Verdicts;

/// The current state of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct AllocationInput<'a> {
    /// The state of each node, indexed by node id.
    pub nodes: &'a [NodeFacts<'a>],
    /// The current owner of each VIP, in the order of the CIB document.
    pub owners: &'a [Option<NodeId>],
    /// The owner of each VIP during a run of the placement: the new one if already decided, otherwise the current one. Colocation and order
    /// constraints are evaluated against this list.
    pub places: &'a [Option<NodeId>],
}

/// The current state of a node, as far as the placement of VIPs depends on it.
#[derive(Clone, Copy, Debug)]
pub struct NodeFacts<'a> {
    pub state: NodeState,
    /// How many ping hosts the node reaches; `None` if no ping hosts are configured or the number is unknown.
    pub pings: Option<u32>,
    /// The share of realservers that the node sees up, as in [`Connectivity::realservers`](crate::types::Connectivity::realservers).
    pub realservers: u8,
    pub coverage: &'a [Coverage],
    pub reachability: &'a Reachabilities,
    pub is_dc: bool,
    pub faults: &'a [(VipId, VipFault)],
    pub lacks: &'a [(VipId, Lack)],
    pub verdicts: &'a [Verdicts],
    pub readiness: Readiness,
}

impl NodeFacts<'_> {
    /// The facts for a slot without a member.
    pub const VACANT: Self = Self {
        state: NodeState::Dead,
        pings: None,
        realservers: 0,
        coverage: &[],
        reachability: Reachabilities::UNKNOWN,
        is_dc: false,
        faults: &[],
        lacks: &[],
        verdicts: &[],
        readiness: Readiness::Minority,
    };

    pub(super) fn verdicts_of(&self, vip: &Vip) -> Verdicts {
        Verdicts::find(self.verdicts, vip.id, &vip.declared)
    }

    /// What the monitors of a VIP have against this node. A term of 0 only explains the node's priority.
    fn monitor_terms<'a>(
        &self,
        vip: &'a Vip,
        needs_results: bool,
    ) -> impl Iterator<Item = ScoreTerm<'a>> + use<'a> {
        let Verdicts { required, failing, unknown, .. } = self.verdicts_of(vip);
        let names = |set| vip.declared.monitor_names(set);
        let remark = |reason| ScoreTerm { reason, score: Score::default() };

        let required_failures =
            names(failing & required).map(|name| never(Reason::MonitorFails { name, required: true }));
        let optional_failures = names(failing & !required)
            .map(move |name| remark(Reason::MonitorFails { name, required: false }));
        let missing_results = names(unknown).map(move |name| {
            let reason = Reason::NoResult { name };
            if needs_results { never(reason) } else { remark(reason) }
        });
        required_failures.chain(optional_failures).chain(missing_results)
    }

    /// Whether the node does not run the monitors of a VIP that requires none. If its file lacks them, it will never have their results.
    /// If it is only starting, the node itself waits for them; see `core/monitors.rs`.
    fn lacks_optional_monitors(&self, vip: &Vip) -> bool {
        let runs_monitors = self.verdicts.iter().any(|verdicts| verdicts.vip == vip.id);
        !runs_monitors && !vip.declared.has_required_monitor()
    }

    pub(super) const fn attempts(&self) -> Attempts<'_> {
        Attempts { faults: self.faults, lacks: self.lacks }
    }

    /// The faults that keep the node from owning a VIP.
    fn vetoing_faults(&self, vip: VipId) -> impl Iterator<Item = VipFault> {
        let faults = self.faults.iter().filter(move |(id, _)| *id == vip).map(|(_, fault)| *fault);
        faults.filter(|fault| *fault != VipFault::FailedTooOften)
    }

    pub(super) fn coverage_of(&self, vip: VipId) -> Coverage {
        Coverage::find(self.coverage, vip, self.realservers)
    }
}

/// Whether a node could serve a VIP at once after a takeover, ordered from worst to best. A node that is not ready gets only the VIPs that
/// no better node can own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
pub enum Readiness {
    /// The node does not hear a majority, so it gets no lease.
    #[strum(to_string = "it hears no majority of the nodes")]
    Minority,
    /// A part of the node's daemon hangs. The node may still be able to add the addresses.
    #[strum(to_string = "a part of its daemon hangs")]
    Hung,
    /// The node is not ready, for a reason that only a later release knows.
    #[strum(to_string = "only a later version of lvsd knows why it is not ready")]
    Other,
    /// The node's IPVS table lacks the configured services. Earlier releases also report missing connections with this value.
    #[strum(to_string = "its kernel lacks services or connections")]
    Ipvs,
    /// The node's links are too slow or lose too many heartbeats.
    #[strum(to_string = "its leases expire again and again")]
    Leases,
    /// The node does not know yet which realservers are up, or lacks connections of the current owner.
    #[strum(to_string = "it does not have all connections and results of checks yet")]
    Checks,
    /// The node's leases expire repeatedly, but the node owns the VIP, and serves it in between.
    #[strum(to_string = "its leases expire again and again")]
    LeasesOwner,
    /// A part of the node's daemon hangs, but the node owns the VIP, and its kernel continues to balance.
    #[strum(to_string = "a part of its daemon hangs")]
    HungOwner,
    /// Flap damping holds the node back after repeated recent failures.
    #[strum(to_string = "it has failed repeatedly")]
    Distrusted,
    /// The node's configuration differs from the majority's.
    #[strum(to_string = "its file differs from that of most nodes")]
    Config,
    #[strum(to_string = "it is ready")]
    Ready,
}

impl Readiness {
    #[must_use]
    pub const fn of(not_ready: Option<NotReady>, has_majority_config: bool) -> Self {
        match not_ready {
            Some(NotReady::Ipvs) => Self::Ipvs,
            Some(NotReady::Checks) => Self::Checks,
            Some(NotReady::Hung) => Self::Hung,
            Some(NotReady::Leases) => Self::Leases,
            Some(NotReady::Other) => Self::Other,
            None if has_majority_config => Self::Ready,
            Some(NotReady::Config) | None => Self::Config,
        }
    }

    /// Caps the readiness of a node that hears no majority, cannot get the owner's connections, or has failed repeatedly.
    #[must_use]
    pub fn limited(self, hears_majority: bool, hears_owner: bool, is_trusted: bool) -> Self {
        let mut readiness = self;
        if !hears_majority {
            readiness = readiness.min(Self::Minority);
        }
        if !hears_owner {
            readiness = readiness.min(Self::Checks);
        }
        if !is_trusted {
            readiness = readiness.min(Self::Distrusted);
        }
        readiness
    }
}

/// One summand of a node's placement score for a VIP, with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScoreTerm<'a> {
    pub reason: Reason<'a>,
    pub score: Score,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason<'a> {
    /// The CIB document does not declare the node.
    Undeclared,
    Witness,
    /// Another node is the sole voter.
    NoVote,
    Standby,
    Left,
    Offline,
    Fault(VipFault),
    Failed(u32),
    MonitorFails {
        name: &'a str,
        required: bool,
    },
    /// A monitor of the VIP has no result yet.
    NoResult {
        name: &'a str,
    },
    /// The VIP waits for the restart of its former owner.
    Awaits {
        node: &'a str,
    },
    /// The VIP follows another VIP, which the node does not get.
    Follows {
        leader: &'a str,
    },
    Preferred {
        node: &'a str,
    },
    Stickiness,
    Moved,
    Location {
        id: &'a str,
        /// The node attribute from which a location constraint takes its score, and its value if that is known.
        counted: Option<(&'a str, Option<Score>)>,
    },
    Colocated {
        id: &'a str,
        with: &'a str,
        /// Whether the node would own both colocated VIPs.
        together: bool,
    },
    /// An order constraint blocks the VIP, because the VIP `first`, which it waits for, has no owner.
    Ordered {
        id: &'a str,
        first: &'a str,
    },
}

impl fmt::Display for ScoreTerm<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unwanted = self.score < Score::default();
        match self.reason {
            Reason::Undeclared => f.write_str("is not declared by the document"),
            Reason::Witness => f.write_str("is a witness"),
            Reason::NoVote => f.write_str("has no vote yet"),
            Reason::Standby => f.write_str("is in standby"),
            Reason::Left => f.write_str("has left"),
            Reason::Offline => f.write_str("is not heard"),
            Reason::Fault(fault) => write!(f, "{fault}"),
            Reason::Failed(1) => f.write_str("failed once"),
            Reason::Failed(count) => write!(f, "failed {count} times"),
            Reason::Preferred { node } if unwanted => write!(f, "avoids {node}"),
            Reason::Preferred { node } => write!(f, "prefers {node}"),
            Reason::MonitorFails { name, required: true } => write!(f, "the required monitor {name} fails"),
            Reason::MonitorFails { name, required: false } => write!(f, "the monitor {name} fails"),
            Reason::NoResult { name } => write!(f, "the monitor {name} has no result yet"),
            Reason::Follows { leader } => write!(f, "the vip stays with {leader}"),
            Reason::Awaits { node } => write!(f, "the vip waits for lvsd on {node} to restart"),
            Reason::Stickiness => f.write_str("stickiness"),
            Reason::Moved => f.write_str("moved there"),
            Reason::Location { id, counted: None } => write!(f, "location {id}"),
            Reason::Location { id, counted: Some((attribute, None)) } => {
                write!(f, "location {id}: {attribute} is not known")
            }
            Reason::Location { id, counted: Some((attribute, Some(value))) } => {
                write!(f, "location {id}: {attribute} = {}", value.get())
            }
            Reason::Colocated { id, with, together: true } if unwanted => {
                write!(f, "not together with {with} ({id})")
            }
            Reason::Colocated { id, with, together: true } => write!(f, "together with {with} ({id})"),
            Reason::Colocated { id, with, together: false } => write!(f, "{with} is not there ({id})"),
            Reason::Ordered { id, first } => write!(f, "{first} has no owner ({id})"),
        }
    }
}

impl Constraints {
    /// The score of a node for a VIP, which is an index of [`Constraints::vips`].
    #[must_use]
    pub fn score(&self, vip: usize, node: NodeId, input: &AllocationInput<'_>) -> Score {
        self.terms(vip, node, input).map(|term| term.score).sum()
    }

    /// The terms that add up to the score of a node for a VIP.
    pub fn terms<'a>(
        &'a self,
        vip: usize,
        node: NodeId,
        input: &AllocationInput<'a>,
    ) -> impl Iterator<Item = ScoreTerm<'a>> + use<'a> {
        let AllocationInput { nodes, owners, places } = *input;
        let facts = nodes.get(node.index());
        let is_owner = owners.get(vip) == Some(&Some(node));
        self.vips.get(vip).into_iter().flat_map(move |vip| {
            let role_veto = self.role_veto(node).or_else(|| self.vote_veto(vip, node, nodes, owners));
            let state_veto = self.state_veto(vip, node, facts);
            let faults = facts.into_iter().flat_map(|facts| facts.vetoing_faults(vip.id)).map(Reason::Fault);

            let mut leader_veto = None;
            let mut restart_veto = None;
            let mut monitored_node = None;
            if role_veto.is_none() {
                leader_veto = self.leader_veto(vip, node, places);
                restart_veto = self.restart_veto(vip, node);
                monitored_node = facts.filter(|facts| facts.state.is_heard());
            }
            let vetoes =
                role_veto.into_iter().chain(state_veto).chain(faults).chain(leader_veto).chain(restart_veto);
            let monitors = monitored_node
                .into_iter()
                .flat_map(move |facts| facts.monitor_terms(vip, self.needs_results(vip, facts, is_owner)));

            vetoes
                .map(never)
                .chain(monitors)
                .chain(failure_term(vip, node))
                .chain(self.location_terms(vip, node, facts, is_owner))
                .chain(self.dependency_terms(vip, node, places))
        })
    }

    /// Whether a node can have a VIP only with the results of its monitors.
    fn needs_results(&self, vip: &Vip, facts: &NodeFacts<'_>, is_owner: bool) -> bool {
        let gets_none = facts.lacks_optional_monitors(vip) && self.disabled != Some(Guard::MissingMonitor);
        (!is_owner || vip.has_unchecked_owner) && !gets_none
    }

    /// Why a node's role bars it from all VIPs.
    fn role_veto(&self, node: NodeId) -> Option<Reason<'_>> {
        match self.nodes.get(node.index()).and_then(|(_, role)| *role) {
            Some(Role::Director) => None,
            Some(Role::Witness) => Some(Reason::Witness),
            None => Some(Reason::Undeclared),
        }
    }

    /// Bars a director without a vote from a VIP, unless the sole voter cannot serve that VIP.
    fn vote_veto(
        &self,
        vip: &Vip,
        node: NodeId,
        nodes: &[NodeFacts<'_>],
        owners: &[Option<NodeId>],
    ) -> Option<Reason<'_>> {
        let voter = self.sole_voter.filter(|voter| *voter != node)?;
        let Some(facts) = nodes.get(voter.index()) else { return Some(Reason::NoVote) };
        let leader = self.leader_of(vip);
        let is_owner =
            self.vips.iter().zip(owners).any(|(vip, owner)| vip.id == leader.id && *owner == Some(voter));

        // An address is in use for all nodes, and files differ during each reload.
        let is_own = |fault| !matches!(fault, VipFault::AddressInUse | VipFault::NotConfigured);
        let has_fault = facts.vetoing_faults(leader.id).any(is_own);
        let fails_monitor = !facts.verdicts_of(leader).permit(true);
        let mut locations = self.location_terms(leader, voter, Some(facts), is_owner);
        let is_banned = locations.any(|term| term.score == Score::NEG_INFINITY);
        let has_failed = self.standing(leader, voter, facts.attempts(), is_owner) < Standing::Good;
        let can_serve = !(has_fault || fails_monitor || is_banned || has_failed);
        (can_serve || self.disabled == Some(Guard::SpareDirector)).then_some(Reason::NoVote)
    }

    /// Why a node's state bars it from a VIP.
    fn state_veto(&self, vip: &Vip, node: NodeId, facts: Option<&NodeFacts<'_>>) -> Option<Reason<'_>> {
        let standby = self.standby.contains(node).then_some(Reason::Standby);
        match facts.map_or(NodeState::Unknown, |facts| facts.state) {
            NodeState::Online | NodeState::Suspect => standby,
            NodeState::Leaving if self.leader_of(vip).kept_by == Some(node) => standby,
            NodeState::Standby => Some(Reason::Standby),
            NodeState::Leaving | NodeState::Left => Some(Reason::Left),
            NodeState::Dead | NodeState::Unknown => Some(Reason::Offline),
        }
    }

    /// Bars a follower from the nodes that do not get its leader.
    fn leader_veto(&self, vip: &Vip, node: NodeId, places: &[Option<NodeId>]) -> Option<Reason<'_>> {
        let leader = vip.leader?;
        if place_of(leader, places) == Some(node) {
            return None;
        }
        Some(Reason::Follows { leader: self.vip_name(leader) })
    }

    /// Bars a VIP from other nodes while it waits for its former owner to restart.
    fn restart_veto(&self, vip: &Vip, node: NodeId) -> Option<Reason<'_>> {
        let former_owner = vip.awaits?;
        if former_owner == node || vip.is_moving_to(node) {
            return None;
        }
        let (name, _) = self.nodes.get(former_owner.index())?;
        Some(Reason::Awaits { node: name })
    }

    /// The terms from `prefer`, stickiness, an operator's move and location constraints.
    fn location_terms<'a>(
        &'a self,
        vip: &'a Vip,
        node: NodeId,
        facts: Option<&NodeFacts<'_>>,
        is_owner: bool,
    ) -> impl Iterator<Item = ScoreTerm<'a>> + use<'a> {
        let pings = facts.and_then(|facts| facts.pings);
        let is_dc = facts.is_some_and(|facts| facts.is_dc);
        let attributes = self.attributes(node, is_dc, pings);

        let preferences = [
            (Reason::Preferred { node: attributes.name }, vip.declared.prefer.get(attributes.name).copied()),
            (Reason::Stickiness, is_owner.then_some(vip.declared.stickiness)),
            (Reason::Moved, (vip.moved_to == Some(node)).then_some(Score::INFINITY)),
        ];
        let preference_terms = preferences.into_iter().filter_map(|(reason, score)| {
            let score = score.filter(|score| *score != Score::default())?;
            Some(ScoreTerm { reason, score })
        });

        let locations = vip.locations.iter().filter(move |(_, location)| attributes.matches(&location.rule));
        let constraint_terms = locations.map(move |(id, location)| match &location.score {
            LocationScore::Score(score) => {
                ScoreTerm { reason: Reason::Location { id, counted: None }, score: *score }
            }
            LocationScore::Attribute(name) => {
                let score = attributes.score(name);
                let reason = Reason::Location { id, counted: Some((name.as_str(), score)) };
                ScoreTerm { reason, score: score.unwrap_or_default() }
            }
        });
        preference_terms.chain(constraint_terms)
    }

    /// The terms from colocation and order constraints.
    fn dependency_terms<'a>(
        &'a self,
        vip: &'a Vip,
        node: NodeId,
        places: &'a [Option<NodeId>],
    ) -> impl Iterator<Item = ScoreTerm<'a>> + use<'a> {
        let colocations = vip.colocations.iter().filter_map(move |colocation| {
            let together = place_of(colocation.with, places) == Some(node);
            let score = match colocation.score {
                Score::INFINITY if together => Score::default(),
                Score::INFINITY => Score::NEG_INFINITY,
                score if together => score,
                _ => return None,
            };
            let reason =
                Reason::Colocated { id: &colocation.id, with: self.vip_name(colocation.with), together };
            Some(ScoreTerm { reason, score })
        });

        let unmet_orders = vip.orders.iter().filter(move |order| place_of(order.first, places).is_none());
        let orders = unmet_orders
            .map(move |order| never(Reason::Ordered { id: &order.id, first: self.vip_name(order.first) }));
        colocations.chain(orders)
    }

    fn vip_name(&self, index: usize) -> &str {
        self.vips.get(index).map_or("", |vip| &vip.declared.name)
    }
}

fn place_of(vip: usize, places: &[Option<NodeId>]) -> Option<NodeId> {
    places.get(vip).copied().flatten()
}

/// Explains a node's [`Standing`]. Failures change no score.
fn failure_term(vip: &Vip, node: NodeId) -> Option<ScoreTerm<'_>> {
    let count = vip.fail_count(node);
    (count > 0).then(|| ScoreTerm { reason: Reason::Failed(count), score: Score::default() })
}

const fn never(reason: Reason<'_>) -> ScoreTerm<'_> {
    ScoreTerm { reason, score: Score::NEG_INFINITY }
}
