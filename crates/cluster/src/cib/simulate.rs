//! Predicts how the DC would place VIPs with a document, from what this director knows about the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use config::text::{operand, operands};
use failover::cib::Cib;
use failover::core::NodeView;
use failover::placement::{Allocation, Priority, Readiness, Reason, ScoreTerm};
use failover::{BootTime, NodeId, Score, VipFault, VipId};

use super::cluster_state::ClusterState;
use super::connectivity_checks::ConnectivityChecks;

const SAME_FILE: &str = "give all directors the same lvsd.toml";
const FROM_DOCUMENT: &str = "from the document (`lvsd cib query`, `lvsd cib replace`)";

/// The current and the predicted owner of a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PredictedPlacement {
    pub vip: String,
    pub now: Option<NodeId>,
    pub then: Option<NodeId>,
    /// Whether the VIP stays on its owner because no node has connectivity; see [`Allocation::unconnected`].
    pub unconnected: bool,
    /// How each member ranks as an owner of the VIP.
    pub(super) candidates: Vec<Candidate>,
    /// The VIP that this VIP stays with.
    pub(super) leader: Option<String>,
}

/// How a node ranks as a possible owner of a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub name: String,
    pub priority: Priority,
    /// The remaining flap damping of a node that has failed repeatedly. Until it ends, the node gets no VIP from a working owner.
    pub trusted_in: Option<Duration>,
    /// The named parts that add up to the node's placement score.
    pub terms: Vec<(String, Score)>,
    /// Why the node cannot own the VIP.
    pub obstacle: Option<String>,
    /// Whether the only obstacle is that the node does not get the VIP named by `with`.
    lacks_only_leader: bool,
    /// Why an operator cannot move the VIP to this node: the node cannot own it, or could not serve clients.
    pub move_error: Option<MoveError>,
    /// The names of the VIP's monitors that fail on the node.
    pub(super) failing: Vec<String>,
    /// The node's connectivity in words.
    pub(super) reaches: String,
    /// Why the node may have less connectivity than another, if the cluster has monitors.
    pub(super) cluster_failure: Option<String>,
}

/// Why a VIP cannot be moved to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveError {
    pub why: String,
    /// What an operator can do to allow the move.
    pub help: Vec<String>,
}

impl MoveError {
    /// The error for a node that meets `with`, the VIP's reachability or its monitors worse than the chosen node does.
    fn unfit(
        allocation: &Allocation<'_>,
        Priority { fitness, isolated_vips, is_assignable, failing_monitors, .. }: Priority,
        failing: &[String],
    ) -> Option<Self> {
        let best = allocation.candidates.get(allocation.node?.index())?;
        // In each field of a priority, the lesser value is the worse one.
        let why = if fitness.faulty_followers < best.fitness.faulty_followers {
            VipFault::Follower.to_string()
        } else if isolated_vips < best.isolated_vips {
            "no host is known to answer it on the interface of the vip".to_owned()
        } else if !is_assignable && best.is_assignable {
            "`on_acquire` has failed too often there; `lvsd vip cleanup` forgets that".to_owned()
        } else if failing_monitors < best.failing_monitors {
            format!("the monitor {} fails", failing.join(" and "))
        } else {
            return None;
        };
        Some(Self { why, help: Vec::new() })
    }

    /// The error for a node that could not serve clients, while another eligible node can.
    fn unconnected(
        allocation: &Allocation<'_>,
        priority: Priority,
        node: &NodeView,
        cluster_failure: Option<&str>,
    ) -> Option<Self> {
        let other_serves = allocation.candidates.iter().any(|other| other.is_eligible() && other.serves);
        if priority.serves || !other_serves {
            return None;
        }
        let why = match cluster_failure {
            Some(failure) if node.status.connectivity.pings == 0 => failure,
            _ => "it reaches no realserver or no ping host",
        };
        Some(Self { why: why.to_owned(), help: Vec::new() })
    }

    /// The error for a node that has failed to add the addresses, while the chosen node is better at that.
    fn failed(allocation: &Allocation<'_>, priority: Priority, node: &NodeView) -> Option<Self> {
        let best = allocation.candidates.get(allocation.node?.index())?;
        if priority.standing >= best.standing && priority.fitness.takeover >= best.fitness.takeover {
            return None;
        }
        let vip = allocation.vip;
        let count = vip.fail_count(priority.node.0);
        if !vip.reaches_threshold(count) {
            return Some(Self { why: "it cannot add all addresses of the vip".to_owned(), help: Vec::new() });
        }
        let term = ScoreTerm { reason: Reason::Failed(count), score: Score::default() };
        let help = format!("run `lvsd vip cleanup {}` first", operands(&[&vip.declared.name, &node.name]));
        Some(Self { why: format!("it {term}"), help: vec![help] })
    }

    fn not_ready(readiness: Readiness) -> Option<Self> {
        let help = match readiness {
            Readiness::Ready => return None,
            Readiness::Config => vec![SAME_FILE.to_owned()],
            Readiness::Hung
            | Readiness::HungOwner
            | Readiness::Leases
            | Readiness::LeasesOwner
            | Readiness::Minority
            | Readiness::Other
            | Readiness::Ipvs
            | Readiness::Checks
            | Readiness::Distrusted => Vec::new(),
        };
        Some(Self { why: readiness.to_string(), help })
    }
}

impl fmt::Display for MoveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)?;
        self.help.iter().try_for_each(|help| write!(f, "; {help}"))
    }
}

impl ClusterState {
    /// Predicts the placement of each VIP under a cluster document (CIB), in the document's order.
    #[must_use]
    pub fn predict(&self, cib: &Cib) -> Vec<PredictedPlacement> {
        self.predict_change(self.committed(), cib)
    }

    /// Predicts the placement when `cib` replaces `before`. A move that is new in `cib` waits neither for checks nor for flap damping.
    #[must_use]
    pub fn predict_change(&self, before: &Cib, cib: &Cib) -> Vec<PredictedPlacement> {
        let mut constraints = self.constraints(cib);
        if cib.moves != before.moves {
            constraints.begin_moves(&self.constraints(before));
        }

        // A node's readiness depends on whether it hears the owner, so each possible owner has its own facts.
        let heard_owners = self.slots().map(|owner| self.hears(owner).then_some(owner));
        let facts_by_owner: Vec<_> = heard_owners.map(|owner| self.node_facts(owner)).collect();
        let facts_without_owner = self.node_facts(None);
        let node_facts = |owner: Option<NodeId>| {
            let facts = owner.and_then(|owner| facts_by_owner.get(owner.index()));
            facts.unwrap_or(&facts_without_owner).as_slice()
        };

        let owner = |id: VipId| self.view().vip(id)?.owner;
        let owners: Vec<Option<NodeId>> = constraints.vips.iter().map(|vip| owner(vip.id)).collect();
        // Predict for a cluster that has finished starting, and in which a preferred node may always preempt the owner.
        constraints.allocate(
            node_facts,
            &owners,
            false,
            |_, _| true,
            |allocation| self.prediction(allocation),
        )
    }

    fn prediction(&self, allocation: &Allocation<'_>) -> PredictedPlacement {
        let candidates = allocation.candidates.iter().filter_map(|priority| {
            let node = self.view().node(priority.node.0)?;
            Some(Candidate::new(allocation, *priority, node, &self.checks, self.report.at))
        });
        PredictedPlacement {
            vip: allocation.vip.declared.name.clone(),
            leader: allocation.vip.declared.with.clone(),
            now: allocation.owner,
            then: allocation.node,
            unconnected: allocation.unconnected,
            candidates: candidates.collect(),
        }
    }

    /// Predicts the placement of each VIP if its owner fails, or now if it has none.
    #[must_use]
    pub fn takeovers(&self) -> Vec<PredictedPlacement> {
        let owners: BTreeSet<Option<NodeId>> =
            self.view().vips.iter().map(|vip| vip.owner).chain([None]).collect();
        let takeovers = owners.into_iter().flat_map(|owner| {
            let state = Self { without: owner, ..self.clone() };
            state.predict(self.committed()).into_iter().filter(move |vip| vip.now == owner)
        });
        takeovers.collect()
    }

    /// Why a VIP cannot be moved to a node.
    #[must_use]
    pub fn move_error(&self, vip: &str, node: NodeId) -> Option<String> {
        match self.predict_move(vip, Some(node)) {
            Ok(placement) => placement.candidate(node)?.move_error.as_ref().map(ToString::to_string),
            Err(why) => Some(why),
        }
    }

    /// The best node to which a VIP can be moved from its owner, or why there is none.
    pub fn best_alternative(&self, vip: &str) -> Result<NodeId, String> {
        if self.view().nodes.len() == 1 {
            return Err("the cluster has no other node; `lvsd cluster token` lets one join".to_owned());
        }

        let placement = self.predict_move(vip, None)?;
        let others = || placement.candidates.iter().filter(|candidate| !candidate.priority.is_owner);
        let eligible = others().filter(|candidate| self.move_error(vip, candidate.node()).is_none());
        if let Some(best) = eligible.max_by_key(|candidate| candidate.priority) {
            return Ok(best.node());
        }

        let mut reasons = Vec::new();
        for candidate in others() {
            if let Some(obstacle) = &candidate.obstacle {
                reasons.push(format!("{}: {obstacle}", candidate.name));
            } else if let Some(readiness) = candidate.not_ready() {
                reasons.push(format!("{}: {readiness}", candidate.name));
            }
        }
        Err(format!("no other director can own it ({})", reasons.join("; ")))
    }

    /// Predicts a VIP's placement after an operator moves it to the node `to` or, with `None`, clears the move.
    fn predict_move(&self, vip: &str, to: Option<NodeId>) -> Result<PredictedPlacement, String> {
        let mut cib = Cib::clone(self.committed());
        cib.moves.remove(vip);
        let before = cib.clone();
        if let Some(node) = to.and_then(|id| self.view().node(id)) {
            cib.moves.insert(vip.to_owned(), node.name.clone());
        }
        self.predict_change(&before, &cib)
            .into_iter()
            .find(|placement| placement.vip == vip)
            .ok_or_else(|| format!("the active document does not declare it; {SAME_FILE}"))
    }
}

impl PredictedPlacement {
    #[must_use]
    pub fn candidate(&self, node: NodeId) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.node() == node)
    }

    /// The VIP named by `with`, if nothing else keeps this VIP from one of the nodes.
    #[must_use]
    pub fn blocking_leader(&self) -> Option<&str> {
        let blocks = self.candidates.iter().any(|candidate| candidate.lacks_only_leader);
        self.leader.as_deref().filter(|_| blocks)
    }

    pub(super) fn name(&self, node: Option<NodeId>) -> Option<&str> {
        self.candidate(node?).map(|candidate| candidate.name.as_str())
    }
}

impl Candidate {
    fn new(
        allocation: &Allocation<'_>,
        priority: Priority,
        node: &NodeView,
        checks: &ConnectivityChecks,
        now: BootTime,
    ) -> Self {
        let name = &node.name;
        let vip = &allocation.vip.declared.name;
        let terms: Vec<ScoreTerm<'_>> = allocation.terms(priority.node.0).collect();
        let failing = terms.iter().filter_map(|term| match term.reason {
            Reason::MonitorFails { name, .. } => Some(name.to_owned()),
            _ => None,
        });
        let failing: Vec<_> = failing.collect();
        let cluster_failure = checks.failure(name);

        let mut obstacle = None;
        let mut lacks_only_leader = false;
        let move_error = if priority.is_eligible() {
            MoveError::not_ready(priority.readiness)
                .or_else(|| MoveError::unconnected(allocation, priority, node, cluster_failure.as_deref()))
                .or_else(|| MoveError::unfit(allocation, priority, &failing))
                .or_else(|| MoveError::failed(allocation, priority, node))
        } else {
            let vetoes: Vec<_> = terms.iter().filter(|term| term.score == Score::NEG_INFINITY).collect();
            obstacle = Some(describe_vetoes(&vetoes, |veto| veto.to_string()));
            lacks_only_leader = matches!(vetoes[..], [veto] if matches!(veto.reason, Reason::Follows { .. }));
            let help = vetoes.iter().filter_map(|veto| remedy(vip, name, veto.reason)).collect();
            Some(MoveError { why: describe_vetoes(&vetoes, sentence), help })
        };

        let terms = terms.iter().map(|term| (term.to_string(), term.score)).collect();
        let trusted_in = node.distrusted_until.map(|until| until.since(now));
        Self {
            name: name.to_owned(),
            priority,
            trusted_in,
            terms,
            obstacle,
            lacks_only_leader,
            move_error,
            failing,
            reaches: checks.reached(priority.connectivity),
            cluster_failure,
        }
    }

    fn node(&self) -> NodeId {
        self.priority.node.0
    }

    /// Why the node gets the VIP only if no other can own it.
    #[must_use]
    pub(crate) fn not_ready(&self) -> Option<Readiness> {
        let readiness = self.priority.readiness;
        (self.obstacle.is_none() && readiness < Readiness::Ready).then_some(readiness)
    }
}

fn describe_vetoes(vetoes: &[&ScoreTerm<'_>], describe: fn(&ScoreTerm<'_>) -> String) -> String {
    if vetoes.is_empty() {
        return "the sum of its scores is \"never\"".to_owned();
    }
    vetoes.iter().map(|veto| describe(veto)).collect::<Vec<_>>().join(", ")
}

fn sentence(veto: &ScoreTerm<'_>) -> String {
    match veto.reason {
        Reason::Preferred { .. } => "lvsd.toml has prefer = \"never\" for it".to_owned(),
        Reason::Left
        | Reason::NoVote
        | Reason::Offline
        | Reason::Standby
        | Reason::Undeclared
        | Reason::Witness => format!("it {veto}"),
        _ => veto.to_string(),
    }
}

/// What an operator can do about a veto that bans a VIP from a node.
fn remedy(vip: &str, node: &str, veto: Reason<'_>) -> Option<String> {
    Some(match veto {
        Reason::Standby => format!("run `lvsd node online {}` first", operand(&node)),
        Reason::Preferred { .. } => format!("change `prefer` of {vip} in lvsd.toml"),
        Reason::Location { id, .. } => format!("remove location {id} {FROM_DOCUMENT}"),
        Reason::Colocated { id, with, together: false } => {
            format!("move {with} there, or remove colocation {id} {FROM_DOCUMENT}")
        }
        Reason::Colocated { id, with, together: true } => {
            format!("move {with} elsewhere first, or remove colocation {id} {FROM_DOCUMENT}")
        }
        Reason::Ordered { id, first } => {
            format!("find out why {first} has no owner, or remove order {id} {FROM_DOCUMENT}")
        }
        Reason::Fault(VipFault::NotConfigured) | Reason::Undeclared => SAME_FILE.to_owned(),
        Reason::NoVote => "let a third node join first; see `lvsd cluster token`".to_owned(),
        Reason::Follows { leader } => format!("move {leader} there"),
        Reason::MonitorFails { .. } | Reason::Fault(VipFault::Monitor) => {
            format!("`lvsd explain vip {}` on {node} shows the last check", operand(&vip))
        }
        Reason::Fault(
            VipFault::LinkDown
            | VipFault::NoInterface
            | VipFault::AddressInUse
            | VipFault::FailedTooOften
            | VipFault::Follower
            | VipFault::Other,
        )
        | Reason::Failed(_)
        | Reason::NoResult { .. }
        | Reason::Awaits { .. }
        | Reason::Witness
        | Reason::Left
        | Reason::Offline
        | Reason::Stickiness
        | Reason::Moved => return None,
    })
}

#[cfg(test)]
mod tests;
