//! The imports of `src/` lead only downwards in the table of ARCHITECTURE.md, and form no circle within a folder. Tests are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

/// The code of each module, by its path below `crate`.
type Modules = BTreeMap<Vec<String>, String>;

fn read_modules(folder: &Path, parent: &[String], modules: &mut Modules) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if ["tests", "sample", "fake", "compatibility", "lib", "main"].contains(&name.as_str()) {
            continue;
        }
        let module = [parent, &[name]].concat();
        if path.is_dir() {
            read_modules(&path, &module, modules);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            modules.insert(module, fs::read_to_string(path).expect("a text"));
        }
    }
}

/// The paths that a module names with `crate::` or `super::`, made absolute.
fn imports(module: &[String], text: &str) -> Vec<Vec<String>> {
    static PATH: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\b((?:crate|super)(?:::\w+)*)(?:::\{([^;]*))?").expect("a pattern"));
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join(" ");
    let mut paths = Vec::new();
    for found in PATH.captures_iter(&code) {
        for item in found.get(2).map_or("", |list| list.as_str()).split(',') {
            let mut path = module.to_vec();
            for segment in
                found[1].split("::").chain(item.split([':', ' ', '{', '}'])).filter(|it| !it.is_empty())
            {
                match segment {
                    "crate" => path.clear(),
                    "super" => drop(path.pop()),
                    _ => path.push(segment.to_owned()),
                }
            }
            paths.push(path);
        }
    }
    paths
}

/// `layers` are the modules of `src/`, from the top.
fn violations(modules: &Modules, layers: &[&str]) -> Vec<String> {
    // An import counts as an edge between the two sibling modules in which its ends lie.
    let mut edges = BTreeMap::new();
    for (module, text) in modules {
        for path in imports(module, text) {
            let common = module.iter().zip(&path).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (module.get(..=common), path.get(..=common))
                && modules.contains_key(to)
            {
                edges.insert(
                    (from.join("::"), to.join("::")),
                    format!("{} imports {}", module.join("::"), path.join("::")),
                );
            }
        }
    }
    let layer = |name: &str| layers.iter().position(|layer| *layer == name);
    let upwards = edges.iter().filter(|((from, to), _)| layer(to) < layer(from));
    let mut found: Vec<_> = upwards.map(|(_, import)| format!("upwards: {import}")).collect();
    // What remains without the edges from sources and to sinks are the circles.
    loop {
        let (starts, ends): (BTreeSet<_>, BTreeSet<_>) = edges.keys().cloned().unzip();
        if starts == ends {
            break;
        }
        edges.retain(|(from, to), _| ends.contains(from) && starts.contains(to));
    }
    found.extend(edges.values().map(|import| format!("circle: {import}")));
    found
}

#[test]
fn no_import_goes_upwards_or_closes_a_circle() {
    let rows = include_str!("../../ARCHITECTURE.md").lines().filter_map(|line| line.strip_prefix("| `src/"));
    let layers: Vec<_> = rows.filter_map(|row| row.split(['/', '.']).next()).collect();
    let mut modules = Modules::new();
    read_modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &[], &mut modules);
    let present: BTreeSet<_> = modules.keys().map(|module| module[0].as_str()).collect();
    assert_eq!(
        present,
        layers.iter().copied().collect(),
        "the table of ARCHITECTURE.md lists each module of src/"
    );
    let found = violations(&modules, &layers);
    assert!(found.is_empty(), "move what both modules need into the lower module: {found:#?}");
}

#[test]
fn upward_imports_and_circles_are_found() {
    let files = [
        ("top", ""),
        ("top/a", "use super::{X, b::Y};"),
        ("top/b", "crate::top::a::f()"),
        ("low", "use crate::{top};"),
    ];
    let modules =
        files.map(|(path, code)| (path.split('/').map(str::to_owned).collect(), code.to_owned())).into();
    let expected =
        ["upwards: low imports top", "circle: top::a imports top::b::Y", "circle: top::b imports top::a::f"];
    assert_eq!(violations(&modules, &["top", "low"]), expected);
}
