//! Chooses how an operator carries out an action: with `lvsd apply`, `lvsd rollback`, `lvsd cluster` or `--wait`. The result is the same
//! for the model.

use std::collections::BTreeMap;

use fixtures::random::Random;
use harness::director::Director;
use harness::three_directors::ThreeDirectors;
use harness::tokens;
use harness::wait::until;

use super::action::{Action, Command, Fault, Outage, Override};
use super::model::Model;
use super::{config, members, runs_release};

pub(super) struct Operator {
    seed: u64,
    /// The step in which a director returns as a new member.
    replacement: Option<usize>,
    /// The version of each file that a change has replaced.
    versions: BTreeMap<String, u64>,
    /// The last file that a command has given to all directors.
    shared_file: String,
}

/// How an operator changes the file.
pub(super) struct Change {
    director: usize,
    /// How a further change ends that the operator does not confirm.
    pub(super) unconfirmed: Option<Undo>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Undo {
    Rollback,
    Timeout,
}

/// These numbers depend neither on the schedule nor on the steps that are left out.
pub(super) const fn random_for(seed: u64, step: usize) -> Random {
    Random::new(Random::new(seed + ((step as u64) << 32)).number())
}

impl Change {
    pub(super) fn choose(directors: usize, random: &mut Random) -> Self {
        let director = random.below(directors);
        let has_unconfirmed = random.once_in(2);
        let undo = if random.once_in(2) { Undo::Rollback } else { Undo::Timeout };
        Self { director, unconfirmed: has_unconfirmed.then_some(undo) }
    }
}

impl Operator {
    pub(super) fn start(seed: u64, replacement: Option<usize>, cluster: &ThreeDirectors) -> Self {
        cluster.allow_apply();
        Self { seed, replacement, versions: BTreeMap::new(), shared_file: String::new() }
    }

    /// Carries out the action of a step that no fault hinders. Returns `None` if there is only the usual way.
    pub(super) fn carry_out(
        &mut self,
        step: usize,
        cluster: &mut ThreeDirectors,
        model: &mut Model,
        action: Action,
    ) -> Option<Result<(), String>> {
        let mut random = random_for(self.seed, step);

        let name = |it: usize| {
            format!("{}/{}", model.scenario.service_of(it).name, model.scenario.realservers[it].name)
        };
        Some(match action {
            Action::Reload(_) => {
                self.shared_file = config::file(model);
                self.change(cluster, model, &mut random)
            }
            Action::ChangeMembers => {
                let result = members::change(cluster, model, &mut random);
                self.shared_file = cluster.directors[0].file();
                result
            }
            Action::End(Fault::Node(node, _)) if self.replacement == Some(step) => {
                members::replace(cluster, model, node)
            }
            Action::End(Fault::Node(node, Outage::Stopped | Outage::Restarted | Outage::Killed))
                if self.can_use_old_file(cluster, model, node) =>
            {
                members::start_with_old_file(cluster, model, node)
            }
            // Sessions stay open, so the time can run out.
            Action::Command(node, Command::Override(it, Override::Drain)) => run(
                &cluster.directors[node],
                &format!("realserver drain {} --wait --timeout 1s", name(it)),
                &[0, 2],
            ),
            Action::Command(node, Command::Enable(it)) if model.is_in_file(it) => run(
                &cluster.directors[node],
                &format!("realserver enable {} --wait --timeout 30s", name(it)),
                &[0],
            ),
            _ => return None,
        })
    }

    /// A director replaces an old file by the cluster's version, so the model must agree with that version.
    fn can_use_old_file(&self, cluster: &ThreeDirectors, model: &Model, node: usize) -> bool {
        !runs_release()
            && model.former_members.is_some()
            && node < model.scenario.directors
            && cluster.directors[node].file() == self.shared_file
    }

    fn change(&mut self, cluster: &ThreeDirectors, model: &Model, random: &mut Random) -> Result<(), String> {
        let directors = &cluster.directors[..model.scenario.directors];
        let file = config::file(model);
        let change = Change::choose(directors.len(), random);
        let director = &directors[change.director];
        let history = director.history();
        let is_kept = |version: &&u64| {
            history["versions"].as_array().unwrap().iter().any(|it| it["version"] == **version)
        };
        let known = self.versions.get(&file).filter(is_kept);
        let command = known.map_or_else(|| director.apply_command(&file, ""), |it| format!("rollback {it}"));
        self.versions.extend(history["current"].as_u64().map(|it| (director.file(), it)));
        run(director, &command, &[0])?;
        if let Some(undo) = change.unconfirmed {
            // Clients cannot notice this change, so the model needs no state for it.
            let without_page = file.replace(tokens::STATUS, "");
            let has_page = || tokens::connect(&cluster.nodes[change.director]).is_ok();
            // The deadline must overtake neither a rollback nor the command itself, which can take 15 s with slow disks.
            let deadline = match (&undo, model.slowness) {
                (Undo::Rollback, _) => "--confirm 2m",
                (Undo::Timeout, Some(_)) => "--confirm 20s",
                (Undo::Timeout, None) => "--confirm 5s",
            };
            run(director, &director.apply_command(&without_page, deadline), &[0])?;
            until("the status page is closed", || runs_release() || !has_page());
            match undo {
                Undo::Rollback => run(director, "rollback", &[0])?,
                Undo::Timeout => {
                    until("the unconfirmed change is undone", || directors.iter().all(|it| it.file() == file))
                }
            }
            until("the status page is back", has_page);
        }
        Ok(())
    }
}

pub(super) fn run(director: &Director, command: &str, statuses: &[i32]) -> Result<(), String> {
    output_of(director, command, statuses).map(drop)
}

/// Runs a command, which must end with one of these exit statuses. Returns standard output, then standard error.
pub(super) fn output_of(director: &Director, command: &str, statuses: &[i32]) -> Result<String, String> {
    let output = director.lvsd(command.split(' '));
    let answer = format!("{command}: {output:?}");
    println!("{answer}");
    if output.status.code().is_none_or(|status| !statuses.contains(&status)) {
        return Err(answer);
    }
    Ok(String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}
