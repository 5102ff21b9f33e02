//! Checks that hold a connection.

use std::net::SocketAddr;
use std::sync::Arc;

use healthcheck::{Check, CheckContext, CheckId, Code, Prober};
use tokio::sync::{Notify, mpsc};

use crate::server::{Script, Step, accept, run_script};
use crate::{LONG, closed_port, monitor};

/// Starts a server that follows a script and ends the connection after a notification.
async fn serve(script: Script, reset: bool) -> (SocketAddr, Arc<Notify>) {
    let end = Arc::new(Notify::new());
    let ended = end.clone();
    let target = accept("127.0.0.1:0", move |mut connection| {
        let ended = ended.clone();
        async move {
            if reset {
                connection.set_zero_linger().unwrap();
            }
            tokio::select! {
                () = run_script(&mut connection, script) => ended.notified().await,
                () = ended.notified() => {}
            }
        }
    })
    .await;
    (target, end)
}

#[tokio::test]
async fn a_connection_is_held_until_it_is_lost() {
    // (name, script, whether the server resets the connection, detail)
    let cases: [(_, Script, _, _); 4] = [
        ("closed", &[], false, "closed by the realserver"),
        ("reset", &[], true, "connection reset by peer"),
        ("closed after a greeting", &[Step::Write("220 hello\r\n")], false, "closed by the realserver"),
        ("reset after a flood", &[Step::Flood("220 hello\r\n")], true, "connection reset by peer"),
    ];
    for (name, script, reset, detail) in cases {
        let (target, end) = serve(script, reset).await;
        let (reports, mut received) = mpsc::channel(1);
        let check = tokio::spawn(async move {
            let monitor = monitor(Check::Idle, LONG);
            let held = CheckContext::new(CheckId::default(), reports);
            Prober::new(8).check(target, &monitor, held).await
        });
        let (_, outcome) = received.recv().await.unwrap();
        assert_eq!((outcome.code, outcome.detail.as_str()), (Code::L4Ok, "connected"), "{name}");
        assert!(!check.is_finished(), "{name}");

        end.notify_one();
        let outcome = check.await.unwrap();
        assert_eq!((outcome.code, outcome.detail.as_str()), (Code::L4Connection, detail), "{name}");
    }
}

#[tokio::test]
async fn no_connection_is_held_if_it_is_refused() {
    let outcome = crate::probe(closed_port(), &monitor(Check::Idle, LONG)).await;
    assert_eq!((outcome.code, outcome.detail.as_str()), (Code::L4Connection, "connection refused"));
}
