//! `lvsd confirm`.

use anyhow::{Context as _, bail};
use failover::rollout::Confirmation;

use super::context::Commit;
use super::{Rollout, apply};
use crate::support::events::{Cause, Kind};

/// The first proposal can lose against the end of the first checks. The second proposal succeeds, and the third look finds its result.
const MAX_LOOKS: usize = 3;

impl Rollout {
    /// Keeps the version that awaits its confirmation. Repeating the command is harmless.
    pub async fn confirm(&self) -> anyhow::Result<String> {
        let context = self.context();
        apply::prepare(context).await?;
        let version = context.state.version().context("no change awaits a confirmation")?;

        let mut has_proposed = false;
        for _ in 0..MAX_LOOKS {
            match context.state.follower().confirmation() {
                Confirmation::TooLate(why) => {
                    bail!(
                        "it is too late to confirm, because lvsd has returned to the former file \
                         ({why}); apply the change again"
                    );
                }
                _ if context.state.version() != Some(version) => break,
                Confirmation::NotAwaited => {
                    // Without a cluster, only this node's disk has the confirmation.
                    if context.peers.is_none() {
                        context.save().await.context("a restart would undo the confirmation")?;
                    }
                    let state =
                        if has_proposed { "is confirmed" } else { "awaits no confirmation, and stays" };
                    return Ok(format!("version {version} {state}"));
                }
                Confirmation::Propose(revision) => {
                    has_proposed = true;
                    let commit = context
                        .commit(&revision)
                        .await
                        .context("the cluster has not accepted the confirmation")?;
                    if commit == Commit::Done {
                        let what = format!("confirmation of version {version}");
                        context.record_event(Kind::OperatorCommand, what, Cause::Operator);
                    }
                }
            }
        }
        bail!("another change came first; see `lvsd history`")
    }
}
