//! Chooses how an operator carries out an action: with `lvsd apply`, `lvsd rollback`, `lvsd cluster` or `--wait`. The result is the same
//! for the model.

use std::collections::BTreeMap;

use super::action::{Action, Command, Fault, Override};
use super::model::Model;
use super::random::Random;
use super::{config, members};
use crate::harness::director::Director;
use crate::harness::three_directors::ThreeDirectors;
use crate::harness::wait::until;

pub(super) struct Operator {
    seed: u64,
    /// The step in which a director returns as a new member.
    replacement: Option<usize>,
    /// The version of each file that a change has replaced.
    versions: BTreeMap<String, u64>,
}

impl Operator {
    pub(super) fn start(seed: u64, replacement: Option<usize>, cluster: &ThreeDirectors) -> Self {
        cluster.allow_apply();
        Self { seed, replacement, versions: BTreeMap::new() }
    }

    /// Carries out the action of a step that no fault hinders. Returns `None` if there is only the usual way.
    pub(super) fn carry_out(
        &mut self,
        step: usize,
        cluster: &mut ThreeDirectors,
        model: &mut Model,
        action: Action,
    ) -> Option<Result<(), String>> {
        // These numbers depend neither on the schedule nor on the steps that are left out.
        let mut random = Random::new(Random::new(self.seed + ((step as u64) << 32)).number());

        let name = |it: usize| {
            format!("{}/{}", model.scenario.service_of(it).name, model.scenario.realservers[it].name)
        };
        Some(match action {
            Action::Reload(_) => {
                self.change(&cluster.directors[..model.scenario.directors], &config::file(model), &mut random)
            }
            Action::ChangeMembers => members::change(cluster, model, &mut random),
            Action::End(Fault::Node(node, _)) if self.replacement == Some(step) => {
                members::replace(cluster, model, node)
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

    fn change(&mut self, directors: &[Director], file: &str, random: &mut Random) -> Result<(), String> {
        let director = &directors[random.below(directors.len())];
        let history = director.history();
        let is_kept = |version: &&u64| {
            history["versions"].as_array().unwrap().iter().any(|it| it["version"] == **version)
        };
        let known = self.versions.get(file).filter(is_kept);
        let command = known.map_or_else(|| director.apply_command(file, ""), |it| format!("rollback {it}"));
        self.versions.extend(history["current"].as_u64().map(|it| (director.file(), it)));
        run(director, &command, &[0])?;
        if random.once_in(2) {
            // Clients cannot notice this change, so the model needs no state for it.
            run(
                director,
                &director.apply_command(&format!("{file}\n# unconfirmed\n"), "--confirm 5s"),
                &[0],
            )?;
            if random.once_in(2) {
                return run(director, "rollback", &[0]);
            }
            until("the unconfirmed change is undone", || directors.iter().all(|it| it.file() == file));
        }
        Ok(())
    }
}

pub(super) fn run(director: &Director, command: &str, statuses: &[i32]) -> Result<(), String> {
    let output = director.lvsd(command.split(' '));
    let answer = format!("{command}: {output:?}");
    println!("{answer}");
    if output.status.code().is_some_and(|it| statuses.contains(&it)) { Ok(()) } else { Err(answer) }
}
