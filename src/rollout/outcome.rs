//! Waits for the result of a proposed change, and describes it. The nodes do not depend on this wait.

use std::time::{Duration, Instant};

use failover::BootTime;
use failover::rollout::{GUARD_TIMEOUT, Origin, Progress, Revision, Stage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::message::NodePlan;
use super::node::Node;
use crate::config::Difference;

/// The pause between two questions to the nodes doubles from the shortest to the longest.
const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(400);
/// How long nodes may take to read and load a file.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the command waits for a majority that it has lost, or for a commit that is uncertain.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// How a change of the configuration has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ApplyOutcome")]
pub enum Outcome {
    /// All nodes that are heard have the file.
    Applied,
    /// All nodes that are heard had the file already.
    Unchanged,
    /// A dry run has found no obstacle.
    Planned,
    /// Nothing was changed.
    #[default]
    Refused,
    /// The change has failed, and the nodes have returned to the former file.
    Reverted,
    /// The change is committed, or may be, but not all nodes are known to have it.
    Incomplete,
}

/// The plan and the result of a change of the configuration.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ApplyReport")]
pub struct Report {
    pub done: bool,
    pub outcome: Outcome,
    /// The current version after the command, unless the change was refused.
    pub version: Option<u64>,
    pub message: String,
    /// How the file differs from this director's former file.
    pub differences: Vec<Difference>,
    pub nodes: Vec<NodePlan>,
}

impl Report {
    pub(super) fn end(&mut self, outcome: Outcome, version: Option<u64>, message: String) {
        self.done = matches!(outcome, Outcome::Applied | Outcome::Unchanged | Outcome::Planned);
        (self.outcome, self.version, self.message) = (outcome, version, message);
    }

    pub(super) fn refused(self, error: &anyhow::Error) -> Self {
        Self { message: format!("{}\nnothing was changed", format!("{error:#}").trim_end()), ..self }
    }

    /// The joint plan of the nodes, with `lines` of each node. Nodes with the same lines share a paragraph.
    #[must_use]
    pub fn joint(&self, lines: impl Fn(&NodePlan) -> String) -> Vec<(String, String)> {
        grouped(self.nodes.iter().map(|it| (it.node.clone(), lines(it))).filter(|(_, text)| !text.is_empty()))
    }
}

/// Joins the names of the nodes that have the same text.
fn grouped(texts: impl IntoIterator<Item = (String, String)>) -> Vec<(String, String)> {
    let mut groups: Vec<(String, String)> = Vec::new();
    for (node, text) in texts {
        match groups.iter_mut().find(|(_, known)| *known == text) {
            Some((nodes, _)) => *nodes = format!("{nodes}, {node}"),
            None => groups.push((node, text)),
        }
    }
    groups
}

/// Lines such as `lb1, lb2: ERROR`.
pub(super) fn by_nodes(errors: Vec<(String, String)>) -> String {
    grouped(errors).iter().map(|(nodes, error)| format!("{nodes}: {error}")).collect::<Vec<_>>().join("\n")
}

pub(super) async fn wait(node: &Node, proposed: &Revision, mut report: Report) -> Report {
    let (start, mut pause) = (Instant::now(), MIN_PAUSE);
    let (mut last_quorum, mut last_guard) = (start, start);
    loop {
        tokio::time::sleep(pause).await;
        pause = MAX_PAUSE.min(pause * 2);
        let mut peers = node.others();
        peers.retain(|peer| peer.is_heard && report.nodes.iter().any(|it| it.node == peer.name));
        let others = node.exchange(&peers).await;
        let current = node.revision().unwrap_or_default();
        let is_decided = current.sequence >= proposed.sequence;
        if is_decided && node.peers.as_ref().is_none_or(|it| it.report.borrow().view.quorate) {
            last_quorum = Instant::now();
        }
        // Slow first checks must leave the operator time to test and to confirm.
        let is_guarded = current.is_guarded && current.confirm.is_none_or(|time| start.elapsed() < time / 3);
        if is_guarded && start.elapsed() < GUARD_TIMEOUT {
            last_guard = Instant::now();
        }
        let stage = |it: Option<Progress>| {
            it.filter(|it| it.revision.as_ref() == Some(&current)).unwrap_or_default().stage
        };
        let all = [(node.name.clone(), Some(node.progress()))]
            .into_iter()
            .chain(peers.into_iter().map(|it| it.name).zip(others));
        let stages: Vec<_> = all.map(|(name, progress)| (name, stage(progress))).collect();
        let is_settled = is_decided
            && !is_guarded
            && stages.iter().all(|(_, it)| !matches!(it, Stage::Switching | Stage::Withdrawn));
        let is_late = last_quorum.elapsed() > QUORUM_TIMEOUT || last_guard.elapsed() > SWITCH_TIMEOUT;
        if is_late && (is_guarded || !is_decided) {
            let message = format!(
                "no majority has answered in time, and version {} may or may not stay; `lvsd history` shows the result",
                proposed.version
            );
            report.end(Outcome::Incomplete, Some(current.version), message);
            return report;
        }
        if is_settled || is_late {
            if let Some(peers) = &node.peers {
                peers.await_heartbeats().await;
            }
            describe(node, [proposed, &current], stages, &mut report);
            return report;
        }
    }
}

fn describe(
    node: &Node,
    [proposed, current]: [&Revision; 2],
    stages: Vec<(String, Stage)>,
    report: &mut Report,
) {
    let others = node.others().into_iter().map(|it| it.name);
    let absent: Vec<_> = others.filter(|name| stages.iter().all(|(it, _)| it != name)).collect();
    let (mut switched, mut errors) = (Vec::new(), Vec::new());
    for (name, stage) in stages {
        match stage {
            Stage::Done | Stage::Checking => switched.push(name),
            Stage::Stuck(why) => errors.push((name, why)),
            Stage::Edited => {
                errors.push((name, "its file was edited by hand meanwhile; use --overwrite".to_owned()))
            }
            Stage::Switching | Stage::Withdrawn => {
                errors.push((name, "it has not switched in time; see `lvsd status` there".to_owned()))
            }
        }
    }
    for plan in &mut report.nodes {
        plan.error = errors.iter().find(|(name, _)| *name == plan.node).map(|(_, error)| error.clone());
    }
    let (version, nodes) =
        (proposed.version, if switched.is_empty() { "no node".to_owned() } else { switched.join(", ") });
    let (outcome, first) = if current.author.origin == Origin::Revert && current.former == Some(proposed.file)
    {
        let why = current.author.comment.as_deref().unwrap_or_default();
        (
            Outcome::Reverted,
            format!("version {version} has failed: {why}\n{nodes} returned to the former file"),
        )
    } else if current.author != proposed.author {
        (
            Outcome::Incomplete,
            format!("another change has become version {} meanwhile; see `lvsd history`", current.version),
        )
    } else {
        (
            if errors.is_empty() { Outcome::Applied } else { Outcome::Incomplete },
            format!("version {version} is active on {nodes}"),
        )
    };
    let mut lines = vec![first];
    lines.extend((!errors.is_empty()).then(|| by_nodes(errors)));
    lines.extend(absent.iter().map(|name| format!("{name} is not heard, and gets the file when it returns")));
    if let Some(deadline) = node.state().follower.deadline() {
        let left = deadline.since(BootTime::now()).as_secs();
        lines.push(format!("run `lvsd confirm` within {left} s, or all nodes return to the former file"));
    }
    report.end(outcome, Some(current.version), lines.join("\n"));
}
