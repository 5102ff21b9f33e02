//! The pause before dangerous commands, on the pseudo-terminal of script(1).

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use formats::xml::XML;
use jiff::Timestamp;
use lvsd::api::{Socket, StatusApi};
use lvsd::config::Config;
use lvsd::director::{OperatorCommand, Prediction, Request, RequestError};
use lvsd::status::{Status, Vip};
use lvsd::support::events::Events;
use lvsd::support::watchdog::Watchdog;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

/// The real API before a fake director that owns a VIP.
struct Daemon {
    /// One entry for each request that is no dry run.
    commands: mpsc::UnboundedReceiver<()>,
    _runtime: Runtime,
    directory: TempDir,
}

/// Predicts an outage, except for the nodes `idle` and `alone`. Only a standby succeeds, so `lvsd release` leaves this machine alone.
async fn answer(mut inbox: mpsc::Receiver<Request>, commands: mpsc::UnboundedSender<()>) {
    while let Some(request) = inbox.recv().await {
        if let Request::Predict { command, reply } = request {
            let prediction = match command {
                OperatorCommand::Standby { node: Some(node), .. } if node == "idle" => {
                    Ok(Prediction::default())
                }
                OperatorCommand::Standby { node: Some(node), .. } if node == "alone" => {
                    Err(RequestError::Alone)
                }
                _ => Ok(Prediction { warnings: vec!["an outage\u{1b}".into()], ..Prediction::default() }),
            };
            drop(reply.send(prediction));
            continue;
        }
        commands.send(()).expect("the test runs");
        if let Request::SetStandby { reply, .. } = request {
            drop(reply.send(Ok("done".into())));
        }
    }
}

impl Daemon {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let runtime = Runtime::new().expect("a runtime");
        let mut status = Status::empty("a".into(), &Config::default(), Timestamp::UNIX_EPOCH);
        status.vips.push(Vip { name: "web".into(), mine: true, ..Vip::default() });
        let (_, status) = watch::channel(Arc::new(status));
        let (requests, inbox) = mpsc::channel(1);
        let (recorder, commands) = mpsc::unbounded_channel();

        let entered = runtime.enter();
        let socket = Socket::bind(&directory.path().join("socket")).expect("the path is free");
        let api = StatusApi::new(status, Events::default(), Watchdog::default());
        runtime.spawn(answer(inbox, recorder));
        runtime.spawn(socket.serve(requests, crate::idle_rollout(), api, XML, std::future::pending()));
        drop(entered);
        Self { commands, _runtime: runtime, directory }
    }

    fn on_terminal(&self, arguments: &str) -> Child {
        // A test in the background inherits an ignored SIGINT.
        let line = format!("exec env --default-signal=INT \"$LVSD\" --socket socket {arguments}");
        let mut script = Command::new("script");
        script.args(["-qec", &line, "/dev/null"]).current_dir(&self.directory);
        script.env("SHELL", "/bin/sh").env("LVSD", env!("CARGO_BIN_EXE_lvsd"));
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script is installed")
    }

    /// Runs a command to its end, while nobody types.
    fn screen(&self, arguments: &str) -> String {
        let mut script = self.on_terminal(arguments);
        let _keyboard = script.stdin.take();
        let output = script.wait_with_output().expect("script ends");
        String::from_utf8(output.stdout).expect("UTF-8 output").replace('\r', "")
    }
}

#[test]
fn ctrl_c_after_the_warning_changes_nothing() {
    let daemon = Daemon::start();
    for (arguments, warning) in [
        ("node standby", "an outage"),
        ("vip move web", "an outage"),
        ("vip release web", "an outage"),
        ("realserver drain web1", "an outage"),
        ("realserver disable web1", "an outage"),
        ("realserver weight web1 0", "an outage"),
        ("release", "no other director is known to take over vip web"),
    ] {
        let mut script = daemon.on_terminal(arguments);
        let mut output = BufReader::new(script.stdout.take().unwrap());
        let mut screen = String::new();
        while !screen.contains("Ctrl-C") {
            assert_ne!(output.read_line(&mut screen).unwrap(), 0, "{arguments}: {screen}");
        }
        script.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
        assert_eq!(script.wait().unwrap().code(), Some(130), "{arguments}");
        assert!(screen.contains(warning), "{arguments}: {screen}");
        assert!(daemon.commands.is_empty(), "{arguments}");
    }
}

#[test]
fn the_command_continues_without_an_answer() {
    let daemon = Daemon::start();
    assert_eq!(
        daemon.screen("node standby"),
        "warning: an outage\u{fffd}\nContinuing in 5 seconds. Press Ctrl-C to change nothing.\nContinuing now.\ndone\n"
    );
    assert_eq!(daemon.commands.len(), 1);
}

#[test]
fn scripts_and_harmless_commands_do_not_pause() {
    let mut daemon = Daemon::start();
    for arguments in [
        "node standby idle",
        "node standby alone",
        "node standby </dev/null",
        "node standby 2>&1 | cat",
        "node online",
        "realserver enable web1",
        "release </dev/null",
    ] {
        let screen = daemon.screen(arguments);
        assert!(!screen.contains("Continuing"), "{arguments}: {screen}");
        assert_eq!(daemon.commands.try_recv(), Ok(()), "{arguments}");
    }
}
