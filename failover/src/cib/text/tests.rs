use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::{NoQuorumPolicy, Role};
use proptest::prelude::*;

use super::MAX_BYTES;
use crate::Score;
use crate::cib::{
    Cib, Colocation, Constraint, Declaration, Expression, Location, LocationScore, Operation, Order,
    Reservation, Resource, Rule, Version, arbitrary,
};

/// Written by lvsd 0.1.0, as the other fixtures.
const EVERYTHING: &str = include_str!("fixtures/everything.toml");

fn everything() -> Cib {
    let name = str::to_owned;
    let expression = |attribute, operation, value| Expression {
        attribute: name(attribute),
        operation,
        value: name(value),
    };
    let connected = Location {
        vip: name("web"),
        score: LocationScore::Attribute(name("pingd")),
        rule: Rule::All(vec![
            expression("pingd", Operation::Defined, ""),
            expression("#uname", Operation::Ne, r#"a "b" \"#),
        ]),
    };
    let stopped = Location {
        vip: name("web"),
        score: LocationScore::Score(Score::NEG_INFINITY),
        rule: Rule::All(Vec::new()),
    };
    let apart = Colocation { vip: name("mail"), with: name("web"), score: Score::new(-5) };
    let constraints = [
        ("connected", Constraint::Location(connected)),
        ("stopped", Constraint::Location(stopped)),
        ("apart", Constraint::Colocation(apart)),
        ("web-first", Constraint::Order(Order { first: name("web"), then: name("mail") })),
    ];
    Cib {
        voters: None,
        version: Version { admin_epoch: 0, epoch: 3, num_updates: 1 },
        declaration: Declaration {
            policy: NoQuorumPolicy::Freeze,
            multiplier: 100,
            nodes: vec![(name("litsha22"), Role::Director), (name("litsha21"), Role::Witness)],
            vips: vec![Resource {
                name: name("web"),
                addresses: vec![name("192.0.2.205/24"), name("2001:db8::205/64")],
                interface: name("eth0"),
                prefer: BTreeMap::from([
                    (name("litsha.21"), Score::new(200)),
                    (name("litsha22"), Score::NEG_INFINITY),
                ]),
                stickiness: Score::INFINITY,
                migration_threshold: 3,
                failure_timeout: Duration::from_secs(600),
                preempt_delay: Duration::ZERO,
                ..Resource::default()
            }],
        },
        standby: BTreeSet::from([name("litsha22")]),
        constraints: constraints.map(|(id, constraint)| (name(id), constraint)).into(),
        moves: BTreeMap::from([(name("web"), name("litsha22"))]),
        failures: BTreeMap::from([((name("web"), name("litsha21")), 2)]),
        reservations: BTreeMap::from([(
            name("web"),
            Reservation { node: name("litsha22"), unmanaged: true },
        )]),
        extensions: String::new(),
    }
}

#[test]
fn reads_documents_of_earlier_releases() {
    assert_eq!(Cib::read(EVERYTHING.as_bytes()), Ok(everything()));
    for text in [include_str!("fixtures/names.toml"), include_str!("fixtures/empty-rule.toml")] {
        assert_eq!(Cib::read(text.as_bytes()).unwrap().to_string(), text);
    }
}

#[test]
fn writes_the_same_text_as_earlier_releases() {
    // Only the quotes around strings that contain quotes or backslashes differ.
    let text = EVERYTHING.replace(r#""a \"b\" \\""#, r#"'a "b" \'"#);
    assert_eq!(everything().to_string(), text);
}

proptest! {
    #[test]
    fn reads_what_it_writes(cib in arbitrary::cib()) {
        let text = cib.to_string();
        prop_assert_eq!(Cib::read(text.as_bytes()), Ok(cib), "{}", text);
    }
}

#[test]
fn keeps_what_a_later_release_has_added() {
    let added = "[[extensions.window]]\nvip = \"web\"\nfrom = 22:00:00\n\n[extensions.node.litsha22]\nrack = [1, 2.5]\n";
    let cib = Cib::read(format!("{EVERYTHING}\n{added}").as_bytes()).unwrap();
    let text = EVERYTHING.replacen(
        '\n',
        "\nextensions = { node = { litsha22 = { rack = [1, 2.5] } }, window = [{ from = 22:00:00, vip = \"web\" }] }\n",
        1,
    );
    assert_eq!(cib.to_string(), text.replace(r#""a \"b\" \\""#, r#"'a "b" \'"#));
    assert_eq!(Cib::read(cib.to_string().as_bytes()), Ok(cib.clone()));
    assert_eq!(Cib { extensions: String::new(), ..cib }, everything());
}

#[test]
fn the_order_of_sections_does_not_matter() {
    let (head, tail) = EVERYTHING.split_once("[[location]]").unwrap();
    let (locations, rest) = tail.split_once("\n[[colocation]]").unwrap();
    let text = format!("{head}[[colocation]]{rest}\n[[location]]{locations}");
    assert_eq!(Cib::read(text.as_bytes()), Ok(everything()));
}

#[test]
fn reports_all_semantic_errors() {
    let text = EVERYTHING.replace("\"web\"", "\"a web\"").replace("count = 2", "count = 2000000");
    let problems = Cib::read(text.as_bytes()).unwrap_err().to_string();
    let lines: Vec<&str> = problems.lines().filter_map(|problem| problem.split(':').next()).collect();
    assert_eq!(
        lines,
        ["line 17", "line 26", "line 32", "line 37", "line 43", "line 48", "line 52", "line 52", "line 57"]
    );
}

#[test]
fn refuses_errors_with_line_and_help() {
    // (replaced, replacement, part of the message)
    let table = [
        (
            "count = 2",
            "count = 2\nmore = 1",
            "line 56: unknown field `more`, expected one of `vip`, `node`, `count`",
        ),
        ("[[move]]", "[[moves]]", "line 48: unknown field `moves`, expected one of `version`, "),
        ("count = 2\n", "", "line 52: missing field `count`; `lvsd cib query` prints a valid document"),
        ("count = 2", "count = 2\ncount = 3", "line 56: duplicate key"),
        ("count = 2", "count = two", "line 55: "),
        ("count = 2", "count = -2", "line 55: invalid value: integer `-2`"),
        ("count = 2", "count = 1000001", "line 52: 1000001 is too large; the maximum is 1000000"),
        ("0.3.1", "0.3", "line 1: \"0.3\" is not a version: write it as \"0.3.1\""),
        ("freeze", "fly", "line 4: unknown variant `fly`, expected one of `stop`, `freeze`, `ignore`"),
        ("litsha21", "litsha22", "line 12: there is already a node \"litsha22\"; remove one of the two"),
        ("apart", "stopped", "line 37: there is already a constraint \"stopped\""),
        ("web-first", "web first", "line 43: \"web first\" is invalid; use 1 to 128 letters, digits and"),
        ("eth0", "eth\\u001b", "line 17: \"eth\\u{1b}\" is invalid"),
        (
            "::205/64",
            "::205/129",
            "line 17: [\"192.0.2.205/24\", \"2001:db8::205/129\"] is not a list of addresses",
        ),
        ("-5", "-1000001", "line 41: invalid score, expected a number"),
        ("10m", "10 m", "line 24: invalid duration, expected a whole number and a unit"),
        ("score_", "score = 5\nscore_", "line 26: a location has one of `score` and `score_attribute`"),
        (
            "all = ",
            "any = []\nall = ",
            "line 26: a location has one of `score` and `score_attribute`, and one of",
        ),
        ("\"defined\"", "\"defined\", value = \"1\"", "line 26: `defined` has no value; remove it"),
    ];
    for (from, to, message) in table {
        let text = EVERYTHING.replacen(from, to, 1);
        assert_ne!(text, EVERYTHING, "{from}");
        let problems = Cib::read(text.as_bytes()).expect_err(to).to_string();
        assert!(problems.starts_with(message), "{problems}");
    }
}

#[test]
fn refuses_input_that_is_not_a_document() {
    let nested = |part: &str| part.repeat(MAX_BYTES / part.len()).into_bytes();
    // (text, part of the message)
    let table = [
        (b"version = \"\xff\"".to_vec(), "this is not UTF-8"),
        (vec![b'#'; MAX_BYTES + 1], "65537 bytes are too many"),
        (Vec::new(), "missing field `version`"),
        (nested("vip=["), "line 1: "),
        (nested("vip={"), "line 1: "),
        (nested("vip."), "line 1: "),
    ];
    for (text, message) in table {
        let problems = Cib::read(&text).unwrap_err().to_string();
        assert!(problems.contains(message), "{problems}");
    }
}

#[test]
fn messages_are_short_and_printable() {
    let name = "\\u001b[1m; ".repeat(5000);
    let problems = Cib::read(format!("\"{name}\" = 1").as_bytes()).unwrap_err().to_string();
    assert!(problems.len() < 1000 && !problems.contains(char::is_control), "{problems}");
}
