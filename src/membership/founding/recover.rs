//! Drafts the file of `lvsd cluster recover`.

use anyhow::{Context as _, ensure};
use failover::Feature;
use failover::cib::DocumentId;
use failover::core::{NodeView, View};

use super::{Draft, Founder};
use crate::cluster::ClusterSettings;
use crate::config::{Config, Node, Role, edit};
use crate::support::files::write_privately;
use crate::support::paths::backup_of;

pub(super) fn draft(founder: &Founder, config: &Config, key: Option<[u8; 32]>) -> anyhow::Result<Draft> {
    let node = &founder.node;
    let file = founder.file().display();
    let me = config.cluster.as_ref().and_then(|cluster| cluster.node(node));
    let (me, view) = me
        .zip(founder.view())
        .context("this director is not in a cluster; `lvsd cluster init` founds one")?;
    ensure!(
        me.role == Role::Director,
        "{node} is a witness, and cannot serve; run the command on a director"
    );
    let (heard, silent): (Vec<_>, Vec<_>) =
        view.nodes.iter().filter(|other| other.member != me.id).partition(|other| other.state.is_heard());
    check_need(node, &view, &heard, founder.has_lost_key(config))?;
    ensure!(
        view.format_level.has(Feature::Voters),
        "a node has an earlier release, and would never learn of the recovery; edit the files instead, as the runbook no-quorum.md describes"
    );

    let text = edit::with_nodes(config.text.expose(), &[Node { key, ..me.clone() }])
        .with_context(|| format!("cannot change the nodes in {file}"))?;
    // The next start must accept the file and its keys.
    ClusterSettings::new(&founder.parse(&text)?, node)?;

    let mut warnings = vec![format!(
        "{node} will be the only member, and will take all VIPs. Overrides stay. Standby settings, \
         moves, bans, and changes that have not reached {node} are lost."
    )];
    if !silent.is_empty() {
        warnings.push(format!(
            "These nodes must be off, and must be wiped before they start again: {}. If they are only cut off, the VIPs get two owners.",
            names(&silent)
        ));
    }
    // Earlier releases cannot read a file with ids.
    let unknown: Vec<_> = silent.iter().copied().filter(|other| other.silence.is_none()).collect();
    if !unknown.is_empty() && config.cluster.as_ref().is_some_and(|cluster| !cluster.has_ids) {
        warnings.push(format!(
            "The release of these nodes is unknown: {}. An earlier release never learns of the recovery, and can take VIPs when it starts.",
            names(&unknown)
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

    let edited = founder.edited_file(config);
    let backup = backup_of(founder.file());
    if edited.is_some() {
        warnings.push(format!(
            "{file} has changes that are not active. They will be kept only in {}.",
            backup.display()
        ));
    }
    let prepare = Box::new(move || {
        let Some(text) = edited else { return Ok(()) };
        write_privately(&backup, &text).with_context(|| format!("cannot write {}", backup.display()))
    });
    Ok(Draft { text, warnings, prepare })
}

/// Refuses while the cluster works, or may work without a recovery. `heard` has the other nodes that this node hears.
fn check_need(node: &str, view: &View, heard: &[&NodeView], has_lost_key: bool) -> anyhow::Result<()> {
    let has_majority = view.hears_majority();
    // No other node can replace a sole voter that has lost its key.
    let is_stuck = has_lost_key && view.voters == 1;
    // The next rule refuses this case, with a better remedy.
    let hears_others_without_quorum = !view.quorate && !heard.is_empty();
    ensure!(
        !has_majority || is_stuck || hears_others_without_quorum,
        "{node} hears a majority of the voters, so the cluster needs no recovery; `lvsd cluster remove NODE` retires a dead node"
    );

    let abstains = view.nodes.iter().any(|member| member.name == node && view.abstains(member));
    let may_decide = |other: &&NodeView| {
        // A tie-break and `ignore` give quorum without a majority.
        let shares_quorum = view.quorate && (other.is_voter || view.leader == Some(other.member.slot()));
        // A count of 0 means that this node lacks the list of voters, which the document of the other node may have.
        let knows_voters = (view.voters == 0 || abstains)
            && other.document.is_some_and(|document| document.id != DocumentId::default());
        has_majority || shares_quorum || knows_voters
    };
    ensure!(
        !heard.iter().any(may_decide),
        "{node} hears {}, so the cluster may still have a majority; see `lvsd status` there. To recover anyway, stop lvsd on the other nodes first",
        names(heard)
    );
    Ok(())
}

fn names(nodes: &[&NodeView]) -> String {
    nodes.iter().map(|other| other.name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use failover::NodeState;

    use super::check_need;
    use crate::cluster::cib::sample::{TEXT, cluster_state, id};

    #[test]
    fn a_spare_prevents_the_recovery_of_a_pair_only_as_the_dc() {
        for (dc, is_allowed) in [(0, true), (2, false)] {
            let state = cluster_state(TEXT, |view| {
                (view.voters, view.leader) = (2, Some(id(dc)));
                view.nodes[1].state = NodeState::Dead;
                view.nodes[2].is_voter = false;
            });
            let view = &state.report.view;
            assert_eq!(check_need("a", view, &[&view.nodes[2]], false).is_ok(), is_allowed);
        }
    }
}
