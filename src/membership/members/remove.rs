//! `lvsd cluster remove`. Each step can be repeated:
//!
//! 1. The CIB marks the node as retiring. The DC moves its VIPs, and then takes its vote.
//! 2. The CIB lists the node as a former member, so that directors can tell it why it is not heard.
//! 3. A new version of the file lacks the node, which revokes its key.
//!
//! A voter that only the CIB lists needs only the first step.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use failover::cib::Cib;
use failover::core::View;
use failover::{MemberId, RoutedVip};
use tokio::time::timeout;

use super::Members;
use super::convert::conversion_notice;
use crate::cluster::ClusterReport;
use crate::cluster::cib::{ClusterState, ConnectivityChecks};
use crate::cluster::former::{self, Reason};
use crate::config;
use crate::config::text::operand;
use crate::rollout::{Options, Rollout};

/// The DC needs a few leases for each change of the voters. A spare must also have caught up.
const LEASES: u32 = 15;
const CATCH_UP: Duration = Duration::from_secs(30);
/// How long the command waits for a node that is getting ready for the VIPs or the vote.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn remove(
    rollout: &Rollout,
    name: &str,
    force: bool,
    user: Option<String>,
) -> anyhow::Result<String> {
    let context = rollout.context();
    let _turn = context.membership_lock.lock().await;
    let members = Members::read(context).await?;
    if let Some((id, name)) = members.unlisted_voter(name)? {
        return members.remove_unlisted(id, &name, force).await;
    }
    let leaver = members.named(name).ok_or_else(|| members.unknown(name))?;
    let notice = conversion_notice(rollout);
    let name = leaver.name.as_str();
    // The other nodes could not verify a version that a former member has signed.
    ensure!(name != context.name, "a director cannot remove itself; run this command on another director");
    if !members.is_heard(leaver)
        && let Some(calls) = rollout.calls()
    {
        members.check_other_keys(calls, &members.without(leaver)).await?;
    }
    members.check_removal(leaver, force).await?;
    members.change(&members.without(leaver), Options { dry_run: true, ..Options::default() }).await?;

    let steps = async {
        members.end_tie_break(&members.without(leaver)).await?;
        members.retire(leaver).await?;
        // The end of the tie-break can have made another version.
        let members = Members::read(context).await?;
        let options = Options { user, comment: Some(format!("{name} is removed")), ..Options::default() };
        members.change(&members.without(leaver), options).await
    };
    steps.await.with_context(|| {
        format!(
            "the removal is not complete; repeat `lvsd cluster remove {operand}`",
            operand = operand(&name)
        )
    })?;

    let warning = if leaver.key.is_none() {
        "\nwipe that machine: without `lvsd allow-apply`, it cannot learn of its removal after a new key"
    } else {
        ""
    };
    Ok(format!(
        "{name} is removed; voters: {}\n{name} still has the key of the heartbeats; `lvsd cluster rotate-key` replaces that key{warning}{notice}",
        members.voter_names()
    ))
}

impl Members<'_> {
    /// The voter whose id the file lacks, selected as `NAME` or `NAME/ID`.
    fn unlisted_voter(&self, selector: &str) -> anyhow::Result<Option<(MemberId, String)>> {
        let report = Arc::clone(&self.peers.report.borrow());
        for (id, name) in unlisted_voters(&report.view) {
            // The view can lag behind a join.
            if self.nodes.iter().any(|node| node.id == *id) {
                continue;
            }
            let with_id = format!("{name}/{}", id.get());
            if selector.eq_ignore_ascii_case(name) || selector.eq_ignore_ascii_case(&with_id) {
                // A repetition of the command would remove the member with the same name.
                ensure!(
                    self.named(selector).is_none(),
                    "a former {name}, which the file lacks, still has a vote; run `lvsd cluster remove {}` to take that vote",
                    operand(&with_id)
                );
                return Ok(Some((*id, name.clone())));
            }
        }
        Ok(None)
    }

    /// An unlisted voter counts as silent, so it has no VIP, and the majority that is heard remains a majority without it.
    async fn remove_unlisted(&self, id: MemberId, name: &str, force: bool) -> anyhow::Result<String> {
        let mut reports = self.peers.report.clone();
        let _ =
            timeout(READY_TIMEOUT, reports.wait_for(|report| check_spare(&report.view, id, force).is_ok()))
                .await;
        let report = Arc::clone(&reports.borrow());
        check_reservations(&report.view, name)?;
        check_other_removals(&report.view, id)?;
        check_spare(&report.view, id, force)?;

        self.end_tie_break(&self.nodes).await?;
        self.mark_retiring(id).await?;
        ensure!(
            self.await_retirement(|view| has_lost_vote(view, id)).await,
            "{name} with the id {} still has its vote, and loses it once the other voters are ready; see `lvsd status`",
            id.get()
        );
        let namesake = if self.named(name).is_some() {
            "\nthe node with that name in the file stays a member"
        } else {
            ""
        };
        Ok(format!(
            "{name} with the id {}, which the file lacks, is removed; voters: {}{namesake}",
            id.get(),
            self.voter_names()
        ))
    }

    /// Refuses a harmful removal. Waits a moment for successors that are getting ready for the vote or the VIPs.
    pub(super) async fn check_removal(&self, leaver: &config::Node, force: bool) -> anyhow::Result<()> {
        let check_successors = |report: &Arc<ClusterReport>| {
            check_spare(&report.view, leaver.id, force)?;
            check_vips(report, leaver)
        };
        let is_decided = |report: &Arc<ClusterReport>| {
            check_remaining_nodes(&report.view, leaver).is_err() || check_successors(report).is_ok()
        };
        let mut reports = self.peers.report.clone();
        let _ = timeout(READY_TIMEOUT, reports.wait_for(is_decided)).await;

        let report = Arc::clone(&reports.borrow());
        check_remaining_nodes(&report.view, leaver)?;
        check_successors(&report)
    }

    async fn mark_retiring(&self, id: MemberId) -> anyhow::Result<()> {
        self.edit_voters(|voters| {
            // Two directors that remove each other would both give up their VIPs.
            if self.nodes.iter().all(|node| !voters.retiring.contains(&node.id)) {
                voters.retiring.insert(id);
                voters.highest = voters.highest.max(id);
            }
        })
        .await?;
        // The edit has changed nothing if another removal was first.
        check_other_removals(&self.peers.report.borrow().view, id)
    }

    /// Returns whether the DC has met the condition in time.
    async fn await_retirement(&self, is_complete: impl Fn(&View) -> bool + Sync) -> bool {
        let mut reports = self.peers.report.clone();
        let limit = retirement_timeout(&reports.borrow().view);
        let complete = reports.wait_for(|report| is_complete(&report.view));
        matches!(timeout(limit, complete).await, Ok(Ok(_)))
    }

    pub(super) async fn retire(&self, leaver: &config::Node) -> anyhow::Result<()> {
        self.mark_retiring(leaver.id).await?;
        ensure!(
            self.await_retirement(|view| has_retired(view, leaver)).await,
            "{} still has its vote or a VIP; `lvsd status` shows which nodes are not ready. If another \
             voter is dead, start that voter or let another node join",
            leaver.name
        );

        let mut proposer = self.peers.proposer.clone();
        let version =
            proposer.edit(|cib| former::add(cib, leaver, Reason::Removed, &self.context.name)).await?;
        self.peers.await_document(version).await
    }
}

fn retirement_timeout(view: &View) -> Duration {
    let lease = view.nodes.iter().filter_map(|node| node.lease).max().unwrap_or_default();
    // A spare that has just started gets the vote after `initdead` and a margin for the drift of clocks.
    CATCH_UP + view.initdead * 2 + lease * LEASES
}

fn has_lost_vote(view: &View, id: MemberId) -> bool {
    view.document.cib().voters.as_ref().is_some_and(|voters| !voters.nodes.contains_key(&id))
}

fn has_retired(view: &View, leaver: &config::Node) -> bool {
    let slot = leaver.id.slot();
    has_lost_vote(view, leaver.id)
        && view.leader.is_some_and(|dc| dc != slot)
        && view.vips.iter().all(|vip| vip.owner != Some(slot))
}

fn is_retiring(view: &View, id: MemberId) -> bool {
    view.latest_document().cib().voters.as_ref().is_some_and(|voters| voters.retiring.contains(&id))
}

fn check_other_removals(view: &View, leaver: MemberId) -> anyhow::Result<()> {
    if let Some(other) =
        view.nodes.iter().find(|node| node.member != leaver && is_retiring(view, node.member))
    {
        bail!(
            "the removal of {0} is not complete; let its successor join, or run `lvsd cluster remove {operand}` first",
            other.name,
            operand = operand(&other.name)
        );
    }
    Ok(())
}

/// Refuses while no other director can serve a VIP of the node. Unlike a standby, a removal cannot be undone.
fn check_vips(report: &Arc<ClusterReport>, leaver: &config::Node) -> anyhow::Result<()> {
    let state =
        ClusterState { report: Arc::clone(report), checks: ConnectivityChecks::default(), without: None };
    // A successor that needs a vote gets it during the removal.
    let mut cib = Cib { voters: None, ..state.committed().clone() };
    cib.standby.insert(leaver.name.to_string());
    for vip in state.predict(&cib).iter().filter(|vip| vip.now == Some(leaver.id.slot())) {
        let leaver_serves =
            vip.candidate(leaver.id.slot()).is_some_and(|candidate| candidate.priority.serves);
        let successor = vip.then.and_then(|node| vip.candidate(node));
        let has_successor = successor.is_some_and(|successor| {
            let serves_as_well = successor.priority.serves || !leaver_serves;
            successor.move_error.is_none() && serves_as_well
        });
        ensure!(
            has_successor,
            "no other director is ready for the VIP {}; `lvsd status` shows why. To remove {1} \
             nevertheless, run `lvsd node standby {operand}` first",
            vip.vip,
            leaver.name,
            operand = operand(&leaver.name)
        );
    }
    check_routed_vips(&report.view, leaver)
}

/// Refuses while the node serves more services of a routed VIP than any other director.
fn check_routed_vips(view: &View, leaver: &config::Node) -> anyhow::Result<()> {
    let mut of_leaver = Vec::new();
    let mut of_others: Vec<&RoutedVip> = Vec::new();
    for node in view.nodes.iter().filter(|node| node.state.is_heard()) {
        let advertised = node.status.routed_vips.iter().filter(|routed| routed.advertised);
        if node.member == leaver.id {
            of_leaver.extend(advertised);
        } else {
            of_others.extend(advertised);
        }
    }
    let is_served_elsewhere = |routed: &RoutedVip| {
        of_others.iter().any(|other| other.vip == routed.vip && other.serving >= routed.serving)
    };
    ensure!(
        of_leaver.into_iter().all(is_served_elsewhere),
        "no other director serves a routed VIP as well as {0}; `lvsd status` shows why. To remove {0} \
         nevertheless, run `lvsd node standby {operand}` first",
        leaver.name,
        operand = operand(&leaver.name)
    );
    Ok(())
}

fn check_reservations(view: &View, name: &str) -> anyhow::Result<()> {
    let reservations = &view.latest_document().cib().reservations;
    if let Some((vip, _)) = reservations.iter().find(|(_, reservation)| reservation.node == name) {
        bail!("only {name} may own the VIP {vip}; run `lvsd vip manage {}` first", operand(&vip));
    }
    Ok(())
}

/// The voters of the document that the file lacks.
fn unlisted_voters(view: &View) -> impl Iterator<Item = (&MemberId, &String)> {
    let voters = view.latest_document().cib().voters.iter().flat_map(|voters| &voters.nodes);
    voters.filter(|(id, _)| view.nodes.iter().all(|node| node.member != **id))
}

/// Refuses a removal that would harm clients, or could not end.
fn check_remaining_nodes(view: &View, leaver: &config::Node) -> anyhow::Result<()> {
    let name = leaver.name.as_str();
    let cib = view.latest_document().cib();
    check_reservations(view, name)?;
    // A removal that has begun can always be repeated.
    if is_retiring(view, leaver.id) {
        return Ok(());
    }
    check_other_removals(view, leaver.id)?;

    let others = || view.nodes.iter().filter(|node| node.member != leaver.id);
    let has_heir = others().any(|node| {
        node.role == config::Role::Director && node.state.is_heard() && !cib.standby.contains(&node.name)
    });
    ensure!(
        has_heir || leaver.role == config::Role::Witness,
        "all other directors are down or in standby; run `lvsd node online` first"
    );

    if !view.node(leaver.id.slot()).is_some_and(|node| node.is_voter) {
        return Ok(());
    }
    let absent: Vec<_> = others()
        .filter(|node| node.is_voter && (!node.state.is_heard() || view.abstains(node)))
        .map(|node| node.name.as_str())
        .chain(unlisted_voters(view).map(|(_, name)| name.as_str()))
        .collect();
    let voters = others().filter(|node| node.is_voter).count() + unlisted_voters(view).count();
    let hears_majority = 2 * absent.len() < voters;
    ensure!(
        absent.is_empty() || hears_majority,
        "without {name}, no majority of the voters would be heard; start or remove {} first",
        absent.join(", ")
    );
    Ok(())
}

/// Refuses to take the third vote away while no spare can get that vote.
fn check_spare(view: &View, leaver: MemberId, force: bool) -> anyhow::Result<()> {
    let listed = view.nodes.iter().filter(|node| node.is_voter).map(|node| node.member);
    let voters: Vec<_> = listed.chain(unlisted_voters(view).map(|(id, _)| *id)).collect();
    let leaves_two = voters.len() == 3 && voters.contains(&leaver) && view.spares.is_empty();
    ensure!(
        !leaves_two || force || is_retiring(view, leaver),
        "only two voters would remain, and without tie_break the failure of either stops all VIPs; let \
         another node join first (`lvsd cluster token`) and wait until it reaches all voters, or use \
         --force. `lvsd cluster replace NODE` needs neither if the node is stopped, or has lost the key \
         that the file lists"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use failover::VipId;

    use super::*;
    use crate::cluster::cib::sample::{TEXT, cluster_state};

    fn leaver() -> config::Node {
        let name = config::Name::new("a").unwrap();
        let role = config::Role::Director;
        config::Node { name, role, links: Vec::new(), id: MemberId::FIRST, key: None }
    }

    #[test]
    fn the_third_voter_leaves_only_for_a_spare_or_by_force() {
        for (spare, force) in [(None, false), (None, true), (failover::NodeId::new(3), false)] {
            let state = cluster_state(TEXT, |view| view.spares = spare.into_iter().collect());
            assert_eq!(check_spare(state.view(), leaver().id, force).is_ok(), force || spare.is_some());
        }
    }

    #[test]
    fn another_director_must_advertise_all_services_of_a_routed_vip() {
        let own = RoutedVip { vip: VipId::of("anycast"), advertised: true, serving: 2, selection: 0 };
        for other in [own, RoutedVip { serving: 1, ..own }, RoutedVip { advertised: false, ..own }] {
            let state = cluster_state(TEXT, |view| {
                view.nodes[0].status.routed_vips = vec![own];
                view.nodes[1].status.routed_vips = vec![other];
            });
            assert_eq!(check_routed_vips(state.view(), &leaver()).is_ok(), other == own);
        }
    }
}
