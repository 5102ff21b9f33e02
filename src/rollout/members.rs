//! Versions that change the nodes in the file. Only `lvsd cluster` makes them, and no node reverts them.

mod remove;
pub(super) mod tie_break;

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use failover::cib::Voters;
use failover::rollout::{Origin, Progress, Revision, Stage};
use failover::{MAX_NODES, MemberId, Role};

use super::Rollout;
use super::apply::{self, MemberChange, Options};
use super::callee::{nodes_of, reduced};
use super::message::Text;
use super::node::Node;
use super::peers::Peers;
use super::storage::checksum;
use crate::config::text::operand;
use crate::config::{self, Name, edit};

/// A machine that wants to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    pub name: String,
    pub role: Role,
    pub links: Vec<IpAddr>,
    pub key: [u8; 32],
    /// The ping host, if the machine forms a pair with a tie-break.
    pub tie_break: Option<IpAddr>,
}

impl Rollout {
    /// Fails with the reason if this node cannot change the members now.
    pub async fn can_change_members(&self) -> anyhow::Result<()> {
        Members::read(&self.0).await.map(drop)
    }

    /// Tries the file with a new member on all nodes, and changes nothing. Returns the file that the new member would get.
    pub async fn file_with(&self, new: &NewMember) -> anyhow::Result<Vec<u8>> {
        self.admit(new, true).await
    }

    /// Adds a node without a vote, unless the cluster has that node already. Returns its file.
    pub async fn add_member(&self, new: &NewMember) -> anyhow::Result<Vec<u8>> {
        self.admit(new, false).await
    }

    pub async fn rotate_key(&self) -> anyhow::Result<String> {
        let _turn = self.0.membership.lock().await;
        self.can_change_members().await?;
        super::rotation::rotate(&self.0).await
    }

    pub async fn active_text(&self) -> anyhow::Result<Arc<[u8]>> {
        self.0.catch_up().await?;
        let active = self.0.state().active;
        self.0.text(active).await
    }

    async fn admit(&self, new: &NewMember, dry_run: bool) -> anyhow::Result<Vec<u8>> {
        let _turn = self.0.membership.lock().await;
        let members = Members::read(&self.0).await?;
        let mut nodes = members.nodes.clone();
        let mut text = Arc::clone(&members.text);
        let mut comment = format!("{} adds tie_break", new.name);
        if let Some(entry) = members.entry_for(new)? {
            comment = format!("{} joins as a {}", entry.name, entry.role.name());
            nodes.push(entry);
            text = members.text_with(&nodes).await?;
        }
        if let Some(host) = new.tie_break {
            text = tie_break::add(text, &nodes, host).await?;
        }
        if text != members.text {
            if !dry_run {
                members.edit_voters(|_| {}).await?;
            }
            let options = Options { dry_run, comment: Some(comment), ..Options::default() };
            text = members.publish(text, &nodes, options).await?;
        }
        Ok(if new.role == Role::Witness { reduced(text).await? } else { text }.to_vec())
    }
}

/// The nodes of the current version.
struct Members<'a> {
    node: &'a Node,
    peers: &'a Peers,
    version: u64,
    text: Text,
    /// Each node has its pinned key, even if the file lacks that key.
    nodes: Vec<config::Node>,
}

impl<'a> Members<'a> {
    async fn read(node: &'a Node) -> anyhow::Result<Self> {
        let peers = node.peers.as_ref().context("this director has no cluster; run `lvsd cluster init`")?;
        ensure!(!peers.has_earlier_release(), "a node has an earlier release; upgrade all nodes first");
        ensure!(
            peers.is_witness || peers.has_majority().await,
            "{} hears no majority of the voters; `lvsd status` shows them. If they are lost for good, run `lvsd cluster recover`",
            node.name
        );
        apply::prepare(node).await?;
        let (name, file) = (&node.name, node.file.display());
        let Progress { revision, stage, reloaded } = node.progress();
        // A director that is alone can neither apply a file nor make its reload a version, so this change includes the reload.
        let revision = revision.or_else(|| Some(Revision { file: reloaded?, ..Revision::default() }));
        let revision = revision.filter(|_| reloaded.is_none() || node.heard_directors().is_empty());
        let revision = revision.with_context(|| {
            format!("the directors have not agreed on the file of {name}; run `lvsd apply {file}`")
        })?;
        let version = revision.version;
        // An earlier file is no substitute: it could lack a voter, or have the key of a removed node.
        let agreed = node.text(revision.file).await.map_err(|error| {
            anyhow!(
                "cannot get version {version}: {error:#}. Start a director that has this version, or copy its file to {file} and restart \
                 lvsd. If all those directors are lost for good, stop all other nodes, and run `lvsd cluster recover` here"
            )
        })?;
        ensure!(
            !revision.is_provisional() && matches!(stage, Stage::Done | Stage::Edited),
            "another change, version {version}, is not complete; see `lvsd status`, and try again"
        );
        let mut nodes = nodes_of(&agreed).await.context("the current version has no nodes")?;
        let mut text = agreed;
        if let Some(active) = reloaded {
            text = node.text(active).await?;
            ensure!(
                nodes_of(&text).await.as_ref() == Some(&nodes),
                "{file} has other [cluster] nodes than version {version}; restore those nodes, and restart lvsd"
            );
        }
        for member in &mut nodes {
            member.key = member.key.or_else(|| peers.trust()?.key_of(member.name.as_str()));
        }
        Ok(Self { node, peers, version, text, nodes })
    }

    fn named(&self, name: &str) -> Option<&config::Node> {
        self.nodes.iter().find(|it| it.name.as_str().eq_ignore_ascii_case(name))
    }

    /// The entry that the file needs for a new member. `None` if the file has that entry.
    fn entry_for(
        &self,
        NewMember { name, role, links, key, .. }: &NewMember,
    ) -> anyhow::Result<Option<config::Node>> {
        let name = Name::new(&name.to_ascii_lowercase())
            .context("the name of the node is no host name; use --node")?;
        let voters = self.peers.proposer.committed().cib().voters.clone();
        for other in &self.nodes {
            let is_same =
                (&other.name, other.role, &other.links, other.key) == (&name, *role, links, Some(*key));
            let shared = match links.iter().find(|it| other.links.contains(it)) {
                _ if is_same && voters.as_ref().is_none_or(|it| !it.retiring.contains(&other.id)) => {
                    return Ok(None);
                }
                _ if other.name == name => "this name".to_owned(),
                Some(link) => format!("the address {link}"),
                None if other.key == Some(*key) => "the node key of this machine".to_owned(),
                None => continue,
            };
            bail!(
                "the member {0} has {shared}; to replace that node, run `lvsd cluster remove {operand}` on a director first",
                other.name,
                operand = operand(&other.name)
            );
        }
        ensure!(
            self.nodes.len() < MAX_NODES,
            "a cluster has at most {MAX_NODES} nodes; run `lvsd cluster remove NODE` first"
        );
        // An id is never used again, so that a former member cannot pass for its successor.
        let highest = self
            .nodes
            .iter()
            .map(|it| it.id)
            .chain(voters.map(|it| it.highest))
            .max()
            .map_or(0, MemberId::get);
        let mut ids = (highest..=u16::MAX).skip(1).take(MAX_NODES).filter_map(MemberId::new);
        let id = ids.find(|id| self.nodes.iter().all(|it| it.id.slot() != id.slot()));
        let id = id.with_context(|| {
            format!(
                "no id is left for a new node: the file or `highest` of the voters in the cluster's document has reached {highest}, \
                 and ids are never used again. Only a new cluster starts with new ids"
            )
        })?;
        Ok(Some(config::Node { name, links: links.clone(), role: *role, id, key: Some(*key) }))
    }

    /// Edits the voters in the CIB. A cluster that never had this list gets one with all nodes.
    async fn edit_voters(&self, change: impl Fn(&mut Voters)) -> anyhow::Result<()> {
        let all = || Voters::new(self.nodes.iter().map(|it| (it.id, it.name.to_string())).collect());
        let mut proposer = self.peers.proposer.clone();
        let edit = proposer.edit(|cib| change(cib.voters.get_or_insert_with(all)));
        let version = edit.await.context("the cluster has not accepted the change")?;
        // A node whose file has ids counts no vote until it has the list.
        self.peers.await_document(version).await
    }

    /// Applies the current file with other nodes, and returns that file.
    async fn change(&self, nodes: &[config::Node], options: Options) -> anyhow::Result<Text> {
        let text = self.text_with(nodes).await?;
        self.publish(text, nodes, options).await
    }

    async fn text_with(&self, nodes: &[config::Node]) -> anyhow::Result<Text> {
        let (text, list) = (Arc::clone(&self.text), nodes.to_vec());
        let text = tokio::task::spawn_blocking(move || edit::with_nodes(&text, &list)).await?;
        Ok(text.context("lvsd cannot edit [cluster] nodes in the file")?.into())
    }

    /// Applies an edit of the current file, and returns that text. Each of the `nodes` that is heard must accept the text.
    async fn publish(&self, text: Text, nodes: &[config::Node], options: Options) -> anyhow::Result<Text> {
        let names = nodes.iter().map(|it| it.name.to_string()).collect();
        let members = Some(MemberChange { names, former: checksum(&self.text) });
        let options = Options { force: true, base: Some(self.version), members, ..options };
        let report = Box::pin(apply::run(self.node, Arc::clone(&text), Origin::Apply, options)).await;
        ensure!(report.done, report.message);
        Ok(text)
    }
}
