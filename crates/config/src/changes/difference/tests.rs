use std::fs;

use crate::{Config, Secret};

const FILE: &str = "\
[[service]]
name = 'http'
address = '192.0.2.1'
port = 80
forward = 'nat'
realservers = ['10.0.0.1', '10.0.0.2', { name = 'web3', address = '10.0.0.3' }]
monitor = { type = 'http', path = '/' }
[[alert]]
webhook = 'http://192.0.2.9/first'
[[alert]]
webhook = 'http://192.0.2.9/second'
";

fn lines(old: &Config, new: &Config) -> Vec<String> {
    new.differences(old).iter().map(ToString::to_string).collect()
}

fn between(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|text| Config { text: Secret::new(text.into()), ..Config::default() });
    lines(&old, &new)
}

#[test]
fn each_edit_is_named_in_the_words_of_the_file() {
    let cases: &[(&str, &str, &[&str])] = &[
        ("'/'", "'/helth'", &[r#"service http: monitor path "/" -> "/helth""#]),
        ("'/'", r#""/\u001b\n""#, &[r#"service http: monitor path "/" -> "/\u{1b}\n""#]),
        (", path = '/'", "", &[r#"service http: removed monitor path = "/""#]),
        ("'/'", "'/?token=x'", &["service http: changed monitor path"]),
        (
            "'/'",
            "'/', command = ['ping', '-ax']",
            &[r#"service http: added monitor command = ["ping", REDACTED]"#],
        ),
        ("80", "[80, 443]", &["service http: port 80 -> [80, 443]"]),
        (
            "{ type = 'http', path = '/' }",
            "'none'",
            &[r#"service http: monitor { path = "/", type = "http" } -> "none""#],
        ),
        ("'10.0.0.1', ", "", &[r#"service http: removed realserver 10.0.0.1 = { address = "10.0.0.1" }"#]),
        (
            "'10.0.0.2'",
            "{ address = '10.0.0.2', weight = 2 }",
            &["service http: added realserver 10.0.0.2 weight = 2"],
        ),
        ("10.0.0.3", "10.0.0.4", &[r#"service http: realserver web3 address "10.0.0.3" -> "10.0.0.4""#]),
        ("'10.0.0.1', '10.0.0.2'", "'10.0.0.2', '10.0.0.1'", &["service http: reordered realservers"]),
        ("second", "third", &["alert 2: changed webhook"]),
        (
            "'http://192.0.2.9/second'",
            "{ file = 'chat' }",
            &[r#"alert 2: webhook REDACTED -> { file = "chat" }"#],
        ),
        ("[[alert]]\nwebhook = 'http://192.0.2.9/first'\n", "", &["alert 1: removed"]),
        (
            "[[service]]",
            "[host]\nconntrack = true\n[[service]]",
            &["host: added", "host: added conntrack = true"],
        ),
    ];
    for (old, new, expected) in cases {
        assert_eq!(between(FILE, &FILE.replace(old, new)), *expected);
    }
}

#[test]
fn comments_and_layout_are_no_differences() {
    let table = FILE.replace(
        "monitor = { type = 'http', path = '/' }",
        "[service.monitor]\npath = '/' # root\ntype = 'http'",
    );
    let saved = format!("\u{feff}{}", table.replace('\'', "\"").replace('\n', "\r\n"));
    assert_eq!(between(FILE, &saved), [""; 0]);
}

#[test]
fn secrets_are_compared_but_not_shown() {
    let file = include_str!("../../../../../tests/config/secrets.toml");
    let added = between("", file).join("\n");
    assert!(added.contains("REDACTED") && !added.contains("MARKER"), "{added}");
    for (position, _) in file.match_indices("MARKER") {
        let mut other = file.to_owned();
        other.insert(position, 'x');
        let changed = between(file, &other);
        assert!(changed.len() == 1 && !changed[0].contains("MARKER"), "{changed:?}");
    }
}

#[test]
fn another_secret_in_a_separate_file_is_a_difference() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let file = format!("{FILE}[[alert]]\nwebhook = {{ file = '{}' }}", secret.path().display());
    let [old, same, new] = ["a", "a", "b"].map(|token| {
        fs::write(&secret, format!("https://192.0.2.9/{token}")).unwrap();
        Config::parse("lvsd.toml".as_ref(), file.as_bytes()).unwrap()
    });
    assert_eq!(lines(&old, &same), [""; 0]);
    assert_eq!(lines(&old, &new), [format!("file {}: changed", secret.path().display())]);
}
