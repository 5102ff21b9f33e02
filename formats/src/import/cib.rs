//! `cib.xml` of Heartbeat 2 and Pacemaker.

use failover::cib::{Constraint, Resource};
use failover::{NoQuorumPolicy, Role, Score};

use super::draft::{Draft, Vip};
use super::source::{Error, Location, Source};
use crate::document::{Keys, Value};
use crate::xml;

pub(super) fn read(sources: &[Source], draft: &mut Draft) -> Result<(), Error> {
    for source in sources {
        let at = source.at(0);
        let imported = xml::read(source.text.as_bytes()).map_err(|error| Error {
            at: at.clone(),
            what: error.to_string(),
            help: "save it with `cibadmin -Q`",
        })?;
        for note in imported.notes {
            let (setting, advice) = note.split_once(": ").unwrap_or((&note, "lvsd does not support it"));
            draft.note(&at, setting, advice);
        }
        let declared = imported.cib.declaration;
        if declared.vips.is_empty() {
            let help = "is it the file of the cluster that moves addresses?";
            return Err(Error {
                at,
                what: "there is no resource with an address in this file".to_owned(),
                help,
            });
        }
        let missing: Vec<&str> = declared
            .nodes
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| !draft.nodes.iter().any(|node| node.name.eq_ignore_ascii_case(name)))
            .collect();
        if !missing.is_empty() {
            return Err(Error {
                at,
                what: format!("the file does not have the addresses of {}", missing.join(", ")),
                help: "add --node NAME=ADDRESS for each node",
            });
        }
        for (name, role) in &declared.nodes {
            let node = draft.nodes.iter_mut().find(|node| node.name.eq_ignore_ascii_case(name));
            if let Some(node) = node.filter(|_| *role == Role::Witness) {
                node.is_witness = true;
            }
        }
        if declared.policy != NoQuorumPolicy::Stop {
            draft.cluster.set("no_quorum_policy", declared.policy.name());
        }
        draft.vips.extend(declared.vips.into_iter().map(vip));
        for (id, constraint) in imported.cib.constraints {
            note_constraint(draft, &at, &id, &constraint);
        }
    }
    Ok(())
}

fn vip(resource: Resource) -> Vip {
    let mut keys = Keys::default();
    if !resource.prefer.is_empty() {
        let mut prefer = Keys::default();
        for (node, preference) in &resource.prefer {
            prefer.set(&node.to_lowercase(), score(*preference));
        }
        keys.set("prefer", Value::Table(prefer));
    }
    if resource.stickiness != Score::default() {
        keys.set("stickiness", score(resource.stickiness));
    }
    Vip {
        name: resource.name,
        comments: Vec::new(),
        addresses: resource.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
        interface: resource.interface,
        keys,
    }
}

fn score(score: Score) -> Value {
    match score {
        Score::INFINITY => "always".into(),
        Score::NEG_INFINITY => "never".into(),
        score => Value::Number(score.get().into()),
    }
}

/// Constraints are in the cluster's document, not in the file.
fn note_constraint(draft: &mut Draft, at: &Location, id: &str, constraint: &Constraint) {
    let kind = match constraint {
        Constraint::Location(_) => "rsc_location",
        Constraint::Colocation(_) => "rsc_colocation",
        Constraint::Order(_) => "rsc_order",
    };
    let advice = "this rule belongs into the cluster document: run `lvsd cib replace --xml` with this file when lvsd runs";
    draft.note(at, format!("{kind} {id}"), advice);
}
