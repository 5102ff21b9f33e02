//! Clients that expect to stay with their realserver: TCP connections, UDP flows, and persistent clients.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::clients::{Clients, Flow, PAUSE};
use crate::runtime;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Sends requests all the time.
    Busy,
    /// Sends a request after each step.
    Occasional,
    /// Sends a request only after its VIP has moved, and at the end. Each packet lets the kernel synchronise the connection again.
    Idle,
    /// Opens a new connection from the same address after each step.
    Persistent,
}

pub(super) struct Session {
    pub(super) kind: Kind,
    pub(super) realserver: usize,
    pub(super) opened: Instant,
    pub(super) address: IpAddr,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    wanted: Notify,
    answered: Mutex<Option<Instant>>,
    end: OnceLock<String>,
}

impl Session {
    /// Opens a session for each of these realservers and kinds, as far as the scheduler selects the realservers within some attempts.
    pub(super) fn open_all(clients: &Clients, mut missing: Vec<(usize, Kind)>) -> Vec<Self> {
        let mut sessions = Vec::new();
        for _ in 0..3 * missing.len() {
            let address = clients.new_address();
            let Ok((flow, realserver)) = runtime().block_on(clients.open(address)) else { break };
            let Some(position) = missing.iter().position(|(it, _)| *it == realserver) else { continue };
            let (kind, shared) = (missing.remove(position).1, Arc::default());
            let task = runtime().spawn(send_requests(
                clients.clone(),
                flow,
                address,
                kind,
                realserver,
                Arc::clone(&shared),
            ));
            sessions.push(Self { kind, realserver, opened: Instant::now(), address, shared, task });
            if missing.is_empty() {
                break;
            }
        }
        sessions
    }

    pub(super) fn send_request(&self) {
        self.shared.wanted.notify_one();
    }

    pub(super) fn is_answered_since(&self, time: Instant) -> bool {
        *self.shared.answered.lock().unwrap() >= Some(time)
    }

    /// How the client has lost its realserver.
    pub(super) fn end(&self) -> Option<&String> {
        self.shared.end.get()
    }
}

async fn send_requests(
    clients: Clients,
    mut flow: Flow,
    address: IpAddr,
    kind: Kind,
    realserver: usize,
    shared: Arc<Shared>,
) {
    let end = loop {
        if kind == Kind::Busy {
            _ = timeout(PAUSE, shared.wanted.notified()).await;
        } else {
            shared.wanted.notified().await;
        }
        let answer = match kind {
            Kind::Persistent => clients.open(address).await.map(|(_, realserver)| realserver),
            _ => clients.ask(&mut flow).await,
        };
        match answer {
            Ok(other) if other != realserver => break format!("rs{other} answers instead"),
            Ok(_) => *shared.answered.lock().unwrap() = Some(Instant::now()),
            Err(error) if kind != Kind::Persistent && matches!(flow, Flow::Tcp(_)) => {
                break error.to_string();
            }
            Err(_) => {
                sleep(PAUSE).await;
                shared.wanted.notify_one();
            }
        }
    };
    shared.end.set(end).unwrap();
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Busy => "busy",
            Kind::Occasional => "occasional",
            Kind::Idle => "idle",
            Kind::Persistent => "persistent",
        };
        write!(f, "the {kind} client {} of rs{}", self.address, self.realserver)
    }
}
