//! Clusters whose voters change.

use super::LONG;
use super::net::{Net, VIP, ms, name, node, three, with_ids};
use crate::boot_time::BootTime;
use crate::cib::{Cib, Document, Voters};
use crate::core::TieBreak;
use crate::core::{ProposalError, Settings, Shutdown};
use crate::types::{MemberId, NoQuorumPolicy, VipFault};

fn id(id: u16) -> MemberId {
    MemberId::new(id).unwrap()
}

/// A cluster that began with node 1, and now has these members.
pub(super) fn grown(ids: &[u16]) -> Net {
    grown_from(&with_ids(&[1]), ids)
}

pub(super) fn grown_from(settings: &Settings, ids: &[u16]) -> Net {
    let mut net = Net::new(settings);
    net.run(LONG);
    let since = net.held_since(0);
    net.set_members(ids);
    net.run(LONG * 2);
    assert_eq!(net.held_since(0), since);
    net
}

fn voters(net: &Net, at: usize) -> Vec<u16> {
    net.view(at).document.cib().voters.iter().flat_map(|it| it.nodes.keys()).map(|id| id.get()).collect()
}

pub(super) fn retire(net: &mut Net, member: u16) {
    net.edit(0, |cib| cib.voters.as_mut().unwrap().retiring.extend([id(member)]));
}

pub(super) fn run_until(net: &mut Net, condition: impl Fn(&Net) -> bool) {
    let end = net.now() + LONG;
    while !condition(net) {
        assert!(net.now() < end);
        net.run(ms(1));
    }
}

/// The sets of voters that a node commits from now on. The VIP must have an owner, except during a planned move.
fn history(net: &mut Net, at: usize) -> Vec<Vec<u16>> {
    let mut sets = Vec::new();
    let mut gap = 0;
    for _ in 0..1_000 {
        net.run(ms(10));
        sets.push(voters(net, at));
        gap += usize::from(net.owners().is_empty());
    }
    assert!(gap <= 1, "no owner for {gap}0 ms");
    sets.dedup();
    sets
}

#[test]
fn the_number_of_voters_ends_odd() {
    for (members, expected) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5)] {
        let net = grown(&[1, 2, 3, 4, 5][..members]);
        assert_eq!(net.view(members - 1).voters, expected);
        assert_eq!(net.lease(0) == Some(BootTime::MAX), expected == 1);
    }
}

#[test]
fn new_nodes_elect_nobody() {
    let mut net = Net::new(&with_ids(&[1, 2, 3]));
    net.run(LONG);
    assert_eq!((net.view(0).voters, net.view(0).leader, net.owners()), (0, None, vec![]));
}

#[test]
fn the_second_voter_is_demoted_if_the_third_vanishes() {
    let mut net = grown(&[1, 2]);
    net.set_members(&[1, 2, 3]);
    run_until(&mut net, |net| {
        net.documents[0].accepted.as_ref().unwrap().cib().voters.as_ref().unwrap().nodes.len() == 2
    });
    assert!(net.lease(0) < Some(BootTime::MAX));
    net.kill(2);
    assert_eq!(history(&mut net, 0), [vec![1, 2], vec![1]]);
    assert_eq!(net.lease(0), Some(BootTime::MAX));
}

#[test]
fn a_node_with_a_full_disk_is_not_promoted() {
    let mut net = grown(&[1, 2]);
    net.full_disks.insert(1);
    net.set_members(&[1, 2, 3]);
    assert_eq!(history(&mut net, 0), [[1]]);
}

#[test]
fn the_sole_voter_keeps_its_vip_across_a_restart() {
    for shutdown in [Shutdown::Stop, Shutdown::Restart, Shutdown::Unknown] {
        let mut net = grown(&[1, 2]);
        net.shut_down(0, shutdown);
        net.run(ms(100));
        assert!(net.has_left(0));
        assert_eq!(net.lease(0), Some(BootTime::MAX));
        net.kill(0);
        net.run(LONG);
        assert!(net.owners().is_empty());
        net.start_with(0, Some(BootTime::MAX));
        let since = net.now();
        net.run(LONG);
        assert_eq!((net.held_since(0), net.lease(0)), (since, Some(BootTime::MAX)));
    }
}

#[test]
fn the_sole_voter_obeys_faults_and_standby() {
    let mut net = grown(&[1, 2]);
    net.change_status(0, |status| status.faults.extend([(VIP, VipFault::LinkDown)]));
    net.run(ms(100));
    assert_eq!(net.owners(), [1], "a director without a vote is better than no owner");
    net.change_status(0, |status| status.faults.clear());
    net.run(ms(100));
    assert_eq!(net.owners(), [0]);
    net.standby(0, true);
    net.run(ms(100));
    assert_eq!(net.owners(), [1]);
}

#[test]
fn placement_does_not_wait_for_a_node_without_a_vote() {
    let mut net = grown(&[1, 2]);
    (0..2).for_each(|id| net.kill(id));
    net.start(0);
    net.run(ms(1_200));
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_spare_can_own_but_makes_no_majority() {
    let mut net = grown(&[1, 2, 3, 4]);
    net.move_vip(0, Some(3));
    net.kill(1);
    net.run(LONG);
    assert_eq!(net.owners(), [3]);
    net.kill(2);
    net.run(LONG);
    assert_eq!((net.owners(), net.view(0).quorate), (vec![], false));
}

#[test]
fn a_retiring_dc_is_replaced_before_it_loses_its_vote() {
    let mut net = grown(&[1, 2, 3, 4]);
    retire(&mut net, 1);
    assert_eq!(history(&mut net, 1), [vec![1, 2, 3], vec![1, 2, 3, 4], vec![2, 3, 4]]);
    assert_eq!(net.view(0).leader, Some(node(1)));
    net.set_members(&[2, 3, 4]);
    assert_eq!(history(&mut net, 1), [[2, 3, 4]]);
}

#[test]
fn a_retiring_sole_voter_hands_over() {
    let mut net = grown(&[1, 2]);
    retire(&mut net, 1);
    assert_eq!(history(&mut net, 1), [vec![1], vec![1, 2], vec![2]]);
    assert_eq!(net.lease(1), Some(BootTime::MAX));
}

#[test]
fn a_dead_voter_is_demoted_first() {
    let mut net = grown(&[1, 2, 3, 4]);
    net.kill(1);
    retire(&mut net, 2);
    assert_eq!(history(&mut net, 0), [vec![1, 2, 3], vec![1, 3], vec![1, 3, 4]]);
}

#[test]
fn two_voters_stay_until_a_new_member_reuses_the_slot() {
    let mut net = grown(&[1, 2, 3]);
    retire(&mut net, 2);
    assert_eq!(history(&mut net, 0), [vec![1, 2, 3], vec![1, 3]]);
    net.set_members(&[1, 3, 11]);
    assert_eq!(history(&mut net, 0), [vec![1, 3], vec![1, 3, 11]]);
    assert_eq!(net.view(1).document.cib().voters.as_ref().unwrap().highest, id(11));
}

#[test]
fn an_owner_with_a_full_disk_delays_the_change() {
    let mut net = grown(&[1, 2, 3, 4]);
    net.move_vip(0, Some(1));
    net.run(ms(100));
    net.full_disks.insert(1);
    retire(&mut net, 3);
    assert_eq!(history(&mut net, 0), [[1, 2, 3]]);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_node_with_former_voters_gets_no_lease() {
    let mut net = grown(&[1, 2, 3]);
    net.full_disks.insert(1);
    net.set_members(&[1, 2, 3, 4, 5]);
    assert_eq!(history(&mut net, 0).last().unwrap().len(), 5);
    net.move_vip(0, Some(1));
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.edit(0, |cib| cib.standby.extend([0, 2, 3, 4].map(name)));
    net.run(LONG);
    assert_eq!((net.view(1).vips[0].owner, net.owners()), (Some(node(1)), vec![]));
}

#[test]
fn a_demoted_node_completes_the_change_of_a_dead_dc() {
    let mut net = grown(&[1, 2, 3, 4]);
    retire(&mut net, 2);
    run_until(&mut net, |net| net.view(0).voters == 4);
    net.run(ms(500));
    net.full_disks.extend([2, 3]);
    run_until(&mut net, |net| net.view(1).voters == 3);
    net.kill(0);
    net.run(ms(10));
    net.full_disks.clear();
    net.run(LONG);
    assert_eq!((voters(&net, 2), net.view(2).leader, net.owners()), (vec![1, 3, 4], Some(node(2)), vec![2]));
}

#[test]
fn voters_do_not_change_without_a_real_majority() {
    let mut ignore = with_ids(&[1]);
    ignore.declaration.policy = NoQuorumPolicy::Ignore;
    for (settings, ids) in
        [(ignore, &[1, 2, 3][..]), (Settings { tie_break: Some(TieBreak::Ping), ..with_ids(&[1]) }, &[1, 2])]
    {
        let mut net = grown_from(&settings, ids);
        net.change_status(0, |status| status.connectivity.pings = 1);
        (1..3).for_each(|id| net.kill(id));
        net.run(LONG);
        retire(&mut net, 2);
        assert_eq!(history(&mut net, 0), [ids]);
    }
}

#[test]
fn a_proposal_can_only_list_all_nodes_as_voters() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let first =
        |count| Some(Voters::new((0..count).map(|it| (MemberId::of_slot(node(it)), name(it))).collect()));
    for (entry, is_valid) in [(first(2), false), (first(3), true), (first(2), false), (None, false)] {
        net.edit(1, |cib| cib.voters = entry);
        net.run(ms(100));
        assert_eq!(net.answers.pop().unwrap().1.err(), (!is_valid).then_some(ProposalError::Invalid));
    }
}

#[test]
fn a_recovered_document_lets_the_survivor_serve() {
    let mut net = grown(&[1, 2, 3]);
    net.edit(0, |cib| {
        cib.standby.insert(name(2));
        cib.set_extension("overrides", Some(1.into()));
    });
    net.run(ms(100));
    let before = net.view(2).document;
    let cib = before.cib().recovered(id(3), "c");
    assert_eq!((cib.version.admin_epoch, cib.extension("overrides")), (1, Some(1.into())));
    let document = Document::write(&cib).unwrap().with_term(before.id().term);
    assert_eq!(**document.cib(), cib);
    assert!(Cib::read(document.text().replace("id = 3", "id = 0").as_bytes()).is_err());
    net.kill(2);
    net.set_members(&[3]);
    net.documents[2].accepted = Some(document);
    net.start(2);
    net.run(ms(1_500));
    assert_eq!(net.lease(2), Some(BootTime::MAX));
}

#[test]
fn a_spare_exchanges_heartbeats_with_all_live_voters() {
    let mut net = grown(&[1, 2, 3, 4]);
    let spare = net.view(0).nodes.iter().position(|it| !it.is_voter).unwrap();
    assert!((0..4).all(|at| net.view(at).spares.iter().eq([node(spare)])));
    let voter = if spare == 1 { 2 } else { 1 };
    net.cut(spare, voter);
    net.run(LONG);
    assert!(net.view(0).spares.is_empty());
    net.kill(voter);
    net.run(LONG);
    assert!(net.view(0).spares.contains(node(spare)));
}
