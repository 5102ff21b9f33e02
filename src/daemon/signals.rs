//! Translates signals into requests for the director.

use std::env;

use anyhow::bail;
use failover::core::Shutdown;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::director::Request;

/// Names the signal that the service manager sends only for a restart. Earlier releases, which get this signal during an upgrade, stop
/// properly only at SIGINT and SIGTERM.
const RESTART_SIGNAL: &str = "LVSD_RESTART_SIGNAL";

/// The signal handlers. Signals received during start-up stay pending until the director runs.
pub(super) struct Signals {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
    at_terminate: Shutdown,
    at_interrupt: Shutdown,
}

impl Signals {
    pub(super) fn register() -> anyhow::Result<Self> {
        let (at_terminate, at_interrupt) = match &*env::var_os(RESTART_SIGNAL)
            .unwrap_or_default()
            .to_string_lossy()
        {
            "" => (Shutdown::Unknown, Shutdown::Unknown),
            "SIGINT" => (Shutdown::Stop, Shutdown::Restart),
            other => bail!("the variable {RESTART_SIGNAL} is {other:?}; set it to SIGINT, or leave it empty"),
        };
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            at_terminate,
            at_interrupt,
        })
    }

    /// Requests a reload at each SIGHUP. Returns at SIGTERM or SIGINT, or when the director has ended.
    pub(super) async fn until_stop(
        &mut self,
        requests: &mpsc::Sender<Request>,
        tasks: &mut JoinSet<()>,
    ) -> Shutdown {
        loop {
            tokio::select! {
                () = requests.closed() => return Shutdown::Unknown,
                _ = self.terminate.recv() => return self.at_terminate,
                _ = self.interrupt.recv() => return self.at_interrupt,
                _ = self.hangup.recv() => {
                    let requests = requests.clone();
                    tasks.spawn(async move {
                        // The result of the reload is logged, so the reply is not needed.
                        let (reply, _) = oneshot::channel();
                        drop(requests.send(Request::Reload { cut: false, user: None, reply }).await);
                    });
                }
            }
        }
    }
}
