//! The commands `lvsd node`, `lvsd vip` and `lvsd log-level`.

use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use formats::xml::XML;
use jiff::Timestamp;
use lvsd::api::{Socket, StatusApi};
use lvsd::config::Config;
use lvsd::director::{Request, RequestError};
use lvsd::status::{RouteState, RoutedVip, RoutedVipDirector, Status};
use lvsd::support::events::Events;
use lvsd::support::watchdog::Watchdog;
use tokio::sync::{mpsc, watch};

/// Answers each request with its contents. The node `alone` has no cluster.
async fn answer(mut inbox: mpsc::Receiver<Request>) {
    while let Some(request) = inbox.recv().await {
        let (printed, reply) = match request {
            Request::SetStandby { node: Some(node), reply, .. } if node == "alone" => {
                drop(reply.send(Err(RequestError::Alone)));
                continue;
            }
            Request::SetStandby { node, standby, reply, .. } => (format!("{node:?} {standby}"), reply),
            Request::MoveVip { vip, target, reply, .. } => (format!("{vip} {target:?}"), reply),
            _ => continue,
        };
        drop(reply.send(Ok(printed)));
    }
}

fn routed_vip() -> RoutedVip {
    let director = RoutedVipDirector {
        node: "a".into(),
        advertised: Some(true),
        serving: Some(1),
        selection_match: Some(true),
        reason: "why".into(),
    };
    RoutedVip {
        name: "anycast".into(),
        addresses: vec![[203, 0, 113, 1].into()],
        state: RouteState::Advertised,
        since: Timestamp::UNIX_EPOCH,
        reason: "why".into(),
        services: 1,
        directors: vec![director],
    }
}

fn output(socket: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = crate::lvsd_command();
    command.arg("--socket").arg(socket).args(arguments);
    let Output { status, stdout, stderr } = command.output().expect("lvsd runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8 output");
    (status.code(), text(stdout), text(stderr))
}

#[test]
fn commands_reach_the_daemon() {
    support::log::start(false);
    // `LVSD_LOG` may be set.
    support::log::set_filter("info").expect("a filter");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("socket");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let entered = runtime.enter();
    let (requests, inbox) = mpsc::channel(1);
    let snapshot = Status {
        routed_vips: vec![routed_vip()],
        ..Status::empty("a".into(), &Config::default(), Timestamp::UNIX_EPOCH)
    };
    let (_, status) = watch::channel(Arc::new(snapshot));
    let socket = Socket::bind(&path).expect("the path is free");
    runtime.spawn(answer(inbox));
    runtime.spawn(socket.serve(
        requests,
        crate::idle_rollout(),
        StatusApi::new(status, Events::default(), Watchdog::default()),
        XML,
        std::future::pending(),
    ));
    drop(entered);

    // (arguments, exit status, standard output, standard error)
    let table: [(&[&str], i32, &str, &str); 16] = [
        (&["node", "standby"], 0, "None true\n", ""),
        (&["node", "standby", "b"], 0, "Some(\"b\") true\n", ""),
        (&["node", "online", "b"], 0, "Some(\"b\") false\n", ""),
        (
            &["node", "standby", "alone"],
            1,
            "",
            "this director is standalone, because its configuration has no [cluster]\n",
        ),
        (&["vip", "move", "web", "b&c"], 0, "web Node(\"b&c\")\n", ""),
        (&["vip", "move", "web"], 0, "web Elsewhere\n", ""),
        (&["vip", "move", "web", "--json"], 0, "{\"done\":true,\"message\":\"web Elsewhere\"}\n", ""),
        (
            &["node", "--json", "standby", "alone"],
            1,
            "{\"done\":false,\"message\":\"this director is standalone, because its configuration has no [cluster]\"}\n",
            "",
        ),
        (&["vip", "release", "web"], 0, "web Anywhere\n", ""),
        (
            &["vip", "explain", "anycast"],
            0,
            "anycast is advertised by a\n  node  advertises  services  realservers  why\n  a     yes         1 of 1    same         why\n",
            "",
        ),
        (
            &["vip", "explain", "anycast", "--without", "a"],
            1,
            "",
            "lvsd: vip anycast is routed and does not move when a node fails; omit --without\n",
        ),
        (&["log-level"], 0, "info\n", ""),
        (&["log-level", "debug"], 0, "the log level is debug until the daemon ends; it was info\n", ""),
        (&["log-level"], 0, "debug\n", ""),
        (
            &["log-level", "debugg"],
            1,
            "",
            "\"debugg\" is not a log level; write error, warn, info, debug, trace or off. For single modules, write for \
             example info,lvsd::cluster=debug\n",
        ),
        (&["log-level"], 0, "debug\n", ""),
    ];
    for (arguments, status, printed, error) in table {
        let expected = (Some(status), printed.to_owned(), error.to_owned());
        assert_eq!(output(&path, arguments), expected, "{arguments:?}");
    }
    runtime.shutdown_background();
}

#[test]
fn commands_without_a_daemon_fail() {
    for arguments in [&["node", "standby"][..], &["vip", "release", "web"]] {
        let (code, printed, error) = output(Path::new("/nonexistent/lvsd.sock"), arguments);
        assert_eq!((code, printed.as_str()), (Some(1), ""));
        assert!(error.contains("no daemon answers at /nonexistent/lvsd.sock"), "{error}");
    }
}
