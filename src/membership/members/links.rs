//! `lvsd cluster add-link`, `remove-link` and `change-address`: one version with other links, which the running nodes load.
//!
//! The nodes switch at different times, and a node can die before its switch. One link on which all nodes hear each other must therefore
//! stay as it is. That link carries the leases meanwhile, and the version to a node that returns.

mod change;

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::Feature;

use super::Members;
use crate::config::text::operand;
use crate::config::{Config, Node, Purpose};
use crate::rollout::link_test::{self, Silence};
use crate::rollout::text::nodes_of;
use crate::rollout::{Options, Rollout, rotation};

pub use change::LinkChange;
use change::{MOVE_REMEDY, link_count, owner};

pub async fn change_links(
    rollout: &Rollout,
    change: &LinkChange,
    user: Option<String>,
) -> anyhow::Result<String> {
    let context = rollout.context();
    let _turn = context.membership_lock.lock().await;
    let members = Members::read(context).await?;
    let port = rollout.calls().context("there is no cluster")?.settings()?.port;
    members.check_participants().await?;
    let nodes = change.apply(&members.nodes)?;
    check_repeated_pairs(rollout, change, &members.nodes).await?;

    let mut lines = Vec::new();
    if nodes == members.nodes {
        lines.push(format!("nothing to change: {}", change.result(&nodes)));
    } else {
        members.try_links(&nodes).await.context("nothing was changed")?;
        let options = Options { user, comment: Some(change.comment()), ..Options::default() };
        members.change(&nodes, options).await?;
        lines.push(change.result(&nodes));
        lines.push(format!(
            "if a tool distributes the file, give that tool the new {}",
            context.path.display()
        ));
    }

    let named = change.named_links(&nodes);
    let tested = link_test::run_everywhere(context, &nodes, &named).await;
    let silences = tested.context("the links are in the file, but not tested; repeat this command")?;
    ensure!(
        silences.is_empty(),
        "the addresses are in the file, but {}. Check the network, open UDP and TCP port {port} there, and repeat this command{}",
        describe(&silences),
        change.reversal(&nodes).map_or_default(|advice| format!(", or {advice}"))
    );
    for link in named {
        let result = if nodes.len() > 1 {
            "works: all nodes hear each other there"
        } else {
            "is set up; this is the only node, so it is not tested"
        };
        lines.push(format!("link {} {result}", link + 1));
    }
    if !matches!(change, LinkChange::Add(_)) {
        // A director that gives up an address begins all its streams again.
        lines.extend(rotation::await_all_copies(context).await);
    }
    Ok(lines.join("\n"))
}

/// In the present nodes, a swapped or misspelt `OLD=NEW` looks like the repetition of a change.
async fn check_repeated_pairs(
    rollout: &Rollout,
    change: &LinkChange,
    present: &[Node],
) -> anyhow::Result<()> {
    let LinkChange::Readdress(addresses) = change else { return Ok(()) };
    for (old, new) in addresses {
        let Some(node) = owner(present, *new) else { continue };
        let former = nodes_before(rollout, *new).await?;
        ensure!(
            owner(&former, *old).is_some_and(|former| former.id == node.id),
            "no node has the address {old}, and {} has {new} already; the present address comes first, as in \
             `lvsd cluster change-address {new}={old}`",
            node.name
        );
    }
    Ok(())
}

/// The nodes of the latest version in which `address` was no link. Empty if the history has no such version.
async fn nodes_before(rollout: &Rollout, address: IpAddr) -> anyhow::Result<Vec<Node>> {
    let history = rollout.history().await?;
    for version in history.versions.iter().filter(|version| version.number.is_some()) {
        let Ok(text) = rollout.context().text(version.checksum).await else { continue };
        let nodes = nodes_of(&text).await.unwrap_or_default();
        if owner(&nodes, address).is_none() {
            return Ok(nodes);
        }
    }
    Ok(Vec::new())
}

impl Members<'_> {
    async fn check_participants(&self) -> anyhow::Result<()> {
        for node in &self.nodes {
            // The release of a silent node is unknown, and its addresses cannot be tested.
            ensure!(
                self.is_heard(node),
                "{} is not heard; start that node, let its successor join, or run `lvsd cluster remove {}` first",
                node.name,
                operand(&node.name)
            );
        }
        let level = self.peers.report.borrow().view.format_level;
        ensure!(
            level.has(Feature::LinkChanges),
            "a node has an earlier release, which reads its links only at its start; upgrade all nodes first"
        );
        let listed = nodes_of(&self.text).await.unwrap_or_default();
        ensure!(
            listed.iter().any(|node| node.key.is_some()),
            "this cluster was set up by copying files; run `lvsd cluster convert` first"
        );
        Ok(())
    }

    /// The other directors accept a `listen` that they cannot bind only while that address is a link.
    async fn check_status_page(&self, nodes: &[Node]) -> anyhow::Result<()> {
        let path = self.context.path.clone();
        let text = Arc::clone(&self.text);
        let parsed =
            tokio::task::spawn_blocking(move || Config::parse_for(&Purpose::Description, &path, &text))
                .await?;
        // The trial reports an invalid file.
        let Some(page) = parsed.ok().and_then(|config| config.status) else { return Ok(()) };
        let address = page.listen.ip();
        ensure!(
            owner(&self.nodes, address).is_none() || owner(nodes, address).is_some(),
            "the status page listens at {address}, which would no longer be a heartbeat link; apply a \
             file with another `listen` in [status] first"
        );
        Ok(())
    }

    async fn try_links(&self, nodes: &[Node]) -> anyhow::Result<()> {
        let pairs = || self.nodes.iter().zip(nodes);
        let is_kept = |&link: &usize| pairs().all(|(old, new)| old.links.get(link) == new.links.get(link));
        let kept: Vec<_> = (0..link_count(nodes)).filter(is_kept).collect();
        let is_alone = nodes.len() == 1;
        if kept.is_empty() && !is_alone {
            bail!(
                "one link must stay as it is, so that the nodes hear each other meanwhile. With several links, change one at a time. \
                 {MOVE_REMEDY}. One node can also join again with another address, after `lvsd cluster replace NODE`"
            );
        }
        self.check_status_page(nodes).await?;
        self.change(nodes, Options { dry_run: true, ..Options::default() }).await?;

        let silences = link_test::run_everywhere(self.context, nodes, &kept).await?;
        let works = |link: &usize| silences.iter().all(|silence| silence.link != *link);
        ensure!(
            is_alone || kept.iter().any(works),
            "the nodes must reach each other on a link that stays, but {}; repair that link first",
            describe(&silences)
        );
        Ok(())
    }
}

fn describe(silences: &[Silence]) -> String {
    let phrase = |Silence { link, what }: &Silence| format!("{what} on link {}", link + 1);
    silences.iter().map(phrase).collect::<Vec<_>>().join(", ")
}
