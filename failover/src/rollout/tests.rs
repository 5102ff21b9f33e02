//! Cases outside the faults of the simulation.

use std::time::Duration;

use super::*;
use crate::BootTime;

const NOW: BootTime = BootTime::from_origin(Duration::ZERO);
const NEW: Checksum = Checksum([1; 32]);
const EDITED: Files = Files { active: Checksum([2; 32]), on_disk: Checksum([2; 32]) };

fn overwriting() -> Revision {
    Revision { overwrite: ["lb1".to_owned()].into(), ..Revision::change(None, NEW, Author::default()) }
}

#[test]
fn an_old_revision_does_not_overwrite_the_file_of_a_node_without_state() {
    let mut follower = Follower::default();
    follower.learn(NOW, &overwriting());
    assert_eq!(follower.step(NOW, "lb1", EDITED), None);
    assert_eq!(follower.progress().stage, Stage::Edited);
}

#[test]
fn the_repair_of_a_stuck_node_becomes_the_next_version() {
    let mut follower = Follower::default();
    follower.expect(NEW);
    follower.learn(NOW, &overwriting());
    assert_eq!(follower.step(NOW, "lb1", EDITED), Some(Step::Load(NEW)));
    follower.finish(Step::Load(NEW), follower.target(), StepEnd::Failed("refused".to_owned()));
    let repaired = Files { active: Checksum([3; 32]), on_disk: Checksum([3; 32]) };
    assert_eq!(follower.step(NOW, "lb1", repaired), None);
    assert_eq!(follower.proposal(NOW, &[], 1, Author::default()).unwrap().checksum, repaired.active);
}

#[test]
fn a_confirmation_wins_over_the_other_successors_of_its_revision() {
    let base = Revision { is_guarded: true, confirm: Some(Duration::from_secs(60)), ..overwriting() };
    let revert = Revision::change(Some(&base), NEW, Author { origin: Origin::Revert, ..Author::default() });
    for other in [base.passed(), revert] {
        let mut follower = Follower::default();
        assert!(follower.learn(NOW, &other) && follower.learn(NOW, &base.confirmed()));
        assert!(!follower.learn(NOW, &other));
    }
}

#[test]
fn the_failure_of_a_step_does_not_count_against_a_later_version() {
    let mut follower = Follower::default();
    let first = overwriting();
    follower.learn(NOW, &first);
    let second =
        Revision { is_guarded: true, ..Revision::change(Some(&first), EDITED.active, Author::default()) };
    follower.learn(NOW, &second);

    let next = follower.finish(Step::Load(NEW), Some(first.target()), StepEnd::Failed("refused".to_owned()));
    assert_eq!(next, Next::Now);
    assert_eq!(follower.proposal(NOW, &[], 1, Author::default()), None);
}

#[test]
fn a_witness_gives_up_a_revision_only_if_all_directors_have_an_earlier_one() {
    let restored = overwriting();
    let lost = Revision::change(Some(&restored), EDITED.active, Author::default());
    let mut witness = Follower::default();
    witness.learn(NOW, &lost);
    witness.step(NOW, "lb3", EDITED);

    let with =
        |revision: &Revision| Some(Progress { revision: Some(revision.clone()), ..Progress::default() });
    for directors in [&[][..], &[with(&restored), None], &[with(&restored), with(&lost)]] {
        assert!(!witness.rewind(NOW, &restored, directors));
    }
    assert!(witness.rewind(NOW, &restored, &[with(&restored), with(&restored)]));
    assert_eq!(witness.step(NOW, "lb3", EDITED), Some(Step::Load(NEW)));
}
