//! The output and the exit status of `lvsd status`.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use formats::xml::XML;
use jiff::Timestamp;
use lvsd::api::{Socket, StatusApi};
use lvsd::config::Config;
use lvsd::status::{Finding, Health, Status, Topic};
use lvsd::support::events::Events;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

fn status(health: Health) -> Status {
    let mut status = Status::empty("litsha21".into(), &Config::default(), Timestamp::UNIX_EPOCH);
    status.health = health;
    if health != Health::Ok {
        status.problems.push(Finding {
            code: "status_problem".into(),
            effect: "`lvsd status` says what clients notice".into(),
            severity: health,
            object: "service http".into(),
            what: "\u{1b}]0;owned\u{7}\u{9b}2J".into(),
            command: String::new(),
            since: Timestamp::UNIX_EPOCH,
            topic: Topic::Other,
        });
    }
    status
}

fn lvsd(socket: &Path, arguments: &[&str]) -> Command {
    let mut command = crate::lvsd_command();
    command.arg("--socket").arg(socket).arg("status").args(arguments);
    command
}

/// Serves a status on a control socket while `test` runs with the socket's path.
fn with_daemon(snapshot: Status, test: impl FnOnce(&Path)) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("socket");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let guard = runtime.enter();
    let (requests, _inbox) = mpsc::channel(1);
    let (_, status) = watch::channel(Arc::new(snapshot));
    let view = StatusApi::new(status, Events::default(), support::watchdog::Watchdog::default());
    let socket = Socket::bind(&path).expect("the path is free");
    runtime.spawn(socket.serve(requests, crate::idle_rollout(), view, XML, std::future::pending()));
    drop(guard);
    test(&path);
    runtime.shutdown_background();
}

fn output(mut command: Command) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = command.output().expect("lvsd runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8 output");
    (status.code(), text(stdout), text(stderr))
}

/// Reads a status in which each problem is a cause of its own.
fn without_causes(json: &str) -> Status {
    let status: Status = serde_json::from_str(json).expect("a status");
    assert_eq!(status.causes.as_ref().map(Vec::len), Some(status.problems.len()));
    Status { causes: None, causes_omitted: None, ..status }
}

/// The status of the director `a`, whose witness `c` is dead.
fn cluster() -> Status {
    serde_json::from_str(include_str!("../../src/director/tests/golden/cluster.json")).expect("a status")
}

fn run(socket: &Path, line: &str) -> (Option<i32>, String, String) {
    let mut command = crate::lvsd_command();
    command.arg("--socket").arg(socket).args(line.split(' '));
    output(command)
}

#[test]
fn the_exit_status_reflects_the_health() {
    for (health, expected, beginning) in [
        (Health::Ok, 0, "OK  "),
        (Health::Degraded, 2, "DEGRADED(1)  "),
        (Health::Critical, 2, "CRITICAL(1)  "),
    ] {
        with_daemon(status(health), |socket| {
            let (code, stdout, stderr) = output(lvsd(socket, &[]));
            assert_eq!((code, stderr.as_str()), (Some(expected), ""), "{health:?}");
            assert!(stdout.starts_with(beginning), "{stdout}");
            assert!(!stdout.contains(|c: char| c != '\n' && c.is_control()), "{stdout:?}");

            let (code, stdout, _) = output(lvsd(socket, &["--json"]));
            assert_eq!(code, Some(expected), "{health:?}");
            assert_eq!(without_causes(&stdout), status(health));
            assert!(!stdout.contains(|c: char| c != '\n' && c.is_control()), "{stdout:?}");
        });
    }
}

#[test]
fn status_without_a_daemon_fails() {
    let (code, stdout, stderr) = output(lvsd(Path::new("/nonexistent/lvsd.sock"), &[]));
    assert_eq!((code, stdout.as_str()), (Some(1), ""));
    assert!(stderr.contains("no daemon answers at /nonexistent/lvsd.sock"), "{stderr}");
}

#[test]
fn a_user_without_access_is_told_the_socket_and_the_remedy() {
    with_daemon(status(Health::Ok), |socket| {
        fs::set_permissions(socket, Permissions::from_mode(0o000)).unwrap();
        for arguments in [&["status"][..], &["events"], &["reload"], &["plan", "configs/nat.toml"]] {
            let mut command = crate::lvsd_command();
            if nix::unistd::geteuid().is_root() {
                // Only this capability lets root write regardless of permissions.
                command = Command::new("setpriv");
                command.args([
                    "--bounding-set=-dac_override",
                    "--inh-caps=-dac_override",
                    env!("CARGO_BIN_EXE_lvsd"),
                ]);
            }
            command.current_dir(crate::root()).arg("--socket").arg(socket).args(arguments);
            let (code, _, stderr) = output(command);
            assert_eq!(code, Some(1), "{stderr}");
            assert!(stderr.contains(socket.to_str().unwrap()) && stderr.contains("sudo"), "{stderr}");
        }
    });
}

#[test]
fn watch_repeats_the_status() {
    with_daemon(status(Health::Ok), |socket| {
        let mut child = lvsd(socket, &["--watch", "--json"]).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        for line in lines.take(2) {
            assert_eq!(without_causes(&line.unwrap()), status(Health::Ok));
        }
        child.kill().unwrap();
        child.wait().unwrap();
    });
}

#[test]
fn a_terminal_gets_the_short_layout_and_a_pipe_the_full_one() {
    with_daemon(cluster(), |socket| {
        let on_terminal = |option: &str, no_colour: &str| {
            let line = format!("\"$LVSD\" --socket \"$SOCKET\" status {option}");
            let mut script = Command::new("script");
            script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
            script.env("LVSD", env!("CARGO_BIN_EXE_lvsd")).env("SOCKET", socket);
            script.env("SHELL", "/bin/sh").env("NO_COLOR", no_colour);
            output(script)
        };
        for ((code, stdout, _), heading) in [
            (on_terminal("", "1"), "\nSERVICE "),
            (on_terminal("--all", "1"), "\nSERVICES"),
            (run(socket, "status"), "\nSERVICES"),
            (run(socket, "status --short"), "\nSERVICE "),
        ] {
            assert_eq!(code, Some(2), "{stdout}");
            assert!(stdout.contains(heading) && !stdout.contains('\x1b'), "{stdout}");
        }
        let (_, coloured, _) = on_terminal("", "");
        assert!(coloured.contains("\x1b[1;31mdead"), "{coloured}");
    });
}

#[test]
fn a_name_selects_an_object_of_any_kind() {
    let mut status = cluster();
    status.problems.retain(|problem| problem.object.to_string() == "vip web");
    with_daemon(status, |socket| {
        // (name, exit status, output)
        for (name, expected, part) in [
            ("http", 0, "service http  up"),
            ("10.0.0.1:80", 0, "realserver http/10.0.0.1  up"),
            ("service http", 0, "service http  up"),
            ("192.0.2.5:80", 0, "service http  up"),
            ("http 10.0.0.1", 0, "realserver http/10.0.0.1  up"),
            ("192.0.2.5", 2, "vip web  on a"),
            ("a", 2, "node a  online"),
            ("a b c", 1, "name only one object"),
            ("mail", 2, "vip mail  no owner"),
            ("c", 2, "node c  dead"),
            ("anycats", 1, "did you mean `lvsd status anycast`?"),
        ] {
            let (code, stdout, stderr) = run(socket, &format!("status {name}"));
            assert_eq!(code, Some(expected), "{name}: {stderr}");
            assert!(stdout.starts_with(part) || stderr.contains(part), "{stdout}{stderr}");

            // The health of the object does not count for `lvsd explain`.
            let (code, stdout, stderr) = run(socket, &format!("explain {name}"));
            let is_misused = expected == 1 && name.contains(' ');
            assert_eq!(code, Some(if is_misused { 2 } else { expected % 2 }), "{name}: {stderr}");
            assert!(stdout.starts_with(part) || stderr.contains(part), "{stdout}{stderr}");
        }
        assert_eq!(run(socket, "explain service").0, Some(2), "a kind needs a name");
    });
}

#[test]
fn lists_have_tables_and_json_and_only_warn_about_another_node() {
    with_daemon(cluster(), |socket| {
        // (command, first word, JSON pointer, value)
        for (line, word, pointer, expected) in [
            ("vip list", "VIP ", "/2/name", json!("anycast")),
            ("node list", "NODE ", "/2/state", json!("dead")),
            ("realserver list http", "REALSERVER ", "/0/service", json!("http")),
            ("cluster status", "quorate ", "/votes", json!(2)),
        ] {
            let (code, stdout, stderr) = run(socket, &format!("{line} --node b"));
            assert_eq!(code, Some(0), "{line}: {stderr}");
            assert!(stdout.starts_with(word) && stderr.starts_with("warning: "), "{stdout}{stderr}");
            let (_, stdout, _) = run(socket, &format!("{line} --json"));
            assert_eq!(serde_json::from_str::<Value>(&stdout).unwrap().pointer(pointer), Some(&expected));
        }
        let (code, _, stderr) = run(socket, "realserver list smtp");
        assert!(code == Some(1) && stderr.contains("the services are http"), "{stderr}");
    });
    with_daemon(status(Health::Ok), |socket| {
        let (code, stdout, stderr) = run(socket, "node list");
        assert!(code == Some(0) && stdout.is_empty() && stderr.contains("no cluster"), "{stdout}{stderr}");
    });
}
