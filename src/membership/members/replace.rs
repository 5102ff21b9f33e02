//! `lvsd cluster replace`: a removal whose last step is the join of a machine with the same name.
//!
//! The node retires as in `remove`, but its entry stays in the file, and so do the preferences of VIPs. The join gives that entry a new id
//! and key in one version. The successor thus inherits no vote: the DC promotes the successor like any new member.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use failover::{Feature, MemberId, Role};
use serde::{Deserialize, Serialize};

use super::Members;
use crate::cluster::peers::Calls;
use crate::config::Node;
use crate::config::text::operand;
use crate::rollout::{Options, Rollout};

/// A member that has retired, and whose name and addresses a successor can take.
#[derive(Debug, Serialize, Deserialize)]
pub struct Vacancy {
    pub id: MemberId,
    pub name: String,
}

/// At most one member of the file retires at a time.
#[must_use]
pub fn vacancy(rollout: &Rollout) -> Option<Vacancy> {
    let report = Arc::clone(&rollout.context().peers.as_ref()?.report.borrow());
    if !report.view.format_level.has(Feature::Vacancies) {
        return None;
    }
    let voters = report.view.document.cib().voters.as_ref()?;
    let mut retiring = report.view.nodes.iter().filter(|node| voters.retiring.contains(&node.member));
    let retired = retiring.find(|node| !voters.nodes.contains_key(&node.member))?;
    Some(Vacancy { id: retired.member, name: retired.name.clone() })
}

/// Takes the VIPs and the vote of a node. Returns the role of its successor, and lines for the operator.
pub async fn retire_for_successor(
    rollout: &Rollout,
    name: &str,
    force: bool,
) -> anyhow::Result<(Role, String)> {
    let context = rollout.context();
    let _turn = context.membership_lock.lock().await;
    let members = Members::read(context).await?;
    let leaver = members.named(name).ok_or_else(|| members.unknown(name))?;
    let name = leaver.name.as_str();
    ensure!(name != context.name, "a director cannot replace itself; run this command on another director");

    let level = members.peers.report.borrow().view.format_level;
    ensure!(
        level.has(Feature::Vacancies),
        "a node has an earlier release, which does not support this command; upgrade all nodes first, or \
         use `lvsd cluster remove` and a new join"
    );

    let calls = rollout.calls().context("there is no cluster")?;
    let others = members.without(leaver);
    // A dead voter adds to no majority, and a voter without its state has forgotten its promises.
    let is_broken = !members.is_heard(leaver) || calls.has_lost_key(name).await;
    if is_broken {
        members.check_other_keys(calls, &others).await?;
    }
    let may_leave_two_voters = force || is_broken;
    members.check_removal(leaver, may_leave_two_voters).await?;
    members.change(&others, Options { dry_run: true, ..Options::default() }).await?;

    let unfinished =
        || format!("{name} has not retired yet; repeat `lvsd cluster replace {}`", operand(&name));
    members.end_tie_break(&others).await.with_context(unfinished)?;
    members.retire(leaver).await.with_context(unfinished)?;

    let voters = members.voter_names();
    let mut lines = vec![format!("{name} has retired, and waits for its successor; voters: {voters}")];
    if members.peers.proposer.committed().cib().standby.contains(name) {
        lines.push(format!("its successor stays in standby until `lvsd node online {}`", operand(&name)));
    }
    Ok((leaver.role, lines.join("\n")))
}

impl Members<'_> {
    /// With two broken nodes, each other refusal would advise dealing with the other node first.
    pub(super) async fn check_other_keys(&self, calls: &Calls, others: &[Node]) -> anyhow::Result<()> {
        for other in others {
            let has_lost_key = self.is_heard(other) && calls.has_lost_key(other.name.as_str()).await;
            ensure!(
                !has_lost_key,
                "{0} has lost its node key, and cannot accept the change; stop lvsd on {0}, and repeat \
                 this command. If that leaves no majority, the VIPs stop until you run \
                 `lvsd cluster recover` here",
                other.name
            );
        }
        Ok(())
    }
}
