//! Changes of the document and their replication.

use crate::boot_time::BootTime;
use crate::cib::{
    Cib, Constraint, Declaration, Digest, Document, Location, LocationScore, MAX_BYTES, Reservation, Rule,
    Version,
};
use crate::core::quorum::Electorate;
use crate::core::{Env, Event, ProposalError, Replica, Settings, StoredDocuments};
use crate::score::Score;
use crate::types::{NoQuorumPolicy, NodeState, PlacementReason, VipFault, VipId};

use super::LONG;
use super::net::{Net, ms, name, node, three, two};

fn version(net: &Net, id: usize) -> Version {
    net.view(id).document.version()
}

fn is_in_standby(net: &Net, id: usize, target: usize) -> bool {
    net.view(id).document.cib().standby.contains(&name(target))
}

/// Adds constraints of about this size.
fn fill(cib: &mut Cib, bytes: usize) {
    let location = Location {
        vip: "web".into(),
        score: LocationScore::Score(Score::new(1)),
        rule: Rule::All(Vec::new()),
    };
    let constraints = (0..bytes / 60).map(|it| (format!("l{it:05}"), Constraint::Location(location.clone())));
    cib.constraints.extend(constraints);
}

#[test]
fn the_declaration_of_the_file_reaches_all_nodes() {
    let mut net = Net::new(&three());
    net.run(LONG);
    for id in 0..3 {
        assert_eq!(net.view(id).document.cib().declaration, three().declaration);
        assert_eq!(version(&net, id).to_string(), "0.1.0");
        let replicas = net.view(id).nodes.into_iter().map(|node| node.document.unwrap());
        let own = net.view(id).document;
        assert!(replicas.into_iter().all(|it| it.committed && it.digest == own.digest()));
    }
}

#[test]
fn a_change_reaches_all_nodes_within_two_keepalives() {
    for proposer in 0..3 {
        let mut net = Net::new(&three());
        net.run(LONG);
        net.edit(proposer, |cib| {
            cib.standby.insert(name(1));
        });
        net.run(three().keepalive * 2);
        assert!((0..3).all(|id| is_in_standby(&net, id, 1)), "proposed by {proposer}");
        assert_eq!(net.answers, [(proposer as u64, Ok("0.2.0".parse().unwrap()))]);
        assert_eq!(net.view(0).nodes[1].state, NodeState::Standby);
    }
}

#[test]
fn one_of_two_concurrent_changes_is_rejected_as_a_conflict() {
    let mut net = Net::new(&three());
    net.run(LONG);
    for (writer, target) in [(1, 1), (2, 2)] {
        net.edit(writer, |cib| {
            cib.standby.insert(name(target));
        });
    }
    net.run(three().keepalive * 4);
    let now = version(&net, 0);
    assert_eq!(net.answers.len(), 2);
    assert_eq!(net.answers.iter().filter(|(_, it)| *it == Ok(now)).count(), 1);
    assert_eq!(net.answers.iter().filter(|(_, it)| *it == Err(ProposalError::Conflict(now))).count(), 1);
    assert_ne!(is_in_standby(&net, 0, 1), is_in_standby(&net, 0, 2));
}

#[test]
fn a_minority_cannot_change_the_document() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.cut(0, 1);
    net.cut(0, 2);
    net.run(LONG);
    net.edit(0, |cib| {
        cib.standby.insert(name(1));
    });
    net.run(LONG);
    assert_eq!(net.answers, [(0, Err(ProposalError::NoQuorum))]);
    assert_eq!(version(&net, 0).to_string(), "0.1.0");
    assert!(!is_in_standby(&net, 0, 1));
}

#[test]
fn a_restarted_node_receives_changes_that_it_missed() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.kill(0);
    net.run(LONG);
    net.edit(1, |cib| {
        cib.standby.insert(name(0));
        fill(cib, 30_000);
    });
    net.run(LONG);
    assert!(net.view(1).document.text().len() > 20_000);
    assert_eq!(net.view(1).nodes[0].state, NodeState::Dead);
    net.start(0);
    net.run(LONG);
    assert!(is_in_standby(&net, 0, 0), "it was put into standby while it was dead");
    assert_eq!(net.owners(), [1]);
}

#[test]
fn the_document_survives_a_restart_of_all_nodes() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.standby(0, true);
    net.run(LONG);
    (0..3).for_each(|id| net.kill(id));
    (0..3).for_each(|id| net.start(id));
    assert!((0..3).all(|id| is_in_standby(&net, id, 0)), "nodes read it before they receive any message");
    net.run(LONG);
    assert_eq!(net.owners(), [1]);
}

#[test]
fn a_node_with_an_older_document_is_not_elected() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.cut(0, 1);
    net.cut(0, 2);
    net.run(LONG);
    net.edit(1, |cib| {
        cib.standby.insert(name(2));
    });
    net.run(LONG);
    net.kill(2);
    net.kill(1);
    net.restore_links();
    net.start(2);
    net.run(LONG);
    assert!(is_in_standby(&net, 0, 2), "only one of the two nodes has the change");
}

#[test]
fn a_node_that_lost_its_document_votes_only_after_initdead() {
    let mut net = Net::new(&three());
    net.run(LONG);
    (0..3).for_each(|id| net.kill(id));
    (1..3).for_each(|id| net.documents[id].accepted = None);
    (0..3).for_each(|id| net.start(id));
    net.run(three().initdead.saturating_sub(ms(100)));
    assert!(!net.view(0).quorate);
    net.run(LONG);
    assert!(net.view(0).quorate);
}

#[test]
fn a_change_is_committed_only_once_a_majority_stored_it() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.full_disks.extend([1, 2]);
    net.edit(0, |cib| {
        cib.standby.insert(name(1));
    });
    net.run(LONG);
    assert_eq!(net.answers, [(0, Err(ProposalError::Uncertain))]);
    assert!((0..3).all(|id| !is_in_standby(&net, id, 1)));
    assert_eq!(net.owners(), [0], "a full disk must not move the VIP");
}

#[test]
fn an_uncommitted_change_is_discarded_by_the_next_dc() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.full_disks.extend([1, 2]);
    net.edit(0, |cib| {
        cib.standby.insert(name(1));
    });
    net.run(LONG);
    net.full_disks.clear();
    net.kill(0);
    net.run(LONG);
    net.start(0);
    net.run(LONG);
    assert!((0..3).all(|id| !is_in_standby(&net, id, 1)), "the other nodes never had the change");
    let digests: Vec<Digest> = (0..3).map(|id| net.view(id).nodes[0].document.unwrap().digest).collect();
    assert_eq!(digests, [net.view(1).document.digest(); 3], "node 0 must discard the change");
}

#[test]
fn a_proposal_without_a_later_version_is_rejected() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let committed = net.view(1).document;
    let cib = Cib { standby: [name(1)].into(), ..Cib::clone(committed.cib()) };
    let document = Document::write(&cib).unwrap();
    net.propose(1, Event::Propose { ticket: 7, base: committed.version(), document });
    net.run(LONG);
    assert_eq!(net.answers, [(7, Err(ProposalError::Invalid))]);
}

#[test]
fn only_the_latest_document_is_confirmed_when_proposed_again() {
    let mut net = Net::new(&three());
    net.run(LONG);
    let document = net.view(1).document;
    let base = document.version();
    net.propose(1, Event::Propose { ticket: 7, base, document: document.clone() });
    net.run(three().keepalive);
    assert_eq!(net.answers.pop(), Some((7, Ok(base))));
    net.cut(1, 0);
    net.cut(1, 2);
    net.edit(0, |cib| {
        cib.standby.insert(name(1));
    });
    net.run(LONG);
    net.answers.clear();
    net.restore_links();
    net.propose(1, Event::Propose { ticket: 8, base, document });
    net.run(LONG);
    assert_eq!(net.answers, [(8, Err(ProposalError::Conflict(version(&net, 0))))]);
}

#[test]
fn a_document_of_almost_maximum_size_is_replicated() {
    let mut net = Net::new(&three());
    net.run(LONG);
    net.edit(2, |cib| fill(cib, MAX_BYTES - 3_000));
    net.run(three().keepalive * 2);
    assert_eq!(version(&net, 1).to_string(), "0.2.0");
    assert!(net.view(1).document.text().len() > 50_000);
}

#[test]
fn failures_are_counted_in_the_document_and_cleared_with_it() {
    let mut net = Net::new(&three());
    net.fail_acquisitions(0, true);
    net.run(LONG);
    let failures = [(("web".to_owned(), name(0)), 3)];
    assert_eq!(net.view(2).document.cib().failures, failures.into());
    assert_eq!(net.failed_acquisitions, 3, "there must be no attempt after the third failure");
    assert_eq!(net.view(1).vips[0].reason, Some(PlacementReason::Fault(node(0), VipFault::FailedTooOften)));
    (0..3).for_each(|id| net.kill(id));
    (0..3).for_each(|id| net.start(id));
    net.fail_acquisitions(0, false);
    net.run(LONG);
    assert_eq!(net.owners(), [1], "failures must survive a restart");
    net.edit(1, |cib| cib.failures.clear());
    net.run(LONG);
    assert_eq!(net.owners(), [0]);
}

#[test]
fn documents_of_two_dcs_converge_after_a_partition() {
    for edits in [[1, 1], [2, 1], [1, 2]] {
        let declared = Declaration { policy: NoQuorumPolicy::Ignore, vips: Vec::new(), ..two().declaration };
        let mut net = Net::new(&Settings { declaration: declared, ..two() });
        net.cut(0, 1);
        net.run(LONG);
        for (id, edits) in edits.into_iter().enumerate() {
            for edit in 0..edits {
                net.standby(id, edit == 0);
                net.run(LONG);
            }
        }
        assert_ne!(net.view(0).document.digest(), net.view(1).document.digest());
        net.restore_links();
        net.run(LONG);
        assert_eq!(net.view(0).document.digest(), net.view(1).document.digest(), "{edits:?}");
    }
}

#[test]
fn a_reservation_applies_once_it_is_accepted() {
    let reservation = Reservation { node: "a".into(), unmanaged: false };
    let cib = Cib { reservations: [("web".into(), reservation)].into(), ..Cib::default() };
    let accepted = Some(Document::write(&cib).unwrap());
    let replica = Replica::new(StoredDocuments { accepted, committed: None });
    let now = BootTime::default();
    let settings = three();
    let voters = Electorate::new(&Cib::default(), &three());
    let env = Env { voters, now, started: now, settings, disabled: None };
    let allows = |vip| [0, 1].map(|id| replica.allows(&env, vip, node(id)));
    assert_eq!(allows(VipId::of("web")), [true, false]);
    assert_eq!(allows(VipId::of("mail")), [true, true]);
}
