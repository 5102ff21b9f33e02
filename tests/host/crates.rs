//! ARCHITECTURE.md shows the crates as they are, and the guides for contributors name files that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use fixtures::repository;
use regex::Regex;

const ARCHITECTURE: &str = include_str!("../../ARCHITECTURE.md");

/// A crate with more lines takes too long to compile and to understand.
const MAX_LINES: usize = 30_000;

/// The crates that each crate uses, by their short names.
type Graph = BTreeMap<String, BTreeSet<String>>;

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path())
}

/// The folders of the crates of the product.
pub(crate) fn folders() -> Vec<PathBuf> {
    let at_the_top = ["", "failover", "healthcheck", "ipvs"].map(|name| repository().join(name));
    at_the_top.into_iter().chain(entries(&repository().join("crates"))).collect()
}

fn graph_of_manifests() -> Graph {
    let mut graph = Graph::new();
    for folder in folders() {
        let text = fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest");
        let manifest: toml::Table = text.parse().expect("TOML");
        let package = manifest.get("package").and_then(|package| package.get("name")?.as_str());
        let name = package.expect("a name").trim_start_matches("lvsd-");
        let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table).expect("a table");
        let used = dependencies.keys().filter_map(|key| key.strip_prefix("lvsd-"));
        graph.insert(name.to_owned(), used.map(str::to_owned).collect());
    }
    graph
}

/// Whether a crate uses another, directly or through further crates.
fn reaches(graph: &Graph, from: &str, to: &str) -> bool {
    graph.get(from).into_iter().flatten().any(|next| next == to || reaches(graph, next, to))
}

#[test]
fn the_graph_has_an_arrow_for_each_use_that_no_other_arrows_imply() {
    let graph = graph_of_manifests();
    let mut expected = BTreeSet::new();
    for (user, used) in &graph {
        for name in used {
            let is_implied = used.iter().any(|other| reaches(&graph, other, name));
            if !is_implied {
                expected.insert((user.as_str(), name.as_str()));
            }
        }
    }

    let drawing = ARCHITECTURE.split("```").find(|block| block.starts_with("mermaid")).unwrap();
    let mut drawn = BTreeSet::new();
    for (user, used) in drawing.lines().filter_map(|line| line.trim().split_once(" --> ")) {
        drawn.extend(used.split(" & ").map(|name| (user, name)));
    }
    assert_eq!(drawn, expected, "the graph in ARCHITECTURE.md, and that of the manifests");
}

/// The lines of a file or a folder, with comments but without tests.
fn product_lines(path: &Path) -> usize {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return 0;
    }
    if path.is_dir() {
        return entries(path).map(|entry| product_lines(&entry)).sum();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return 0;
    }
    let text = fs::read_to_string(path).expect("a text");
    text.lines().take_while(|line| !line.ends_with("mod tests {")).count()
}

#[test]
fn no_crate_is_too_large() {
    for folder in folders() {
        let source = folder.join("src");
        // The command line is compiled apart from the library.
        let command_line = product_lines(&source.join("cli"));
        let library = product_lines(&source) - command_line;
        assert!(library > 0, "{} has no code", source.display());
        assert!(library.max(command_line) <= MAX_LINES, "split {}", source.display());
    }
}

#[test]
fn the_guides_for_contributors_name_files_that_exist() {
    let path = Regex::new(r"`((?:crates|docs|failover|healthcheck|ipvs|src|tests)/[a-z0-9_./-]*)`").unwrap();
    let mut missing = Vec::new();
    for guide in [ARCHITECTURE, include_str!("../../CONTRIBUTING.md")] {
        let named: Vec<_> = path.captures_iter(guide).map(|found| found[1].to_owned()).collect();
        assert!(!named.is_empty());
        missing.extend(named.into_iter().filter(|name| !repository().join(name).exists()));
    }
    assert_eq!(missing, [""; 0]);
}
