//! The modules of a folder form no import circle in any product crate, and the imports of `src/` lead only downwards in the table of
//! ARCHITECTURE.md. An import counts for the module that defines the item, even if it goes through a re-export. Unit tests are exempt, and
//! a module may use what its ancestors define.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

const EXEMPT_MODULES: &[&str] = &["tests", "sample", "fake", "test_network", "compatibility", "main"];

/// The segments of a path below `crate`.
type ItemPath = Vec<String>;

struct Import {
    path: ItemPath,
    /// The name by which the importing module knows the item; `*` for a glob.
    name: String,
}

/// Flattens a use tree such as `super::{a, b::{C, D as E}}`, which stands in `module`.
fn flatten(module: &[String], tree: &str) -> Vec<Import> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\w+|[{},*]").expect("a pattern"));
    let mut tokens = TOKEN.find_iter(tree).map(|token| token.as_str()).chain([","]);
    let mut imports = Vec::new();
    let mut prefixes = Vec::new();
    let mut path = module.to_vec();
    let mut name = None;
    while let Some(token) = tokens.next() {
        match token {
            "{" => prefixes.push(path.clone()),
            "," | "}" => {
                if let Some(name) = name.take() {
                    imports.push(Import { path, name });
                }
                if token == "}" {
                    prefixes.pop();
                }
                path = prefixes.last().cloned().unwrap_or_default();
            }
            "crate" => path.clear(),
            "super" => {
                path.pop();
            }
            "self" => name = path.last().cloned(),
            "as" => name = tokens.next().map(str::to_owned),
            "*" => name = Some(token.to_owned()),
            _ => {
                path.push(token.to_owned());
                name = Some(token.to_owned());
            }
        }
    }
    imports
}

struct Module {
    /// The `use` declarations at the top level. Other modules can import through them, and child modules even through the private ones.
    uses: Vec<Import>,
    /// All paths that begin with `crate::` or `super::`.
    imports: Vec<Import>,
    public_items: BTreeSet<String>,
}

impl Module {
    fn parse(path: &[String], text: &str) -> Self {
        static USE: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"(?m)^(?:pub\S* )?use ([^;]*)").expect("a pattern"));
        static PATH: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"\b(?:crate|super)(?:::\w+)*(?:::\{[^;]*)?").expect("a pattern"));
        static ITEM: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"pub\S* (?:(?:async|const|enum|fn|static|struct|trait|type) )+(\w+)")
                .expect("a pattern")
        });

        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
        Self {
            uses: USE.captures_iter(&code).flat_map(|found| flatten(path, &found[1])).collect(),
            imports: PATH.find_iter(&code).flat_map(|found| flatten(path, found.as_str())).collect(),
            public_items: ITEM.captures_iter(&code).map(|found| found[1].to_owned()).collect(),
        }
    }
}

/// A dependency between two modules of the same folder. Each includes its descendants.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    from: String,
    to: String,
}

/// Each edge with a description of one import that causes it.
type Edges = BTreeMap<Edge, String>;

#[derive(Default)]
struct Crate {
    modules: BTreeMap<ItemPath, Module>,
}

impl Crate {
    fn read(folder: &Path) -> Self {
        let root = fs::read_to_string(folder.join("lib.rs"));
        let mut code = Self::default();
        code.add(Vec::new(), &root.expect("the root of a crate"));
        code.add_folder(folder, &[]);
        code
    }

    fn add(&mut self, path: ItemPath, text: &str) {
        let module = Module::parse(&path, text);
        self.modules.insert(path, module);
    }

    fn add_folder(&mut self, folder: &Path, parent: &[String]) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            if name == "lib" || EXEMPT_MODULES.contains(&name.as_str()) {
                continue;
            }
            let module = [parent, &[name]].concat();
            if path.is_dir() {
                self.add_folder(&path, &module);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                self.add(module, &fs::read_to_string(path).expect("a text"));
            }
        }
    }

    /// The path from which `module` imports `name`, if it does.
    fn origin(&self, module: &[String], name: &str) -> Option<ItemPath> {
        for import in &self.modules.get(module)?.uses {
            if import.name == name {
                return Some(import.path.clone());
            }
            if import.name == "*"
                && let Some(source) = self.modules.get(&import.path)
                && source.public_items.contains(name)
            {
                return Some([import.path.as_slice(), &[name.to_owned()]].concat());
            }
        }
        None
    }

    /// Follows re-exports to the definition of an item.
    fn resolve(&self, path: &[String]) -> ItemPath {
        let mut resolved = Vec::new();
        for segment in path {
            let origin = self.origin(&resolved, segment);
            resolved.push(segment.clone());
            // An item can have the name of its module or crate, as in `use diff::diff`.
            if let Some(origin) = origin
                && !origin.starts_with(&resolved)
                && !self.modules.contains_key(&resolved)
            {
                resolved = self.resolve(&origin);
            }
        }
        resolved
    }

    fn edges(&self) -> Edges {
        let mut edges = Edges::new();
        for (importer, module) in &self.modules {
            for import in &module.imports {
                // A re-export in another folder makes the importer depend on that folder, too.
                for target in [&import.path, &self.resolve(&import.path)] {
                    let common = importer.iter().zip(target).take_while(|(a, b)| a == b).count();
                    if let Some(from) = importer.get(..=common)
                        && let Some(to) = target.get(..=common)
                        && self.modules.contains_key(to)
                    {
                        let edge = Edge { from: from.join("::"), to: to.join("::") };
                        edges.insert(edge, format!("{} imports {}", importer.join("::"), target.join("::")));
                    }
                }
            }
        }
        edges
    }

    /// `layers` are the modules of the crate's root, from the top.
    fn upward_imports(&self, layers: &[&str]) -> Vec<String> {
        let layer = |name: &str| layers.iter().position(|layer| *layer == name);
        let mut edges = self.edges();
        edges.retain(|edge, _| layer(&edge.to) < layer(&edge.from));
        edges.into_values().collect()
    }

    fn circular_imports(&self) -> Vec<String> {
        let mut edges = self.edges();
        // What remains without the edges from sources and to sinks are the circles.
        loop {
            let starts: BTreeSet<_> = edges.keys().map(|edge| edge.from.clone()).collect();
            let ends: BTreeSet<_> = edges.keys().map(|edge| edge.to.clone()).collect();
            if starts == ends {
                return edges.into_values().collect();
            }
            edges.retain(|edge, _| ends.contains(&edge.from) && starts.contains(&edge.to));
        }
    }
}

#[test]
fn no_import_goes_upwards() {
    let architecture = include_str!("../../ARCHITECTURE.md");
    let table = architecture.split("\n\n").find(|block| block.starts_with("| module |")).unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `src/")?.split('/').next());
    // The command line is above the whole library.
    let layers: Vec<_> = ["cli"].into_iter().chain(rows).collect();
    let code = Crate::read(&fixtures::repository().join("src"));
    let present: BTreeSet<_> =
        code.modules.keys().filter_map(|path| path.first()).map(String::as_str).collect();
    assert_eq!(
        present,
        layers.iter().copied().collect(),
        "the table of ARCHITECTURE.md lists each module of src/"
    );
    let found = code.upward_imports(&layers);
    assert!(found.is_empty(), "move what both modules need into the lower module: {found:#?}");
}

#[test]
fn no_import_closes_a_circle() {
    let mut found = Vec::new();
    for folder in crate::crates::folders() {
        for import in Crate::read(&folder.join("src")).circular_imports() {
            found.push(format!("{}: {import}", folder.display()));
        }
    }
    assert!(found.is_empty(), "move what both modules need into one of them, or into a third: {found:#?}");
}

fn sample(files: &[(&str, &str)]) -> Crate {
    let mut code = Crate::default();
    for (path, text) in files {
        code.add(path.split_terminator('/').map(str::to_owned).collect(), text);
    }
    code
}

#[test]
fn upward_imports_and_circles_are_found() {
    let code = sample(&[
        ("top", ""),
        ("top/a", "use super::{X, b::Y};"),
        ("top/b", "crate::top::a::f()"),
        ("low", "use crate::{top};"),
    ]);
    assert_eq!(code.upward_imports(&["top", "low"]), ["low imports top"]);
    assert_eq!(code.circular_imports(), ["top::a imports top::b::Y", "top::b imports top::a::f"]);
}

#[test]
fn a_re_export_hides_no_circle() {
    let code = sample(&[
        ("", "pub use a::{a, inner::{Other, A}};\nuse b::B as Renamed;\npub use c::*;"),
        ("a", "use crate::Renamed;"),
        ("b", "use super::C;"),
        ("c", "pub struct C(crate::A);"),
        ("outside", "use crate::{A, a};"),
    ]);
    assert_eq!(code.circular_imports(), ["a imports b::B", "b imports c::C", "c imports a::inner::A"]);
}
