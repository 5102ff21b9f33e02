//! `lvsd cluster rotate-key`: takes all nodes through the steps of a [`Rotation`], by encrypted calls.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use failover::Feature;
use failover::keys::{Key, KeyRing, Rotation, RotationStep};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::admit::Input;
use super::config_file::FormerFile;
use super::context::RolloutContext;
use super::message::{Message, Unfinished};
use crate::cluster::{now, sync};
use crate::director::LoadKind;
use crate::kernel::random;
use crate::support::events::{Cause, Kind};

/// How long the streams may take to use new keys, and how often that is checked.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(10);
const STREAMS_INTERVAL: Duration = Duration::from_millis(20);
/// How long one call waits for a director to copy the connections of its peers, and how long such a copy may stagnate.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn rotate(context: &RolloutContext) -> anyhow::Result<String> {
    let absent: Vec<_> =
        context.others().into_iter().filter(|other| !other.is_heard).map(|other| other.name).collect();
    ensure!(
        absent.is_empty(),
        "{} would miss the new key; start or remove each node that is not heard",
        absent.join(", ")
    );

    let names = names_of(context);
    // Without a step, each node only tells the numbers of its keys, and tests that it can write their file.
    let used_numbers = on_each(context, &names, None).await.context("nothing was changed")?;
    let rotation = Rotation::new(&used_numbers, random()?);
    let rotation = rotation
        .context("all 15 numbers of keys are in use; remove unused keys from the file of each node")?;
    for step in [RotationStep::Accept, RotationStep::Sign, RotationStep::Finish] {
        let taken = on_each(context, &names, Some((rotation, step))).await;
        taken.context("the former key is still valid, and the nodes hear each other; repeat the command")?;
    }
    context.events.record(
        Kind::OperatorCommand,
        "keys",
        "an operator replaced the key that signs heartbeats",
        Cause::Operator,
    );

    let mut lines = vec![format!("the heartbeats have a new key on {}", Vec::from_iter(names).join(", "))];
    lines.extend(await_all_copies(context).await);
    Ok(lines.join("\n"))
}

/// The last step ends the streams of the former key. Until their successors are complete, a director that stops loses connections.
/// Returns a warning for each director whose copy is not complete.
pub(crate) async fn await_all_copies(context: &RolloutContext) -> Vec<String> {
    let calls = context.others().into_iter().filter(|other| other.is_director).map(|peer| async move {
        let call = || async {
            let answer = context.call::<Option<Unfinished>>(&peer, &Message::AwaitCopies, &[]).await;
            answer.map(|(unfinished, _)| unfinished)
        };
        until_finished(call).await.with_context(|| peer.name.clone())
    });
    let (own, others) = tokio::join!(until_finished(|| await_copies(context)), join_all(calls));
    let errors = others.into_iter().chain([own.context(context.name.clone())]).filter_map(Result::err);
    errors.map(|error| format!("{error:#}; see `lvsd status` before you stop a director")).collect()
}

async fn until_finished<F>(wait: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<Option<Unfinished>>>,
{
    while wait().await?.is_some() {}
    Ok(())
}

/// Waits until this node has copied the connections of its peers with the new keys. `None` means that nothing is left to wait for.
pub(super) async fn await_copies(context: &RolloutContext) -> anyhow::Result<Option<Unfinished>> {
    let Some(peers) = &context.peers else { return Ok(None) };
    let Some(keys) = peers.calls.keys() else { return Ok(None) };
    let mut report = peers.sync.clone();
    let copied = report.wait_for(|sync| sync.error.is_some() || sync.uncopied_with(&keys).is_empty());
    let is_late = timeout(COPY_TIMEOUT, copied).await.is_err();
    let is_copying = report.borrow().peers.values().any(|peer| may_finish(&peer.receiving));
    if is_late && is_copying && peers.format_level().has(Feature::UnfinishedRotation) {
        return Ok(Some(Unfinished::Copying));
    }
    let uncopied = report.borrow().uncopied_with(&keys).join(", ");
    ensure!(uncopied.is_empty(), "has not yet copied the connections of {uncopied}");
    Ok(None)
}

/// Whether a copy is worth another wait. The counts show no progress if the director has the connections from the former stream. Such a
/// copy may run to its end, unless its stream has failed lately, as it does after seconds of silence.
fn may_finish(copy: &sync::Direction) -> bool {
    let is_advancing = copy.advanced().is_some_and(|advanced| now().since(advanced) < COPY_TIMEOUT);
    let is_arriving = copy.is_in_first_copy && copy.since.elapsed() >= COPY_TIMEOUT / 2;
    copy.state == sync::State::Copying && (is_advancing || is_arriving)
}

/// All nodes, in an order that is the same on each director.
fn names_of(context: &RolloutContext) -> BTreeSet<String> {
    context.others().into_iter().map(|other| other.name).chain([context.name.clone()]).collect()
}

/// Lets one node after the other take a step. Returns the numbers of all keys. Without a step, no node changes its keys.
async fn on_each(
    context: &RolloutContext,
    names: &BTreeSet<String>,
    step: Option<(Rotation, RotationStep)>,
) -> anyhow::Result<Vec<u8>> {
    let mut used = Vec::new();
    for name in names {
        ensure!(names_of(context) == *names, "the members have changed meanwhile");
        let numbers = match context.others().iter().find(|other| other.name == *name) {
            Some(peer) => context.call(peer, &Message::Rotate(step), &[]).await.map(|(numbers, _)| numbers),
            // The remaining name is this node's own.
            None => take_step(context, step).await,
        };
        used.extend(numbers.with_context(|| name.clone())?);
    }
    Ok(used)
}

/// Stores and loads this node's keys after a step, and returns their numbers. Without a step, only tests that the file can be written.
pub(super) async fn take_step(
    context: &RolloutContext,
    step: Option<(Rotation, RotationStep)>,
) -> anyhow::Result<Vec<u8>> {
    let peers = context.peers.as_ref().context("there is no cluster")?;
    let path = context.state.keys_path().context("there is no cluster")?;
    let active_keys = peers.calls.keys();
    let stored = context.disk.run(move |storage| {
        let (file, keys) = storage.keys_file(&path)?;
        // A step whose load has failed leaves a further key in the file, or another signer.
        ensure!(
            active_keys.is_some_and(|active| active.signer().number() == keys.signer().number()),
            "{} has changed since the daemon has read it; run `lvsd reload` there",
            path.display()
        );
        let Some((rotation, step)) = step else {
            file.test(keys.to_text().as_bytes())?;
            return Ok(keys);
        };
        let keys = rotation.apply(step, &keys).context("another rotation has changed its keys")?;
        file.replace(keys.to_text().as_bytes(), FormerFile::Discard)?;
        Ok(keys)
    });
    let keys: KeyRing = stored.await?;

    if step.is_some() {
        let loaded = context.load(LoadKind::Keys, Input::Active).await?;
        loaded.map_err(|error| anyhow::anyhow!(error.for_caller()))?;
        let in_use = async {
            while peers.calls.keys().as_ref() != Some(&keys) {
                sleep(STREAMS_INTERVAL).await;
            }
        };
        timeout(STREAMS_TIMEOUT, in_use).await.ok().context("its daemon does not use the new keys")?;
    }
    Ok(keys.keys().iter().map(Key::number).collect())
}

#[cfg(test)]
mod tests {
    use failover::NodeId;

    use super::*;

    #[test]
    fn only_a_running_copy_on_a_lasting_stream_gets_more_than_a_minute() {
        let mut copy = sync::PeerProgress::copying(NodeId::new(1).unwrap(), 1_000, 1_000).receiving;
        copy.is_in_first_copy = true;
        assert!(!may_finish(&copy), "the stream has just begun again");
        copy.since -= COPY_TIMEOUT;
        assert!(may_finish(&copy));
        copy.is_in_first_copy = false;
        assert!(!may_finish(&copy), "the peer has sent all of its incomplete mirror");
    }

    #[test]
    fn the_answer_for_complete_copies_is_that_of_earlier_releases() {
        assert_eq!(serde_json::to_string(&None::<Unfinished>).unwrap(), serde_json::to_string(&()).unwrap());
    }
}
