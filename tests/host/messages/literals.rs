//! Finds the string literals in the source of the product.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use crate::root;

/// The names of files and folders that only tests use.
const TEST_CODE: [&str; 5] = ["tests", "sample", "fake", "test_network", "arbitrary"];

/// A comment, a raw string, a character, a string, or the name of a function.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let raw_string = r##"\br#"(?s:.*?)"#|\br"[^"]*""##;
    let string = r#""(?<string>(?s:\\.|[^"\\])*)""#;
    Regex::new(&format!(r"//.*|{raw_string}|'(?:\\.|[^'\\])'|{string}|\bfn (?<function>\w+)")).unwrap()
});
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\\\n\s*").unwrap());
static TEST_MODULE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"#\[cfg\(test\)\]\s*(pub\S* )?mod \w+ \{").unwrap());
/// The code before a text for developers.
static INTERNAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(expect\(|reason = |as = |(debug|trace)!\([^;]*)\s*$").unwrap());
static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
    let programs = "ssh|ip|nft|sysctl|systemctl|journalctl|tcpdump|echo|mkdir|iptables|firewall-cmd|kubectl|nmcli|meta|tc";
    Regex::new(&format!(r"^({programs}) |^lvsd (explain|vip|cluster|node|realserver|ipvs|apply|doctor \{{)"))
        .unwrap()
});

pub(super) struct Literal {
    /// The text with its placeholders.
    pub(super) text: String,
    /// The name of the last function that begins before the text.
    pub(super) function: String,
}

impl Literal {
    /// Whether the text has at least three words, and is no command.
    pub(super) fn is_message(&self) -> bool {
        let is_word =
            |word: &&str| word.trim_end_matches([',', ';', ':', '.']).chars().all(char::is_alphabetic);
        self.text.split_whitespace().filter(is_word).count() >= 3 && !COMMAND.is_match(&self.text)
    }
}

/// The files of the product at these paths, each of which names a module or a folder. The result is sorted.
pub(super) fn sources(paths: &[&str]) -> Vec<String> {
    let mut files = Vec::new();
    for path in paths {
        let known = files.len();
        add_sources(path, &mut files);
        assert!(files.len() > known, "{path} has no source");
    }
    files.sort();
    files
}

fn add_sources(module: &str, files: &mut Vec<String>) {
    let file = format!("{module}.rs");
    if root().join(&file).is_file() {
        files.push(file);
    }
    let Ok(entries) = fs::read_dir(root().join(module)) else { return };
    let stem = |path: &Path| path.file_stem().unwrap().to_str().unwrap().to_owned();
    let mut children: Vec<_> = entries.map(|entry| stem(&entry.unwrap().path())).collect();
    children.sort();
    children.dedup();
    for child in children.iter().filter(|child| !TEST_CODE.contains(&child.as_str())) {
        add_sources(&format!("{module}/{child}"), files);
    }
}

/// A file without its tests.
pub(super) fn product_code(path: &str) -> String {
    let mut code = fs::read_to_string(root().join(path)).unwrap();
    if let Some(tests) = TEST_MODULE.find(&code) {
        code.truncate(tests.start());
    }
    code
}

pub(super) fn literals(path: &str) -> Vec<Literal> {
    let code = product_code(path);
    let mut literals = Vec::new();
    let mut function = "";
    let mut last_end = 0;
    for token in TOKEN.captures_iter(&code) {
        let range = token.get(0).unwrap().range();
        if let Some(name) = token.name("function") {
            function = name.as_str();
        }
        if let Some(string) = token.name("string")
            && !INTERNAL.is_match(&code[last_end..range.start])
        {
            let text = CONTINUATION.replace_all(string.as_str(), "").replace("\\\"", "\"");
            literals.push(Literal { text, function: function.to_owned() });
        }
        last_end = range.end;
    }
    literals
}
