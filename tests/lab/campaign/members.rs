//! Changes the members of a settled cluster. In the end it has the same three machines, but with ids and a list of voters.

use std::time::Duration;

use fixtures::random::Random;
use harness::members::Machine;
use harness::three_directors::{NAMES, ThreeDirectors};
use harness::wait::until;
use lvsd::config::edit;
use nix::sys::signal::Signal;

use super::action::{Action, Fault, Outage, Step};
use super::model::Model;
use super::operator::run;
use super::{config, schedule};

/// Adds a change of the members to a schedule. The new steps get the next numbers, so that the other steps keep theirs.
/// Returns the number of the step that needs [`replace`].
pub(super) fn add_steps(seed: u64, model: &Model, steps: &mut Vec<(usize, Step)>) -> Option<usize> {
    let (mut random, next) = (Random::new(Random::new(seed + (1 << 25)).number()), steps.len() + 1);
    if seed.is_multiple_of(4) {
        let (mut model, mut places) = (model.clone(), Vec::new());
        for (index, (_, step)) in steps.iter().enumerate().take(steps.len() / 2) {
            places.extend(schedule::allows(&model, Action::ChangeMembers).then_some(index));
            step.0.iter().for_each(|it| model.apply(*it));
        }
        steps.insert(places[random.below(places.len())], (next, Step(vec![Action::ChangeMembers])));
        None
    } else {
        let outage = if random.once_in(2) { Outage::Killed } else { Outage::Stopped };
        let fault = Fault::Node(random.below(model.scenario.directors), outage);
        let actions = [Action::Begin(fault, Duration::ZERO), Action::End(fault)];
        steps.splice(..0, (next..).zip(actions.map(|it| Step(vec![it]))));
        Some(next + 1)
    }
}

/// A spare witness joins, and is removed alive or dead. Meanwhile the cluster's own witness, if there is one, is removed and joins again.
/// At last, the key is rotated.
pub(super) fn change(
    cluster: &mut ThreeDirectors,
    model: &mut Model,
    random: &mut Random,
) -> Result<(), String> {
    let directors = model.scenario.directors;
    let (at, mut spare) = (random.below(directors), Machine::new(cluster, 1));
    spare.join(&cluster.directors[at], " --witness");
    until_heard(cluster, at);
    for (witness, name) in NAMES.iter().enumerate().skip(directors) {
        run(&cluster.directors[at], &format!("cluster remove {name}"), &[0])?;
        // The daemon ends when it learns of its removal.
        cluster.directors[witness].wait();
        join_again(cluster, at, witness, " --witness");
    }
    model.former_members = edit::nodes(cluster.directors[at].file().as_bytes());
    if random.once_in(2) {
        spare.lvsd.stop(Signal::SIGKILL);
    }
    run(&cluster.directors[at], &format!("cluster remove {}", spare.name), &[0])?;
    until_all_vote(cluster, at);
    model.members = edit::nodes(cluster.directors[at].file().as_bytes());
    run(&cluster.directors[random.below(directors)], "cluster rotate-key", &[0])
}

/// Removes a director whose daemon has ended. The daemon starts in vain, and its machine then joins as a new member.
pub(super) fn replace(cluster: &mut ThreeDirectors, model: &mut Model, node: usize) -> Result<(), String> {
    let at = model.scenario.next_director(node);
    let name = NAMES[node];
    run(&cluster.directors[at], &format!("cluster remove {name} --force"), &[0])?;
    cluster.directors[node].launch(&["--node", name]);
    assert_eq!(cluster.directors[node].wait().code(), Some(78));
    join_again(cluster, at, node, "");
    until_all_vote(cluster, at);
    let director = &cluster.directors[at];
    model.members = edit::nodes(director.file().as_bytes());
    // The removal has dropped the node from `prefer`.
    run(director, &director.apply_command(&config::file(model), "--force"), &[0])
}

/// Starts a director with a file that has the former members, and then corrects that file.
pub(super) fn start_with_old_file(
    cluster: &mut ThreeDirectors,
    model: &Model,
    node: usize,
) -> Result<(), String> {
    let current = cluster.directors[node].file();
    let former = Model { members: model.former_members.clone(), ..model.clone() };
    cluster.directors[node].write(&config::file(&former));
    cluster.start_again(node);
    let members = cluster.status(node).cluster.unwrap().nodes.len();
    if members != NAMES.len() {
        return Err(format!("with {members} members after a start with an old file"));
    }
    cluster.directors[node].write(&current);
    run(&cluster.directors[node], "reload", &[0])
}

fn join_again(cluster: &mut ThreeDirectors, at: usize, node: usize, role: &str) {
    cluster.directors[node].join_as(NAMES[node], 0, &(cluster.directors[at].token(role) + role));
    cluster.start_again(node);
    until_heard(cluster, at);
}

pub(super) fn until_all_vote(cluster: &ThreeDirectors, at: usize) {
    until("all nodes vote", || cluster.status(at).cluster.unwrap().nodes.iter().all(|it| it.voter));
}

fn until_heard(cluster: &ThreeDirectors, at: usize) {
    until("all nodes are heard", || {
        cluster.status(at).cluster.unwrap().nodes.iter().all(|it| it.state.is_heard())
    });
}
