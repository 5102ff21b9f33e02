//! Tests the paths that a change has given a service, for the first checks. The regular checks through the VIP need 12 s to fail, and
//! cannot tell a broken path from one that only this director cannot use.
//!
//! The doctor's probes test each path, and two samples of the connection table show whether new clients complete their handshakes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::Ports;
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use healthcheck::Monitor;
use ipvs::Forward;
use kernel::KernelState;
use tokio::time::{Instant, sleep};

use super::handshakes::{Clients, Handshakes};
use super::probe::{MAX_PROBES, Probe, Shared, Verdict};

/// How long all paths must fail. A silent realserver gets four SYNs in this time, and an unanswered ARP request is repeated twice.
const PATIENCE: Duration = Duration::from_secs(3);
/// The pause after probes that were refused at once.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Each running test has sockets of its own, so that a large service cannot take all captures.
const MAX_RUNNING: usize = 4;
/// The interface index with which a packet socket captures everywhere. A firewall can drop answers because of their interface.
const ALL_INTERFACES: u32 = 0;

pub struct ChangedPath {
    pub vip: SocketAddr,
    pub realserver: SocketAddr,
    pub forward: Forward,
    /// The automatic check through the VIP.
    pub monitor: Arc<Monitor>,
}

/// All paths that the clients of a service take, in one address family.
pub struct PathTest {
    pub paths: Vec<ChangedPath>,
    pub ports: Ports,
    /// Whether a check through the VIP has passed before the change. Otherwise only clients can show an outage.
    pub was_proven: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathVerdict {
    /// Clients are served, or nothing shows that they are not.
    Passed,
    /// No client is served, with the evidence.
    Broken(&'static str),
    /// The realservers do not answer at their own addresses either, and may just have died.
    Down,
}

/// Ends at the first broken service, so that other tests cannot prolong its outage.
pub async fn test_paths<K>(tests: Vec<(K, PathTest)>, kernel: &KernelState) -> Vec<(K, PathVerdict)> {
    let first = &Handshakes::first(kernel);
    let runs = tests.into_iter().map(|(key, test)| async move { (key, test.run(first, kernel).await) });
    let mut running = stream::iter(runs).buffer_unordered(MAX_RUNNING);
    let mut verdicts = Vec::new();
    while let Some((key, verdict)) = running.next().await {
        verdicts.push((key, verdict));
        if matches!(verdict, PathVerdict::Broken(_)) {
            break;
        }
    }
    verdicts
}

impl PathTest {
    async fn run(&self, first: &Handshakes, kernel: &KernelState) -> PathVerdict {
        let Some(failures) = self.lasting_failures().await else { return PathVerdict::Passed };
        let vips: BTreeSet<_> = self.paths.iter().map(|path| path.vip.ip()).collect();
        let is_service = |vip: SocketAddr| {
            vips.contains(&vip.ip()) && self.ports.ranges.iter().any(|ports| ports.contains(&vip.port()))
        };
        let realservers = self.paths.iter().map(|path| path.realserver.ip()).collect();
        let are_all_down = failures.iter().all(|failure| *failure == Verdict::Down);
        let is_nat = self.paths.iter().all(|path| path.forward == Forward::Masquerade);
        let mut later = Handshakes::later(kernel);
        if is_nat && are_all_down {
            later.count_resets_as_unanswered();
        }

        let do_probes_count = self.was_proven && !failures.contains(&Verdict::Dropped);
        match later.since(first, is_service, &realservers) {
            Clients::Served => PathVerdict::Passed,
            Clients::Lost if are_all_down => PathVerdict::Down,
            Clients::Lost => PathVerdict::Broken("new clients get no answer"),
            Clients::Unknown if !do_probes_count => PathVerdict::Passed,
            Clients::Unknown if are_all_down => PathVerdict::Down,
            Clients::Unknown if is_nat => PathVerdict::Broken(
                "their answers to the test client (198.18.0.1 or 2001:2::1) do not return through this \
                 director",
            ),
            Clients::Unknown => PathVerdict::Broken("they answer only at their own addresses"),
        }
    }

    /// The last results of a sample of the paths. `None` as soon as a path works.
    async fn lasting_failures(&self) -> Option<Vec<Verdict>> {
        let shared = Shared::new();
        let deadline = Instant::now() + PATIENCE;
        // Further probes would wait for their turn, and prolong the outage.
        let step = self.paths.len().div_ceil(MAX_PROBES).max(1);
        loop {
            let mut probes: FuturesUnordered<_> =
                self.paths.iter().step_by(step).map(|path| path.probe().run(&shared)).collect();
            let mut failures = Vec::new();
            while let Some(verdict) = probes.next().await {
                if matches!(verdict, Verdict::Works { .. }) {
                    return None;
                }
                failures.push(verdict);
            }
            if Instant::now() >= deadline {
                return Some(failures);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl ChangedPath {
    fn probe(&self) -> Probe {
        let sender = if self.forward == Forward::Masquerade { self.realserver } else { self.vip };
        Probe {
            address: self.monitor.address_for(self.realserver),
            monitor: Monitor::clone(&self.monitor),
            has_protocol: true,
            answers_from: sender.ip(),
            interface: ALL_INTERFACES,
            largest_packet: None,
        }
    }
}
