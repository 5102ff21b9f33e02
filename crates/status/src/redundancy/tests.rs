use NodeState::{Dead, Left, Online, Standby};

use super::*;
use crate::sample::{Scenario, routed_vip};
use crate::{Role, VipMonitor};

/// lb2 has the only VIP. `role` is that of lb3.
fn status(role: Role, lb1: NodeState, lb3: NodeState) -> Status {
    let mut status = Scenario::Healthy.status();
    status.vips.retain(|vip| vip.mine);
    let cluster = status.cluster.as_mut().unwrap();
    cluster.nodes[0].state = lb1;
    cluster.nodes[2].state = lb3;
    cluster.nodes[2].role = role;
    cluster.votes = cluster.nodes.iter().filter(|node| node.state.is_heard()).count();
    cluster.quorate = cluster.votes >= cluster.votes_needed;
    status
}

#[test]
fn the_note_names_cause_effect_and_remedy() {
    let note = |status| LostRedundancy::of(&status).unwrap().note().unwrap();
    assert_eq!(
        note(status(Role::Witness, Online, Left)),
        "redundancy_lost: lb3 was stopped; the cluster cannot lose another voter; run `ssh lb3 systemctl start lvsd-witness`"
    );
    assert_eq!(
        note(status(Role::Witness, Standby, Online)),
        "redundancy_lost: lb1 is in standby; no other director can take over internal; run `lvsd node online lb1`"
    );
    assert_eq!(
        note(status(Role::Director, Dead, Standby)),
        "redundancy_lost: lb3 is in standby and lb1 is not heard; the cluster cannot lose another voter, and no other \
         director can take over internal; run `lvsd node online lb3`"
    );
}

#[test]
fn a_loss_that_is_a_problem_anyway_has_no_note() {
    for status in [status(Role::Witness, Dead, Online), status(Role::Witness, Left, Left)] {
        assert_eq!(LostRedundancy::of(&status).unwrap().note(), None);
    }
}

#[test]
fn a_standby_counts_only_if_no_successor_is_left() {
    assert!(LostRedundancy::of(&status(Role::Witness, Online, Standby)).is_none());
    let mut status = status(Role::Director, Standby, Online);
    assert!(LostRedundancy::of(&status).is_none());

    status.vips[0].obstacles.insert("lb3".into(), "an obstacle".into());
    assert!(LostRedundancy::of(&status).unwrap().affects("internal"));

    status.vips[0].monitors.push(VipMonitor {
        name: "postgresql".into(),
        required: true,
        passes_on: vec!["lb2".into()],
        fails_on: vec!["lb3".into()],
        ..VipMonitor::default()
    });
    assert!(LostRedundancy::of(&status).is_none());
}

#[test]
fn a_director_that_may_never_own_a_vip_is_not_missed() {
    let mut status = status(Role::Director, Standby, Standby);
    let follower = Vip { name: "follower".into(), with: Some("internal".into()), ..status.vips[0].clone() };
    status.vips.push(follower);
    status.vips[0].banned.push("lb1".into());
    assert_eq!(LostRedundancy::of(&status).unwrap().forgotten_node().unwrap().name, "lb3");

    status.vips[0].reserved_for = Some("lb2".into());
    assert!(LostRedundancy::of(&status).is_none());
}

#[test]
fn a_routed_vip_needs_two_advertisers_and_no_votes() {
    let mut status = status(Role::Director, Left, Online);
    status.vips.clear();
    status.routed_vips.push(routed_vip());
    assert!(LostRedundancy::of(&status).unwrap().affects("anycast"));
    status.routed_vips[0].directors[1].advertised = Some(true);
    assert!(LostRedundancy::of(&status).is_none());
}

#[test]
fn an_abstaining_voter_is_no_spare_vote() {
    let mut status = status(Role::Witness, Online, Online);
    status.cluster.as_mut().unwrap().abstaining.push("lb3".into());
    assert!(LostRedundancy::of(&status).unwrap().affects("internal"));
}
