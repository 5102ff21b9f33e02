mod oracle;
mod order;
mod properties;

use std::collections::BTreeMap;

use super::{AllocationInput, Constraints, NodeFacts, Readiness, majority_config};
use crate::cib::{
    Cib, Colocation, Constraint, Declaration, Expression, Location, LocationScore, Operation, Order,
    Resource, Rule,
};
use crate::types::{NodeState, Role, VipFault};
use crate::{NodeId, Score, VipId};

const ONLINE: NodeFacts<'static> = NodeFacts {
    coverage: &[],
    state: NodeState::Online,
    pings: None,
    realservers: 2,
    is_dc: false,
    faults: &[],
    verdicts: &[],
    lacks: &[],
    reachability: crate::Reachabilities::UNKNOWN,
    readiness: Readiness::Ready,
};

fn vip(name: &str) -> Resource {
    Resource { name: name.to_owned(), ..Resource::default() }
}

fn location(vip: &str, score: LocationScore, rule: Rule) -> Constraint {
    Constraint::Location(Location { vip: vip.to_owned(), score, rule })
}

fn expression(attribute: &str, operation: Operation, value: &str) -> Expression {
    Expression { attribute: attribute.to_owned(), operation, value: value.to_owned() }
}

/// The usual rule for pingd: the score is its value, if it is defined.
fn connected(vip: &str) -> Constraint {
    let defined = Rule::All(vec![expression("pingd", Operation::Defined, "")]);
    location(vip, LocationScore::Attribute("pingd".to_owned()), defined)
}

fn colocation(vip: &str, with: &str, score: Score) -> Constraint {
    Constraint::Colocation(Colocation { vip: vip.to_owned(), with: with.to_owned(), score })
}

fn order(first: &str, then: &str) -> Constraint {
    Constraint::Order(Order { first: first.to_owned(), then: then.to_owned() })
}

/// A document with directors called a, b and so on.
fn document(nodes: usize, vips: &[&str], constraints: &[(&str, Constraint)]) -> Cib {
    let nodes = ["a", "b", "c"].into_iter().take(nodes);
    Cib {
        declaration: Declaration {
            nodes: nodes.map(|name| (name.to_owned(), Role::Director)).collect(),
            vips: vips.iter().map(|name| vip(name)).collect(),
            ..Declaration::default()
        },
        constraints: constraints.iter().map(|(id, it)| ((*id).to_owned(), it.clone())).collect(),
        ..Cib::default()
    }
}

fn id(index: usize) -> NodeId {
    NodeId::new(index).unwrap()
}

/// The score of each node for a vip, with its terms.
fn scores(cib: &Cib, vip: usize, nodes: &[NodeFacts<'_>], places: &[Option<NodeId>]) -> Vec<String> {
    let rules = Constraints::of(cib);
    let now = AllocationInput { nodes, owners: places, places };
    let describe = |node| {
        let terms = rules.terms(vip, id(node), &now);
        let terms: Vec<String> = terms.map(|term| format!("{term}: {}", term.score.get())).collect();
        format!("{} = {}", rules.score(vip, id(node), &now).get(), terms.join(", "))
    };
    (0..nodes.len()).map(describe).collect()
}

#[test]
fn each_term_of_a_score_has_a_description() {
    let mut cib = document(3, &["web"], &[("up", connected("web"))]);
    cib.declaration.multiplier = 100;
    cib.declaration.nodes[2].1 = Role::Witness;
    let web = &mut cib.declaration.vips[0];
    web.prefer = BTreeMap::from([("a".to_owned(), Score::new(200)), ("b".to_owned(), Score::new(-5))]);
    web.stickiness = Score::new(50);
    web.migration_threshold = 3;
    cib.moves = BTreeMap::from([("web".to_owned(), "b".to_owned())]);
    let failed = |node: &str, count| (("web".to_owned(), node.to_owned()), count);
    cib.failures = BTreeMap::from([failed("a", 1), failed("b", 3)]);
    cib.standby.insert("b".to_owned());
    let faults = [(VipId::of("web"), VipFault::LinkDown), (VipId::of("mail"), VipFault::AddressInUse)];
    let nodes = [
        NodeFacts { pings: Some(3), ..ONLINE },
        NodeFacts { pings: None, faults: &faults, ..ONLINE },
        NodeFacts { state: NodeState::Dead, pings: Some(0), ..ONLINE },
    ];
    assert_eq!(
        scores(&cib, 0, &nodes, &[Some(id(0))]),
        [
            "550 = failed once: 0, prefers a: 200, stickiness: 50, location up: pingd = 300: 300",
            "-1000000 = is in standby: -1000000, its interface has no carrier: -1000000, failed 3 times: 0, \
             avoids b: -5, moved there: 1000000",
            "-1000000 = is a witness: -1000000, is not heard: -1000000, location up: pingd = 0: 0",
        ]
    );
}

#[test]
fn only_nodes_that_are_online_or_suspect_can_own_a_vip() {
    let cib = document(1, &["web"], &[]);
    // (state, score)
    let table = [
        (NodeState::Online, "0 = "),
        (NodeState::Suspect, "0 = "),
        (NodeState::Standby, "-1000000 = is in standby: -1000000"),
        (NodeState::Leaving, "-1000000 = has left: -1000000"),
        (NodeState::Left, "-1000000 = has left: -1000000"),
        (NodeState::Dead, "-1000000 = is not heard: -1000000"),
        (NodeState::Unknown, "-1000000 = is not heard: -1000000"),
    ];
    for (state, words) in table {
        assert_eq!(scores(&cib, 0, &[NodeFacts { state, ..ONLINE }], &[None]), [words], "{state:?}");
    }
}

#[test]
fn expressions_compare_values_like_heartbeat() {
    let known = NodeFacts { pings: Some(9), is_dc: true, ..ONLINE };
    let unknown = NodeFacts { pings: None, ..ONLINE };
    // (attribute, operation, value, whether it holds for 9 ping hosts, and without pingd)
    let table = [
        ("pingd", Operation::Lt, "10", true, false),
        ("pingd", Operation::Lt, "9", false, false),
        ("pingd", Operation::Lte, "9", true, false),
        ("pingd", Operation::Gt, "8", true, false),
        ("pingd", Operation::Gt, "9", false, false),
        ("pingd", Operation::Gte, "9", true, false),
        ("pingd", Operation::Eq, "9", true, false),
        ("pingd", Operation::Eq, "x", false, false),
        ("pingd", Operation::Ne, "9", false, true),
        ("pingd", Operation::Ne, "10", true, true),
        ("pingd", Operation::Lt, "x", true, false),
        ("pingd", Operation::Defined, "", true, false),
        ("pingd", Operation::NotDefined, "", false, true),
        ("#uname", Operation::Eq, "a", true, true),
        ("#id", Operation::Eq, "a", true, true),
        ("#uname", Operation::Ne, "a", false, false),
        ("#uname", Operation::Lt, "b", true, true),
        ("#is_dc", Operation::Eq, "true", true, false),
        ("#is_dc", Operation::Eq, "false", false, true),
        ("kernel", Operation::Defined, "", false, false),
        ("kernel", Operation::Ne, "6", true, true),
    ];
    for (attribute, operation, value, holds, holds_unknown) in table {
        let rule = Rule::All(vec![expression(attribute, operation, value)]);
        let cib =
            document(1, &["web"], &[("it", location("web", LocationScore::Score(Score::new(1)), rule))]);
        for (node, holds) in [(known, holds), (unknown, holds_unknown)] {
            let expected = if holds { "1 = location it: 1" } else { "0 = " };
            assert_eq!(scores(&cib, 0, &[node], &[None]), [expected], "{attribute} {operation:?} {value}");
        }
    }
}

#[test]
fn a_rule_requires_all_or_any_of_its_expressions() {
    let [yes, no] = ["a", "b"].map(|name| expression("#uname", Operation::Eq, name));
    // (rule, whether it holds)
    let table = [
        (Rule::All(vec![]), true),
        (Rule::All(vec![yes.clone(), no.clone()]), false),
        (Rule::Any(vec![]), false),
        (Rule::Any(vec![yes, no.clone()]), true),
        (Rule::Any(vec![no]), false),
    ];
    for (rule, holds) in table {
        let cib = document(
            1,
            &["web"],
            &[("it", location("web", LocationScore::Score(Score::new(1)), rule.clone()))],
        );
        let expected = if holds { "1 = location it: 1" } else { "0 = " };
        assert_eq!(scores(&cib, 0, &[ONLINE], &[None]), [expected], "{rule:?}");
    }
}

#[test]
fn an_unknown_attribute_scores_zero_with_an_explanation() {
    let always = location("web", LocationScore::Attribute("pingd".to_owned()), Rule::All(vec![]));
    let cib = document(1, &["web"], &[("it", always)]);
    assert_eq!(scores(&cib, 0, &[ONLINE], &[None]), ["0 = location it: pingd is not known: 0"]);
}

#[test]
fn colocations_and_orders_change_the_score_of_a_vip() {
    // (name, score of the colocation, owner of web, scores of mail)
    let table = [
        (
            "always",
            Score::INFINITY,
            Some(0),
            ["0 = together with web (it): 0", "-1000000 = web is not there (it): -1000000"],
        ),
        (
            "always, with a vip without an owner",
            Score::INFINITY,
            None,
            ["-1000000 = web is not there (it): -1000000"; 2],
        ),
        ("never", Score::NEG_INFINITY, Some(0), ["-1000000 = not together with web (it): -1000000", "0 = "]),
        ("never, with a vip without an owner", Score::NEG_INFINITY, None, ["0 = "; 2]),
        ("positive", Score::new(5), Some(1), ["0 = ", "5 = together with web (it): 5"]),
        ("negative", Score::new(-5), Some(1), ["0 = ", "-5 = not together with web (it): -5"]),
    ];
    for (name, score, web, expected) in table {
        let cib = document(2, &["mail", "web"], &[("it", colocation("mail", "web", score))]);
        assert_eq!(scores(&cib, 0, &[ONLINE; 2], &[None, web.map(id)]), expected, "{name}");
        assert_eq!(
            scores(&cib, 1, &[ONLINE; 2], &[Some(id(0)), None]),
            ["0 = "; 2],
            "{name}: the score of web must not change"
        );
    }

    let cib = document(2, &["mail", "web"], &[("it", order("web", "mail"))]);
    assert_eq!(
        scores(&cib, 0, &[ONLINE; 2], &[None, None]),
        ["-1000000 = web has no owner (it): -1000000"; 2]
    );
    assert_eq!(scores(&cib, 0, &[ONLINE; 2], &[None, Some(id(1))]), ["0 = "; 2]);
}

#[test]
fn vips_with_rules_about_pingd_are_found() {
    let cib = document(
        1,
        &["web", "mail", "news"],
        &[
            ("up", connected("web")),
            (
                "home",
                location(
                    "mail",
                    LocationScore::Score(Score::new(1)),
                    Rule::All(vec![expression("#uname", Operation::Eq, "a")]),
                ),
            ),
            (
                "off",
                location(
                    "news",
                    LocationScore::Score(Score::NEG_INFINITY),
                    Rule::All(vec![expression("pingd", Operation::Lt, "1")]),
                ),
            ),
        ],
    );
    let rules = Constraints::of(&cib);
    assert_eq!([0, 1, 2, 3].map(|vip| rules.uses_pingd(vip)), [true, false, true, false]);
}

#[test]
fn vips_and_move_targets_are_found_by_name() {
    let mut cib = document(2, &["web", "mail"], &[]);
    cib.moves =
        BTreeMap::from([("mail".to_owned(), "b".to_owned()), ("web".to_owned(), "nowhere".to_owned())]);
    let rules = Constraints::of(&cib);
    let name = |vip: &str| rules.vip(VipId::of(vip)).map(|vip| vip.declared.name.as_str());
    assert_eq!((name("mail"), name("news")), (Some("mail"), None));
    assert_eq!([0, 1].map(|vip: usize| rules.vips[vip].moved_to), [None, Some(id(1))]);
}

#[test]
fn the_most_common_configuration_wins_and_the_dc_breaks_ties() {
    // (files of the nodes that are heard, of all known nodes, of the DC, the majority's file)
    type Row = (&'static [u64], &'static [u64], Option<u64>, Option<u64>);
    let table: [Row; 7] = [
        (&[1, 2, 2], &[1, 2, 2], Some(1), Some(2)),
        (&[1, 2], &[1, 2], Some(1), Some(1)),
        (&[1, 2], &[1, 2], Some(2), Some(2)),
        (&[1, 2], &[1, 1, 2], Some(2), Some(1)),
        (&[2, 2], &[1, 1, 1, 2, 2], Some(1), Some(2)),
        (&[1, 1, 2, 2, 3], &[1, 1, 2, 2, 3], Some(3), Some(2)),
        (&[], &[1], Some(1), None),
    ];
    for (heard, known, of_dc, expected) in table {
        assert_eq!(
            majority_config(heard, known, of_dc),
            expected,
            "{heard:?} of {known:?}, and the DC has {of_dc:?}"
        );
    }
}
