//! Waits for the result of a proposed change, and describes it. The nodes do not depend on this wait.

use std::time::{Duration, Instant};

use failover::rollout::{GUARD_TIMEOUT, Origin, Progress, Revision, Stage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::context::RolloutContext;
use super::message::NodePlan;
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
pub struct ApplyReport {
    pub done: bool,
    pub outcome: Outcome,
    /// The current version after the command, unless the change was refused.
    pub version: Option<u64>,
    pub message: String,
    /// How the file differs from this director's former file.
    pub differences: Vec<Difference>,
    pub nodes: Vec<NodePlan>,
}

impl ApplyReport {
    pub(super) fn end(&mut self, outcome: Outcome, version: Option<u64>, message: String) {
        self.done = matches!(outcome, Outcome::Applied | Outcome::Unchanged | Outcome::Planned);
        self.outcome = outcome;
        self.version = version;
        self.message = message;
    }

    pub(super) fn refused(self, error: &anyhow::Error) -> Self {
        Self { message: format!("{}\nnothing was changed", format!("{error:#}").trim_end()), ..self }
    }

    /// The joint plan of the nodes, with `lines` of each node. Nodes with the same lines share a paragraph.
    #[must_use]
    pub fn joint(&self, lines: impl Fn(&NodePlan) -> String) -> Vec<(String, String)> {
        let texts = self.nodes.iter().map(|plan| (plan.node.clone(), lines(plan)));
        grouped(texts.filter(|(_, text)| !text.is_empty()))
    }
}

/// Joins the names of the nodes that have the same text.
pub(super) fn grouped(texts: impl IntoIterator<Item = (String, String)>) -> Vec<(String, String)> {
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

/// How far one node has followed the current revision.
struct NodeStage {
    node: String,
    stage: Stage,
}

/// Asks the nodes until all have switched, to the `proposed` revision or to a later one.
pub(super) async fn wait(
    context: &RolloutContext,
    proposed: &Revision,
    mut report: ApplyReport,
) -> ApplyReport {
    let start = Instant::now();
    let mut quorum_deadline = start + QUORUM_TIMEOUT;
    let mut switch_deadline = start + SWITCH_TIMEOUT;
    let mut pause = MIN_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = MAX_PAUSE.min(pause * 2);
        let stages = ask_for_stages(context, &report.nodes).await;
        let current = context.state.revision().unwrap_or_default();
        let now = Instant::now();

        let is_decided = current.sequence >= proposed.sequence;
        let is_quorate = context.peers.as_ref().is_none_or(|peers| peers.report.borrow().view.quorate);
        if is_decided && is_quorate {
            quorum_deadline = now + QUORUM_TIMEOUT;
        }
        // Slow first checks must leave the operator time to test and to confirm.
        let awaits_checks =
            current.is_guarded && current.confirm.is_none_or(|time| start.elapsed() < time / 3);
        // The first checks can end with a revert, which is another switch.
        if awaits_checks && start.elapsed() < GUARD_TIMEOUT {
            switch_deadline = now + SWITCH_TIMEOUT;
        }

        let has_result = is_decided && !awaits_checks;
        let is_late = now > quorum_deadline || now > switch_deadline;
        if is_late && !has_result {
            let message = format!(
                "no majority has answered in time, and version {} may or may not stay; `lvsd history` shows the result",
                proposed.version
            );
            report.end(Outcome::Incomplete, Some(current.version), message);
            return report;
        }
        let is_switching =
            stages.iter().any(|node| matches!(node.stage, Stage::Switching | Stage::Withdrawn));
        if has_result && (!is_switching || is_late) {
            if let Some(peers) = &context.peers {
                peers.await_heartbeats().await;
            }
            describe(context, proposed, &current, stages, &mut report);
            return report;
        }
    }
}

/// The stages of this node, and of the nodes that have made `plans` and are still heard.
async fn ask_for_stages(context: &RolloutContext, plans: &[NodePlan]) -> Vec<NodeStage> {
    let mut peers = context.others();
    peers.retain(|peer| peer.is_heard && plans.iter().any(|plan| plan.node == peer.name));
    let answers = context.exchange(&peers).await;

    // The exchange can have brought a later revision.
    let current = context.state.revision().unwrap_or_default();
    let stage_of = |answer: Option<Progress>| match answer {
        Some(progress) if progress.revision.as_ref() == Some(&current) => progress.stage,
        // The node has not answered, or has another revision.
        _ => Stage::Switching,
    };
    let own_stage = stage_of(Some(context.state.progress()));
    let mut stages = vec![NodeStage { node: context.name.clone(), stage: own_stage }];
    for (peer, answer) in peers.into_iter().zip(answers) {
        stages.push(NodeStage { node: peer.name, stage: stage_of(answer) });
    }
    stages
}

/// Completes the report with the outcome and its message.
fn describe(
    context: &RolloutContext,
    proposed: &Revision,
    current: &Revision,
    stages: Vec<NodeStage>,
    report: &mut ApplyReport,
) {
    let mut absent = context.others();
    absent.retain(|other| stages.iter().all(|asked| asked.node != other.name));
    let mut switched = Vec::new();
    let mut errors = Vec::new();
    for NodeStage { node, stage } in stages {
        match error_of(stage) {
            None => switched.push(node),
            Some(error) => errors.push((node, error)),
        }
    }
    for plan in &mut report.nodes {
        plan.error = errors.iter().find(|(node, _)| *node == plan.node).map(|(_, error)| error.clone());
    }

    let version = proposed.version;
    let nodes = if switched.is_empty() { "no node".to_owned() } else { switched.join(", ") };
    let is_reverted = current.author.origin == Origin::Revert && current.former == Some(proposed.checksum);
    let mut lines = Vec::new();
    let outcome;
    if is_reverted {
        outcome = Outcome::Reverted;
        let why = current.author.comment.as_deref().unwrap_or_default();
        lines.push(format!("version {version} has failed: {why}\n{nodes} returned to the former file"));
    } else if current.author == proposed.author {
        outcome = if errors.is_empty() { Outcome::Applied } else { Outcome::Incomplete };
        lines.push(format!("version {version} is active on {nodes}"));
    } else {
        outcome = Outcome::Incomplete;
        lines.push(format!(
            "another change has become version {} meanwhile; see `lvsd history`",
            current.version
        ));
    }

    if !errors.is_empty() {
        lines.push(by_nodes(errors));
    }
    if context.peers.as_ref().is_some_and(|peers| !peers.report.borrow().view.hears_majority())
        && !absent.is_empty()
    {
        lines.push("no majority has stored this version: a change that the other nodes have made meanwhile can overrule it".to_owned());
    }
    for other in absent {
        lines.push(format!("{} is not heard, and gets the file when it returns", other.name));
    }
    if let Some(left) = context.state.time_to_confirm() {
        let seconds = left.as_secs();
        lines.push(format!("run `lvsd confirm` within {seconds} s, or all nodes return to the former file"));
    }
    report.end(outcome, Some(current.version), lines.join("\n"));
}

/// Why a node at this stage has not switched.
fn error_of(stage: Stage) -> Option<String> {
    match stage {
        Stage::Done | Stage::Checking => None,
        Stage::Stuck(why) => Some(why),
        Stage::Edited => Some("its file was edited by hand meanwhile; use --overwrite".to_owned()),
        Stage::Switching | Stage::Withdrawn => {
            Some("it has not switched in time; see `lvsd status` there".to_owned())
        }
    }
}
