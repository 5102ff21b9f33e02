//! Changes the members of a settled cluster. In the end it has the same three machines, but ids, a list of voters and a new key.

use nix::sys::signal::Signal;

use super::operator::run;
use super::random::Random;
use crate::harness::members::Machine;
use crate::harness::three_directors::{NAMES, ThreeDirectors};
use crate::harness::wait::until;

/// A spare witness joins, and is removed alive or dead. Meanwhile the cluster's own witness, if there is one, is removed and joins again.
pub(super) fn change(
    cluster: &mut ThreeDirectors,
    directors: usize,
    random: &mut Random,
) -> Result<(), String> {
    let (at, mut spare) = (random.below(directors), Machine::new(cluster, 1));
    spare.join(&cluster.directors[at], " --witness");
    until_heard(cluster, at);
    for (witness, name) in NAMES.iter().enumerate().skip(directors) {
        run(&cluster.directors[at], &format!("cluster remove {name}"), &[0])?;
        // The daemon ends when it learns of its removal.
        cluster.directors[witness].wait();
        let arguments = cluster.directors[at].token(" --witness") + " --witness";
        cluster.directors[witness].join_as(name, 0, &arguments);
        cluster.start_again(witness);
        until_heard(cluster, at);
    }
    if random.once_in(2) {
        spare.lvsd.stop(Signal::SIGKILL);
    }
    run(&cluster.directors[at], &format!("cluster remove {}", spare.name), &[0])?;
    run(&cluster.directors[random.below(directors)], "cluster rotate-key", &[0])
}

fn until_heard(cluster: &ThreeDirectors, at: usize) {
    until("all nodes are heard", || {
        cluster.status(at).cluster.unwrap().nodes.iter().all(|it| it.state.is_heard())
    });
}
