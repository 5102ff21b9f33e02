//! `--wait` of `lvsd realserver drain` and `enable`. The command polls, so that it survives a restart of the daemon.

use std::time::Duration;

use anyhow::{Context, ensure};
use lvsd::director::RealserverQuery;
use lvsd::status::usage::{DestinationUsage, Usage};
use lvsd::support::format::{count, listed, printable};
use lvsd::support::pacer::Pacer;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::client::{Daemon, TIMEOUT, is_interrupted, within};
use crate::cli::output::print_remark;

const PATH: &str = "/v1/realserver/usage";
/// The pause after a poll grows with its duration, up to [`QUIET_TIME`], to spare directors with large tables.
const POLLS: Pacer = Pacer::new(4).at_least(Duration::from_millis(250));
/// How long a drained realserver must be unused. The kernel counts a connection only after its handshake, in which a lost segment is
/// repeated after 1 s (RFC 6298).
const QUIET_TIME: Duration = Duration::from_millis(1500);
/// How long a standby director waits for its own checks to agree with the owner's, because a following `--keep` counts with its own.
const OWN_CHECKS: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How many obstacles a line of text lists.
const MAX_LISTED: usize = 5;

#[derive(Clone, Copy)]
pub(super) enum Goal {
    Unused,
    Serving,
}

pub(super) struct Wait {
    pub(super) goal: Goal,
    pub(super) timeout: Option<Duration>,
}

#[derive(Serialize)]
pub(super) struct Waited {
    pub(super) done: bool,
    pub(super) message: String,
    seconds: f64,
    obstacles: Vec<String>,
}

/// Fails if a wait could not succeed, before the command changes anything.
pub(super) async fn check_support(daemon: &Daemon, target: &RealserverQuery) -> anyhow::Result<()> {
    let usage: Usage = within(TIMEOUT, daemon.get(PATH, target)).await?;
    ensure!(
        !usage.destinations.is_empty(),
        "lvsd only checks {}, and forwards nothing to it; omit --wait",
        target.realserver
    );
    ensure!(
        usage.unanswered.is_empty() || !usage.has_earlier_release,
        "--wait needs an answer from {}, but a node has an earlier release; nothing was changed. Upgrade \
         it, or omit --wait",
        usage.unanswered.join(", ")
    );
    Ok(())
}

impl Wait {
    pub(super) async fn run(self, daemon: &Daemon, target: &RealserverQuery) -> anyhow::Result<Waited> {
        let start = Instant::now();
        let obstacles = self
            .poll(daemon, target, start)
            .await
            .context("the command was carried out, but waiting has failed")?;
        let seconds = start.elapsed().as_secs_f64();

        let result = if obstacles.is_empty() {
            match self.goal {
                Goal::Unused => format!("has no open connections; it took {seconds:.1} s"),
                Goal::Serving => format!("is up; it took {seconds:.1} s"),
            }
        } else {
            format!("timed out after {seconds:.1} s: {}", listed(&obstacles, MAX_LISTED))
        };
        let service = target.service.as_ref().map_or_default(|name| format!("{name}/"));
        Ok(Waited {
            done: obstacles.is_empty(),
            message: format!("{service}{}: {result}", target.realserver),
            seconds,
            obstacles,
        })
    }

    /// Returns nothing when the goal is reached, or the obstacles at the timeout. The timeout does not interrupt the quiet time.
    async fn poll(
        &self,
        daemon: &Daemon,
        target: &RealserverQuery,
        start: Instant,
    ) -> anyhow::Result<Vec<String>> {
        let mut last_progress = start;
        let mut quiet_since = None;
        let mut last_forwarders = Vec::new();
        loop {
            let asked = Instant::now();
            let usage = ask(daemon, target).await?;
            let is_undone = |destination: &DestinationUsage| match self.goal {
                Goal::Unused => !destination.overridden,
                Goal::Serving => destination.overridden,
            };
            ensure!(
                !usage.own.iter().any(is_undone),
                "the command is not in force: its time has ended, or another override applies; see `lvsd status`"
            );

            let obstacles = self.goal.obstacles(&usage, asked - start);
            // After a move, the new owner of a VIP can still be receiving connections.
            let forwarders: Vec<_> = usage
                .destinations
                .into_iter()
                .map(|destination| (destination.node, destination.role))
                .collect();
            if !obstacles.is_empty() || forwarders != last_forwarders {
                quiet_since = None;
            }
            last_forwarders = forwarders;

            let is_late = self.timeout.is_some_and(|timeout| start.elapsed() >= timeout);
            let is_over = if obstacles.is_empty() {
                let quiet_start = *quiet_since.get_or_insert_with(Instant::now);
                match self.goal {
                    Goal::Unused => asked >= quiet_start + QUIET_TIME,
                    Goal::Serving => {
                        let is_ready_here =
                            usage.own.iter().all(|destination| destination.not_ready.is_none());
                        is_ready_here || is_late || asked >= quiet_start + OWN_CHECKS
                    }
                }
            } else {
                is_late
            };
            if is_over {
                return Ok(obstacles);
            }

            if !obstacles.is_empty() && last_progress.elapsed() >= PROGRESS_INTERVAL {
                print_remark(format_args!("waiting: {}", printable(&listed(&obstacles, MAX_LISTED))));
                last_progress = Instant::now();
            }
            sleep(POLLS.pause_after(asked.elapsed()).min(QUIET_TIME)).await;
        }
    }
}

/// Reads the usage. A daemon that is busy or restarts counts like a peer that does not answer.
async fn ask(daemon: &Daemon, target: &RealserverQuery) -> anyhow::Result<Usage> {
    match timeout(TIMEOUT, daemon.get(PATH, target)).await {
        Ok(answer) if !answer.as_ref().is_err_and(is_interrupted) => answer,
        _ => Ok(Usage { unanswered: vec!["this director".to_owned()], ..Usage::default() }),
    }
}

impl Goal {
    /// What the command still waits for. `waited` is the time from the command to the question for `usage`.
    fn obstacles(self, usage: &Usage, waited: Duration) -> Vec<String> {
        let mut obstacles = Vec::new();
        for node in &usage.unanswered {
            obstacles.push(format!("{node} gives no answer about the realserver"));
        }
        for destination in &usage.destinations {
            if let Some(obstacle) = self.obstacle(destination, waited) {
                let DestinationUsage { service, ipvs_service, node, .. } = destination;
                obstacles.push(format!("{service} ({ipvs_service}) on {node}: {obstacle}"));
            }
        }
        obstacles
    }

    fn obstacle(self, usage: &DestinationUsage, waited: Duration) -> Option<String> {
        match self {
            Self::Unused if !usage.drained => Some("the drain is not in force".to_owned()),
            Self::Unused if usage.open > 0 => Some(count(usage.open, "open connection")),
            Self::Unused if usage.persistent > 0 => Some(count(usage.persistent, "persistent client")),
            Self::Serving if usage.not_ready.is_some() => usage.not_ready.clone(),
            // An earlier check may have tested the server before its restart.
            Self::Serving if usage.check_age_seconds.is_some_and(|age| age > waited.as_secs_f64()) => {
                Some("no check has run since the command".to_owned())
            }
            Self::Unused | Self::Serving => None,
        }
    }
}
