//! Versions that change the nodes in the file. Only `lvsd cluster` makes them, and no node reverts them.

mod add;
mod convert;
mod links;
mod remove;
mod replace;
pub mod tie_break;

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use failover::cib::Voters;
use failover::rollout::{Origin, Progress, Revision};

use crate::config::{self, edit};
use crate::rollout::text::{Text, checksum_of, nodes_of};
use crate::rollout::{MemberChange, Options, Peers, Rollout, RolloutContext, apply, rotation};

pub use add::{NewMember, add, try_adding};
pub use convert::{conversion_notice, convert};
pub use links::{LinkChange, change_links};
pub use remove::remove;
pub use replace::{Vacancy, retire_for_successor, vacancy};

/// Fails with the reason if this node cannot change the members now.
pub async fn check_ready(rollout: &Rollout) -> anyhow::Result<()> {
    Members::read(rollout.context()).await?;
    Ok(())
}

/// Replaces the key of the heartbeats, while no node joins or leaves.
pub async fn rotate_key(rollout: &Rollout) -> anyhow::Result<String> {
    let _turn = rollout.context().membership_lock.lock().await;
    check_ready(rollout).await?;
    rotation::rotate(rollout.context()).await
}

/// The nodes of the current version.
struct Members<'a> {
    context: &'a RolloutContext,
    peers: &'a Peers,
    version: u64,
    text: Text,
    /// Each node has its pinned key, even if the file lacks that key.
    nodes: Vec<config::Node>,
}

impl<'a> Members<'a> {
    async fn read(context: &'a RolloutContext) -> anyhow::Result<Self> {
        let peers =
            context.peers.as_ref().context("this director has no cluster; run `lvsd cluster init`")?;
        ensure!(!peers.has_earlier_release(), "a node has an earlier release; upgrade all nodes first");
        ensure!(
            peers.is_witness || peers.has_majority().await,
            "{} hears no majority of the voters; `lvsd status` shows them. If they are lost for good, run `lvsd cluster recover`",
            context.name
        );
        apply::prepare(context).await?;

        let name = &context.name;
        let path = context.path.display();
        let Progress { revision, stage, reloaded } = context.state.progress();
        let revision = match reloaded {
            None => revision,
            // A director that is alone cannot make its reload a version, so this change includes the reload.
            Some(checksum) if context.heard_directors().is_empty() => {
                Some(revision.unwrap_or_else(|| Revision { checksum, ..Revision::default() }))
            }
            // The other directors have not agreed on the reloaded file.
            Some(_) => None,
        };
        let revision = revision.with_context(|| {
            format!("the directors have not agreed on the file of {name}; run `lvsd apply {path}`")
        })?;
        let version = revision.version;
        // An earlier file is no substitute: it could lack a voter, or have the key of a removed node.
        let agreed = context.text(revision.checksum).await.map_err(|error| {
            anyhow!(
                "cannot get version {version}: {error:#}. Start a director that has this version, or copy its file to {path} and restart \
                 lvsd. If all those directors are lost for good, run `lvsd apply --supersede {path}`, or stop all other nodes and run `lvsd cluster recover` here"
            )
        })?;
        ensure!(
            !revision.is_provisional() && stage.is_over(),
            "another change, version {version}, is not complete; see `lvsd status`, and try again"
        );

        let mut nodes = nodes_of(&agreed).await.context("the current version has no nodes")?;
        let mut text = agreed;
        if let Some(active) = reloaded {
            text = context.text(active).await?;
            ensure!(
                nodes_of(&text).await.as_ref() == Some(&nodes),
                "{path} has other [cluster] nodes than version {version}; restore those nodes, and restart lvsd"
            );
        }
        for member in &mut nodes {
            member.key = member.key.or_else(|| peers.trust()?.key_of(member.name.as_str()));
        }
        Ok(Self { context, peers, version, text, nodes })
    }

    fn named(&self, name: &str) -> Option<&config::Node> {
        self.nodes.iter().find(|member| member.name.as_str().eq_ignore_ascii_case(name))
    }

    fn unknown(&self, name: &str) -> anyhow::Error {
        let names: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        anyhow!("there is no node {name:?}; the nodes are {}", names.join(", "))
    }

    fn without(&self, leaver: &config::Node) -> Vec<config::Node> {
        self.nodes.iter().filter(|node| node.id != leaver.id).cloned().collect()
    }

    fn is_heard(&self, member: &config::Node) -> bool {
        self.peers.report.borrow().view.node(member.id.slot()).is_some_and(|node| node.state.is_heard())
    }

    /// The voters of the document, including those that the file lacks.
    fn voter_names(&self) -> String {
        let document = self.peers.proposer.committed();
        let names = document.cib().voters.iter().flat_map(|voters| voters.nodes.values());
        names.map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    /// Edits the voters in the CIB. A cluster that never had this list gets one with all nodes.
    async fn edit_voters(&self, change: impl Fn(&mut Voters)) -> anyhow::Result<()> {
        let all =
            || Voters::new(self.nodes.iter().map(|member| (member.id, member.name.to_string())).collect());
        let mut proposer = self.peers.proposer.clone();
        let edit = proposer.edit(|cib| change(cib.voters.get_or_insert_with(all)));
        let version = edit.await.context("the cluster has not accepted the change")?;
        // A node whose file has ids counts no vote until it has the list.
        self.peers.await_document(version).await
    }

    /// Applies the current file with other nodes.
    async fn change(&self, nodes: &[config::Node], options: Options) -> anyhow::Result<()> {
        let text = self.text_with(nodes).await?;
        self.publish(text, nodes, options).await
    }

    async fn text_with(&self, nodes: &[config::Node]) -> anyhow::Result<Text> {
        let text = Arc::clone(&self.text);
        let nodes = nodes.to_vec();
        let text = tokio::task::spawn_blocking(move || edit::with_members(&text, &nodes)).await?;
        Ok(text.context("lvsd cannot edit [cluster] nodes in the file")?.into())
    }

    /// Applies an edit of the current file. Each of the `nodes` that is heard must accept the text.
    async fn publish(&self, text: Text, nodes: &[config::Node], options: Options) -> anyhow::Result<()> {
        let names = nodes.iter().map(|member| member.name.to_string()).collect();
        let members = Some(MemberChange { names, former: checksum_of(&self.text) });
        let options = Options { force: true, base: Some(self.version), members, ..options };
        let report = Box::pin(apply::run(self.context, text, Origin::Apply, options)).await;
        ensure!(report.done, report.message);
        Ok(())
    }
}
