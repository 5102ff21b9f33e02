//! Ranks the nodes for a VIP.

use std::cmp::{Ordering, Reverse};

use super::constraints::{Constraints, Vip};
use super::scores::{AllocationInput, NodeFacts, Readiness, Reason};
use super::standing::Standing;
use crate::coverage::Deficit;
use crate::reachability::{Assignment, Network};
use crate::score::Score;
use crate::types::{Connectivity, MAX_NODES, NodeId, NodeSet, VipFault, VipId};

/// A node's rank for a VIP, compared field by field. The eligible node with the greatest priority gets the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "each is a criterion of its own")]
pub struct Priority {
    pub fitness: Fitness,
    /// The node has its virtual services in IPVS, and reaches clients and realservers.
    pub serves: bool,
    /// How many VIPs of the group would be cut off from their network on the node.
    pub isolated_vips: Reverse<usize>,
    /// The node has not failed repeatedly to get the provider's assignment for a VIP of the group.
    pub is_assignable: bool,
    /// How many of the VIP's monitors fail on the node.
    pub failing_monitors: Reverse<u32>,
    /// How ready the node is to serve the VIP. The owner counts as ready unless it hangs, gets no lease or keeps losing it, so that it
    /// keeps the VIP when it reloads its configuration or restarts its checks.
    pub readiness: Readiness,
    /// Whether the node has failed to add all addresses of the group.
    pub standing: Standing,
    /// An operator moved the VIP to the node.
    pub moved: bool,
    /// The services of the VIP that the node serves, compared with the owner. `Greater` means the same services and more; `Less` means
    /// that a service is missing, whatever else the node serves.
    pub services: Ordering,
    /// The node's connectivity. `pings` is 0 if the VIP's location constraints already count `pingd` in the score.
    pub connectivity: Connectivity,
    /// The node reaches all realservers of the VIP that the owner reaches, so that a move breaks no connection.
    pub has_realservers: bool,
    /// The node's total score for the VIP; [`Score::NEG_INFINITY`] if the node cannot own the VIP.
    pub score: Score,
    pub is_owner: bool,
    /// How many VIPs this run of the placement has already allocated to the node; fewer is better.
    pub vips: Reverse<usize>,
    pub node: Reverse<NodeId>,
}

/// How well a node meets `with` and the required monitors of a VIP, compared field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fitness {
    /// Whether the node has just failed to add any address of the VIP.
    pub takeover: Standing,
    /// The node can get a lease and has its virtual services in IPVS. Otherwise, the other fields are of no use.
    pub works: bool,
    /// How many followers of the VIP the node cannot own.
    pub faulty_followers: Reverse<usize>,
    /// The VIP has required monitors, and the node owns it or an operator is moving it there. The monitors can also pass on another node,
    /// such as a database's former primary.
    pub keeps: bool,
    /// An operator is moving such a VIP to the node. The DC considers this move only once, and so cannot wait for `dampen` to end.
    pub receives: bool,
}

impl Priority {
    #[must_use]
    pub fn is_eligible(&self) -> bool {
        self.score > Score::NEG_INFINITY
    }

    /// The rank as a VIP's owner that the node will have once it is ready and able to serve.
    #[must_use]
    pub const fn once_ready(self) -> Self {
        Self {
            serves: true,
            fitness: Fitness { works: true, ..self.fitness },
            readiness: Readiness::Ready,
            ..self
        }
    }
}

impl Constraints {
    /// Whether a follower cannot be on a node. Its other faults move no group: an address is in use for all nodes, and files differ during
    /// each reload.
    fn bars_follower(&self, follower: usize, node: NodeId, input: &AllocationInput<'_>) -> bool {
        let mut vetoes = self.terms(follower, node, input).filter(|term| term.score == Score::NEG_INFINITY);
        let is_vetoed = vetoes.any(|term| {
            matches!(
                term.reason,
                Reason::Location { .. } | Reason::Fault(VipFault::LinkDown | VipFault::NoInterface)
            )
        });
        let reserved_for = self.vips.get(follower).and_then(|vip| vip.reserved_for);
        is_vetoed || reserved_for.is_some_and(|holder| holder != node)
    }

    /// A VIP and its followers.
    pub(crate) fn group<'a>(&'a self, vip: &'a Vip) -> impl Iterator<Item = VipId> + use<'a> {
        let followers = vip.followers.iter().filter_map(|index| self.vips.get(*index));
        followers.chain([vip]).map(|member| member.id)
    }

    /// For each node, how many VIPs of a group it would cut off from their network.
    fn isolated_vips(
        &self,
        vip: &Vip,
        nodes: &[NodeFacts<'_>],
        eligible: NodeSet,
        owner: Option<NodeId>,
    ) -> [usize; MAX_NODES] {
        let mut counts = [0; MAX_NODES];
        for member in self.group(vip) {
            let network = |node: NodeId| {
                nodes
                    .get(node.index())
                    .map_or(Network::Unknown, |facts| facts.reachability.of(member).network)
            };
            let is_reached = eligible.iter().any(|node| network(node) == Network::Reached);
            let is_owner_isolated = owner.is_some_and(|owner| network(owner).is_isolated(true));
            for (node, count) in (0..).map_while(NodeId::new).zip(&mut counts) {
                let is_worse = if is_owner_isolated {
                    // An isolated owner gives way only to a node that is known to be better.
                    is_reached && network(node) != Network::Reached
                } else if owner == Some(node) {
                    false
                } else if vip.is_moving_to(node) {
                    network(node).is_isolated(is_reached)
                } else {
                    network(node) < Network::Unknown
                };
                if is_worse {
                    *count += 1;
                }
            }
        }
        counts
    }

    /// The priority of each node for `vip`, which has `index` in [`Constraints::vips`]. `counts` are the VIPs that each node has so far.
    pub(super) fn priorities(
        &self,
        index: usize,
        vip: &Vip,
        input: AllocationInput<'_>,
        counts: [usize; MAX_NODES],
    ) -> impl Iterator<Item = Priority> {
        let nodes = move || (0..).map_while(NodeId::new).zip(input.nodes);
        let mut scores = [Score::NEG_INFINITY; MAX_NODES];
        let mut eligible = NodeSet::default();
        for (score, (node, _)) in scores.iter_mut().zip(nodes()) {
            *score = self.score(index, node, &input);
            if *score > Score::NEG_INFINITY {
                eligible.insert(node);
            }
        }

        let owner = input.owners.get(index).copied().flatten();
        let eligible_owner = nodes().find(|(node, _)| owner == Some(*node) && eligible.contains(*node));
        let eligible_owner = eligible_owner.map(|(node, facts)| (node, facts.coverage_of(vip.id)));
        let isolated_vips =
            self.isolated_vips(vip, input.nodes, eligible, eligible_owner.map(|(node, _)| node));
        let uses_pingd = self.uses_pingd(index);
        let owner_facts = owner.and_then(|owner| input.nodes.get(owner.index()));
        // An owner that stops or goes into standby still has connections, which only some candidates may be able to continue.
        let can_be_replaced = |owner: &NodeId| {
            let mut candidates = nodes().filter(|(node, _)| eligible.contains(*node));
            candidates.any(|(_, facts)| facts.coverage_of(vip.id).deficit(*owner) == Deficit::None)
        };
        let heard_owner =
            owner.filter(|_| owner_facts.is_some_and(|facts| facts.state.is_heard())).filter(can_be_replaced);
        let has_owner_stalled = owner_facts.is_some_and(|facts| facts.attempts().has_stalled(vip));

        nodes().zip(scores).zip(counts).map(move |(((node, facts), score), vips)| {
            let is_owner = owner == Some(node);
            let coverage = facts.coverage_of(vip.id);
            let deficit = match eligible_owner {
                Some((owner, _)) => coverage.deficit(owner),
                // The VIP needs a new owner in any case, so the candidates are compared with each other.
                None => eligible.iter().map(|other| coverage.deficit(other)).max().unwrap_or_default(),
            };
            let owner_deficit = heard_owner.map_or_default(|owner| coverage.deficit(owner));
            let services = match eligible_owner {
                _ if deficit >= Deficit::Service => Ordering::Less,
                Some((_, owner_coverage)) if owner_coverage.deficit(node) == Deficit::ConfirmedService => {
                    Ordering::Greater
                }
                _ => Ordering::Equal,
            };

            let readiness = match facts.readiness {
                Readiness::Hung if is_owner => Readiness::HungOwner,
                Readiness::Leases if is_owner => Readiness::LeasesOwner,
                // A node in a minority gets no lease, so it cannot serve even as the owner.
                Readiness::Minority => Readiness::Minority,
                _ if is_owner => Readiness::Ready,
                Readiness::Checks | Readiness::Distrusted if vip.is_moving_to(node) => Readiness::Ready,
                // Flap damping lasts up to an hour, which clients without a service must not wait for.
                Readiness::Distrusted if services.is_gt() => Readiness::Ready,
                readiness => readiness,
            };

            // An operator's move proceeds if the node reaches any realserver. A later return waits like any other return.
            let moved = vip.moved_to == Some(node) && (is_owner || vip.is_moving || deficit == Deficit::None);
            let reaches_realservers = coverage.realservers > 0 || (moved && facts.realservers > 0);
            let pings = match facts.pings {
                Some(pings) if !uses_pingd => pings.try_into().unwrap_or(u8::MAX),
                _ => 0,
            };
            let verdicts = facts.verdicts_of(vip);
            let faulty = vip.followers.iter().filter(|follower| self.bars_follower(**follower, node, &input));
            let standing = self.standing(vip, node, facts.attempts(), is_owner);
            let is_working_owner = is_owner && standing == Standing::Good;
            // An owner keeps the VIP while it restarts its monitors.
            let failing_monitors =
                if is_owner { verdicts.failing } else { verdicts.failing | verdicts.unknown };
            // A stalled owner may still succeed, unlike a node that gets no lease.
            let takeover = if has_owner_stalled && readiness == Readiness::Minority {
                Standing::Failed
            } else {
                Standing::of(facts.attempts().has_stalled(vip), is_owner)
            };
            let is_stateful = verdicts.required != 0 && !vip.declared.is_stateless();
            let fitness = Fitness {
                takeover,
                works: readiness > Readiness::Ipvs,
                faulty_followers: Reverse(faulty.count()),
                keeps: is_stateful && (is_working_owner || vip.is_moving_to(node)),
                receives: is_stateful && vip.is_moving_to(node),
            };

            Priority {
                serves: fitness.works && facts.pings != Some(0) && reaches_realservers,
                fitness,
                isolated_vips: Reverse(isolated_vips.get(node.index()).copied().unwrap_or_default()),
                is_assignable: self
                    .group(vip)
                    .all(|member| facts.reachability.of(member).assignment != Assignment::Failed),
                failing_monitors: Reverse(failing_monitors.count_ones()),
                readiness,
                standing,
                moved,
                services,
                connectivity: Connectivity { pings, realservers: coverage.realservers },
                has_realservers: deficit.max(owner_deficit) == Deficit::None,
                score,
                is_owner,
                vips: Reverse(vips),
                node: Reverse(node),
            }
        })
    }
}
