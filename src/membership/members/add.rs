//! Adds a machine that `admission` has accepted to the file.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::cib::Voters;
use failover::{MAX_NODES, MemberId, Role};

use super::{Members, tie_break};
use crate::config::text::operand;
use crate::config::{self, Name};
use crate::rollout::text::reduced;
use crate::rollout::{Options, Rollout};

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

/// Tries the file with a new member on all nodes, and changes nothing. Returns the file that the new member would get.
pub async fn try_adding(rollout: &Rollout, new: &NewMember) -> anyhow::Result<Vec<u8>> {
    add_with(rollout, new, Options { dry_run: true, ..Options::default() }).await
}

/// Adds a node without a vote, unless the cluster has that node already. Returns its file.
pub async fn add(rollout: &Rollout, new: &NewMember) -> anyhow::Result<Vec<u8>> {
    add_with(rollout, new, Options::default()).await
}

async fn add_with(rollout: &Rollout, new: &NewMember, options: Options) -> anyhow::Result<Vec<u8>> {
    let _turn = rollout.context().membership_lock.lock().await;
    let members = Members::read(rollout.context()).await?;

    let mut nodes = members.nodes.clone();
    let mut text = Arc::clone(&members.text);
    // A member that repeats its join can only add the tie-break.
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
        if !options.dry_run {
            // An empty edit creates the list of voters, which a file with ids needs.
            members.edit_voters(|_| {}).await?;
        }
        members.publish(Arc::clone(&text), &nodes, Options { comment: Some(comment), ..options }).await?;
    }
    if new.role == Role::Witness {
        text = reduced(text).await?;
    }
    Ok(text.to_vec())
}

impl Members<'_> {
    /// The entry that the file needs for a new member. `None` if the file has that entry.
    fn entry_for(&self, new: &NewMember) -> anyhow::Result<Option<config::Node>> {
        let name = Name::new(&new.name.to_ascii_lowercase())
            .context("the name of the node is no host name; use --node")?;
        let voters = self.peers.proposer.committed().cib().voters.clone();
        for member in &self.nodes {
            let is_same = member.name == name
                && member.role == new.role
                && member.links == new.links
                && member.key == Some(new.key);
            let is_retiring = voters.as_ref().is_some_and(|voters| voters.retiring.contains(&member.id));
            if is_same && !is_retiring {
                return Ok(None);
            }
            if let Some(shared) = shared_identity(member, &name, new) {
                bail!(
                    "the member {} has {shared}; to replace that node, run `lvsd cluster remove {}` on a director first",
                    member.name,
                    operand(&member.name)
                );
            }
        }

        ensure!(
            self.nodes.len() < MAX_NODES,
            "a cluster has at most {MAX_NODES} nodes; run `lvsd cluster remove NODE` first"
        );
        let id = self.next_id(voters.as_ref())?;
        Ok(Some(config::Node { name, links: new.links.clone(), role: new.role, id, key: Some(new.key) }))
    }

    /// The next id whose slot is free. An id is never used again, so that a former member cannot pass for its successor.
    fn next_id(&self, voters: Option<&Voters>) -> anyhow::Result<MemberId> {
        let in_file = self.nodes.iter().map(|member| member.id.get()).max().unwrap_or(0);
        let in_document = voters.map_or(0, |voters| voters.highest.get());
        let highest = in_file.max(in_document);

        // `MAX_NODES` consecutive ids cover all slots.
        let mut higher_ids = (highest..=u16::MAX).skip(1).take(MAX_NODES).filter_map(MemberId::new);
        let id = higher_ids.find(|id| self.nodes.iter().all(|member| member.id.slot() != id.slot()));
        id.with_context(|| {
            format!(
                "no id is left for a new node: the file or `highest` of the voters in the cluster's document has reached {highest}, \
                 and ids are never used again. Only a new cluster starts with new ids"
            )
        })
    }
}

/// What a member has that the new machine, called `name`, would need for itself.
fn shared_identity(member: &config::Node, name: &Name, new: &NewMember) -> Option<String> {
    if member.name == *name {
        return Some("this name".to_owned());
    }
    if let Some(link) = new.links.iter().find(|link| member.links.contains(link)) {
        return Some(format!("the address {link}"));
    }
    if member.key == Some(new.key) {
        return Some("the node key of this machine".to_owned());
    }
    None
}
