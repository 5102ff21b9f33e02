//! Adds a machine that `admission` has accepted to the file.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use failover::cib::Voters;
use failover::{MAX_NODES, MemberId, Role};

use super::replace::vacancy;
use super::{Members, tie_break};
use crate::config::edit::TieBreakHost;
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
    /// Set if the machine forms a pair with a tie-break.
    pub tie_break: Option<TieBreakHost>,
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

    let vacant_id = vacancy(rollout).map(|vacancy| vacancy.id);
    let predecessor = members.named(&new.name).filter(|member| Some(member.id) == vacant_id);
    let staying =
        predecessor.map_or_else(|| members.nodes.clone(), |predecessor| members.without(predecessor));
    if let Some(predecessor) = predecessor {
        check_successor(predecessor, new)?;
    }

    let mut nodes = staying.clone();
    let mut text = Arc::clone(&members.text);
    // A member that repeats its join can only add the tie-break.
    let mut comment = format!("{} adds tie_break", new.name);
    if let Some(entry) = members.entry_for(new, &staying)? {
        comment = match predecessor {
            Some(_) => format!("{} is replaced", entry.name),
            None => format!("{} joins as a {}", entry.name, entry.role.name()),
        };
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
            if let Some(predecessor) = predecessor {
                // `lvsd cluster replace` can have ended before the last step of the retirement.
                members.retire(predecessor).await?;
            }
        }
        members.publish(Arc::clone(&text), &staying, Options { comment: Some(comment), ..options }).await?;
    }
    if new.role == Role::Witness {
        text = reduced(text).await?;
    }
    Ok(text.to_vec())
}

impl Members<'_> {
    /// The entry that the file needs for a new member beside the `staying` members. `None` if the file has that entry.
    fn entry_for(&self, new: &NewMember, staying: &[config::Node]) -> anyhow::Result<Option<config::Node>> {
        let name = Name::new(&new.name.to_ascii_lowercase())
            .context("the name of the node is not a host name; use --node")?;
        let voters = self.peers.proposer.committed().cib().voters.clone();
        for member in staying {
            let is_same = member.name == name
                && member.role == new.role
                && member.links == new.links
                && member.key == Some(new.key);
            let is_retiring = voters.as_ref().is_some_and(|voters| voters.retiring.contains(&member.id));
            if is_same && !is_retiring {
                return Ok(None);
            }
            check_distinct(member, &name, new)?;
        }

        ensure!(
            staying.len() < MAX_NODES,
            "a cluster has at most {MAX_NODES} nodes; run `lvsd cluster remove NODE` first"
        );
        let id = self.next_id(voters.as_ref(), staying)?;
        Ok(Some(config::Node { name, links: new.links.clone(), role: new.role, id, key: Some(new.key) }))
    }

    /// The next id whose slot is free. An id is never used again, so that a former member cannot pass for its successor.
    fn next_id(&self, voters: Option<&Voters>, staying: &[config::Node]) -> anyhow::Result<MemberId> {
        let in_file = self.nodes.iter().map(|member| member.id.get()).max().unwrap_or(0);
        let in_document = voters.map_or(0, |voters| voters.highest.get());
        let highest = in_file.max(in_document);

        // `MAX_NODES` consecutive ids cover all slots.
        let mut higher_ids = (highest..=u16::MAX).skip(1).take(MAX_NODES).filter_map(MemberId::new);
        let id = higher_ids.find(|id| staying.iter().all(|member| member.id.slot() != id.slot()));
        id.with_context(|| {
            format!(
                "no id is left for a new node: the file or `highest` of the voters in the cluster's document has reached {highest}, \
                 and ids are never used again. Only a new cluster starts with new ids"
            )
        })
    }
}

/// The token of a witness must not take the place of a director, and a replacement must revoke the former key.
fn check_successor(predecessor: &config::Node, new: &NewMember) -> anyhow::Result<()> {
    let name = &predecessor.name;
    ensure!(
        predecessor.role == new.role,
        "{name} is a {}; to change its role, run `lvsd cluster remove {}` on a director first",
        predecessor.role.name(),
        operand(name)
    );
    ensure!(
        predecessor.key != Some(new.key),
        "this machine has the node key of the former {name}; delete node.key in its state directory, and use a new token"
    );
    Ok(())
}

/// Fails if a member has something that the new machine, called `name`, would need for itself.
fn check_distinct(member: &config::Node, name: &Name, new: &NewMember) -> anyhow::Result<()> {
    let other = &member.name;
    let operand = operand(other);
    ensure!(
        other != name,
        "the member {other} has this name; to replace that node, run `lvsd cluster replace {operand}` on a director. Otherwise use --node"
    );
    if let Some(link) = new.links.iter().find(|link| member.links.contains(link)) {
        bail!(
            "the member {other} has the address {link}; give this machine another address, or run `lvsd cluster remove {operand}` on a director first"
        );
    }
    ensure!(
        member.key != Some(new.key),
        "the member {other} has the node key of this machine; if this machine is a copy of {other}, empty its state directory, and use a \
         new token. To rename {other} itself, run `lvsd cluster remove {operand}` on a director first"
    );
    Ok(())
}
