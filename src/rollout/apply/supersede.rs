//! Finds the members of a version whose file no running director has, for `lvsd apply --supersede`.
//!
//! The CIB and the reduced file of a witness both tell of removals. A witness can forge either, so no node and no key is taken from them.

use anyhow::{Context as _, bail};
use failover::cib::Voters;

use super::Proposal;
use crate::config::Node;
use crate::rollout::message::{LacksFile, Message};
use crate::rollout::text::nodes_of;

pub(super) const RECOVERY_REMEDY: &str = "Start a director that has the current version. If all those are lost for good, stop all other \
                                          nodes, and run `lvsd cluster recover` here";

impl Proposal<'_> {
    /// `known` are the nodes of this director's active file.
    pub(super) async fn members_of_missing_version(
        &self,
        known: Vec<Node>,
        voters: &Voters,
    ) -> anyhow::Result<Vec<Node>> {
        let of_witness = self.nodes_at_witness().await?;
        remaining(known, voters, of_witness.as_deref())
    }

    async fn nodes_at_witness(&self) -> anyhow::Result<Option<Vec<Node>>> {
        let Some(base) = &self.base else { return Ok(None) };
        for witness in self.peers.iter().filter(|peer| !peer.is_director) {
            match self.context.call(witness, &Message::Fetch(base.checksum), &[]).await {
                Ok(((), reduced)) => return Ok(nodes_of(&reduced).await),
                Err(error) if error.is::<LacksFile>() => {}
                Err(error) => return Err(error).context(witness.name.clone()),
            }
        }
        Ok(None)
    }
}

/// The `known` nodes that are still members. Fails if the cluster has a member that is not known.
fn remaining(
    mut known: Vec<Node>,
    voters: &Voters,
    of_witness: Option<&[Node]>,
) -> anyhow::Result<Vec<Node>> {
    let is_member = |node: &Node| voters.nodes.contains_key(&node.id) || voters.admits(node.id);
    known.retain(is_member);

    let mut unknown = Vec::new();
    if let Some(listed) = of_witness {
        known.retain(|node| listed.iter().any(|other| is_same(node, other)));
        for other in listed.iter().filter(|other| is_member(other)) {
            if !known.iter().any(|node| is_same(node, other)) {
                unknown.push(other.name.as_str());
            }
        }
    }
    for (id, name) in &voters.nodes {
        if known.iter().all(|node| node.id != *id) {
            unknown.push(name);
        }
    }
    if let Some(name) = unknown.first() {
        bail!(
            "{name} has joined or changed while this director was away, and only a director can vouch for its key. {RECOVERY_REMEDY}"
        );
    }
    Ok(known)
}

/// The first change of the members adds the pinned keys to a file that had none.
fn is_same(known: &Node, listed: &Node) -> bool {
    Node { key: known.key.or(listed.key), ..known.clone() } == *listed
}

#[cfg(test)]
mod tests {
    use failover::{MemberId, Role};

    use super::*;
    use crate::config::Name;

    fn nodes(numbers: &[u8]) -> Vec<Node> {
        let node = |number: &u8| Node {
            name: Name::new(&format!("lb{number}")).unwrap(),
            links: vec![[192, 0, 2, *number].into()],
            role: Role::Director,
            id: MemberId::new((*number).into()).unwrap(),
            key: Some([*number; 32]),
        };
        numbers.iter().map(node).collect()
    }

    fn voters(numbers: &[u8]) -> Voters {
        Voters::new(nodes(numbers).iter().map(|node| (node.id, node.name.to_string())).collect())
    }

    #[test]
    fn a_removal_counts_if_the_document_or_a_witness_knows_it() {
        let known = nodes(&[1, 2, 3, 4]);
        let mut voters = voters(&[1, 2, 3]);
        assert_eq!(remaining(known.clone(), &voters, None).unwrap(), known);
        assert_eq!(remaining(known.clone(), &voters, Some(&known[..3])).unwrap(), known[..3]);

        voters.retiring.insert(known[3].id);
        assert_eq!(remaining(known.clone(), &voters, Some(&known)).unwrap(), known[..3]);
    }

    #[test]
    fn no_member_or_key_comes_from_a_witness_and_no_voter_is_lost() {
        let known = nodes(&[1, 2, 3]);
        let mut with_other_key = known.clone();
        with_other_key[0].key = Some([9; 32]);
        for listed in [nodes(&[1, 2, 3, 4]), nodes(&[2, 3]), with_other_key] {
            assert!(remaining(known.clone(), &voters(&[1, 2, 3]), Some(&listed)).is_err());
        }
        assert!(remaining(known, &voters(&[1, 2, 4]), None).is_err());
    }
}
