//! Clusters without network faults. The simulation covers faults.

mod abstention;
mod addresses;
mod availability;
mod documents;
mod faults;
mod gateway;
mod heartbeats;
mod monitors;
mod net;
mod pairs;
mod reachability;
mod returns;
mod voters;

use std::time::Duration;

use super::{HardState, LeaseState};
use crate::core::TieBreak;
use crate::core::{Core, LocalStatus, Output, Settings};
use crate::message::{Heartbeat, NodeStatus};
use crate::score::Score;
use crate::types::{
    Connectivity, NoQuorumPolicy, NodeState, NotReady, PlacementReason, Role, RoutedVip, Term, VipFault,
    VipId,
};
use faults::{START, handle_event, received, sample_heartbeat, stored_documents};
use net::{Net, VIP, ms, node, placements_of, three, two, with_policy};

const LONG: Duration = ms(10_000);

#[test]
fn the_preferred_node_gets_the_vip() {
    let mut net = Net::new(&three());
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    assert!((0..3).all(|id| net.view(id).quorate));
}

#[test]
fn a_vip_without_placement_stays_at_the_node_that_has_its_lease() {
    let mut settings = three();
    settings.declaration.vips[0].stickiness = Score::new(1_000);
    let mut net = Net::new(&settings);
    net.change_status(2, |status| status.not_ready = Some(NotReady::Checks));
    (0..3).for_each(|id| net.kill(id));
    net.start_with(2, Some(net.now() + LONG));
    (0..2).for_each(|id| net.start(id));
    for _ in 0..100 {
        net.run(ms(100));
        assert_eq!(net.owners(), [2]);
    }
}

#[test]
fn a_vip_fails_over_after_the_lease_and_fails_back() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.kill(0);
    net.run(ms(750));
    assert_eq!(net.owners(), [0_usize; 0], "its lease has not ended");
    net.run(ms(300));
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(1).vips[0].reason, Some(PlacementReason::Dead(node(0))));
    assert_eq!(net.view(1).nodes[0].state, NodeState::Dead);

    net.start(0);
    net.run(LONG);
    assert_eq!(net.owners(), [0], "it is preferred");
    assert_eq!(net.view(1).vips[0].reason, Some(PlacementReason::Preferred));
}

#[test]
fn remaining_nodes_probe_a_vip_before_they_take_it_over() {
    let mut net = Net::new(&three());
    net.run(LONG);
    assert_eq!(net.probes, []);
    net.kill(0);
    while net.probes.len() < 2 {
        assert_eq!(net.owners(), [0_usize; 0]);
        net.run(ms(1));
    }
    assert_eq!(net.probes, [(1, VIP), (2, VIP)]);
    assert_eq!(net.owners(), [0_usize; 0]);
    net.run(LONG);
    assert_eq!(net.probes, [(1, VIP), (2, VIP)], "each node probes once");
}

#[test]
fn an_owner_that_was_the_dc_is_replaced_when_its_grants_end() {
    let mut net = Net::new(&three());
    net.run(LONG);
    assert_eq!(net.view(1).leader, Some(node(0)));
    net.kill(0);
    while net.owners().is_empty() {
        assert!(net.view(1).quorate, "there is always a majority");
        net.run(ms(1));
    }
    let silence = net.view(1).nodes[0].silence.unwrap();
    assert!((ms(1_010)..ms(1_014)).contains(&silence), "{silence:?}");
}

#[test]
fn an_owner_that_was_not_the_dc_is_replaced_when_its_grants_end() {
    let mut settings = three();
    settings.declaration.vips[0].prefer = [("b".into(), Score::new(200))].into();
    for after in (0..200).step_by(20) {
        let mut net = Net::new(&settings);
        net.run(LONG);
        assert_eq!((net.owners(), net.view(1).leader), (vec![1], Some(node(0))));
        let before = net.lease(1);
        while net.lease(1) == before {
            net.run(ms(1));
        }
        net.run(ms(after));
        let lease = net.lease(1).unwrap();
        net.kill(1);
        let mut granted = None;
        let mut took = ms(0);
        while net.owners().is_empty() {
            net.run(ms(1));
            took = net.now().since(lease);
            granted = granted.or_else(|| (net.view(0).vips[0].owner != Some(node(1))).then_some(took));
        }
        // The owner's lease ends 110 ms before `deadtime`, and the grants end 10 ms after it (`address_lease` and
        // `grantor_lease`).
        assert!((ms(121)..ms(125)).contains(&took), "{took:?}, {after} ms after its last heartbeat");
        assert!(granted < Some(ms(110)), "granted after {granted:?}, {after} ms after its last heartbeat");
    }
}

#[test]
fn a_vote_is_stored_once() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let term = net.view(2).term;
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.view(2).leader, Some(node(1)));
    let by_the_voter = |(id, hard_state): &&(usize, HardState)| *id == 2 && hard_state.term > term;
    let votes: Vec<_> =
        net.stored.iter().filter(by_the_voter).map(|(_, hard_state)| hard_state.vote).collect();
    assert_eq!(votes, [Some(node(1))]);
}

#[test]
fn nodes_that_start_together_elect_a_dc_in_one_term() {
    let mut net = Net::new(&three());
    net.run(LONG);
    for _ in 0..100 {
        let term = net.view(0).term;
        (0..3).for_each(|id| net.kill(id));
        (0..3).for_each(|id| net.start(id));
        net.run(LONG);
        assert_eq!((net.view(0).term, net.view(0).leader), (term.next(), Some(node(0))));
    }
}

#[test]
fn quorum_loss_is_reported_a_second_after_the_loss_of_the_dc() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.kill(1);
    net.kill(2);
    while net.view(0).leader.is_some() {
        net.run(ms(1));
    }
    net.run(ms(900));
    assert!(net.view(0).quorate);
    net.run(ms(200));
    assert!(!net.view(0).quorate);
}

#[test]
fn a_sticky_vip_does_not_fail_back() {
    let mut settings = three();
    settings.declaration.vips[0].stickiness = Score::new(300);
    let mut net = Net::new(&settings);
    net.run(LONG);
    net.kill(0);
    net.run(LONG);
    net.start(0);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn standby_and_moves_take_effect_within_20_ms() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.standby(0, true);
    net.run(ms(20));
    assert_eq!(net.owners(), [1]);
    net.standby(0, false);
    net.run(ms(20));
    assert_eq!(net.owners(), [0]);

    net.move_vip(1, Some(1));
    net.run(ms(20));
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(0).vips[0].reason, Some(PlacementReason::Moved));
    net.move_vip(0, None);
    net.run(ms(20));
    assert_eq!(net.owners(), [0]);

    net.edit(1, |cib| {
        cib.standby.insert("a".into());
    });
    net.run(ms(20));
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_dc_with_a_different_file_is_the_last_choice_as_owner() {
    let mut net = Net::new(&three());
    net.change_status(1, |status| status.config_digest = 2);
    net.run(LONG);
    net.kill(0);
    net.run(ms(2_000));
    assert_eq!((net.owners(), net.view(1).leader), (vec![2], Some(node(1))));
    net.run(LONG);
    assert_eq!((net.owners(), net.view(1).leader), (vec![2], Some(node(2))));

    net.change_status(1, |status| status.config_digest = 1);
    net.change_status(2, |status| status.config_digest = 2);
    net.standby(2, true);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_director_that_is_not_ready_takes_over_if_no_other_can() {
    type Change = fn(&mut LocalStatus);
    let table: [(&str, Change); 3] = [
        ("a different file", |status| status.config_digest = 2),
        ("a different kernel state", |status| status.not_ready = Some(NotReady::Ipvs)),
        ("unfinished checks", |status| status.not_ready = Some(NotReady::Checks)),
    ];
    for (name, change) in table {
        let mut settings = three();
        settings.declaration.nodes[2].1 = Role::Witness;
        let mut net = Net::new(&settings);
        net.run(LONG);
        assert_eq!(net.owners(), [0], "{name}");
        net.change_status(1, change);
        net.run(LONG);
        assert_eq!(net.owners(), [0], "{name}");
        net.kill(0);
        net.run(LONG);
        assert_eq!(net.owners(), [1], "{name}");
    }
}

#[test]
fn other_nodes_see_changed_routed_vips_at_once() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let routed =
        |serving| vec![RoutedVip { vip: VipId::of("routed"), advertised: true, serving, selection: 7 }];
    for vips in [routed(2), routed(0), Vec::new()] {
        net.change_status(0, |status| status.routed_vips.clone_from(&vips));
        net.run(ms(5));
        for id in 0..3 {
            assert_eq!(net.view(id).nodes[0].status.routed_vips, vips, "node {id}");
        }
    }
    assert_eq!(net.owners(), [0]);
}

#[test]
fn changed_routed_vips_are_reported_once() {
    let mut core = Core::new(three(), START, None, stored_documents(), 1);
    let vip = RoutedVip { vip: VipId::of("routed"), advertised: true, serving: 1, selection: 7 };
    let cases = [(vec![], false), (vec![vip], true), (vec![vip], false), (vec![], true)];
    for (sequence, (routed_vips, is_reported)) in (1..).zip(cases) {
        let heartbeat = sample_heartbeat();
        let heartbeat = Heartbeat { status: NodeStatus { routed_vips, ..heartbeat.status }, ..heartbeat };
        let outputs = handle_event(&mut core, START, received(1, sequence, &heartbeat));
        let count = outputs.iter().filter(|output| matches!(output, Output::RoutedVipsChanged)).count();
        assert_eq!(count, usize::from(is_reported), "message {sequence}");
    }
}

#[test]
fn an_old_term_is_answered_by_one_announcement() {
    let own = HardState { term: Term(5), vote: None, lease: ms(1_000) };
    let mut core = Core::new(three(), START, Some(own), stored_documents(), 1);
    let table = placements_of(node(0));
    handle_event(
        &mut core,
        START,
        received(1, 1, &Heartbeat { term: Term(5), placements: table, ..sample_heartbeat() }),
    );
    let of_term = |term| Heartbeat { term: Term(term), ..sample_heartbeat() };
    let from_leader = |term| Heartbeat { leader: Some(node(1)), ..of_term(term) };
    let requesting = |term| Heartbeat { lease_requests: vec![VIP], ..of_term(term) };
    let messages = [
        (of_term(1), false),
        (from_leader(1), true),
        (from_leader(1), false),
        (requesting(1), false),
        (requesting(2), true),
        (from_leader(5), false),
    ];
    for (sequence, (message, announced)) in (2..).zip(messages) {
        let outputs = handle_event(&mut core, START, received(1, sequence, &message));
        let count = outputs.iter().filter(|output| matches!(output, Output::Announce)).count();
        assert_eq!(count, usize::from(announced), "message {sequence}");
    }
}

#[test]
fn a_leaving_node_hands_over_its_vip_first() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.leave(0);
    net.run(ms(30));
    assert!(net.has_left(0));
    net.kill(0);
    assert_eq!(net.owners(), [1]);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(1).nodes[0].state, NodeState::Left);
}

#[test]
fn the_last_node_leaves_without_waiting() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.kill(1);
    net.kill(2);
    net.run(LONG);
    net.leave(0);
    net.run(ms(30));
    assert!(net.has_left(0));
}

#[test]
fn a_minority_owns_no_vip() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.cut(0, 1);
    net.cut(0, 2);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
    assert!(!net.view(0).quorate);
    net.restore_links();
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn two_partitioned_nodes_without_a_tie_break_own_no_vip() {
    let mut net = Net::new(&two());
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.cut(0, 1);
    net.run(LONG);
    assert_eq!(net.owners(), [0_usize; 0]);
}

#[test]
fn the_node_that_reaches_the_ping_host_wins_the_tie_break() {
    let settings = Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() };
    let mut net = Net::new(&settings);
    (0..2).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1));
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.change_status(0, |status| status.connectivity.pings = 0);
    net.cut(0, 1);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn the_tie_break_keeps_the_vip_when_the_other_node_dies() {
    let settings = Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() };
    let mut net = Net::new(&settings);
    (0..2).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1));
    net.run(LONG);
    let since = net.held_since(0);
    net.kill(1);
    net.run(LONG);
    assert_eq!(net.held_since(0), since);
}

#[test]
fn a_node_of_two_does_not_take_over_right_after_isolation() {
    let settings = Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() };
    let mut net = Net::new(&settings);
    (0..2).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1));
    net.run(LONG);
    net.cut(0, 1);
    net.change_status(0, |status| {
        status.faults.insert(VIP, VipFault::LinkDown);
    });
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
    // Its interface recovers before it receives heartbeats again.
    net.change_status(0, |status| status.faults.clear());
    net.run(ms(500));
    assert_eq!(net.owners(), [1]);
    net.restore_links();
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn policy_freeze_keeps_a_vip_without_quorum() {
    let settings = with_policy(NoQuorumPolicy::Freeze);
    let mut net = Net::new(&settings);
    net.run(LONG);
    net.kill(1);
    net.kill(2);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn policy_ignore_allows_a_takeover_without_quorum() {
    let settings = with_policy(NoQuorumPolicy::Ignore);
    let mut net = Net::new(&settings);
    net.run(LONG);
    net.kill(0);
    net.kill(2);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_vip_moves_away_from_a_node_without_carrier() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.change_status(0, |status| {
        status.faults.insert(VIP, VipFault::LinkDown);
    });
    net.run(ms(20));
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(2).vips[0].reason, Some(PlacementReason::Fault(node(0), VipFault::LinkDown)));
}

#[test]
fn connectivity_outranks_preference_unless_all_nodes_lose_it() {
    let mut net = Net::new(&Settings { pings: true, ..three() });
    (0..3).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 2));
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.change_status(0, |status| status.connectivity.pings = 1);
    net.run(ms(1_900));
    assert_eq!(net.owners(), [0], "the change has not lasted for `dampen`");
    net.run(ms(200));
    assert_eq!(net.owners(), [1]);

    net.change_status(1, |status| status.connectivity = Connectivity::default());
    net.run(ms(1_000));
    net.change_status(0, |status| status.connectivity = Connectivity::default());
    net.run(ms(900));
    net.change_status(2, |status| status.connectivity = Connectivity::default());
    net.run(LONG);
    assert_eq!(net.owners(), [1], "no node has connectivity");
}

#[test]
fn a_vip_avoids_a_node_after_three_failures_until_they_expire() {
    let mut net = Net::new(&three());
    net.fail_acquisitions(0, true);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
    assert_eq!(net.view(1).vips[0].reason, Some(PlacementReason::Fault(node(0), VipFault::FailedTooOften)));
    net.fail_acquisitions(0, false);
    net.run(ms(590_000));
    assert_eq!(net.owners(), [1]);
    net.run(ms(20_000));
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_fault_does_not_end_while_another_fault_remains() {
    let mut net = Net::new(&three());
    net.fail_acquisitions(0, true);
    net.run(LONG);
    net.change_status(0, |status| status.faults.extend([(VIP, VipFault::LinkDown)]));
    net.run(LONG);
    net.change_status(0, |status| status.faults.clear());
    net.run(LONG);
    assert_eq!(
        net.faults,
        [VipFault::FailedTooOften, VipFault::LinkDown, VipFault::FailedTooOften].map(Some)
    );
}

#[test]
fn migration_threshold_and_failure_timeout_are_configurable() {
    let mut settings = three();
    settings.declaration.vips[0].migration_threshold = 1;
    settings.declaration.vips[0].failure_timeout = ms(60_000);
    let mut net = Net::new(&settings);
    net.fail_acquisitions(0, true);
    net.run(LONG);
    assert_eq!(net.failed_acquisitions, 1, "there must be no second attempt");
    net.fail_acquisitions(0, false);
    net.run(ms(50_000));
    assert_eq!(net.owners(), [1]);
    net.run(LONG * 2);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_witness_never_owns_a_vip() {
    let mut settings = three();
    settings.declaration.nodes[1].1 = Role::Witness;
    let mut net = Net::new(&settings);
    net.run(LONG);
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.owners(), [2]);
    net.kill(2);
    net.run(LONG);
    assert_eq!(net.owners(), [0_usize; 0]);
    assert!(matches!(net.view(1).vips[0].lease, LeaseState::None));
}

#[test]
fn a_preferred_node_takes_the_vip_back_after_the_delay() {
    let mut settings = three();
    settings.declaration.vips[0].preempt_delay = ms(20_000);
    let mut net = Net::new(&settings);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.owners(), [1], "a dead owner is replaced at once");
    net.start(0);
    net.run(ms(19_000));
    assert_eq!(net.owners(), [1]);
    net.run(ms(3_000));
    assert_eq!(net.owners(), [0]);
}
