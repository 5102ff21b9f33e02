//! Imports the `cib.xml` of Heartbeat 2 and Pacemaker.

use std::collections::HashMap;
use std::time::Duration;

use config::text::{self, operand, operands};
use failover::cib::{Cib, Colocation, Constraint, Order, Resource};
use failover::{NoQuorumPolicy, Role, Score};

use super::draft::{Address, Draft, Group};
use super::ldirectord::{self, is_ldirectord};
use super::machine::Machine;
use super::source::{Error, Location, Source};
use crate::xml::{self, Loss, MOVE, Salvaged};

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let (services, files): (Vec<&Source>, Vec<&Source>) = sources
        .iter()
        .partition(|source| is_ldirectord(source) && !source.text.trim_start().starts_with('<'));
    for source in files {
        let text = text::readable(&source.text);
        let help = "import the complete output of `cibadmin -Q`";
        let salvaged = xml::salvage(text.as_bytes())
            .map_err(|error| Error::new(&source.at(0), error.to_string(), help))?;
        let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
        File { source, line_ends, salvaged, machine }.read(draft)?;
    }
    ldirectord::read(services, machine, draft)
}

struct File<'a> {
    source: &'a Source,
    line_ends: Vec<usize>,
    salvaged: Salvaged,
    machine: &'a Machine,
}

impl File<'_> {
    fn at(&self, offset: usize) -> Location {
        self.source.at(self.line_ends.partition_point(|end| *end < offset) + 1)
    }

    fn place(&self, id: &str) -> Location {
        self.salvaged.places.get(id).map_or_else(|| self.source.at(0), |offset| self.at(*offset))
    }

    fn read(&self, draft: &mut Draft) -> Result<(), Error> {
        let Salvaged { cib, losses, .. } = &self.salvaged;
        for Loss { offset, setting, advice } in losses {
            draft.notes.add(&self.at(*offset), setting, advice);
        }
        if cib.declaration.vips.is_empty() {
            return Ok(());
        }
        self.nodes(draft)?;
        if cib.declaration.policy != NoQuorumPolicy::Stop {
            draft.cluster.set("no_quorum_policy", cib.declaration.policy.name());
        }

        let mut groups: Vec<Group> = cib.declaration.vips.iter().map(|vip| self.group(vip, draft)).collect();
        for (vip, node) in &cib.moves {
            let advice = format!(
                "left out: when lvsd runs, `lvsd vip move {}` does the same",
                operands(&[&vip, &node])
            );
            draft.notes.add(&self.place(&format!("{MOVE}{vip}")), format!("move of {vip}"), advice);
        }
        colocate(&mut groups, cib);

        for (id, constraint) in &cib.constraints {
            if let Constraint::Colocation(Colocation { vip: a, with: b, .. })
            | Constraint::Order(Order { first: a, then: b }) = constraint
                && a == b
            {
                draft.excuse(id, "The addresses of a group are one VIP");
                continue;
            }
            let advice = format!(
                "it belongs into the cluster document: when lvsd runs, give `lvsd cib set` a {}",
                table(id, constraint)
            );
            draft.notes.add(&self.place(id), format!("constraint {id}"), advice);
        }
        draft.add_groups(&self.source.at(0).to_string(), groups);
        Ok(())
    }

    fn nodes(&self, draft: &mut Draft) -> Result<(), Error> {
        let Cib { declaration, standby, .. } = &self.salvaged.cib;
        let missing: Vec<&str> = declaration
            .nodes
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| !draft.has_node(name))
            .collect();
        if !missing.is_empty() {
            let what = format!("the file does not have the addresses of {}", missing.join(", "));
            return Err(Error::new(&self.source.at(0), what, "add --node NAME=ADDRESS for each node"));
        }

        for node in &mut draft.nodes {
            node.is_witness |= declaration
                .nodes
                .iter()
                .any(|(name, role)| *role == Role::Witness && name.eq_ignore_ascii_case(&node.name));
        }
        for name in standby {
            let advice = format!(
                "left out: when lvsd runs, `lvsd node standby {}` does the same",
                operand(&name.to_lowercase())
            );
            draft.notes.add(&self.place(name), format!("standby of {name}"), advice);
        }
        Ok(())
    }

    fn group(&self, vip: &Resource, draft: &mut Draft) -> Group {
        let address = |written: &xml::Address| {
            let (net, interface, advice) =
                self.machine.locate(written.ip, written.prefix, written.interface.as_deref());
            let at = self.at(written.offset);
            if let Some(advice) = advice {
                draft.notes.add(&at, format!("ip {}", written.ip), advice);
            }
            Address { at, net, interface }
        };
        let addresses = self.salvaged.addresses.get(&vip.name).into_iter().flatten().map(address).collect();
        let mut group = Group::new(&self.place(&vip.name), &vip.name, addresses);
        for node in draft.directors() {
            let score =
                vip.prefer.iter().find(|(name, _)| name.eq_ignore_ascii_case(&node)).map(|(_, score)| *score);
            let default = if self.salvaged.is_symmetric { Score::default() } else { Score::NEG_INFINITY };
            group.prefer.push((node, score.unwrap_or(default)));
        }
        for name in vip.prefer.keys().filter(|name| !draft.has_node(name)).collect::<Vec<_>>() {
            draft.notes.add(&group.at, format!("score of {name}"), "left out: there is no such node");
        }
        group.keys.set_unless_default("stickiness", vip.stickiness, &Score::default());
        // The defaults are those of `[[vip]]` in `lvsd.toml`.
        group.keys.set_unless_default("migration_threshold", vip.migration_threshold, &3);
        group.keys.set_unless_default("failure_timeout", vip.failure_timeout, &Duration::from_secs(600));
        group
    }
}

/// Gives colocated VIPs the sums of their scores, as Pacemaker does, so that they stay together even without the constraints.
fn colocate(groups: &mut [Group], cib: &Cib) {
    // Maps each VIP to the representative of its colocation set.
    let mut sets: HashMap<&str, &str> =
        cib.declaration.vips.iter().map(|vip| (&*vip.name, &*vip.name)).collect();
    for constraint in cib.constraints.values() {
        if let Constraint::Colocation(Colocation { vip, with, score: Score::INFINITY }) = constraint
            && let Some((&old, &new)) = sets.get(&**vip).zip(sets.get(&**with))
        {
            for set in sets.values_mut().filter(|set| **set == old) {
                *set = new;
            }
        }
    }

    let mut members: HashMap<_, Vec<(&mut Group, &Resource)>> = HashMap::new();
    for (group, vip) in groups.iter_mut().zip(&cib.declaration.vips) {
        members.entry(sets.get(&*vip.name)).or_default().push((group, vip));
    }
    for members in members.into_values().filter(|members| members.len() > 1) {
        let scores: Vec<_> = members.iter().flat_map(|(group, _)| group.prefer.clone()).collect();
        // Keep the original scores if the sums would ban every node: a VIP that can run nowhere must not stop the VIP it follows.
        let is_banned = |node: &String| {
            scores.iter().any(|(other, score)| other == node && *score == Score::NEG_INFINITY)
        };
        if scores.iter().all(|(node, _)| is_banned(node)) {
            continue;
        }
        let stickiness: Score = members.iter().map(|(_, vip)| vip.stickiness).sum();
        for (group, _) in members {
            group.is_colocated = true;
            group.keys.set_unless_default("stickiness", stickiness, &Score::default());
            for (node, score) in &mut group.prefer {
                *score = scores.iter().filter(|(other, _)| other == node).map(|(_, score)| *score).sum();
            }
        }
    }
}

/// Describes the TOML table of a constraint in one line, for a note.
fn table(id: &str, constraint: &Constraint) -> String {
    let document =
        Cib { constraints: [(id.to_owned(), constraint.clone())].into(), ..Cib::default() }.to_string();
    let mut lines =
        document.lines().skip_while(|line| !line.starts_with("[[")).filter(|line| !line.is_empty());
    format!("{} with {}", lines.next().unwrap_or_default(), lines.collect::<Vec<_>>().join(", "))
}
