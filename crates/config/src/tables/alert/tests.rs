use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::{Config, Report};

/// Reads an alert beside the file `secret`.
fn parse(keys: &str, secret: &str) -> Result<Config, Report> {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, secret).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let text =
        format!("[[vip]]\nname = 'web'\naddresses = ['192.0.2.1/24']\ninterface = 'eth0'\n[[alert]]\n{keys}");
    Config::parse(&directory.path().join("lvsd.toml"), text.as_bytes())
}

#[test]
fn secrets_that_leave_the_machine_without_tls_cause_a_warning() {
    let table = [
        ("smtp = 'smtp://me:hidden@example.com'", true),
        ("smtp = 'smtp://me:hidden@example.com?tls=opportunistic'", true),
        ("smtp = 'smtp://me@example.com'\npassword_file = 'secret'", true),
        ("smtp = 'smtp://me:hidden@example.com?tls=required'", false),
        ("smtp = 'smtps://me:hidden@example.com'", false),
        ("smtp = 'smtp://me:hidden@[::1]'", false),
        ("smtp = 'smtp://example.com'", false),
        ("webhook = 'http://me:hidden@example.com'", true),
        ("webhook = 'http://example.com?token=hidden'", true),
        ("webhook = 'http://example.com/hidden'\nformat = 'slack'", true),
        ("webhook = 'http://example.com'\nformat = 'pagerduty'\nrouting_key = 'hidden'", true),
        ("webhook = 'http://example.com'\nheaders = { X-Api-Key = 'hidden' }", true),
        ("webhook = { file = 'secret' }", true),
        ("webhook = 'http://example.com/lvsd'\nheaders = { Accept = '*/*' }", false),
        ("webhook = 'http://me:hidden@localhost'", false),
        ("webhook = 'https://me:hidden@example.com'", false),
    ];
    for (keys, expected) in table {
        let mail = if keys.starts_with("smtp") { "mail = 'ops@example.com'" } else { "" };
        let config = parse(&format!("{keys}\n{mail}"), "http://example.com/hidden").unwrap();
        let text = format!("{:?} {:?}", config.warnings(), config.alerts);
        assert_eq!((text.contains("without TLS"), text.contains("hidden")), (expected, false), "{keys}");
    }
}

#[test]
fn a_problem_does_not_quote_the_file_of_a_secret() {
    let table = [
        ("webhook = { file = 'secret' }", "does not begin with http://"),
        ("webhook = 'https://a'\nheaders = { A = { file = 'secret' } }", "not a valid header value"),
        (
            "webhook = 'https://a'\nformat = 'pagerduty'\nrouting_key = { file = 'secret' }",
            "not a routing key",
        ),
        ("mail = 'a@b'\nsmtp = { file = 'secret' }", "not the URL of a mail server"),
        ("mail = 'a@b'\npassword_file = 'secret'", "has no user"),
        ("mail = 'a@b'\nsmtp = 'smtps://a:b@c'\npassword_file = 'secret'", "already has a password"),
    ];
    for (keys, expected) in table {
        let report = parse(keys, "hidden:\u{e9}").unwrap_err().with_excerpts(false).to_string();
        assert!(report.contains(expected) && !report.contains("hidden"), "{report}");
    }
}
