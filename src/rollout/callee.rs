//! What a node does at the request of another node.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use failover::Feature;
use failover::rollout::Checksum;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::admit::Input;
use super::context::RolloutContext;
use super::message::{LacksFile, Message, NodePlan, NodeState, decode, encode};
use super::storage::Storage;
use super::text::{Text, checksum_of, reduced};
use crate::director::{ConfigRequest, Preview, RequestError};
use crate::model::Call;

/// How many calls are answered at the same time. Each can hold a file in memory.
const MAX_RUNNING: usize = 16;
/// The most changes of the kernel that a plan lists.
const MAX_CHANGES: usize = 1000;

pub(super) async fn serve(context: Arc<RolloutContext>, mut calls: mpsc::Receiver<Call>) {
    let mut running = JoinSet::new();
    while let Some(Call { caller, request, reply, .. }) = calls.recv().await {
        if running.len() == MAX_RUNNING {
            running.join_next().await;
        }
        let context = Arc::clone(&context);
        running.spawn(async move {
            let encoded = match answer(&context, &caller, &request).await {
                Ok(encoded) => encoded,
                Err(error) => encode(&Err::<(), _>(format!("{error:#}")), &[]),
            };
            let _ = reply.send(encoded);
        });
    }
}

async fn answer(context: &RolloutContext, caller: &str, request: &[u8]) -> anyhow::Result<Vec<u8>> {
    fn success(value: impl Serialize, text: &[u8]) -> Vec<u8> {
        encode(&Ok::<_, ()>(value), text)
    }
    let (_, trust) = context.cluster().context("its daemon is not ready; try again")?;
    let is_director = trust.is_director(caller);
    let (message, text) = decode(request)?;
    Ok(match message {
        Message::Exchange(revision) => {
            if is_director && let Some(revision) = revision {
                context.learn(&revision);
            }
            let progress = context.state.progress();
            success(NodeState { progress, highest: context.state.highest_version() }, &[])
        }
        Message::Fetch(checksum) => {
            let text = context.own_text(checksum).await.ok_or(LacksFile)?;
            let attachment = if is_director { text } else { reduced(text).await? };
            success((), &attachment)
        }
        _ if !is_director => bail!("it accepts files only from directors, and {caller} is not a director"),
        Message::Try { base, name } => success(try_file(context, text, base, &name).await?, &[]),
        Message::Store => {
            store(context, text).await?;
            success((), &[])
        }
        Message::Rotate(step) => success(super::rotation::take_step(context, step).await?, &[]),
        Message::AwaitCopies => success(super::rotation::await_copies(context).await?, &[]),
        Message::TestLinks(links) => success(super::link_test::run(context, &links).await?, &[]),
        Message::History => success(context.disk.run(Storage::history).await?, &[]),
    })
}

/// Checks a file on this machine, runs its new checks once, and tests that it can be written.
pub(super) async fn try_file(
    context: &RolloutContext,
    text: Text,
    base: Checksum,
    name: &str,
) -> anyhow::Result<NodePlan> {
    let preview = plan_version(context, Arc::clone(&text), name).await?;
    ensure!(
        !preview.changes_keys,
        "`lvsd apply` cannot change [cluster] keys; `lvsd cluster rotate-key` makes a new key. For another path, edit the file and run `lvsd reload` on each node"
    );

    let new = checksum_of(&text);
    let tested = context.disk.run(move |storage| {
        let file = storage.config_file()?;
        file.test(&text)?;
        file.checksum()
    });
    let is_edit =
        |on_disk| on_disk != base && on_disk != new && !context.state.follower().may_replace(on_disk);
    let edited = tested.await?.is_some_and(is_edit);

    let mut changes = preview.changes;
    if changes.len() > MAX_CHANGES {
        let rest = changes.len() - MAX_CHANGES;
        changes.truncate(MAX_CHANGES);
        changes.push(format!("and {rest} more changes"));
    }
    changes.push(preview.summary);

    let mut plan = NodePlan {
        edited,
        emptied: preview.forecast.emptied,
        outages: preview.forecast.outages,
        changes,
        tried: preview.tried.unwrap_or_default(),
        notes: [preview.warnings, preview.notes].concat(),
        differences: preview.differences,
        ..NodePlan::default()
    };
    if context.peers.as_ref().is_none_or(|peers| peers.format_level().has(Feature::Forecasts)) {
        plan.without_interface = preview.without_interface;
        plan.obstacles = preview.forecast.obstacles;
        plan.warnings = preview.forecast.warnings;
    } else {
        plan.notes.extend(preview.forecast.warnings);
    }
    Ok(plan)
}

/// Errors call the file `name`, although paths in the file are relative to `lvsd.toml`.
async fn plan_version(context: &RolloutContext, text: Text, name: &str) -> anyhow::Result<Preview> {
    let admit = context.site.admission_of(Input::Version(text));
    let request = |reply| ConfigRequest::Plan { path: context.path.clone(), admit, try_checks: true, reply };
    context.ask(request).await?.map_err(|error| match error {
        RequestError::File(report) => anyhow!(RequestError::File(report.in_file(name.into())).for_caller()),
        error => anyhow!(error.for_caller()),
    })
}

pub(super) async fn store(context: &RolloutContext, text: Text) -> anyhow::Result<()> {
    context.state.expect(checksum_of(&text));
    context.disk.run(move |storage| storage.store(&text)).await?;
    context.save().await
}
