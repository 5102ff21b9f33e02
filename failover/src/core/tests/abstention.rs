//! Members that start without their stored state.

use super::LONG;
use super::net::{Net, ms, name, node, three, with_ids};
use super::voters::{grown, grown_from, retire};
use crate::core::TieBreak;
use crate::core::{Settings, StoredDocuments};
use crate::types::NoQuorumPolicy;

#[derive(Clone, Copy, Debug)]
enum Loss {
    Vote,
    AcceptedDocument,
    Everything,
}

fn restart_after(loss: Loss, net: &mut Net, id: usize) {
    net.kill(id);
    net.run(ms(10));
    match loss {
        Loss::Vote => net.hard_states[id] = None,
        Loss::AcceptedDocument => net.documents[id].accepted = None,
        Loss::Everything => {
            net.hard_states[id] = None;
            net.documents[id] = StoredDocuments::default();
        }
    }
    net.start(id);
}

fn abstains(net: &Net, id: usize) -> bool {
    net.view(id).node(node(id)).unwrap().lacks_document()
}

#[test]
fn a_node_without_state_forms_no_majority_with_an_outdated_node() {
    for loss in [Loss::Vote, Loss::AcceptedDocument, Loss::Everything] {
        let mut net = grown(&[1, 2, 3]);
        net.kill(2);
        net.standby(0, true);
        net.run(LONG);
        net.kill(0);
        restart_after(loss, &mut net, 1);
        net.start(2);
        for _ in 0..2 {
            net.run(LONG);
            assert!(!net.view(2).quorate && !net.view(2).hears_majority(), "{loss:?}");
            assert!(net.owners().is_empty(), "{loss:?}");
            net.kill(1);
            net.start(1);
        }

        net.start(0);
        net.run(LONG);
        net.kill(0);
        net.run(LONG);
        assert_eq!(net.owners().len(), 1, "{loss:?}");
        assert!(net.view(2).document.cib().standby.contains(&name(0)), "{loss:?}");
    }
}

#[test]
fn a_node_that_hears_all_members_catches_up_at_once() {
    let pair = Settings { tie_break: Some(TieBreak::Ping), ..with_ids(&[1]) };
    for mut net in [grown(&[1, 2, 3]), grown_from(&pair, &[1, 2])] {
        net.change_status(0, |status| status.connectivity.pings = 1);
        let since = net.held_since(0);
        restart_after(Loss::Everything, &mut net, 1);
        net.run(ms(500));
        assert!(!abstains(&net, 1));
        assert_eq!(net.hard_states[1].unwrap().vote, Some(node(1)));
        net.run(LONG);
        assert_eq!(net.held_since(0), since);
    }
}

#[test]
fn beside_a_dead_member_a_voter_waits_for_its_hold_off_and_a_spare_does_not() {
    let mut net = grown(&[1, 2, 3, 4, 5]);
    net.kill(4);
    restart_after(Loss::Everything, &mut net, 1);
    net.run(ms(4_900));
    assert!(abstains(&net, 1));
    net.run(ms(1_000));
    assert!(!abstains(&net, 1));

    let mut net = grown(&[1, 2, 3, 4]);
    net.kill(1);
    restart_after(Loss::Everything, &mut net, 3);
    net.run(ms(500));
    assert!(!abstains(&net, 3));
}

#[test]
fn one_of_two_voters_returns_beside_a_retired_member_or_with_a_tie_break() {
    let mut replacing = grown(&[1, 2, 3]);
    retire(&mut replacing, 3);
    let mut pair = grown_from(&Settings { tie_break: Some(TieBreak::Ping), ..with_ids(&[1]) }, &[1, 2]);
    pair.set_members(&[1, 2, 3]);
    for mut net in [replacing, pair] {
        net.kill(2);
        net.run(LONG);
        restart_after(Loss::Everything, &mut net, 1);
        net.run(LONG);
        assert_eq!(net.view(1).voters, 2);
        assert_eq!(net.owners(), [0]);
    }
}

#[test]
fn a_node_abstains_until_its_disk_has_the_document() {
    let mut net = grown(&[1, 2, 3]);
    net.full_disks.insert(1);
    restart_after(Loss::Everything, &mut net, 1);
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
    net.kill(2);
    net.run(LONG);
    assert!(net.owners().is_empty());
}

#[test]
fn a_majority_without_state_waits_for_the_operator() {
    let mut net = grown(&[1, 2, 3]);
    net.kill(2);
    restart_after(Loss::Everything, &mut net, 1);
    restart_after(Loss::Everything, &mut net, 2);
    net.run(LONG);
    assert!(net.owners().is_empty());

    let mut ignore = with_ids(&[1, 2, 3]);
    ignore.declaration.policy = NoQuorumPolicy::Ignore;
    (0..3).for_each(|id| net.configure(id, ignore.clone()));
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn a_sole_voter_and_a_node_without_an_id_do_not_abstain() {
    for mut net in [grown(&[1, 2]), Net::new(&three())] {
        net.run(LONG);
        net.kill(1);
        restart_after(Loss::Vote, &mut net, 0);
        net.run(LONG);
        assert_eq!(net.owners(), [0]);
    }
}

#[test]
fn a_peer_of_an_earlier_release_counts_as_voting_without_its_state() {
    for is_earlier in [false, true] {
        let mut net = grown(&[1, 2, 3]);
        net.kill(2);
        if is_earlier {
            net.first_release.insert(1);
        }
        restart_after(Loss::Everything, &mut net, 1);
        net.run(LONG);
        let view = net.view(0);
        let peer = view.node(node(1)).unwrap();
        assert!(peer.lacks_document());
        assert_eq!(view.abstains(peer), !is_earlier);
    }
}
