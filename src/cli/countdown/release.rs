//! Predicts the effect of `lvsd release` from the status. The route has no dry run: earlier daemons would ignore the parameter.

use lvsd::reconcile::state::{self, Found, Store};
use lvsd::status::cluster::Cluster;
use lvsd::status::redundancy::{Candidacy, Eligibility, has_spare_vote};
use lvsd::status::{Service, Status};
use lvsd::support::format::listed;
use tokio::time::error::Elapsed;

use crate::cli::client::{self, Daemon};

const MAX_NAMES: usize = 5;

pub(super) async fn warnings(daemon: &Daemon) -> Vec<String> {
    match client::within(client::TIMEOUT, daemon.get("/v1/status", &())).await {
        Ok(status) => effects(&status),
        Err(error) if client::is_absent(&error) => Vec::from_iter(effect_without_daemon()),
        Err(error) if error.is::<Elapsed>() => {
            vec!["the daemon is slow to answer, and may serve clients".to_owned()]
        }
        // The command itself reports other failures, such as a missing permission.
        Err(_) => Vec::new(),
    }
}

fn effect_without_daemon() -> Option<String> {
    let Ok(Found::State(state)) = state::peek(&Store::default_directory()) else { return None };
    if state.services.is_empty() && state.addresses.is_empty() {
        return None;
    }
    Some("lvsd is stopped, but the kernel may still serve clients; this would end that".to_owned())
}

fn effects(status: &Status) -> Vec<String> {
    let cluster = status.cluster.as_ref();
    let mut moving = Vec::new();
    let mut stranded = Vec::new();
    for vip in status.vips.iter().filter(|vip| vip.mine) {
        let candidacy = Candidacy::new(vip, &status.vips);
        if cluster.is_some_and(|cluster| has_successor(cluster, &candidacy, &status.node)) {
            moving.push(&vip.name);
        } else {
            stranded.push(&vip.name);
        }
    }
    for vip in status.routed_vips.iter().filter(|vip| vip.advertisers().any(|name| name == status.node)) {
        if vip.advertisers().count() > 1 {
            moving.push(&vip.name);
        } else {
            stranded.push(&vip.name);
        }
    }
    let ending = status.services.iter().filter(|service| ends_with_director(status, service));
    let ending: Vec<_> = ending.map(|service| &service.name).collect();

    let mut effects = Vec::new();
    if !status.vips.is_empty() && cluster.is_some_and(|cluster| needs_vote_of(cluster, &status.node)) {
        effects.push("the cluster would lose its majority, which can stop all VIPs".to_owned());
    }
    if !stranded.is_empty() {
        effects.push(format!("no other director is known to take over vip {}", listed(&stranded, MAX_NAMES)));
    }
    if !ending.is_empty() {
        effects.push(format!("service {} would no longer be served here", listed(&ending, MAX_NAMES)));
    }
    if !moving.is_empty() {
        effects.push(format!("another director would take over vip {}", listed(&moving, MAX_NAMES)));
    }
    if !effects.is_empty() {
        effects
            .insert(0, format!("this would stop lvsd on {}, and remove all that it has set up", status.node));
    }
    effects
}

fn has_successor(cluster: &Cluster, candidacy: &Candidacy<'_>, owner: &str) -> bool {
    if !cluster.quorate || needs_vote_of(cluster, owner) {
        return false;
    }
    // Stopping lvsd promotes no replica.
    let mut others = cluster.directors().filter(|node| node.name != owner);
    others.any(|node| candidacy.of(node) == Eligibility::Eligible)
}

/// Whether the other nodes would lose their quorum if this node stopped.
fn needs_vote_of(cluster: &Cluster, name: &str) -> bool {
    // These clusters serve on without a majority. The status still reports them, because they then risk two owners.
    if cluster.quorum_rule().acquires_without_majority() {
        return false;
    }
    let has_peers = cluster.nodes.len() > 1;
    let is_voter = cluster.node(name).is_some_and(|node| node.voter);
    let abstains = cluster.abstaining.iter().any(|node| node == name);
    let has_majority = cluster.usable_votes() >= cluster.votes_needed;
    has_peers && is_voter && !abstains && has_majority && !has_spare_vote(cluster)
}

/// Whether a service has clients that no VIP takes to another director.
fn ends_with_director(status: &Status, service: &Service) -> bool {
    let follows_vip = status.cluster.is_some() && (service.vip.is_some() || service.uses_firewall_mark());
    !service.is_only_checked() && !follows_vip
}

#[cfg(test)]
mod tests {
    use lvsd::status::sample::Scenario::{DirectorDead, Healthy};
    use lvsd::status::sample::routed_vip;

    use super::*;

    const MAJORITY: &str = "the cluster would lose its majority, which can stop all VIPs";
    const STRANDED: &str = "no other director is known to take over vip internal";

    #[test]
    fn an_owner_says_whether_its_vips_have_a_successor() {
        let mut status = Healthy.status();
        assert_eq!(effects(&status)[1..], ["another director would take over vip internal"]);
        for node in ["lb1", "lb3"] {
            status.vips[1].obstacles.insert(node.into(), "it is in standby".into());
        }
        assert_eq!(effects(&status)[1..], [STRANDED]);

        status.cluster = None;
        status.services.truncate(1);
        assert_eq!(effects(&status)[1..], [STRANDED, "service https would no longer be served here"]);
    }

    #[test]
    fn a_node_without_vips_warns_only_if_its_vote_is_needed() {
        let idle = |status: &mut Status| status.vips.iter_mut().for_each(|vip| vip.mine = false);
        assert_eq!(effects(&Healthy.with(idle)), [""; 0]);
        assert_eq!(effects(&DirectorDead.with(idle))[1..], [MAJORITY]);
    }

    #[test]
    fn the_majority_follows_abstentions_and_the_tie_break() {
        let loses_majority = |change: fn(&mut Cluster)| {
            let mut status = Healthy.status();
            change(status.cluster.as_mut().unwrap());
            effects(&status)[1] == MAJORITY
        };
        assert!(loses_majority(|cluster| cluster.abstaining.push("lb3".into())));
        assert!(!loses_majority(|cluster| cluster.abstaining.push("lb2".into())));
        assert!(!loses_majority(|cluster| {
            cluster.nodes.truncate(2);
            cluster.voters = Some(2);
            cluster.votes = 2;
            cluster.tie_break = Some("ping".into());
        }));
    }

    #[test]
    fn the_last_advertiser_strands_a_routed_vip() {
        let mut status = Healthy.status();
        status.vips.clear();
        status.routed_vips.push(routed_vip());
        assert_eq!(effects(&status), [""; 0]);
        status.routed_vips[0].directors[0].node = "lb2".into();
        assert_eq!(effects(&status)[1..], ["no other director is known to take over vip anycast"]);
    }
}
