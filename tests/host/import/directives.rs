//! No directive is lost without a note. The files in `complete` have no notes, and all their lines differ from the defaults.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use formats::import::{Converted, Error, Format, Options, convert};
use proptest::prelude::*;
use proptest::sample::Index;
use regex::Regex;

/// The format, the file that is changed, another file, and an expression for the names of directives.
type Case = (Format, &'static str, Option<&'static str>, &'static str);

const FIRST_WORD: &str = r"(?m)^\s*([a-zA-Z][\w-]*)";

const CASES: [Case; 7] = [
    (Format::Keepalived, "keepalived.conf", None, r"(?m)^\s*([a-zA-Z][\w-]*)\s"),
    (Format::Ldirectord, "ldirectord.cf", None, FIRST_WORD),
    // A variable can have any name.
    (Format::Mon, "mon.cf", None, r"(?m)^\s*([a-z]\w*)"),
    (Format::Heartbeat, "ha.cf", Some("haresources"), FIRST_WORD),
    (Format::Heartbeat, "haresources", Some("ha.cf"), r"(\w+)::"),
    (Format::Ipvsadm, "rules.sh", None, r"(?:(?m)^|--)([\w-]+)"),
    (Format::Cib, "cib.xml", None, r#"(?: name="|<)([\w-]+)"#),
];

fn text(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/import/complete").join(name))
        .unwrap()
}

/// Imports a case with another text. The result has no title, which would name the directory.
fn import((format, name, other, _): Case, changed: &str) -> Result<Converted, Error> {
    let directory = tempfile::tempdir().unwrap();
    let files = [(name, changed.to_owned())].into_iter().chain(other.map(|other| (other, text(other))));
    let write = |(name, text)| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path
    };
    let node = |name: &str, last| (name.to_owned(), vec![IpAddr::from([192, 0, 2, last])]);
    let options = Options {
        nodes: vec![node("lb1", 21), node("lb2", 22)],
        witnesses: vec![node("w", 23)],
        offline: true,
        ..Options::default()
    };
    let Converted { text, notes } = convert(format, &files.map(write).collect::<Vec<_>>(), options)?;
    Ok(Converted { text: text.split_once(env!("CARGO_PKG_VERSION")).unwrap().1.to_owned(), notes })
}

#[test]
fn each_line_changes_the_result() {
    for case @ (_, name, ..) in CASES {
        let text = text(name);
        let complete = import(case, &text).unwrap();
        assert!(complete.notes.is_empty(), "{:#?}", complete.notes);
        let lines: Vec<&str> = text.lines().collect();
        // The options name the nodes and their links.
        let is_in_options = |line: &str| line.starts_with("node ") || line.starts_with("ucast ");
        for (index, line) in
            lines.iter().enumerate().filter(|(_, line)| !line.is_empty() && !is_in_options(line))
        {
            let shorter = [&lines[..index], &lines[index + 1..]].concat().join("\n");
            assert_ne!(import(case, &shorter).as_ref(), Ok(&complete), "{name} without {line:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    fn a_misspelt_directive_is_reported(position: Index, letter in "[jqz]") {
        for case @ (_, name, _, directives) in CASES {
            let text = text(name);
            for directive in Regex::new(directives).unwrap().captures_iter(&text).filter_map(|found| found.get(1)) {
                let mut misspelt = text.clone();
                misspelt.insert_str(directive.start() + 1 + position.index(directive.len()), &letter);
                let is_silent = import(case, &misspelt).is_ok_and(|result| result.notes.is_empty());
                prop_assert!(!is_silent, "{} at byte {} of {}", directive.as_str(), directive.start(), name);
            }
        }
    }
}
