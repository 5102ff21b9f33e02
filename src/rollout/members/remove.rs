//! `lvsd cluster remove`. Each step can be repeated:
//!
//! 1. The CIB marks the node as retiring. The DC moves its VIPs, and then takes its vote.
//! 2. The CIB lists the node as a former member, so that directors can tell it why it is not heard.
//! 3. A new version of the file lacks the node, which revokes its key.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use failover::MemberId;
use failover::cib::Cib;
use failover::core::View;
use tokio::time::timeout;

use super::Members;
use crate::cluster::Report;
use crate::cluster::cib::{ClusterState, ConnectivityChecks};
use crate::cluster::former::{self, Reason};
use crate::config;
use crate::config::text::operand;
use crate::rollout::Rollout;
use crate::rollout::apply::Options;

/// The DC needs a few leases for each change of the voters. A spare must also have caught up.
const LEASES: u32 = 15;
const CATCH_UP: Duration = Duration::from_secs(30);
/// How long the command waits for a node that is getting ready for the VIPs or the vote.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

impl Rollout {
    pub async fn remove_member(
        &self,
        name: &str,
        force: bool,
        user: Option<String>,
    ) -> anyhow::Result<String> {
        let _turn = self.0.membership.lock().await;
        let members = Members::read(&self.0).await?;
        let Some(leaver) = members.named(name) else {
            let names: Vec<_> = members.nodes.iter().map(|it| it.name.as_str()).collect();
            bail!("there is no node {name:?}; the nodes are {}", names.join(", "));
        };
        let name = leaver.name.as_str();
        // The other nodes could not verify a version that a former member has signed.
        ensure!(name != self.0.name, "a director cannot remove itself; run this command on another director");
        let mut reports = members.peers.report.clone();
        let is_ready =
            |it: &Arc<Report>| check_spare(&it.view, leaver, force).and_then(|()| check_vips(it, leaver));
        let is_decided = |it: &Arc<Report>| check(&it.view, leaver).is_err() || is_ready(it).is_ok();
        drop(timeout(READY_TIMEOUT, reports.wait_for(is_decided)).await);
        let report = Arc::clone(&reports.borrow());
        check(&report.view, leaver)?;
        is_ready(&report)?;
        members.change(&members.without(leaver), Options { dry_run: true, ..Options::default() }).await?;

        let steps = async {
            members.end_tie_break(&members.without(leaver)).await?;
            members.retire(leaver).await?;
            let members = Members::read(&self.0).await?;
            let options = Options { user, comment: Some(format!("{name} is removed")), ..Options::default() };
            members.change(&members.without(leaver), options).await
        };
        steps.await.with_context(|| {
            format!(
                "the removal is not complete; repeat `lvsd cluster remove {operand}`",
                operand = operand(&name)
            )
        })?;
        let report = members.peers.report.borrow();
        let voters: Vec<_> =
            report.view.nodes.iter().filter(|it| it.is_voter).map(|it| it.name.as_str()).collect();
        let warning = if leaver.key.is_none() {
            "\nwipe that machine: without `lvsd allow-apply`, it cannot learn of its removal after a new key"
        } else {
            ""
        };
        Ok(format!(
            "{name} is removed; voters: {}\n{name} still has the key of the heartbeats; `lvsd cluster rotate-key` replaces that key{warning}",
            voters.join(", ")
        ))
    }
}

impl Members<'_> {
    fn without(&self, leaver: &config::Node) -> Vec<config::Node> {
        self.nodes.iter().filter(|it| it.id != leaver.id).cloned().collect()
    }

    async fn retire(&self, leaver: &config::Node) -> anyhow::Result<()> {
        self.edit_voters(|voters| {
            // Two directors that remove each other would both give up their VIPs.
            if self.nodes.iter().all(|it| !voters.retiring.contains(&it.id)) {
                voters.retiring.insert(leaver.id);
                voters.highest = voters.highest.max(leaver.id);
            }
        })
        .await?;
        check_other_removals(&self.peers.report.borrow().view, leaver)?;
        let mut report = self.peers.report.clone();
        let patience = retirement_timeout(&report.borrow().view);
        let retired = report.wait_for(|report| has_retired(&report.view, leaver));
        let is_retired = timeout(patience, retired).await.is_ok_and(|it| it.is_ok());
        ensure!(
            is_retired,
            "{} still has its vote or a vip; `lvsd status` shows which nodes are not ready. If another voter is dead, start that \
             voter or let another node join",
            leaver.name
        );
        let mut proposer = self.peers.proposer.clone();
        let version = proposer.edit(|cib| former::add(cib, leaver, Reason::Removed, &self.node.name)).await?;
        self.peers.await_document(version).await
    }
}

fn retirement_timeout(view: &View) -> Duration {
    let lease = view.nodes.iter().filter_map(|it| it.lease).max().unwrap_or_default();
    // A spare that has just started gets the vote after `initdead` and a margin for the drift of clocks.
    CATCH_UP + view.initdead * 2 + lease * LEASES
}

fn has_retired(view: &View, leaver: &config::Node) -> bool {
    let (voters, slot) = (&view.document.cib().voters, leaver.id.slot());
    voters.as_ref().is_some_and(|it| !it.nodes.contains_key(&leaver.id))
        && view.leader.is_some_and(|dc| dc != slot)
        && view.vips.iter().all(|vip| vip.owner != Some(slot))
}

fn is_retiring(view: &View, id: MemberId) -> bool {
    view.latest_document().cib().voters.as_ref().is_some_and(|it| it.retiring.contains(&id))
}

fn check_other_removals(view: &View, leaver: &config::Node) -> anyhow::Result<()> {
    if let Some(other) = view.nodes.iter().find(|it| it.member != leaver.id && is_retiring(view, it.member)) {
        bail!(
            "the removal of {0} is not complete; run `lvsd cluster remove {operand}` first",
            other.name,
            operand = operand(&other.name)
        );
    }
    Ok(())
}

/// Refuses while no other director can serve a VIP of the node. Unlike a standby, a removal cannot be undone.
fn check_vips(report: &Arc<Report>, leaver: &config::Node) -> anyhow::Result<()> {
    let state =
        ClusterState { report: Arc::clone(report), checks: ConnectivityChecks::default(), without: None };
    // A successor that needs a vote gets it during the removal.
    let mut cib = Cib { voters: None, ..state.committed().clone() };
    cib.standby.insert(leaver.name.to_string());
    for vip in state.predict(&cib).iter().filter(|it| it.now == Some(leaver.id.slot())) {
        let serves = vip.candidate(leaver.id.slot()).is_some_and(|it| it.priority.serves);
        let successor = vip.then.and_then(|it| vip.candidate(it));
        ensure!(
            successor.is_some_and(|it| it.move_error.is_none() && (it.priority.serves || !serves)),
            "no other director is ready for the vip {}; `lvsd status` shows why. To remove {1} nevertheless, run `lvsd node standby {operand}` first",
            vip.vip,
            leaver.name,
            operand = operand(&leaver.name)
        );
    }
    check_routed_vips(&report.view, leaver)
}

/// Refuses while the node serves more services of a routed VIP than any other director.
fn check_routed_vips(view: &View, leaver: &config::Node) -> anyhow::Result<()> {
    let advertised = |is_leaver: bool| {
        let nodes =
            view.nodes.iter().filter(move |it| it.state.is_heard() && (it.member == leaver.id) == is_leaver);
        nodes.flat_map(|it| &it.status.routed_vips).filter(|it| it.advertised)
    };
    ensure!(
        advertised(true)
            .all(|own| advertised(false).any(|it| it.vip == own.vip && it.serving >= own.serving)),
        "no other director serves a routed vip as well as {0}; `lvsd status` shows why. To remove {0} nevertheless, run `lvsd node standby {operand}` first",
        leaver.name,
        operand = operand(&leaver.name)
    );
    Ok(())
}

/// Refuses a removal that would harm clients, or could not end.
fn check(view: &View, leaver: &config::Node) -> anyhow::Result<()> {
    let (name, cib) = (leaver.name.as_str(), view.latest_document().cib());
    if let Some((vip, _)) = cib.reservations.iter().find(|(_, it)| it.node == name) {
        bail!(
            "only {name} may own the vip {vip}; run `lvsd vip manage {operand}` first",
            operand = operand(&vip)
        );
    }
    if is_retiring(view, leaver.id) {
        return Ok(());
    }
    check_other_removals(view, leaver)?;
    let others = || view.nodes.iter().filter(|it| it.member != leaver.id);
    let has_heir = others().any(|it| {
        it.role == config::Role::Director && it.state.is_heard() && !cib.standby.contains(&it.name)
    });
    ensure!(
        has_heir || leaver.role == config::Role::Witness,
        "all other directors are down or in standby; run `lvsd node online` first"
    );
    if !view.node(leaver.id.slot()).is_some_and(|it| it.is_voter) {
        return Ok(());
    }
    let absent: Vec<_> =
        others().filter(|it| it.is_voter && !it.state.is_heard()).map(|it| it.name.as_str()).collect();
    let voters = others().filter(|it| it.is_voter).count();
    ensure!(
        absent.is_empty() || 2 * absent.len() < voters,
        "without {name}, no majority of the voters would be heard; start or remove {} first",
        absent.join(", ")
    );
    Ok(())
}

/// Refuses to take the third vote away while no spare can get that vote.
fn check_spare(view: &View, leaver: &config::Node, force: bool) -> anyhow::Result<()> {
    let voters: Vec<_> = view.nodes.iter().filter(|it| it.is_voter).map(|it| it.member).collect();
    let leaves_two = voters.len() == 3 && voters.contains(&leaver.id) && view.spares.is_empty();
    ensure!(
        !leaves_two || force || is_retiring(view, leaver.id),
        "only two voters would remain, and without tie_break the failure of either stops all vips; \
         let another node join first (`lvsd cluster token`) and wait until it reaches all voters, or use --force"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use failover::{RoutedVip, VipId};

    use super::*;
    use crate::cluster::cib::sample::{TEXT, cluster_state};

    fn leaver() -> config::Node {
        let (name, role) = (config::Name::new("a").unwrap(), config::Role::Director);
        config::Node { name, role, links: Vec::new(), id: MemberId::FIRST, key: None }
    }

    #[test]
    fn the_third_voter_leaves_only_for_a_spare_or_by_force() {
        for (spare, force) in [(None, false), (None, true), (failover::NodeId::new(3), false)] {
            let state = cluster_state(TEXT, |view| view.spares = spare.into_iter().collect());
            assert_eq!(check_spare(state.view(), &leaver(), force).is_ok(), force || spare.is_some());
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
