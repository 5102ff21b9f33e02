//! The archive of `lvsd report`.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use flate2::read::GzDecoder;
use formats::xml::XML;
use jiff::Timestamp;
use lvsd::api::{Socket, StatusApi};
use lvsd::config::Config;
use lvsd::status::Status;
use lvsd::support::events::{Events, Kind};
use lvsd::support::watchdog::Watchdog;
use tokio::sync::{mpsc, watch};

/// All its secrets contain the word `secret`.
const FILE: &str = r#"
# webhook = "https://alerts.example.com/secret-0"
[[vip]]
name = "web"
addresses = ["192.0.2.205/24"]
interface = "eth0"

[[service]]
name = "http"
vip = "web"
port = 80
forward = "nat"
realservers = ["192.0.2.220"]
monitor = { type = "http", path = "/?token=secret-1", headers = { Authorization = "Bearer secret-2" } }

[[alert]]
webhook = "ftp://alerts.example.com/secret-3"
"#;

/// Prints what a daemon logs that was started with a misspelt key, and the arguments.
const JOURNALCTL: &str = r#"#!/bin/sh
echo "arguments: $*"
cat <<END
2026-12-20T22:00:00.000000+00:00 a lvsd[1]: /etc/lvsd/lvsd.toml:17:1: [[alert]] has no key "webhok"
2026-12-20T22:00:00.000000+00:00 a lvsd[1]:     webhok = "secret-4"
2026-12-20T22:00:00.000000+00:00 a systemd[1]: lvsd.service: Failed with result 'exit-code'.
END
"#;

/// Writes the program `journalctl`.
fn write_journalctl(directory: &Path) {
    let path = directory.join("journalctl");
    std::fs::write(&path, JOURNALCTL).expect("a writable directory");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).expect("a mode");
}

fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lvsd"));
    command.args(["--socket", "socket", "--node", "a/b", "report", "-c", "lvsd.toml"]).args(arguments);
    command.current_dir(directory).env("STATE_DIRECTORY", directory);
    command
}

fn report(directory: &Path, arguments: &[&str]) -> Output {
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").expect("PATH is set"));
    let output = command(directory, arguments).env("PATH", path).output().expect("lvsd runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output
}

/// Returns the files of an archive, without their directory.
fn unpack(archive: &[u8]) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive));
    let entries = archive.entries().expect("an archive").map(|entry| {
        let mut entry = entry.expect("a complete archive");
        let path = entry.path().expect("a path").into_owned();
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let mut text = String::new();
        entry.read_to_string(&mut text).expect("UTF-8");
        (name, text)
    });
    entries.collect()
}

#[test]
fn the_archive_has_the_data_of_the_daemon_but_no_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    std::fs::write(directory.join("lvsd.toml"), FILE).unwrap();
    write_journalctl(directory);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let entered = runtime.enter();
    let events = Events::default();
    let problem = "lvsd.toml:17:11: \"secret-5\" is not a URL\n    webhook = \"secret-5\"\n";
    events.record(Kind::Refused, "lvsd.toml", problem, "reload");
    let snapshot = Status::empty("a".into(), &Config::default(), Timestamp::UNIX_EPOCH);
    let (_, status) = watch::channel(Arc::new(snapshot));
    let socket = Socket::bind(&directory.join("socket")).unwrap();
    let api = StatusApi::new(status, events, Watchdog::default());
    runtime.spawn(socket.serve(mpsc::channel(1).0, crate::idle_rollout(), api, XML, std::future::pending()));
    drop(entered);

    let printed = String::from_utf8(report(directory, &[]).stdout).unwrap();
    let (name, summary) = printed.split_once('\n').unwrap();
    assert!(name.starts_with("lvsd-report-a-b-") && name.ends_with(".tar.gz"), "{name}");
    assert!(summary.starts_with("left out: "), "{summary}");
    let path = directory.join(name);
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let files = unpack(&std::fs::read(path).unwrap());
    for (name, text) in &files {
        assert!(!text.contains("secret"), "{name}: {text}");
    }
    // (file, part of its content)
    let table = [
        ("lvsd.toml", "headers = { Authorization = \"REDACTED\" } }\n"),
        ("check.txt", "lvsd.toml:17:11: this URL does not begin with http:// or https://"),
        ("status.json", "\"node\": \"a\""),
        ("events.json", "\"kind\": \"refused\""),
        ("alerts.txt", "OK"),
        ("versions.txt", concat!("$ lvsd --version\nlvsd ", env!("CARGO_PKG_VERSION"))),
        ("journal.txt", "arguments: --unit=lvsd --unit=lvsd-witness "),
        ("journal.txt", "Failed with result 'exit-code'"),
    ];
    for (name, part) in table {
        assert!(files[name].contains(part), "{name}: {}", files[name]);
    }
    runtime.shutdown_background();
}

#[test]
fn missing_data_does_not_prevent_a_report() {
    let directory = tempfile::tempdir().unwrap();
    let Output { stdout, stderr, .. } = report(directory.path(), &["--output", "-"]);
    let summary = String::from_utf8(stderr).unwrap();
    assert!(summary.contains("incomplete, with the reason in the file: lvsd.toml, status.json"), "{summary}");
    let files = unpack(&stdout);
    assert_eq!(files["lvsd.toml"], "# lvsd.toml: No such file or directory (os error 2)\n");
    assert!(files["status.json"].contains("no daemon answers at socket"), "{}", files["status.json"]);
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn programs_in_the_current_directory_do_not_run() {
    let directory = tempfile::tempdir().unwrap();
    write_journalctl(directory.path());
    for path in [None, Some(""), Some(":/usr/bin"), Some("/usr/bin:")] {
        let mut command = command(directory.path(), &["--output", "-"]);
        command.env_remove("PATH").envs(path.map(|path| ("PATH", path)));
        let files = unpack(&command.output().unwrap().stdout);
        assert!(!files["journal.txt"].contains("arguments: "), "{path:?}: {}", files["journal.txt"]);
    }
}
