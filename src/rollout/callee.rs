//! What a node does at the request of another node.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use failover::rollout::Checksum;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::message::{INTERFACES_LEVEL, Message, NodePlan, NodeState, Text, decode, encode};
use super::node::Node;
use super::storage::{Storage, checksum};
use crate::cluster::peers::Call;
use crate::config::{self, reduce_for_witness};
use crate::director::{Preview, Request, RequestError};

/// How many calls are answered at the same time. Each can hold a file in memory.
const MAX_RUNNING: usize = 16;
/// The most changes of the kernel that a plan lists.
const MAX_CHANGES: usize = 1000;

pub(super) async fn serve(node: Arc<Node>, mut calls: mpsc::Receiver<Call>) {
    let mut running = JoinSet::new();
    while let Some(Call { caller, request, reply, .. }) = calls.recv().await {
        if running.len() == MAX_RUNNING {
            running.join_next().await;
        }
        let node = Arc::clone(&node);
        running.spawn(async move {
            let answer = answer(&node, &caller, &request).await;
            drop(reply.send(answer.unwrap_or_else(|error| encode(&Err::<(), _>(format!("{error:#}")), &[]))));
        });
    }
}

async fn answer(node: &Node, caller: &str, request: &[u8]) -> anyhow::Result<Vec<u8>> {
    fn success(value: impl Serialize, text: &[u8]) -> Vec<u8> {
        encode(&Ok::<_, ()>(value), text)
    }
    let (_, trust) = node.cluster().context("its daemon is not ready; try again")?;
    let is_director = trust.is_director(caller);
    let (message, text) = decode(request)?;
    Ok(match message {
        Message::Exchange(revision) => {
            if let Some(revision) = revision.filter(|_| is_director) {
                node.learn(&revision);
            }
            let progress = node.progress();
            success(NodeState { progress, highest: node.state().highest }, &[])
        }
        Message::Fetch(file) => {
            let text = node.own_text(file).await.context("it does not have that file")?;
            success((), &if is_director { text } else { reduced(text).await? })
        }
        _ if !is_director => bail!("it accepts files only from directors, and {caller} is none"),
        Message::Try { base, name } => success(try_file(node, text, base, &name).await?, &[]),
        Message::Store => {
            store(node, text).await?;
            success((), &[])
        }
        Message::Rotate(step) => success(super::rotation::take_step(node, step).await?, &[]),
        Message::AwaitCopies => success(super::rotation::await_copies(node).await?, &[]),
        Message::History => success(node.disk.run(Storage::history).await?, &[]),
    })
}

/// The file for a witness.
pub(super) async fn reduced(text: Text) -> anyhow::Result<Text> {
    let reduced = tokio::task::spawn_blocking(move || reduce_for_witness(&text)).await?;
    Ok(reduced.context("the file is invalid")?.into())
}

pub(super) async fn nodes_of(text: &Text) -> Option<Vec<config::Node>> {
    let text = Arc::clone(text);
    tokio::task::spawn_blocking(move || config::edit::nodes(&text)).await.ok()?
}

/// Checks a file on this machine, runs its new checks once, and tests that it can be written.
pub(super) async fn try_file(
    node: &Node,
    text: Text,
    base: Checksum,
    name: &str,
) -> anyhow::Result<NodePlan> {
    let plan = |reply| Request::Plan {
        path: node.file.clone(),
        text: text.to_vec(),
        try_checks: true,
        is_version: true,
        reply,
    };
    let Preview {
        differences,
        mut changes,
        summary,
        notes,
        tried,
        emptied,
        warnings,
        changes_keys,
        mut without_interface,
    } = node.ask(plan).await?.map_err(|error| match error {
        RequestError::File(report) => {
            anyhow!(RequestError::File(report.in_file(name.into())).for_caller())
        }
        error => anyhow!(error.for_caller()),
    })?;
    ensure!(
        !changes_keys,
        "`lvsd apply` cannot change [cluster] keys; `lvsd cluster rotate-key` makes a new key. For another path, edit the file and run `lvsd reload` on each node"
    );
    if changes.len() > MAX_CHANGES {
        let rest = changes.drain(MAX_CHANGES..).count();
        changes.push(format!("and {rest} more changes"));
    }
    changes.push(summary);
    let new = checksum(&text);
    let on_disk = node.disk.run(move |storage| {
        let file = storage.config_file()?;
        file.test(&text)?;
        Ok(file.read()?.map(|it| checksum(&it)))
    });
    let edited =
        on_disk.await?.is_some_and(|it| it != base && it != new && !node.state().follower.may_replace(it));
    let (tried, notes) = (tried.unwrap_or_default(), [warnings, notes].concat());
    if node.peers.as_ref().is_some_and(|peers| peers.report.borrow().view.format_level < INTERFACES_LEVEL) {
        without_interface.clear();
    }
    Ok(NodePlan {
        edited,
        emptied,
        without_interface,
        changes,
        tried,
        notes,
        differences,
        ..NodePlan::default()
    })
}

pub(super) async fn store(node: &Node, text: Text) -> anyhow::Result<()> {
    node.state().follower.expect(checksum(&text));
    node.disk.run(move |storage| storage.store(&text)).await?;
    node.save().await
}
