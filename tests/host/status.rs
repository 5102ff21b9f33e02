//! The output and the exit status of `lvsd status`.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use jiff::Timestamp;
use lvsd::api::{Socket, StatusApi};
use lvsd::cli::XML;
use lvsd::config::Config;
use lvsd::status::{Finding, Health, Status, Topic};
use lvsd::support::events::Events;
use tokio::sync::{mpsc, watch};

fn status(health: Health) -> Status {
    let mut status = Status::empty("litsha21".into(), &Config::default(), Timestamp::UNIX_EPOCH);
    status.health = health;
    if health != Health::Ok {
        status.problems.push(Finding {
            code: "status_problem".into(),
            effect: "see `lvsd status`".into(),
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
    let view = StatusApi::new(status, Events::default(), lvsd::support::watchdog::Watchdog::default());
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
            assert_eq!(serde_json::from_str::<Status>(&stdout).unwrap(), status(health));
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
            assert_eq!(serde_json::from_str::<Status>(&line.unwrap()).unwrap(), status(Health::Ok));
        }
        child.kill().unwrap();
        child.wait().unwrap();
    });
}
