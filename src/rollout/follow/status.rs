//! Tells the director what the status has to show about a change, and records the event of a revert.

use failover::rollout::{Origin, Progress, Revision, Stage};

use crate::config::text::shell_word;
use crate::director::{ConfigRequest, RolloutProblem, RolloutStatus};
use crate::rollout::context::RolloutContext;
use crate::rollout::state::Remedy;
use crate::rollout::storage::Storage;
use crate::support::events::{Cause, Kind};

pub(super) struct StatusReporter {
    /// The status last sent to the director.
    status: RolloutStatus,
    /// The last version whose revert has an event.
    reported_version: Option<u64>,
    /// Whether the last step has failed because no running director has the file.
    pub(super) lacks_copy: bool,
}

impl StatusReporter {
    /// The last daemon has reported `restored_version` already.
    pub(super) fn new(restored_version: Option<u64>) -> Self {
        Self { status: RolloutStatus::default(), reported_version: restored_version, lacks_copy: false }
    }

    pub(super) async fn report(&mut self, context: &RolloutContext) {
        let Progress { revision, stage, .. } = context.state.progress();
        let revision = revision.unwrap_or_default();
        if revision.author.origin == Origin::Revert && self.reported_version != Some(revision.version) {
            self.reported_version = Some(revision.version);
            let why = revision.author.comment.as_deref().unwrap_or_default();
            let what = format!(
                "lvsd has returned to the former configuration as version {}: {why}",
                revision.version
            );
            context.record_event(Kind::Refused, what, Cause::Reload);
        }

        let awaits_copy = self.lacks_copy && matches!(stage, Stage::Stuck(_));
        let problem = if awaits_copy && !context.is_witness() {
            Some(missing_copy(context, revision.version))
        } else {
            problem(&revision, &stage).or_else(|| refused_file(context))
        };
        let status = RolloutStatus {
            is_behind: matches!(stage, Stage::Switching | Stage::Edited | Stage::Stuck(_)),
            problem,
        };
        if status != self.status {
            self.status = status.clone();
            context.tell(ConfigRequest::SetStatus(status)).await;
        }
    }
}

fn problem(revision: &Revision, stage: &Stage) -> Option<RolloutProblem> {
    let version = revision.version;
    match stage {
        Stage::Edited => Some(RolloutProblem {
            what: format!(
                "version {version} of the configuration is not active, because this node's file was \
                 edited by hand"
            ),
            command: "lvsd apply --overwrite FILE".to_owned(),
        }),
        Stage::Stuck(why) => Some(RolloutProblem {
            what: format!(
                "this node has not finished switching to version {version} of the configuration: {why}"
            ),
            command: "lvsd history".to_owned(),
        }),
        Stage::Withdrawn => Some(RolloutProblem {
            what: format!(
                "this node has rolled back version {version} of the configuration, and waits for the \
                 other nodes to do the same"
            ),
            command: "lvsd history".to_owned(),
        }),
        _ if revision.confirm.is_some() => Some(RolloutProblem {
            what: format!("lvsd will undo version {version} of the configuration unless you confirm it"),
            command: "lvsd confirm".to_owned(),
        }),
        _ => None,
    }
}

/// The command needs neither a majority nor `lvsd allow-apply`, and changes nothing for clients. Applying the old file could.
fn refused_file(context: &RolloutContext) -> Option<RolloutProblem> {
    let refused = context.state.refused_file()?;
    let stored = Storage::in_state_directory(&context.site.state_directory).path(context.state.active());
    let file = std::path::absolute(&context.path).unwrap_or_else(|_| context.path.clone());
    let file = shell_word(&file.to_string_lossy()).into_owned();
    let command = match refused.remedy {
        // Copying onto the file keeps its mode, a symbolic link and a mount.
        Remedy::Restore => {
            format!("cp {file} {file}~ && cp {} {file} && lvsd reload", shell_word(&stored.to_string_lossy()))
        }
        // A refused reload shows the mistakes with their lines, as this node sees them.
        Remedy::Correct => "lvsd reload".to_owned(),
    };
    Some(RolloutProblem { what: refused.what, command })
}

fn missing_copy(context: &RolloutContext, version: u64) -> RolloutProblem {
    let absent = context.absent_directors().join(" or ");
    let what = if absent.is_empty() {
        format!(
            "no director has version {version} of the configuration, so this node serves its own file \
             until you supersede that version"
        )
    } else {
        format!(
            "no running director has version {version} of the configuration, so this node serves its own \
             file; start {absent}, or else supersede that version"
        )
    };
    RolloutProblem { what, command: "lvsd apply --supersede FILE".to_owned() }
}
