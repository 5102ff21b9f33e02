//! Tells the director what the status has to show about a change, and records the event of a revert.

use failover::rollout::{Origin, Progress, Revision, Stage};

use crate::director::{ConfigRequest, RolloutProblem, RolloutStatus};
use crate::rollout::context::{NoCopy, RolloutContext};
use crate::support::events::{Cause, Kind};

pub(super) struct StatusReporter {
    /// The status last sent to the director.
    status: RolloutStatus,
    /// The last version whose revert has an event.
    reported_version: Option<u64>,
}

impl StatusReporter {
    /// The last daemon has reported `restored_version` already.
    pub(super) fn new(restored_version: Option<u64>) -> Self {
        Self { status: RolloutStatus::default(), reported_version: restored_version }
    }

    pub(super) async fn report(&mut self, context: &RolloutContext) {
        let Progress { revision, stage, .. } = context.state.progress();
        let revision = revision.unwrap_or_default();
        if revision.author.origin == Origin::Revert && self.reported_version != Some(revision.version) {
            self.reported_version = Some(revision.version);
            let why = revision.author.comment.as_deref().unwrap_or_default();
            let what = format!("version {} returns to the former file: {why}", revision.version);
            context.record_event(Kind::Refused, what, Cause::Reload);
        }

        let status = RolloutStatus {
            is_behind: matches!(stage, Stage::Switching | Stage::Edited | Stage::Stuck(_)),
            problem: problem(context, &revision, &stage),
        };
        if status != self.status {
            self.status = status.clone();
            context.tell(ConfigRequest::SetStatus(status)).await;
        }
    }
}

fn problem(context: &RolloutContext, revision: &Revision, stage: &Stage) -> Option<RolloutProblem> {
    let version = revision.version;
    match stage {
        Stage::Edited => Some(RolloutProblem {
            what: format!("version {version} is not active, since this node's file was edited by hand"),
            command: "lvsd apply --overwrite FILE",
        }),
        Stage::Stuck(why) if *why == NoCopy.to_string() && !context.is_witness() => {
            Some(missing_copy(context, version))
        }
        Stage::Stuck(why) => Some(RolloutProblem {
            what: format!("version {version} is not complete on this node: {why}"),
            command: "lvsd history",
        }),
        Stage::Withdrawn => Some(RolloutProblem {
            what: format!("version {version} was undone on this node, but not yet by the cluster"),
            command: "lvsd history",
        }),
        _ if revision.confirm.is_some() => Some(RolloutProblem {
            what: format!("version {version} will be undone unless it is confirmed"),
            command: "lvsd confirm",
        }),
        _ => None,
    }
}

fn missing_copy(context: &RolloutContext, version: u64) -> RolloutProblem {
    let absent = context.absent_directors().join(" or ");
    let what = if absent.is_empty() {
        format!(
            "no director has version {version}, so this node serves its own file until that version is superseded"
        )
    } else {
        format!(
            "no running director has version {version}, so this node serves its own file; start {absent}, or else supersede that version"
        )
    };
    RolloutProblem { what, command: "lvsd apply --supersede FILE" }
}
