//! Translates signals into reloads and stops.

use std::env;

use anyhow::bail;
use failover::core::Shutdown;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use crate::director::Request;
use crate::rollout::Rollout;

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
        let restart_signal = env::var_os(RESTART_SIGNAL).unwrap_or_default();
        let (at_terminate, at_interrupt) = match &*restart_signal.to_string_lossy() {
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
        rollout: &Rollout,
    ) -> Shutdown {
        loop {
            tokio::select! {
                () = requests.closed() => return Shutdown::Unknown,
                _ = self.terminate.recv() => return self.at_terminate,
                _ = self.interrupt.recv() => return self.at_interrupt,
                _ = self.hangup.recv() => rollout.begin_reload(),
            }
        }
    }
}
