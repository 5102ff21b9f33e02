//! `lvsd apply` up to the commit: each node tries the file, and then stores it. An error until then has changed nothing.

mod checks;
mod members;
mod outage;
mod supersede;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use failover::core::ProposalError;
use failover::rollout::{Absence, Author, Change, Checksum, Origin, Progress, Revision, Stage};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use super::Rollout;
use super::callee::{store, try_file};
use super::context::{Commit, RolloutContext};
use super::message::{Message, NodePlan};
use super::outcome::{self, ApplyReport, Outcome};
use super::peers::OtherNode;
use super::text::{Text, checksum_of, reduced};
use crate::cluster::EditError;
use crate::cluster::peers::CallError;
use crate::support::events::{Cause, Kind};

/// The options of `lvsd apply` and `lvsd rollback`.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the command")]
pub struct Options {
    /// The name of the file in error messages.
    pub file_name: Option<String>,
    pub force: bool,
    pub overwrite: bool,
    pub dry_run: bool,
    /// Whether the file gets the present members in place of its own.
    pub keep_members: bool,
    pub absence: Absence,
    pub confirm: Option<Duration>,
    /// The version on which the file is based.
    pub base: Option<u64>,
    pub user: Option<String>,
    pub comment: Option<String>,
    /// Only for `lvsd cluster`.
    pub members: Option<MemberChange>,
}

pub struct MemberChange {
    /// The names of the nodes after the change.
    pub(crate) names: Vec<String>,
    /// The file that the change replaces, which can be a reload that is no version.
    pub(crate) former: Checksum,
}

impl Rollout {
    pub async fn apply(&self, text: &[u8], options: Options) -> ApplyReport {
        match prepare(&self.0).await {
            Ok(()) => run(&self.0, text.into(), Origin::Apply, options).await,
            Err(error) => ApplyReport::default().refused(&error),
        }
    }
}

/// Brings this node up to date, and fails if it cannot change the cluster now.
pub(crate) async fn prepare(context: &RolloutContext) -> anyhow::Result<()> {
    ensure!(!context.is_witness(), "this node is a witness; run the command on a director");
    if let Some(peers) = &context.peers {
        let report = Arc::clone(&peers.report.borrow());
        ensure!(
            !peers.has_earlier_release(),
            "a node has an earlier release, which accepts no files. Upgrade all nodes, or copy the file to each node and run `lvsd reload` there"
        );
        if peers.trust().is_none() && Box::pin(peers.calls.has_lost_key(&context.name)).await {
            bail!("{}: {}", context.name, CallError::LostKey(context.name.clone()));
        }
        ensure!(
            peers.trust().is_some(),
            "{} is not set up for changes of the whole cluster; run `lvsd allow-apply` on each node",
            context.name
        );
        ensure!(
            report.view.quorate,
            "{} hears no majority of the nodes; `lvsd status` shows them",
            context.name
        );
    }

    context.catch_up().await?;
    // A slow round can keep the follower from noticing `lvsd allow-apply`.
    ensure!(context.peers.is_some() == context.cluster().is_some(), "the daemon is busy; try again");
    Ok(())
}

pub(crate) async fn run(
    context: &RolloutContext,
    text: Text,
    origin: Origin,
    options: Options,
) -> ApplyReport {
    let mut proposal = Proposal::new(context, text, origin, options);
    let mut report = match proposal.propose().await {
        Ok(Some(revision)) => outcome::wait(context, &revision, proposal.report).await,
        Ok(None) => proposal.report,
        Err(error) => return proposal.report.refused(&error),
    };
    if let Some(remark) = proposal.remark {
        report.message = format!("{}\n{remark}", report.message);
    }
    report
}

/// A file on its way to becoming a version.
struct Proposal<'a> {
    context: &'a RolloutContext,
    /// The other nodes that were heard at the start, and that stay members.
    peers: Vec<OtherNode>,
    /// The revision at the start.
    base: Option<Revision>,
    /// The file to which a revert would return. If the base is superseded, this director's active file stands in for comparisons.
    former: Checksum,
    text: Text,
    change: Change,
    options: Options,
    report: ApplyReport,
    /// How lvsd has changed the operator's file.
    remark: Option<&'static str>,
}

impl<'a> Proposal<'a> {
    fn new(context: &'a RolloutContext, text: Text, origin: Origin, options: Options) -> Self {
        let mut peers = context.others();
        peers.retain(|peer| peer.is_heard);
        let mut former = context.state.current();
        if let Some(members) = &options.members {
            peers.retain(|peer| members.names.contains(&peer.name));
            former = members.former;
        }
        if options.absence == Absence::Supersede {
            former = context.state.active();
        }
        let change = Change {
            origin,
            force: options.force,
            overwrite: options.overwrite,
            confirm: options.confirm,
            changes_members: options.members.is_some(),
            absence: options.absence,
        };
        let base = context.state.revision();
        Self {
            context,
            peers,
            base,
            former,
            text,
            change,
            options,
            report: ApplyReport::default(),
            remark: None,
        }
    }

    fn base_version(&self) -> Option<u64> {
        self.base.as_ref().map(|base| base.version)
    }

    /// Returns the revision if the cluster has committed it, or may have. Otherwise the report is complete.
    async fn propose(&mut self) -> anyhow::Result<Option<Revision>> {
        self.check_base().await?;
        self.keep_members().await?;
        self.check_new_settings().await?;
        // An invalid file cannot be reduced. The trial runs nevertheless, since its error names the place.
        let witness_text = self.for_witness(&self.text).await;
        self.try_everywhere(witness_text.as_deref().unwrap_or_default()).await?;
        self.check_owners().await?;

        if self.is_unchanged().await {
            let mut message = "nothing to change".to_owned();
            if !self.report.differences.is_empty() {
                message.push_str("; `lvsd reload` reads separate files again");
            }
            self.report.end(Outcome::Unchanged, self.base_version(), message);
            return Ok(None);
        }
        if self.options.dry_run {
            let message = "the file can be applied; nothing was changed".to_owned();
            self.report.end(Outcome::Planned, self.base_version(), message);
            return Ok(None);
        }

        if self.base.is_none() {
            // The directors have never agreed on a file, so only this director is known to have the file for a revert.
            let former = self.context.text(self.former).await?;
            self.store_everywhere(&former, &self.for_witness(&former).await?).await?;
        }
        self.store_everywhere(&self.text, &witness_text?).await?;
        self.commit().await.map(Some)
    }

    /// Empty if no witness takes part.
    async fn for_witness(&self, text: &Text) -> anyhow::Result<Text> {
        if self.peers.iter().all(|peer| peer.is_director) {
            Ok(Text::default())
        } else {
            reduced(Arc::clone(text)).await
        }
    }

    /// Sends a file to the other nodes while this node does its own part. Returns each node's name and answer, this node's first.
    async fn on_all<T: DeserializeOwned>(
        &self,
        message: Message,
        director_text: &[u8],
        witness_text: &[u8],
        own_part: impl Future<Output = anyhow::Result<T>>,
    ) -> Vec<(String, anyhow::Result<T>)> {
        let calls = self.peers.iter().map(|peer| {
            let text = if peer.is_director { director_text } else { witness_text };
            self.context.call(peer, &message, text)
        });
        let (own_answer, peer_answers) = tokio::join!(own_part, join_all(calls));

        let mut answers = vec![(self.context.name.clone(), own_answer)];
        for (peer, answer) in self.peers.iter().zip(peer_answers) {
            answers.push((peer.name.clone(), answer.map(|(value, _attachment)| value)));
        }
        answers
    }

    /// Adds each node's plan to the report, and fails if a node objects.
    async fn try_everywhere(&mut self, witness_text: &[u8]) -> anyhow::Result<()> {
        let file_name = self.options.file_name.as_deref().unwrap_or("the new file");
        let own_trial = try_file(self.context, Arc::clone(&self.text), self.former, file_name);
        let message = Message::Try { base: self.former, name: file_name.to_owned() };
        let answers = self.on_all(message, &self.text, witness_text, own_trial).await;

        let mut refusals = Vec::new();
        for (node, answer) in answers {
            let mut plan = match answer {
                Ok(plan) => NodePlan { node, ..plan },
                // The other nodes would repeat the errors of an invalid file.
                Err(error) if node == self.context.name => bail!("{node}: {error:#}"),
                Err(error) => NodePlan { node, error: Some(format!("{error:#}")), ..NodePlan::default() },
            };
            plan.error = self.objection_to(&plan);
            if let Some(error) = &plan.error {
                refusals.push((plan.node.clone(), error.clone()));
            }
            self.report.differences.append(&mut plan.differences);
            self.report.nodes.push(plan);
        }
        ensure!(refusals.is_empty(), outcome::by_nodes(refusals));
        Ok(())
    }

    /// Whether the file is the current version, and each node that answers runs that version and has it on its disk.
    async fn is_unchanged(&self) -> bool {
        let is_current = self.base.as_ref().is_some_and(|base| base.checksum == checksum_of(&self.text));
        if !is_current || self.report.nodes.iter().any(|plan| plan.edited) {
            return false;
        }
        let runs_version = |progress: &Progress| {
            let has_version =
                progress.revision.as_ref().map(Revision::target) == self.base.as_ref().map(Revision::target);
            has_version && progress.stage == Stage::Done && progress.reloaded.is_none()
        };
        let answers = self.context.exchange(&self.peers).await;
        answers.iter().flatten().all(runs_version) && runs_version(&self.context.state.progress())
    }

    async fn store_everywhere(&self, text: &Text, witness_text: &[u8]) -> anyhow::Result<()> {
        let own_part = store(self.context, Arc::clone(text));
        let mut errors = Vec::new();
        for (node, answer) in self.on_all(Message::Store, text, witness_text, own_part).await {
            if let Err(error) = answer {
                errors.push((node, format!("{error:#}")));
            }
        }
        ensure!(errors.is_empty(), outcome::by_nodes(errors));
        Ok(())
    }

    /// Also succeeds if it is uncertain whether the cluster has committed the revision.
    async fn commit(&self) -> anyhow::Result<Revision> {
        let context = self.context;
        let revision = self.revision();
        let has_same_base = context.state.version() == self.base_version();
        let result = if has_same_base { context.commit(&revision).await } else { Ok(Commit::Conflict) };
        match result {
            // The wait for the outcome finds out what has become of an uncertain proposal.
            Ok(Commit::Done) | Err(EditError::Declined(ProposalError::Uncertain)) => {}
            Ok(Commit::Conflict) => {
                // If the answer of the DC was lost, the repeated proposal has only met its first copy.
                let winner = context.state.revision().unwrap_or_default();
                ensure!(winner.author == revision.author, conflict(winner.version));
            }
            Err(error) => bail!("the cluster has not accepted the change: {error}"),
        }

        let what = format!("{} of version {}", self.change.origin, revision.version);
        context.record_event(Kind::OperatorCommand, what, Cause::Operator);
        Ok(revision)
    }

    fn revision(&self) -> Revision {
        let context = self.context;
        let author = Author {
            user: self.options.user.clone(),
            comment: self.options.comment.clone(),
            ..context.author(self.change.origin)
        };
        // The base version can have got a later revision during the trial, such as its confirmation.
        let latest = context.state.revision();
        let other_nodes = context.others().into_iter().map(|other| other.name);
        let mut revision =
            self.change.revision(latest.as_ref(), checksum_of(&self.text), author, other_nodes);
        // A superseded version stays the predecessor, so that a rollback finds its file when a director returns with that file.
        if self.change.absence != Absence::Supersede {
            revision.former = Some(self.former);
        }
        context.state.assign_version(&mut revision);
        revision
    }
}

fn conflict(version: u64) -> String {
    format!(
        "another change came first, and the version is now {version}; `lvsd history` shows its \
         differences"
    )
}
