//! Carries out an [`Intervention`].

use harness::three_directors::NAMES;
use harness::wait::until;
use lvsd::config::edit;
use nix::sys::signal::Signal;

use super::Testbed;
use crate::campaign::action::{Intervention, OldFile};
use crate::campaign::model::Model;
use crate::campaign::operator::{output_of, run};
use crate::campaign::scenario::{NODES, second_link};
use crate::campaign::{config, members, wrong_files};
use crate::forwarding::saved_rules;

impl Testbed {
    pub(super) fn intervene(
        &mut self,
        model: &mut Model,
        node: usize,
        intervention: Intervention,
    ) -> Result<(), String> {
        let director = &self.cluster.directors[node];
        match intervention {
            Intervention::Convert => {
                self.cluster.allow_apply();
                run(director, "cluster convert", &[0])?;
                self.adopt_members(model, node)?;
            }
            Intervention::AddLink => {
                let addresses: Vec<_> =
                    (0..NODES).map(|member| format!("{}={}", NAMES[member], second_link(member))).collect();
                run(director, &format!("cluster add-link {}", addresses.join(" ")), &[0])?;
                self.adopt_members(model, node)?;
            }
            Intervention::ApplyHarmfulFiles => wrong_files::apply_harmful(director, model, node)?,
            Intervention::ReloadFirewalls => {
                for machine in &self.cluster.nodes {
                    saved_rules::load(machine, &format!("flush ruleset\n{}", saved_rules::listing(machine)));
                }
            }
            Intervention::ApplyOldFile(kind) => {
                wrong_files::apply_old(director, model, node, kind)?;
                self.restore_notation(model, node)?;
            }
            Intervention::InstallOldFile(kind) => director.write(&wrong_files::old(model, node, kind)),
            Intervention::CorrectOldFile(kind) => self.correct_old_file(model, node, kind)?,
            Intervention::RemoveStatusPage => {
                run(director, &director.apply_command(&config::file(model), ""), &[0])?
            }
            Intervention::RollBack => run(director, "rollback", &[0])?,
            Intervention::BackUpState => {
                director.signal(Signal::SIGSTOP);
                self.run_in_state_directory(node, "cp -a . ../backup");
                director.signal(Signal::SIGCONT);
            }
            Intervention::RestoreState => self.run_in_state_directory(node, "rm -r ./*; cp -a ../backup/. ."),
            Intervention::EraseState => self.run_in_state_directory(node, "rm -r ./*"),
            Intervention::Replace => self.replace_as_advised(model, node)?,
        }
        Ok(())
    }

    fn run_in_state_directory(&self, node: usize, commands: &str) {
        let script = format!("cd '{}'; {commands}", self.disks[node].path.display());
        self.cluster.nodes[node].run(["sh", "-ec", &script]);
    }

    fn correct_old_file(&self, model: &Model, node: usize, kind: OldFile) -> Result<(), String> {
        until("the director has quorum, and hears all voters", || {
            self.cluster.status(node).cluster.is_some_and(|cluster| cluster.quorate && cluster.votes == NODES)
        });
        let director = &self.cluster.directors[node];
        match kind {
            OldFile::BeforeJoin => {
                self.until_problem(node, "lvsd refused the changed file");
                wrong_files::keep_members(director, model, node, kind)?;
            }
            OldFile::WithoutCluster => {
                let advice = self.until_problem(node, "has no [cluster]");
                let lvsd = format!("'{}' --socket '{}'", self.program.display(), director.socket().display());
                self.cluster.nodes[node].run([
                    "sh",
                    "-ec",
                    &format!("lvsd() {{ {lvsd} \"$@\"; }}\n{advice}"),
                ]);
            }
        }
        self.restore_notation(model, node)
    }

    fn replace_as_advised(&mut self, model: &mut Model, node: usize) -> Result<(), String> {
        let other = model.scenario.next_director(node);
        let advice = self.until_problem(other, "has lost the node key");
        let output = output_of(&self.cluster.directors[other], advice.trim_start_matches("lvsd "), &[0])?;
        let Some(join) = output.lines().find_map(|line| line.strip_prefix("  lvsd ")) else {
            return Err(format!("without a command for {}: {output}", NAMES[node]));
        };
        // Without systemd, the operator stops and starts the daemon.
        self.cluster.stop(node, Signal::SIGTERM);
        let successor = &self.cluster.directors[node];
        successor.expect_exit(0, &format!("{join} --no-start -c {}", successor.config().display()));
        self.cluster.start_again(node);
        members::until_all_vote(&self.cluster, other);
        self.adopt_members(model, other)
    }

    /// Waits until a director reports the problem with this phrase, and returns its command.
    fn until_problem(&self, node: usize, phrase: &str) -> String {
        let mut found = None;
        until(&format!("{} reports {phrase:?}", NAMES[node]), || {
            found =
                self.cluster.status(node).problems.into_iter().find(|problem| problem.what.contains(phrase));
            found.is_some()
        });
        found.unwrap().command
    }

    /// Gives the model the ids and keys that a command on this director has chosen.
    fn adopt_members(&self, model: &mut Model, node: usize) -> Result<(), String> {
        model.members = edit::nodes(self.cluster.directors[node].file().as_bytes());
        self.restore_notation(model, node)
    }

    /// Applies the model's text after lvsd has written the file. A node that boots gets that text, which would count as an edit.
    fn restore_notation(&self, model: &Model, node: usize) -> Result<(), String> {
        let director = &self.cluster.directors[node];
        let file = config::file(model);
        if director.file() == file {
            return Ok(());
        }
        run(director, &director.apply_command(&file, ""), &[0])
    }
}
