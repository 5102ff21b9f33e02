//! Drafts the file of `lvsd cluster recover`.

use anyhow::{Context as _, ensure};
use failover::core::{NodeView, View};

use super::{Draft, Founder, backup_of};
use crate::cluster::ClusterSettings;
use crate::config::{Config, Node, Role, edit};
use crate::reconcile::state::write_privately;

pub(super) fn draft(founder: &Founder, config: &Config, key: Option<[u8; 32]>) -> anyhow::Result<Draft> {
    let (node, file) = (&founder.node, founder.file().display());
    let me = config.cluster.as_ref().and_then(|it| it.node(node));
    let (me, view) = me
        .zip(founder.view())
        .context("this director is not in a cluster; `lvsd cluster init` founds one")?;
    ensure!(
        me.role == Role::Director,
        "{node} is a witness, and cannot serve; run the command on a director"
    );
    let (heard, silent): (Vec<_>, Vec<_>) =
        view.nodes.iter().filter(|it| it.member != me.id).partition(|it| it.state.is_heard());
    ensure!(
        !has_majority(&view, &heard),
        "{node} hears a majority of the voters, so the cluster needs no recovery; `lvsd cluster remove NODE` retires a dead node"
    );
    ensure!(
        view.format_level >= failover::cib::VOTERS_LEVEL,
        "a node has an earlier release, and would never learn of the recovery; edit the files instead, as the runbook no-quorum.md describes"
    );
    let text = edit::with_nodes(config.text.expose(), &[Node { key, ..me.clone() }])
        .with_context(|| format!("cannot change the nodes in {file}"))?;
    ClusterSettings::new(&founder.parse(&text)?, node)?;

    let mut warnings = vec![format!(
        "{node} will be the only member, and will take all VIPs. Overrides stay. Standbys, moves, bans, and changes that have not reached \
         {node} are lost."
    )];
    if !silent.is_empty() {
        warnings.push(format!(
            "These nodes must be off, and must be wiped before they start again: {}. If they are only cut off, the VIPs get two owners.",
            names(&silent)
        ));
    }
    if !heard.is_empty() {
        warnings.push(format!(
            "These nodes still run. They will stop, and have to join again: {}.",
            names(&heard)
        ));
    }
    if founder.rollout.is_provisional() {
        warnings.push("The last change of the configuration is not confirmed, but will stay.".to_owned());
    }
    let (edited, backup) = (founder.edited_file(config), backup_of(founder.file()));
    if edited.is_some() {
        warnings.push(format!(
            "{file} has changes that are not active. They will be kept only in {}.",
            backup.display()
        ));
    }
    let prepare = Box::new(move || {
        edited
            .map_or(Ok(()), |text| write_privately(&backup, &text))
            .with_context(|| format!("cannot write {}", backup.display()))
    });
    Ok(Draft { text, warnings, prepare })
}

/// `heard` has the other nodes that this node hears. One of them can be the DC of a majority, or can know voters that a new node does not.
fn has_majority(view: &View, heard: &[&NodeView]) -> bool {
    let votes = view.nodes.iter().filter(|it| it.is_voter && it.state.is_heard()).count();
    votes * 2 > view.voters || !heard.is_empty() && (view.quorate || view.voters == 0)
}

fn names(nodes: &[&NodeView]) -> String {
    nodes.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ")
}
