//! The texts for people, as the source has them.
//!
//! `tests/messages` has all events, problems, findings and errors of the configuration, to be read as one text.
//! `UPDATE=1 cargo test --test host messages::` writes these files again: read what has changed among its neighbours.

mod literals;
mod runbooks;

use std::fmt::Write as _;

use regex::Regex;

use literals::{Literal, literals, sources};

/// The messages of one kind.
struct Catalogue {
    name: &'static str,
    /// The files and folders of the source, without `.rs`.
    paths: &'static [&'static str],
    /// A regular expression for code that makes such a message.
    maker: &'static str,
}

const EVENTS: Catalogue = Catalogue {
    name: "events",
    paths: &[
        "crates/alert/src/callee",
        "crates/alert/src/downtime_log",
        "crates/alert/src/lib",
        "crates/alert/src/relay",
        "crates/alert/src/send",
        "crates/balancer/src",
        "crates/cluster/src/leases",
        "crates/cluster/src/names",
        "crates/cluster/src/os",
        "crates/cluster/src/peers",
        "crates/cluster/src/storage",
        "crates/cluster/src/sync",
        "crates/kernel/src/nat/thread",
        "crates/kernel/src/neighbour",
        "crates/support/src/events",
        "crates/support/src/faults",
        "src/api/recorder",
        "src/api/tokens",
        "src/daemon",
        "src/director",
        "src/membership",
        "src/rollout",
    ],
    maker: r"events(\(\))?\s*\.record",
};

const PROBLEMS: Catalogue = Catalogue {
    name: "problems",
    paths: &[
        "crates/status/src/causes",
        "crates/status/src/headline",
        "crates/status/src/problems",
        "crates/status/src/redundancy",
        "crates/status/src/vip_monitor",
        "src/rollout/follow/status",
        "src/rollout/reload",
        "src/status/build",
    ],
    maker: r"\.(degraded|add_detected)\(",
};

const FINDINGS: Catalogue = Catalogue {
    name: "findings",
    paths: &[
        "crates/doctor/src",
        "crates/status/src/code",
        "crates/status/src/finding",
        "crates/status/src/problems",
        "src/director/overrides",
        "src/status/build/mirror",
        "src/status/build/problems",
    ],
    maker: r"Code::[A-Z]\w+\s*\.finding\((Object|object)",
};

const CONFIGURATION: Catalogue = Catalogue {
    name: "configuration",
    paths: &["crates/config/src", "crates/cluster/src/settings", "failover/src/keys", "src/cli/check"],
    maker: r"\bFault::new\(",
};

const CATALOGUES: [Catalogue; 4] = [EVENTS, PROBLEMS, FINDINGS, CONFIGURATION];

/// The results of checks keep their released text.
const RELEASED: [&str; 1] = ["the owner of the vip fails via {vip}"];

impl Catalogue {
    /// The messages by file.
    fn messages(&self) -> Vec<(String, Vec<String>)> {
        let of_file = |path: String| {
            let messages = literals(&path).into_iter().filter(Literal::is_message);
            let texts: Vec<_> = messages.map(|literal| literal.text).collect();
            (!texts.is_empty()).then_some((path, texts))
        };
        sources(self.paths).into_iter().filter_map(of_file).collect()
    }
}

#[test]
fn each_kind_of_message_matches_its_golden_file() {
    for catalogue in CATALOGUES {
        let mut text = String::new();
        for (path, messages) in catalogue.messages() {
            writeln!(text, "# {path}\n{}\n", messages.join("\n")).unwrap();
        }
        text.pop();
        fixtures::assert_golden(&format!("tests/messages/{}.txt", catalogue.name), &text);
    }
}

#[test]
fn no_file_makes_messages_outside_its_golden_file() {
    let all = sources(&["crates", "src"]);
    for Catalogue { name, paths, maker } in CATALOGUES {
        let maker = Regex::new(maker).unwrap();
        let listed = sources(paths);
        let mut others = all.iter().filter(|path| !listed.contains(path));
        let forgotten = others.find(|path| maker.is_match(&literals::product_code(path)));
        assert_eq!(forgotten, None, "add this file to the catalogue of {name}");
    }
}

#[test]
fn messages_use_the_terms_of_the_manual_and_are_no_chains_of_fragments() {
    // (a regular expression, what to write instead)
    let rules = [
        (r"\bDC\b", "leader"),
        (r"\bprompt", "tickle"),
        (r"\b(a|this|the other) standby\b|\bstandbys\b", "backup"),
        (r"\bvips\b|\b(a|the|its|this|no|each) vip\b", "VIP"),
        (r"\btake (it|one|CODE) out\b", "remove"),
        (r": .*: ", "a sentence with at most one colon"),
    ];
    let rules = rules.map(|(pattern, remedy)| (Regex::new(pattern).unwrap(), remedy));
    let code = Regex::new(r"`[^`]*`|\{[\w:.?#]*\}").unwrap();

    let mut faults = Vec::new();
    for (path, messages) in CATALOGUES.iter().flat_map(Catalogue::messages) {
        for message in messages.iter().filter(|message| !RELEASED.contains(&message.as_str())) {
            let prose = code.replace_all(message, "CODE");
            let broken = rules.iter().filter(|(pattern, _)| pattern.is_match(&prose));
            faults.extend(broken.map(|(_, remedy)| format!("{path}: {message}: write {remedy}")));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
