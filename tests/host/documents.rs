//! The links and the example configurations of all Markdown files.

use std::collections::{HashMap, HashSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use regex::Regex;

use crate::root;

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a readable directory");
    entries.map(|entry| entry.expect("a directory entry").path()).collect()
}

/// The text of each document, by its canonical path.
fn documents() -> HashMap<PathBuf, String> {
    let mut pending = entries(root());
    let folders = ["benches", "deploy", "docs", "packaging", "tests"];
    pending.retain(|path| path.is_file() || folders.iter().any(|folder| path.ends_with(folder)));
    let mut texts = HashMap::new();
    while let Some(path) = pending.pop() {
        // Fuzzing has a build directory of its own.
        if path.is_dir() && !path.ends_with("target") {
            pending.extend(entries(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let text = fs::read_to_string(&path).expect("a readable document");
            texts.insert(path.canonicalize().expect("an existing file"), text);
        }
    }
    assert!(texts.keys().any(|path| path.ends_with("docs/start/first-director.md")));
    texts
}

/// The anchors that GitHub gives the headings. A repeated heading gets a number.
fn anchors(markdown: &str) -> HashSet<String> {
    let mut found = HashSet::new();
    let mut heading = String::new();
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|c| c.is_alphanumeric() || " -_".contains(c));
                let base = heading.to_lowercase().replace(' ', "-");
                let (mut anchor, mut number) = (base.clone(), 0);
                while !found.insert(anchor) {
                    number += 1;
                    anchor = format!("{base}-{number}");
                }
            }
            _ => {}
        }
    }
    found
}

#[test]
fn each_link_leads_to_a_file_and_its_heading() {
    let documents = documents();
    let headings: HashMap<_, _> =
        documents.iter().map(|(path, text)| (path.clone(), anchors(text))).collect();
    let mut broken = Vec::new();
    for (path, text) in &documents {
        for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
            let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else {
                continue;
            };
            let link: &str = &dest_url;
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            let exists = target.canonicalize().is_ok_and(|target| {
                anchor.is_empty() || headings.get(&target).is_some_and(|it| it.contains(anchor))
            });
            if !exists && !link.contains("://") {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_table_of_contents_has_each_page() {
    // Released alert rules link to the last one, which only leads to its successor.
    const UNLISTED: [&str; 2] = ["SUMMARY.md", "routed-vips.md"];
    let manual = root().join("docs").canonicalize().unwrap();
    let contents = fs::read_to_string(manual.join("SUMMARY.md")).unwrap();
    for path in documents().keys() {
        let Ok(page) = path.strip_prefix(&manual) else { continue };
        let page = page.to_str().unwrap();
        assert!(
            contents.contains(&format!("]({page})")) || UNLISTED.contains(&page),
            "docs/SUMMARY.md lacks {page}"
        );
    }
}

/// A link to a file of `configs`, followed by a copy of that file. GitHub cannot include files in a page.
fn copied_example() -> Regex {
    Regex::new(r"(?s)\]\(\.\./\.\./(configs/[\w.-]+)\):\n\n```toml\n(.*?\n)```\n")
        .expect("a valid expression")
}

#[test]
fn each_recipe_shows_its_current_file() {
    let copied = copied_example();
    let mut count = 0;
    for (path, text) in documents() {
        for (_, [file, copy]) in copied.captures_iter(&text).map(|it| it.extract()) {
            assert_eq!(copy, fs::read_to_string(root().join(file)).unwrap(), "{}", path.display());
            count += 1;
        }
    }
    assert!(count >= 8, "only {count} copies were found");
}

/// The test of the import renews the expected result, and the manual has to follow it.
#[test]
fn the_example_of_keepalived_shows_what_the_import_writes() {
    const FILES: [&str; 4] =
        ["files/lb1.conf", "files/common/vrrp.conf", "files/common/services.conf", "keepalived-pair.toml"];
    let files = FILES.map(|name| fs::read_to_string(root().join("tests/import").join(name)).unwrap());
    let page = fs::read_to_string(root().join("docs/migration/keepalived.md")).unwrap();
    let block = Regex::new(r"(?s)```text\n(.*?)\n```\n").unwrap();
    let mut count = 0;
    for (_, [excerpt]) in block.captures_iter(&page).map(|it| it.extract()) {
        // The page writes out an `include`, so one excerpt can have paragraphs of several files.
        for paragraph in excerpt.split("\n\n") {
            let lines = format!("{paragraph}\n");
            assert!(files.iter().any(|file| file.contains(&lines)), "tests/import lacks:\n{lines}");
        }
        count += 1;
    }
    assert!(count >= 4, "only {count} excerpts were found");
}

/// Examples are the `toml` blocks, and the here-documents that write a `.toml` file. Mark a block of single keys as `text`.
#[test]
fn each_example_is_valid_without_warnings() {
    const VIP: &str = "[[vip]]\nname = 'web'\naddresses = ['192.0.2.205/24']\ninterface = 'eth0'\n";
    let block = Regex::new(r"(?s)(?:```toml|\.toml <<'END')\n(.*?\n) *(?:```|END)\n").unwrap();
    let secret = Regex::new(r#"file *= "([\w-]+)""#).unwrap();
    // This machine need not have mon.
    let mon_program = Regex::new(r"/usr/lib/mon/[\w./]+").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    };
    write("authkeys", "auth 1\n1 sha256 it is long enough\n");

    let mut count = 0;
    let copied = copied_example();
    for (path, text) in documents() {
        // The files of `configs` have tests of their own.
        let text = copied.replace_all(&text, "");
        for (_, [example]) in block.captures_iter(&text).map(|it| it.extract()) {
            for (_, [name]) in secret.captures_iter(example).map(|it| it.extract()) {
                let content = match name {
                    "tokens" => "visitor operate 0123456789abcdef0123456789abcdef\n",
                    _ if name.ends_with("-url") => "https://example.com/hook\n",
                    _ => "0123456789abcdef0123456789abcdef\n",
                };
                write(name, content);
            }
            let vip = if example.contains("[[vip]]") { "" } else { VIP };
            write("lvsd.toml", &format!("{}{vip}", mon_program.replace_all(example, "/bin/true")));
            let mut command = crate::lvsd_command();
            let output = command.arg("check").arg(directory.path().join("lvsd.toml")).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && stderr.is_empty(), "{}:\n{example}\n{stderr}", path.display());
            count += 1;
        }
    }
    assert!(count >= 8, "only {count} examples were found");
}
