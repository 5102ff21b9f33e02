//! Faults that last, or that hit all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::LONG;
use super::net::{Net, Takeover, VIP, ms, name, node, three, two};
use crate::cib::DeclaredMonitor;
use crate::core::Settings;
use crate::core::TieBreak;
use crate::{Coverage, Deficit, Lack, NodeId, NotReady, Role, Verdicts, VipFault, VipId};

fn with_witness() -> Settings {
    let mut settings = three();
    settings.declaration.nodes[2].1 = Role::Witness;
    settings
}

/// The first node is the DC and the owner.
fn settled() -> Net {
    let mut net = Net::new(&with_witness());
    net.run(LONG);
    assert_eq!((net.owners(), net.view(2).leader), (vec![0], Some(node(0))));
    net
}

/// Returns the time until a node owns the VIP.
#[track_caller]
fn until_owner(net: &mut Net, owner: usize) -> Duration {
    let start = net.now();
    while net.owners() != [owner] {
        assert!(net.now() < start + LONG * 6, "node {owner} does not get the VIP");
        net.run(ms(10));
    }
    net.now().since(start)
}

/// What the witness knows about a director.
fn lack(net: &Net, id: usize) -> Option<Lack> {
    Lack::find(&net.view(2).nodes[id].status.lacks, VIP)
}

fn set_takeover(net: &mut Net, id: usize, takeover: Takeover) {
    net.takeovers[id] = takeover;
    net.change_status(id, |status| {
        status.incomplete = (takeover == Takeover::Partial).then_some(VIP).into_iter().collect()
    });
}

#[test]
fn an_election_takes_one_write_of_the_slowest_disk() {
    for times in [[130, 130], [400, 400], [2_000, 2_000], [20_000, 20_000], [5_000, 1], [1, 5_000]] {
        let mut net = settled();
        net.write_times[1..3].copy_from_slice(&times.map(ms));
        let term = net.view(2).term;
        net.kill(0);
        let slowest = ms(times[0].max(times[1]));
        assert!(until_owner(&mut net, 1) < slowest + three().deadtime, "{times:?}");
        assert_eq!(net.view(2).term, term.next(), "{times:?}");
    }
}

#[test]
fn a_candidate_whose_disk_hangs_delays_the_others_only_once() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.write_times[0] = LONG * 100;
    (0..3).for_each(|id| net.kill(id));
    (0..3).for_each(|id| net.start(id));
    assert!(until_owner(&mut net, 0) < three().deadtime * 3);
    assert_eq!(net.view(2).leader, Some(node(1)));
}

#[test]
fn a_slow_write_is_reported_while_it_runs_and_for_a_minute() {
    let mut net = settled();
    assert_eq!(net.view(1).slow_write, None);
    net.write_times[1] = ms(2_000);
    net.kill(0);
    net.run(ms(2_000));
    assert!(net.view(1).slow_write > Some(ms(1_000)));
    net.run(LONG);
    assert_eq!([1, 2].map(|id| net.view(id).slow_write), [Some(ms(2_000)), None]);
    net.run(LONG * 6);
    assert_eq!(net.view(1).slow_write, None);
}

#[test]
fn an_election_ends_soon_even_if_a_round_trip_is_longer_than_keepalive() {
    for delay in [25, 75, 110, 150, 200, 250] {
        let mut net = settled();
        net.delay = ms(delay);
        net.run(LONG);
        net.kill(0);
        let Settings { keepalive, deadtime, .. } = three();
        let round_trip = ms(2 * delay);
        let limit = if round_trip < keepalive { deadtime + 2 * round_trip } else { deadtime * 3 };
        assert!(until_owner(&mut net, 1) < limit, "{delay} ms");
    }
}

#[test]
fn the_last_node_of_a_pair_takes_over_at_once_although_it_was_just_deposed() {
    let mut net = Net::new(&Settings { tie_break: Some(TieBreak::Ping), pings: true, ..two() });
    (0..2).for_each(|id| net.change_status(id, |status| status.connectivity.pings = 1));
    net.run(LONG);
    net.move_vip(0, Some(1));
    net.run(LONG);
    assert_eq!((net.owners(), net.view(0).leader), (vec![1], Some(node(0))));
    net.cut(0, 1);
    net.run(ms(700));
    net.restore_links();
    net.run(ms(2_000));
    assert_eq!((net.owners(), net.view(0).leader), (vec![1], Some(node(0))));
    net.kill(1);
    assert!(until_owner(&mut net, 0) < two().deadtime * 3 / 2);
}

#[test]
fn the_witness_becomes_the_dc_if_the_directors_do_not_hear_each_other() {
    let mut net = settled();
    net.cut(0, 1);
    net.run(LONG);
    assert_eq!((net.owners(), net.view(2).leader), (vec![0], Some(node(0))), "the VIP is served");
    net.standby(0, true);
    assert!(until_owner(&mut net, 1) < three().deadtime * 3);
    net.run(LONG * 10);
    assert_eq!((net.owners(), net.view(0).leader), (vec![1], Some(node(2))));
}

#[test]
fn failures_of_all_directors_end_with_their_cause() {
    for repaired in [0, 1] {
        let mut net = Net::new(&with_witness());
        (0..2).for_each(|id| set_takeover(&mut net, id, Takeover::Fails));
        net.run(LONG * 10);
        assert_eq!(net.view(2).document.cib().failures.values().collect::<Vec<_>>(), [&3, &3]);
        assert!(net.granted.len() < 3 * 20, "the turns are paced: {:?}", net.granted);

        set_takeover(&mut net, repaired, Takeover::Works);
        assert!(until_owner(&mut net, repaired) <= three().deadtime * 17);
        net.granted.clear();
        net.run(LONG * 50);
        assert_eq!(net.granted, [], "the VIP stays on the director that works");
    }
}

#[test]
fn a_director_serves_some_addresses_until_another_can_add_all() {
    let mut net = Net::new(&with_witness());
    (0..2).for_each(|id| set_takeover(&mut net, id, Takeover::Partial));
    net.run(LONG);
    assert_eq!((net.owners(), lack(&net, 0)), (vec![0], Some(Lack::Partial)));
    net.granted.clear();
    net.run(LONG * 70);
    assert_eq!(net.granted, [], "the end of `failure_timeout` moves nothing");

    set_takeover(&mut net, 1, Takeover::Works);
    assert!(until_owner(&mut net, 1) < ms(100));
}

#[test]
fn an_owner_that_confirms_no_address_loses_the_vip() {
    let mut net = settled();
    net.takeovers[1] = Takeover::Hangs;
    net.standby(0, true);
    net.run(ms(400));
    assert_eq!(lack(&net, 1), Some(Lack::Pending));
    net.run(ms(1_000));
    assert_eq!(lack(&net, 1), Some(Lack::Total));
    assert_eq!(net.view(2).vips[0].owner, Some(node(1)), "the last director keeps trying");

    net.standby(0, false);
    assert!(until_owner(&mut net, 0) < ms(100));
}

#[test]
fn a_takeover_that_has_begun_gets_more_time() {
    let mut net = settled();
    net.takeovers[1] = Takeover::Slow;
    net.standby(0, true);
    net.run(ms(400));
    net.standby(0, false);
    net.change_status(0, |status| status.not_ready = Some(NotReady::Config));
    net.run(ms(7_000));
    assert_eq!((net.view(2).vips[0].owner, lack(&net, 1)), (Some(node(1)), Some(Lack::Pending)));
    assert!(until_owner(&mut net, 0) < ms(1_000));
}

#[test]
fn a_director_that_fails_interrupts_a_worse_owner_less_and_less_often() {
    let mut net = settled();
    set_takeover(&mut net, 1, Takeover::Fails);
    net.change_status(0, |status| status.not_ready = Some(NotReady::Hung));
    net.run(Duration::from_secs(130));
    net.granted.clear();
    net.run(Duration::from_secs(110));
    assert_eq!((net.owners(), net.granted.len()), (vec![0], 0));

    set_takeover(&mut net, 1, Takeover::Works);
    net.kill(0);
    assert!(until_owner(&mut net, 1) < three().deadtime * 2, "the pause only ranks the director");
}

#[test]
fn a_vip_leaves_an_owner_after_its_second_loss_of_the_lease_unless_no_other_director_is_ready() {
    for (not_ready, owner) in [(None, 1), (Some(NotReady::Checks), 0)] {
        let mut net = settled();
        net.change_status(1, |status| status.not_ready = not_ready);
        for loss in 1..=2 {
            net.cut.extend([(1, 0), (2, 0)]);
            while net.lease(0).is_some() {
                net.run(ms(1));
            }
            net.restore_links();
            net.run(three().deadtime * 2);
            assert_eq!(net.owners(), [if loss == 1 { 0 } else { owner }], "{not_ready:?}, loss {loss}");
        }
        assert_eq!(net.view(2).nodes[0].status.not_ready, Some(NotReady::Leases));
        net.run(three().deadtime * 7);
        assert_eq!(net.view(2).nodes[0].status.not_ready, None);
    }
}

#[test]
fn a_director_still_reports_its_failures_after_a_restart() {
    let mut net = settled();
    set_takeover(&mut net, 1, Takeover::Fails);
    net.standby(0, true);
    net.run(LONG);
    net.standby(0, false);
    net.run(LONG);
    net.kill(1);
    net.start(1);
    net.run(LONG);
    assert_eq!(net.view(2).nodes[1].status.faults, [(VIP, VipFault::FailedTooOften)]);
}

#[test]
fn a_change_of_the_document_waits_for_slow_disks() {
    for proposer in [0, 1] {
        let mut net = settled();
        net.write_times[..3].fill(ms(4_000));
        net.edit(proposer, |cib| {
            cib.standby.insert(name(1));
        });
        net.run(ms(9_000));
        assert!(matches!(net.answers[..], [(_, Ok(_))]), "{:?}", net.answers);
    }
}

#[test]
fn a_stopping_owner_prefers_the_director_that_continues_its_drains() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let mut coverage = Coverage::without_deficits(VIP, 2);
    coverage.add(node(0), Deficit::Realserver);
    net.change_status(1, |status| status.coverage = vec![coverage]);
    net.run(LONG);
    net.leave(0);
    net.run(ms(500));
    assert_eq!(net.owners(), [2]);
}

#[test]
fn a_new_cluster_gets_its_vip_although_the_file_of_its_first_node_differs() {
    let mut net = Net::new(&with_witness());
    net.reload(0, with_witness(), 2);
    until_owner(&mut net, 1);
}

/// Returns the settings with a second VIP.
fn with_further_vip(mut settings: Settings) -> Settings {
    let mut vip = settings.declaration.vips[0].clone();
    vip.name = "zone".to_owned();
    vip.addresses = vec!["192.0.2.2/24".into()];
    vip.prefer.clear();
    settings.declaration.vips.push(vip);
    settings
}

fn owner_of_further_vip(net: &Net) -> Option<NodeId> {
    net.view(2).vips.iter().find(|vip| vip.id == VipId::of("zone"))?.owner
}

#[test]
fn a_vip_that_only_most_nodes_have_gets_an_owner_although_the_dc_keeps_its_file() {
    let mut five = three();
    five.declaration.nodes = (0..5).map(|id| (name(id), Role::Director)).collect();
    for (settings, outdated) in [(with_witness(), 1), (five, 2)] {
        let mut net = Net::new(&settings);
        net.run(LONG);
        assert_eq!(net.view(2).leader, Some(node(0)));
        for id in outdated..settings.count() {
            net.reload(id, with_further_vip(settings.clone()), 2);
        }
        net.run(settings.deadtime * 4);
        assert_eq!(net.view(0).leader, Some(node(outdated)));
        assert_eq!(owner_of_further_vip(&net), Some(node(outdated)));
        assert_eq!(net.owners(), [0]);
    }
}

#[test]
fn a_dc_with_the_odd_file_is_replaced_although_only_it_hears_all_directors() {
    let mut net = Net::new(&three());
    net.run(LONG);
    for id in [1, 2] {
        net.reload(id, with_further_vip(three()), 2);
    }
    net.run(three().keepalive * 2);
    net.cut(1, 2);
    net.run(LONG * 3);
    assert!(owner_of_further_vip(&net).is_some());
}

#[test]
fn an_edit_of_only_the_dcs_file_changes_no_dc() {
    let mut net = settled();
    net.reload(0, with_further_vip(with_witness()), 2);
    net.run(LONG);
    assert_eq!(net.view(2).leader, Some(node(0)));
}

#[test]
fn nobody_waits_for_copies_from_a_thread_that_hangs() {
    let mut net = Net::new(&with_witness());
    net.change_status(1, |status| status.recovery.synced = Some(BTreeMap::new()));
    net.run(LONG);
    net.change_status(0, |status| status.not_ready = Some(NotReady::Hung));
    net.run(LONG);
    assert_eq!(net.owners(), [0], "the copy can still arrive");
    net.change_status(0, |status| status.is_sync_hung = true);
    assert!(until_owner(&mut net, 1) < ms(100));
}

#[test]
fn a_director_whose_file_lacks_an_optional_monitor_is_the_last_choice() {
    let mut settings = with_witness();
    settings.declaration.vips[0].monitors =
        vec![DeclaredMonitor { name: "process haproxy".into(), required: false, stateless: false }];
    let mut net = Net::new(&settings);
    net.reload(1, with_witness(), 2);
    let failing = Verdicts { vip: VIP, required: 0, failing: 1, unknown: 0 };
    net.change_status(0, |status| status.verdicts = vec![failing]);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.change_status(0, |status| status.faults.extend([(VIP, VipFault::LinkDown)]));
    assert!(until_owner(&mut net, 1) < ms(100));
}
