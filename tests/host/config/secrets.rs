//! Secrets in the configuration, and in files of their own.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use fixtures::secrets::{FILES, TABLES, assert_no_marker, write_private};
use healthcheck::Check;
use lvsd::config::Config;
use tempfile::TempDir;

const CLUSTER: &str = "[cluster]\nname = 'c'\nnodes = [{ name = 'a', links = ['192.0.2.1'] }, { name = 'b', links = ['192.0.2.2'] }, \
                       { name = 'w', links = ['192.0.2.3'], role = 'witness' }]\n";

fn directory(files: &[(&str, &str)], config: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    write_private(directory.path(), &[files, &[("f", config)]].concat());
    directory
}

/// Returns whether the command has succeeded, and its standard error.
fn lvsd(directory: &TempDir, arguments: &[&str]) -> (bool, String) {
    let mut command = crate::lvsd_command();
    let output = command
        .args(arguments)
        .current_dir(directory)
        .env("STATE_DIRECTORY", directory.path())
        .output()
        .expect("lvsd runs");
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// What a daemon publishes about a file.
fn published(path: &Path, text: &str) -> String {
    match Config::parse(path, text.as_bytes()) {
        Ok(config) => config.warnings().iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        Err(report) => format!("{report}\n{report:?}\n{}", report.headline()),
    }
}

#[test]
fn no_missing_character_publishes_a_secret() {
    let directory = directory(&FILES, "");
    for index in 0..TABLES.len() {
        let mut text = TABLES.to_owned();
        text.remove(index);
        assert_no_marker(&text, &published(&directory.path().join("f"), &format!("{CLUSTER}{text}")));
    }
}

#[test]
fn a_secret_after_the_wrong_key_is_not_published() {
    let string = regex::Regex::new(r#""[^"\n]*""#).unwrap();
    for name in ["every-key", "monitors", "cluster"] {
        let path = crate::root().join(format!("tests/config/good/{name}.toml"));
        let valid = fs::read_to_string(&path).unwrap();
        for value in string.find_iter(&valid) {
            let mut text = valid.clone();
            text.replace_range(value.range(), r#"'smtp://u:MARKER"MARKER\@host:25'"#);
            assert_no_marker(value.as_str(), &published(&path, &text).to_uppercase());
        }
    }
}

#[test]
fn check_and_plan_quote_the_file_but_a_daemon_does_not() {
    let directory = directory(&FILES, &format!("{CLUSTER}{}", TABLES.replace("routing_key", "routing_ky")));
    for command in ["check", "plan"] {
        assert!(lvsd(&directory, &[command, "f"]).1.contains("routing_ky = \"MARKER11\""), "{command}");
    }
    let (_, log) = lvsd(&directory, &["run", "-c", "f"]);
    assert!(log.contains(":1: [[alert]] has no key") && log.contains("`lvsd check f`"), "{log}");
    assert_no_marker("log", &log);
}

#[test]
fn secrets_are_read_from_their_files_and_printed_as_paths() {
    let directory = directory(&FILES, &format!("{CLUSTER}{TABLES}"));
    let config = Config::load(&directory.path().join("f")).unwrap();
    let text = formats::print::print(&config);
    assert!(!text.contains("MARKER2") && !text.contains("4d 41"), "{text}");
    for config in [Config::parse(&config.path, text.as_bytes()).unwrap(), config] {
        let check = |index: usize| &config.services[0].realservers[index].monitors.as_ref().unwrap()[0].check;
        let (Check::Exchange(tcp), Check::Udp(udp)) = (check(1), check(3)) else { panic!("{config:?}") };
        assert_eq!(&*tcp.payload.expose(), b"X MARKER22\n");
        assert_eq!(&*udp.payload.expose(), b"MARKER23");
        assert!(!format!("{config:?}").contains("MARKER2"));
    }
}

#[test]
fn a_witness_needs_only_the_password_of_its_page() {
    for (files, node, is_valid) in [(1, "W", true), (1, "a", false), (0, "w", false)] {
        let directory = directory(&FILES[..files], &format!("{CLUSTER}{TABLES}"));
        let (has_passed, problems) = lvsd(&directory, &["check", "f", "--node", node]);
        assert_eq!(has_passed, is_valid, "{node}: {problems}");
    }
}

#[test]
fn a_realserver_needs_no_secret() {
    let service = "[[service]]\nname = 'web'\nvip = 'other'\nport = 80\nforward = 'dr'\nmonitor = 'tcp'\nrealservers = ['192.168.71.5']";
    let directory = directory(&[], &format!("{CLUSTER}{TABLES}{service}"));
    let (has_passed, problems) = lvsd(&directory, &["realserver", "setup", "-c", "f", "web"]);
    assert!(has_passed, "{problems}");
}

#[test]
fn check_warns_about_secrets_that_other_users_or_the_network_can_read() {
    // (monitor and further tables, whether the file has a secret, whether one is sent without TLS)
    let cases = [
        ("{ type = 'tcp', send = 'PING', contains = 'OK' }", false, false),
        ("{ type = 'tcp', send = 'PASS p', contains = 'OK' }", true, true),
        ("{ type = 'tls', send = 'PASS p', contains = 'OK' }", true, false),
        ("{ type = 'tcp', send = ['a LOGIN u ', { file = 'login' }], contains = 'OK' }", false, true),
        ("{ type = 'http', headers = { Accept = 'text/plain' } }", false, false),
        ("{ type = 'http', user = 'u', password_file = 'basic' }", false, true),
        ("{ type = 'https', headers = { X-Api-Key = 'p' } }", true, false),
        ("{ type = 'exec', command = '/bin/true', environment = { MYSQL_PWD = 'p' } }", true, false),
        ("'tcp'\n[[alert]]\nmail = 'a@b'\nsmtp = 'smtp://u:p@example.com'", true, true),
        (
            "'tcp'\n[[alert]]\nmail = 'a@b'\nsmtp = 'smtps://u@example.com'\npassword_file = 'smtp'",
            false,
            false,
        ),
        ("'tcp'\n[[alert]]\nwebhook = 'https://example.com/p'", true, false),
        ("'tcp'\n[[alert]]\nwebhook = { file = 'webhook' }", false, true),
    ];
    for (keys, has_secret, is_unencrypted) in cases {
        let file = format!(
            "[[service]]\nname = 's'\naddress = 'none'\nrealservers = ['192.0.2.10:80']\nmonitor = {keys}"
        );
        let directory = directory(&FILES, &file);
        for (mode, is_readable) in [(0o640, false), (0o644, has_secret)] {
            fs::set_permissions(directory.path().join("f"), Permissions::from_mode(mode)).unwrap();
            let (is_valid, text) = lvsd(&directory, &["check", "f"]);
            let found = (is_valid, text.contains("`chmod o= f`"), text.contains("without TLS"));
            assert_eq!(found, (true, is_readable, is_unencrypted), "{keys}: {text}");
        }
    }
}

#[test]
fn new_realservers_do_not_depend_on_the_files_that_the_configuration_names() {
    let files = [&FILES[..], &[("authkeys", "auth 1\n1 sha256 a key that is long enough")]].concat();
    let directory = directory(&files, &format!("{CLUSTER}{TABLES}"));
    let config = Config::load(&directory.path().join("f")).unwrap();
    let changed: Vec<_> = files.iter().map(|(name, _)| (*name, "half written")).collect();
    write_private(directory.path(), &changed);
    assert_eq!(config.with_discovered(&config.discovered).unwrap(), config);
    drop(directory);
    assert_eq!(config.with_discovered(&config.discovered).unwrap(), config);
}
