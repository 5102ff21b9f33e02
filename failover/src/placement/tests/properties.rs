//! Properties of every placement.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample::select;

use crate::cib::{Cib, Colocation, Constraint, Declaration, Order, Resource};
use crate::message::{NodeStatus, Sightings};
use crate::placement::{Constraints, NodeFacts, Readiness};
use crate::score::Score;
use crate::types::*;

const NODES: usize = 4;
const VIPS: u32 = 3;

#[derive(Clone, Debug)]
struct Input {
    cib: Cib,
    /// By node id; the document may have another order.
    nodes: Vec<(String, Role)>,
    /// `None` for a node that is not heard.
    statuses: Vec<Option<NodeStatus>>,
    connectivity: Vec<Connectivity>,
    dc: usize,
    current: Placements,
    starting: bool,
}

impl Input {
    fn facts(&self) -> Vec<NodeFacts<'_>> {
        let nodes = self.statuses.iter().zip(&self.connectivity).enumerate();
        nodes
            .map(|(node, (status, connectivity))| NodeFacts {
                verdicts: &[],
                lacks: &[],
                reachability: crate::Reachabilities::UNKNOWN,
                coverage: &[],
                state: match status {
                    None => NodeState::Dead,
                    Some(status) if status.leaving => NodeState::Leaving,
                    Some(_) => NodeState::Online,
                },
                pings: status.as_ref().map(|_| connectivity.pings.into()),
                realservers: connectivity.realservers,
                is_dc: node == self.dc,
                faults: status.as_ref().map_or(&[], |status| &status.faults),
                readiness: Readiness::of(status.as_ref().and_then(|status| status.not_ready), true),
            })
            .collect()
    }

    fn owners(&self) -> Vec<Option<NodeId>> {
        self.placements().iter().map(|placement| placement.owner).collect()
    }

    fn placements(&self) -> Vec<Placement> {
        let constraints = self.constraints();
        let facts = self.facts();
        constraints.place(|_| &facts, &self.current, self.starting, |_, _| true)
    }

    fn constraints(&self) -> Constraints {
        Constraints::new(&self.cib, &self.nodes)
    }

    /// The same with changed declarations of VIPs.
    fn declaring(mut self, change: impl FnOnce(&mut Vec<Resource>)) -> Self {
        change(&mut self.cib.declaration.vips);
        self
    }

    /// The same with this preference of a VIP for a node.
    fn preferring(self, vip: usize, node: usize, score: Score) -> Self {
        self.declaring(|vips| vips[vip].prefer.extend([(node.to_string(), score)]))
    }

    /// The same without equal scores for a VIP: preferences get different small additions, all other terms are
    /// multiples of 50, and no score is "always".
    fn without_ties(mut self) -> Self {
        let limit =
            |score: &mut Score| *score = if *score == Score::INFINITY { Score::new(200) } else { *score };
        for constraint in self.cib.constraints.values_mut() {
            if let Constraint::Colocation(it) = constraint {
                limit(&mut it.score);
            }
        }
        self.declaring(|vips| {
            for vip in vips {
                for (node, addition) in (0..NODES).zip(1..) {
                    let score = vip.prefer.entry(node.to_string()).or_default();
                    limit(score);
                    *score = [*score, Score::new(addition)].into_iter().sum();
                }
            }
        })
    }

    /// The same without constraints, and not at the start of the cluster.
    fn without_constraints(self) -> Self {
        Self { cib: Cib { constraints: BTreeMap::new(), ..self.cib }, starting: false, ..self }
    }

    /// The same after each VIP has moved to its new owner.
    fn settled(self) -> Self {
        let vips = self.placements();
        Self { current: Placements { vips, ..self.current }, ..self }
    }
}

fn status() -> impl Strategy<Value = Option<NodeStatus>> {
    let leaving = prop::bool::weighted(0.2);
    let not_ready = select(vec![None, None, Some(NotReady::Checks)]);
    let faults = select(vec![vec![], vec![], vec![(VipId::of("1"), VipFault::LinkDown)]]);
    let known = (leaving, not_ready, faults).prop_map(|(leaving, not_ready, faults)| NodeStatus {
        verdicts: Vec::new(),
        reachability: crate::Reachabilities::default(),
        coverage: Vec::new(),
        leaving,
        not_ready,
        config_digest: 1,
        peers_heard: NodeSet::default(),
        connectivity: Connectivity::default(),
        faults,
        routed_vips: Vec::new(),
        sightings: Sightings::default(),
        lacks_committed_address: false,
        is_sync_hung: false,
        lacks: Vec::new(),
    });
    prop::option::weighted(0.8, known)
}

fn vip(id: u32) -> impl Strategy<Value = Resource> {
    let score = || select(vec![Score::NEG_INFINITY, Score::default(), Score::new(100), Score::INFINITY]);
    let stickiness = select(vec![Score::default(), Score::new(150), Score::INFINITY]);
    let prefer = btree_map((0..NODES).prop_map(|at| at.to_string()), score(), 0..=NODES);
    (prefer, stickiness).prop_map(move |(prefer, stickiness)| Resource {
        name: id.to_string(),
        addresses: vec!["192.0.2.1/24".into()],
        interface: "eth0".into(),
        prefer,
        stickiness,
        migration_threshold: 3,
        failure_timeout: Duration::from_secs(600),
        ..Resource::default()
    })
}

/// A preference with which a node can own a VIP.
fn possible() -> impl Strategy<Value = Score> {
    select(vec![Score::default(), Score::new(100), Score::INFINITY])
}

/// Constraints of a VIP on an earlier one, so there is no circular dependency.
fn constraints() -> impl Strategy<Value = BTreeMap<String, Constraint>> {
    let score = select(vec![Score::NEG_INFINITY, Score::new(-200), Score::new(200), Score::INFINITY]);
    let pair =
        |first: u32| (first + 1..=VIPS).prop_map(move |second| (second.to_string(), first.to_string()));
    let pair = || (1..VIPS).prop_flat_map(pair);
    let follow = (pair(), score)
        .prop_map(|((vip, with), score)| Constraint::Colocation(Colocation { vip, with, score }));
    let need = pair().prop_map(|(then, first)| Constraint::Order(Order { first, then }));
    vec(prop_oneof![follow, need], 0..3)
        .prop_map(|all| all.into_iter().enumerate().map(|(id, it)| (id.to_string(), it)).collect())
}

fn names(vips: u32) -> impl Strategy<Value = String> {
    (1..=vips).prop_map(|id| id.to_string())
}

/// A document with moves, standby nodes, failures and constraints, but without declarations.
fn document() -> impl Strategy<Value = Cib> {
    let node = || (0..NODES).prop_map(|at| at.to_string());
    let failures = btree_map((names(VIPS), node()), 1..=4_u32, 0..3);
    (btree_map(names(VIPS), node(), 0..2), btree_set(node(), 0..2), failures, constraints()).prop_map(
        |(moves, standby, failures, constraints)| Cib {
            standby,
            constraints,
            moves,
            failures,
            ..Cib::default()
        },
    )
}

fn grant(id: u32) -> impl Strategy<Value = Placement> {
    let owner = prop::option::of((0..NODES).prop_map(|at| NodeId::new(at).unwrap()));
    let vip = VipId::of(&id.to_string());
    owner.prop_map(move |owner| Placement { vip, owner, reason: PlacementReason::Unowned })
}

fn input() -> impl Strategy<Value = Input> {
    let reach = (0..3_u8, 0..=4_u8).prop_map(|(pings, realservers)| Connectivity { pings, realservers });
    let role = select(vec![Role::Director, Role::Director, Role::Witness]);
    let vips: Vec<_> = (1..=VIPS).map(vip).collect();
    let grants: Vec<_> = (1..=VIPS).map(grant).collect();
    let nodes = (vec(role, NODES), vec(status(), NODES), vec(reach, NODES));
    (nodes, vips, grants, any::<bool>(), document()).prop_map(
        |((roles, statuses, connectivity), vips, grants, starting, cib)| {
            let nodes = roles.into_iter().enumerate().map(|(id, role)| (id.to_string(), role));
            let nodes: Vec<_> = nodes.collect();
            let declaration = Declaration { nodes: nodes.clone(), vips, ..Declaration::default() };
            Input {
                cib: Cib { declaration, ..cib },
                nodes,
                statuses,
                connectivity,
                dc: 0,
                current: Placements { revision: PlacementRevision::default(), vips: grants },
                starting,
            }
        },
    )
}

proptest! {
    #[test]
    fn the_order_of_constraints_does_not_matter(given in input()) {
        let mut constraints: Vec<_> = given.cib.constraints.values().cloned().collect();
        constraints.reverse();
        let constraints = constraints.into_iter().enumerate().map(|(id, it)| (id.to_string(), it)).collect();
        let reordered = Input { cib: Cib { constraints, ..given.cib.clone() }, ..given.clone() };
        prop_assert_eq!(reordered.owners(), given.owners());
    }

    #[test]
    fn nodes_are_matched_by_name_not_by_order(given in input()) {
        let mut reordered = given.clone();
        reordered.cib.declaration.nodes.reverse();
        prop_assert_eq!(reordered.placements(), given.placements());
    }

    #[test]
    fn the_order_of_vips_matters_only_for_equal_scores(
        given in input(),
        order in Just((1..=VIPS).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let given = given.without_ties();
        let place = |vip: &Resource| order.iter().position(|id| id.to_string() == vip.name);
        let reordered = given.clone().declaring(|vips| vips.sort_by_key(place));
        prop_assert_eq!(reordered.owners(), given.owners());
    }

    #[test]
    fn all_dcs_choose_the_same_placement(given in input(), dc in 0..NODES) {
        let other = Input { dc, ..given.clone() };
        prop_assert_eq!(other.placements(), given.placements());
    }

    #[test]
    fn a_repeated_placement_moves_no_vip(given in input()) {
        let settled = given.settled();
        let owners: Vec<_> = settled.current.vips.iter().map(|grant| grant.owner).collect();
        prop_assert_eq!(settled.owners(), owners);
    }

    #[test]
    fn a_changed_score_moves_only_its_vip_and_dependent_vips(
        given in input(),
        (vip, node) in (1..=VIPS, 0..NODES),
        [before, after] in [possible(), possible()],
    ) {
        let at = usize::try_from(vip).unwrap() - 1;
        let settled = given.preferring(at, node, before).settled();
        let from = settled.current.vips.clone();
        let changed = settled.preferring(at, node, after);
        let to = changed.placements();
        let moves: Vec<_> = from.iter().zip(&to).filter(|(from, to)| from.owner != to.owner).collect();
        let moved = |name: &str| moves.iter().any(|(from, _)| from.vip == VipId::of(name));
        for (from, to) in &moves {
            if from.vip == VipId::of(&vip.to_string()) {
                prop_assert!([from.owner, to.owner].contains(&NodeId::new(node)), "from {:?} to {:?}", from, to);
                continue;
            }
            let is_it = |name: &str| VipId::of(name) == from.vip;
            let follows = changed.cib.colocations().any(|(_, it)| is_it(&it.vip) && moved(&it.with));
            let needs = changed.cib.orders().any(|(_, it)| is_it(&it.then) && moved(&it.first));
            prop_assert!(follows || needs, "from {:?} to {:?}", from, to);
        }
    }

    #[test]
    fn a_node_failure_moves_only_vips_of_that_node(given in input(), silent in 0..NODES) {
        let mut settled = Input { cib: Cib { constraints: BTreeMap::new(), ..given.cib.clone() }, ..given }.settled();
        let before: Vec<_> = settled.current.vips.iter().map(|grant| grant.owner).collect();
        settled.statuses[silent] = None;
        let after = settled.owners();
        for (from, to) in before.into_iter().zip(after) {
            prop_assert!(from == to || from.is_none() || from == NodeId::new(silent), "from {:?} to {:?}", from, to);
        }
    }

    #[test]
    fn readiness_does_not_affect_whether_a_vip_has_an_owner(given in input()) {
        let given = given.without_constraints();
        let mut ready = given.clone();
        ready.statuses.iter_mut().flatten().for_each(|status| status.not_ready = None);
        let owned = |given: &Input| -> Vec<bool> {
            given.owners().iter().map(Option::is_some).collect()
        };
        prop_assert_eq!(owned(&given), owned(&ready));
    }

    #[test]
    fn failures_do_not_affect_whether_a_vip_has_an_owner(given in input()) {
        let given = given.without_constraints();
        let mut clean = given.clone();
        clean.cib.failures.clear();
        let owned = |given: &Input| -> Vec<bool> {
            given.owners().iter().map(Option::is_some).collect()
        };
        prop_assert_eq!(owned(&given), owned(&clean));
    }

    #[test]
    fn a_node_that_is_not_ready_takes_over_only_as_last_choice(given in input()) {
        let given = given.without_constraints();
        let not_ready = |node: NodeId| {
            given.statuses[node.index()].as_ref().is_some_and(|status| status.not_ready.is_some())
        };
        let mut without = given.clone();
        let nodes = (0..NODES).filter_map(NodeId::new);
        nodes.filter(|node| not_ready(*node)).for_each(|node| without.statuses[node.index()] = None);
        let rest = without.placements();
        for (grant, rest) in given.placements().iter().zip(rest) {
            let new = grant.owner.filter(|owner| given.current.owner(grant.vip) != Some(*owner));
            let other = rest.owner.filter(|owner| given.connectivity[owner.index()].serves());
            prop_assert!(!new.is_some_and(not_ready) || other.is_none(), "{:?} and not {:?}", grant, rest);
        }
    }

    #[test]
    fn a_vip_is_placed_only_on_a_node_that_may_own_it(given in input()) {
        let constraints = given.constraints();
        let grants = given.placements();
        for grant in &grants {
            let Some(owner) = grant.owner else { continue };
            prop_assert_eq!(given.nodes[owner.index()].1, Role::Director);
            let status = given.statuses[owner.index()].as_ref().expect("it is heard");
            prop_assert!(!status.leaving && !constraints.standby.contains(owner));
            prop_assert!(!status.faults.iter().any(|(vip, _)| *vip == grant.vip));
            let vip = constraints.vip(grant.vip).expect("it is in the document");
            let declared = given.cib.declaration.vips.iter().find(|it| it.name == vip.declared.name).unwrap();
            let preference = declared.prefer.get(&owner.index().to_string()).copied().unwrap_or_default();
            prop_assert!(preference > Score::NEG_INFINITY);
        }
        let owner = |name: &String| {
            let id = VipId::of(name);
            grants.iter().find(|grant| grant.vip == id).unwrap().owner
        };
        for (_, order) in given.cib.orders() {
            prop_assert!(owner(&order.then).is_none() || owner(&order.first).is_some());
        }
        for (_, it) in given.cib.colocations().filter(|(_, it)| it.score == Score::INFINITY) {
            prop_assert!(owner(&it.vip).is_none() || owner(&it.vip) == owner(&it.with));
        }
        for (_, it) in given.cib.colocations().filter(|(_, it)| it.score == Score::NEG_INFINITY) {
            prop_assert!(owner(&it.vip).is_none() || owner(&it.vip) != owner(&it.with));
        }
    }
}
