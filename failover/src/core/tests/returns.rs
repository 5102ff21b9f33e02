//! A node that returns interrupts nobody.

use std::collections::BTreeMap;

use super::net::{Net, ms, node, placements_of, three};
use super::{Connectivity, LONG, NoQuorumPolicy, NotReady, PlacementReason, Role, VIP, VipFault};
use crate::core::Settings;
use crate::coverage::{Coverage, Deficit};
use crate::score::Score;

/// The nodes know each other, and the first one owns the VIP.
fn settled(settings: &Settings) -> Net {
    let mut net = Net::new(settings);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net
}

/// Disconnects the owner until another node has the VIP.
fn replace_owner(net: &mut Net) {
    (1..3).for_each(|id| net.cut(0, id));
    net.run(ms(3_000));
    assert_eq!(net.owners(), [1]);
}

#[track_caller]
fn assert_stays(net: &mut Net, owner: usize, what: &str) {
    for _ in 0..20 {
        net.run(ms(100));
        assert_eq!(net.owners(), [owner], "{what}");
    }
}

#[test]
fn connectivity_that_was_lost_during_a_partition_counts_at_once() {
    let mut net = settled(&three());
    replace_owner(&mut net);
    net.change_status(0, |status| status.connectivity = Connectivity::default());
    net.restore_links();
    assert_stays(&mut net, 1, "node 0 reaches nothing");
    net.change_status(0, |status| status.connectivity.realservers = 2);
    assert_stays(&mut net, 1, "it has just regained that");
    net.run(ms(100));
    assert_eq!(net.owners(), [0]);
}

#[test]
fn connections_of_the_owner_are_awaited_for_a_minute() {
    for arrive in [true, false] {
        let mut net = Net::new(&three());
        (0..3).for_each(|id| net.change_status(id, |status| status.recovery.synced = Some(BTreeMap::new())));
        net.run(LONG);
        replace_owner(&mut net);
        net.restore_links();
        assert_stays(&mut net, 1, "node 0 lacks connections");
        assert!(net.view(0).missing.connections.contains(node(1)));
        assert_eq!(net.view(1).nodes[0].status.not_ready, Some(NotReady::Checks));
        if arrive {
            let since = net.view(0).nodes[1].connected_since.unwrap();
            net.change_status(0, |status| status.recovery.synced = Some([(node(1), since)].into()));
        } else {
            net.run(ms(57_000));
            assert_eq!(net.owners(), [1]);
            net.run(ms(1_200));
        }
        net.run(ms(10));
        assert_eq!(net.owners(), [0]);
    }
}

/// Node 0 has returned 80 s ago, and its copy from the owner, node 1, last advanced 40 s ago.
fn with_long_copy() -> Net {
    let mut net = Net::new(&three());
    (0..3).for_each(|id| net.change_status(id, |status| status.recovery.synced = Some(BTreeMap::new())));
    net.run(LONG);
    replace_owner(&mut net);
    net.restore_links();
    net.run(ms(41_000));
    let advanced = net.view(0).nodes[1].connected_since.unwrap() + ms(40_000);
    net.change_status(0, |status| status.recovery.advanced = [(node(1), advanced)].into());
    net.run(ms(39_000));
    assert_eq!(net.owners(), [1]);
    net
}

#[test]
fn a_return_waits_until_the_copy_has_stagnated_for_a_minute() {
    let mut net = with_long_copy();
    net.run(ms(19_000));
    assert_eq!(net.owners(), [1]);
    net.run(ms(3_000));
    assert_eq!(net.owners(), [0]);
}

#[test]
fn no_copy_delays_the_replacement_of_an_owner_that_does_not_serve() {
    let faults: [fn(&mut Net); 4] = [
        |net| net.kill(1),
        |net| net.change_status(1, |status| status.not_ready = Some(NotReady::Hung)),
        |net| net.change_status(1, |status| status.connectivity = Connectivity::default()),
        |net| {
            let mut coverage = Coverage::without_deficits(net.view(1).vips[0].id, 1);
            coverage.add(node(0), Deficit::ConfirmedService);
            net.change_status(1, |status| status.coverage = vec![coverage]);
        },
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let mut net = with_long_copy();
        net.change_status(2, |status| status.not_ready = Some(NotReady::Ipvs));
        fault(&mut net);
        net.run(ms(5_000));
        assert_eq!(net.owners(), [0], "fault {index}");
    }
}

#[test]
fn results_of_checks_from_before_the_return_do_not_count() {
    let mut net = Net::new(&three());
    let start = net.view(0).returned.unwrap();
    (0..3).for_each(|id| net.change_status(id, |status| status.recovery.checked = Some(start)));
    net.run(LONG);
    replace_owner(&mut net);
    net.restore_links();
    assert_stays(&mut net, 1, "node 0 has old results");
    assert!(net.view(0).missing.checks);
    let returned = net.view(0).returned.unwrap();
    net.change_status(0, |status| status.recovery.checked = Some(returned));
    net.run(ms(10));
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_node_without_recovery_still_replaces_a_dead_owner() {
    let mut net = settled(&three());
    for id in 1..3 {
        net.change_status(id, |status| status.recovery.is_untested = true);
    }
    assert_eq!(net.view(1).nodes[1].status.not_ready, Some(NotReady::Checks));
    net.kill(0);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn an_operator_moves_a_vip_to_a_node_that_lacks_connections() {
    let mut net = settled(&three());
    net.change_status(1, |status| status.recovery.is_untested = true);
    net.move_vip(2, Some(1));
    net.run(ms(20));
    assert_eq!((net.owners(), net.view(2).vips[0].reason), (vec![1], Some(PlacementReason::Moved)));

    // It does not return there like that.
    net.kill(1);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.start(1);
    assert_stays(&mut net, 0, "node 1 is not ready");
    net.change_status(1, |status| status.recovery.is_untested = false);
    net.run(ms(100));
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_moved_vip_leaves_a_node_that_reaches_nobody() {
    let mut net = settled(&three());
    net.move_vip(0, Some(1));
    net.run(ms(20));
    assert_eq!(net.owners(), [1]);
    net.change_status(1, |status| status.connectivity.realservers = 1);
    net.run(LONG);
    assert_eq!(net.owners(), [1], "it reaches some realservers");
    net.change_status(1, |status| status.connectivity.realservers = 0);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.change_status(1, |status| status.connectivity.realservers = 2);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_hanging_owner_is_replaced_despite_preempt_delay() {
    let mut settings = three();
    settings.declaration.vips[0].preempt_delay = ms(20_000);
    let mut net = settled(&settings);
    net.change_status(0, |status| status.not_ready = Some(NotReady::Hung));
    net.run(ms(1_000));
    assert_eq!(net.owners(), [1]);
}

#[test]
fn an_unstable_node_does_not_delay_the_failover_of_others() {
    let mut net = Net::new(&Settings { pings: true, ..three() });
    (0..3).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1));
    net.run(LONG);
    net.change_status(0, |status| status.connectivity.pings = 0);
    for second in 0..3 {
        net.change_status(2, |status| status.connectivity.pings = second % 2);
        net.run(ms(1_000));
    }
    assert_eq!(net.owners(), [1]);
}

/// Disconnects the preferred node again and again.
#[test]
fn a_node_that_fails_repeatedly_is_trusted_later_each_time() {
    let mut net = settled(&three());
    let mut moves = Vec::new();
    for _ in 0..10 {
        for connected in [false, true] {
            if connected {
                net.restore_links();
            } else {
                (1..3).for_each(|id| net.cut(0, id));
            }
            for _ in 0..60 {
                net.run(ms(100));
                if let [owner] = net.owners()[..]
                    && moves.last() != Some(&owner)
                {
                    moves.push(owner);
                }
            }
        }
    }
    assert_eq!(moves, [0, 1, 0, 1]);
    let until = net.view(1).nodes[0].distrusted_until.unwrap();
    assert!((ms(3_500_000)..ms(3_600_000)).contains(&until.since(net.now())), "{until:?}");

    // It still replaces an owner that serves nobody.
    (1..3).for_each(|id| net.change_status(id, |status| status.connectivity = Connectivity::default()));
    net.run(ms(2_500));
    assert_eq!(net.owners(), [0]);
    (1..3).for_each(|id| net.change_status(id, |status| status.connectivity.realservers = 2));
    net.standby(0, true);
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
    net.standby(0, false);
    assert_stays(&mut net, 1, "node 0 is distrusted");

    // An operator resets its failures.
    net.edit(2, |cib| cib.failures.extend([(("web".into(), "a".into()), 0)]));
    net.run(ms(100));
    assert_eq!(net.owners(), [0]);
    assert!((0..3).all(|id| net.view(id).nodes[0].distrusted_until.is_none()));
    net.run(ms(2_000));
    assert!(net.view(1).document.cib().failures.is_empty());
}

#[test]
fn an_interface_that_fails_repeatedly_is_trusted_later_each_time() {
    let mut settings = three();
    settings.declaration.vips[0].stickiness = Score::default();
    let mut net = settled(&settings);
    for is_trusted in [true, false] {
        net.change_status(0, |status| status.faults.extend([(VIP, VipFault::LinkDown)]));
        net.run(ms(1_000));
        assert_eq!(net.owners(), [1]);
        net.change_status(0, |status| status.faults.clear());
        net.run(ms(1_000));
        assert_eq!(net.owners(), [usize::from(!is_trusted)]);
    }
}

#[test]
fn a_node_that_was_isolated_does_not_distrust_the_others() {
    let mut net = settled(&three());
    for _ in 0..3 {
        (1..3).for_each(|id| net.cut(0, id));
        net.run(ms(3_000));
        net.restore_links();
        net.run(ms(3_000));
    }
    let distrusted =
        |id: usize| net.view(id).nodes.iter().map(|it| it.distrusted_until.is_some()).collect::<Vec<_>>();
    assert_eq!([0, 1, 2].map(distrusted), [(); 3].map(|()| vec![true, false, false]));
}

/// Without a majority rule, nobody can tell which side failed.
#[test]
fn a_node_that_ignores_quorum_does_not_distrust_itself() {
    let mut settings = three();
    settings.declaration.policy = NoQuorumPolicy::Ignore;
    // Each node would own them.
    settings.declaration.vips.clear();
    let mut net = Net::new(&settings);
    net.run(LONG);
    for _ in 0..4 {
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            net.cut(one, other);
        }
        net.run(ms(3_000));
        net.restore_links();
        for _ in 0..30 {
            net.run(ms(100));
            for id in 0..3 {
                for (index, seen) in net.view(id).nodes.iter().enumerate() {
                    assert!(seen.distrusted_until.is_none(), "{id} distrusts {index}");
                }
            }
        }
    }
}

#[test]
fn an_owner_that_hears_only_the_dc_is_replaced() {
    let mut settings = three();
    settings.declaration.nodes.extend(["d", "e"].map(|name| (name.into(), Role::Director)));
    settings.declaration.vips[0].prefer = [("c".into(), Score::new(200))].into();
    let mut net = Net::new(&settings);
    net.run(LONG);
    assert_eq!((net.owners(), net.view(2).leader), (vec![2], Some(node(0))));
    for id in [1, 3, 4] {
        net.cut(2, id);
    }
    net.run(ms(3_000));
    assert_eq!(net.owners(), [0]);
    net.restore_links();
    net.run(LONG);
    assert_eq!(net.owners(), [2]);
}

#[test]
fn preempt_delay_does_not_protect_an_owner_that_serves_nobody() {
    let mut settings = Settings { pings: true, ..three() };
    settings.declaration.vips[0].preempt_delay = ms(20_000);
    let mut net = Net::new(&settings);
    (0..3).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1 + u8::from(id == 0)));
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.change_status(0, |status| status.connectivity.realservers = 0);
    net.run(ms(2_100));
    assert_eq!(net.owners(), [1]);
}

/// Kills the owner, and starts it again with its lease. The new process has sent a heartbeat, but has heard no node yet.
fn restart_owner(net: &mut Net) {
    let lease = net.lease(0);
    net.kill(0);
    net.run(ms(20));
    net.start_with(0, lease);
}

#[test]
fn an_owner_that_restarts_twice_within_its_lease_keeps_the_vip() {
    let mut net = settled(&three());
    net.granted.clear();
    restart_owner(&mut net);
    net.run(LONG);
    assert_ne!(net.view(1).leader, Some(node(0)), "another node judges the owner");
    restart_owner(&mut net);
    restart_owner(&mut net);
    assert_stays(&mut net, 0, "the lease has not ended");
    assert!(net.granted.iter().all(|(_, _, owner)| *owner == Some(node(0))), "{:?}", net.granted);
}

#[test]
fn an_owner_that_only_restarts_loses_the_vip() {
    let mut net = settled(&three());
    for _ in 0..100 {
        restart_owner(&mut net);
    }
    assert_eq!(net.view(1).vips[0].owner, Some(node(1)));
}

#[test]
fn the_unheard_decision_of_a_former_dc_moves_no_vip() {
    let mut net = settled(&three());
    let before = net.view(0);
    let dc = before.leader.unwrap().index();
    let owner = (dc + 1) % 3;
    let other = (dc + 2) % 3;
    net.move_vip(dc, Some(owner));
    net.run(LONG);
    net.kill(dc);
    net.run(LONG);
    let since = net.held_since(owner);

    let mut unheard = placements_of(node(other));
    unheard.revision.term = before.term;
    unheard.revision.number = 100;
    net.merge_placements(owner, &unheard);
    assert_eq!(net.view(owner).vips[0].owner, Some(node(owner)));
    assert_stays(&mut net, owner, "the new DC has superseded the decision");
    assert_eq!(net.held_since(owner), since);
}
