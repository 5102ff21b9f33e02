//! Lost disks, state directories from snapshots, and old files.
//!
//! A member with an id detects a lost disk, so all checks go on. Other nodes forget their promises unnoticed, which suspends I2 and I5
//! until all nodes agree again. The mishaps for which the manual demands `lvsd cluster recover` or a replacement are left out.

use std::time::Duration;

use failover::cib::Document;
use failover::core::StoredDocuments;
use failover::{NodeId, NodeSet};

use super::{Fault, voters};
use crate::members::{self, File};
use crate::node::{Disk, Snapshot};
use crate::setup;
use crate::trace::trace;
use crate::world::{Occurrence, World};

/// Takes the first snapshot of a node with the present voters. A restored reservation would give its VIP a lease without an end.
pub(super) fn take_snapshot(world: &mut World, node: NodeId) {
    let generation = world.generation;
    let disk = &mut world.node_mut(node).disk;
    let Some(document) = &disk.documents.committed else { return };
    let cib = document.cib();
    let is_suitable = disk.documents.accepted.as_ref() == Some(document)
        && cib.reservations.is_empty()
        && cib.voters.as_ref().map_or(0, |voters| voters.generation) == generation;
    if is_suitable && disk.snapshot.as_ref().is_none_or(|snapshot| snapshot.generation < generation) {
        disk.snapshot =
            Some(Snapshot { generation, hard_state: disk.durable, documents: disk.documents.clone() });
    }
}

/// Lets a node without an id lose a file, or return to its snapshot.
pub(super) fn forget_unnoticed(world: &mut World, node: NodeId) -> Fault {
    world.crash(node, true);
    world.checks.suspend();
    let may_restore = world.maintained.is_empty() && world.node(node).disk.snapshot.is_some();
    let choice = world.random.below(3);
    if choice == 2 && may_restore {
        return restore(world, node);
    }

    world.checks.forgets(&world.nodes, node);
    let disk = &mut world.node_mut(node).disk;
    match choice {
        0 => disk.durable = None,
        1 => disk.documents.accepted = None,
        _ => disk.documents.accepted = disk.stale.take(),
    }
    Fault::LostDisk(node)
}

fn restore(world: &mut World, node: NodeId) -> Fault {
    trace!(world, "{node} returns to its snapshot");
    world.checks.forgets(&world.nodes, node);
    let disk = &mut world.node_mut(node).disk;
    if let Some(snapshot) = disk.snapshot.take() {
        disk.durable = snapshot.hard_state;
        disk.documents = snapshot.documents;
    }
    Fault::RestoredState(node)
}

/// Begins a mishap of a member with an id. A mere power loss takes the place of a mishap that would need an operator.
pub(super) fn mishap_of_member(world: &mut World, node: NodeId) -> Fault {
    let choice = world.random.below(4);
    if choice == 0 {
        return commit_narrowly(world, node);
    }

    // A snapshot is harmless while the other voters are a majority that has missed nothing.
    let has_spare_copy = agreement(world).is_some_and(|(_, document)| voter_count(&document) > 2);
    world.crash(node, true);
    let machine = world.node(node);
    let has_snapshot =
        machine.disk.snapshot.as_ref().is_some_and(|snapshot| snapshot.generation == world.generation);
    if choice == 1 && machine.former_file.is_some() && machine.disk.has_state() {
        trace!(world, "{node} gets its former file");
        let machine = world.node_mut(node);
        machine.file = machine.former_file.take();
        return Fault::OldFile(node);
    }
    if has_snapshot && has_spare_copy {
        return restore(world, node);
    }
    if !can_catch_up(world, node) {
        return Fault::PowerLoss(node);
    }
    lose(world, node);
    Fault::LostDisk(node)
}

/// Changes the document while only the DC and `node` can store it. Random faults prepare a loss in this way too rarely.
fn commit_narrowly(world: &mut World, node: NodeId) -> Fault {
    let dc = world.view(node).and_then(|view| view.leader).unwrap_or(node);
    for other in world.ids() {
        world.node_mut(other).earlier = other != node && other != dc;
    }
    let name = setup::name(node.index());
    world.edit(dc, |cib| {
        if !cib.standby.remove(&name) {
            cib.standby.insert(name);
        }
    });
    Fault::NarrowCommit { node, dc }
}

/// Takes the disk of `node`, and isolates the DC for longer than that node's hold-off.
pub(super) fn end_narrow_commit(world: &mut World, node: NodeId, dc: NodeId) {
    if world.faults_ended {
        return;
    }
    for other in &mut world.nodes {
        other.earlier = false;
    }
    world.crash(node, true);
    if can_catch_up(world, node) {
        lose(world, node);
        for delay in [Duration::ZERO, world.config.deadtime * 2] {
            voters::cut(world, delay, NodeSet::from_iter([dc]), None);
        }
    }
    world.after(Duration::ZERO, Occurrence::Start(node));
}

fn lose(world: &mut World, node: NodeId) {
    trace!(world, "{node} loses its state");
    world.checks.forgets(&world.nodes, node);
    let choice = world.random.below(4);
    let file = File::of(&world.config, node);
    let machine = world.node_mut(node);
    machine.file = file;
    match choice {
        0 => machine.disk.durable = None,
        1 => machine.disk.documents.accepted = None,
        _ => {
            machine.disk.durable = None;
            machine.disk.documents = StoredDocuments::default();
        }
    }
}

/// Whether a node is a member with an id and not the sole voter, and all members have their state.
fn can_catch_up(world: &World, node: NodeId) -> bool {
    let disks = || world.config.nodes().map(|member| &world.node(member).disk);
    let mut documents =
        disks().flat_map(|disk| disk.documents.accepted.iter().chain(&disk.documents.committed));
    world.config.ids.len() > 1
        && world.config.member(node).is_some()
        && disks().all(Disk::has_state)
        && documents
            .all(|document| voter_count(document) > 0 && members::sole_voter(document.cib()) != Some(node))
}

fn voter_count(document: &Document) -> usize {
    document.cib().voters.as_ref().map_or(0, |voters| voters.nodes.len())
}

/// Resumes the suspended checks once no forgotten promise matters any more.
pub(crate) fn resume_checks(world: &mut World) {
    if world.checks.is_suspended
        && let Some((dc, document)) = agreement(world)
    {
        trace!(world, "the checks resume with {document:?}");
        world.checks.resume(dc, &document);
    }
}

/// The DC and its committed document, if all members follow that DC, and have stored that document.
/// The stored term can be earlier, since a node that starts takes the term of its document.
fn agreement(world: &World) -> Option<(NodeId, Document)> {
    let first = world.view(world.config.nodes().next()?)?;
    for member in world.config.nodes() {
        let view = world.view(member)?;
        let disk = &world.node(member).disk;
        let latest = disk.documents.accepted.as_ref().or(disk.documents.committed.as_ref());
        let agrees = view.leader == first.leader
            && view.document == first.document
            && view.term == first.document.id().term
            && disk.durable.is_some()
            && latest == Some(&first.document)
            && disk.writing_documents.is_empty();
        if !agrees {
            return None;
        }
    }
    Some((first.leader?, first.document))
}
