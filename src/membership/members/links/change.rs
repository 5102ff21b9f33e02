//! The operands of the commands for links, and the nodes that result from them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context as _, bail, ensure};

use crate::config::{MAX_LINKS, Node};

pub(super) const MOVE_REMEDY: &str = "To move a single link, run `lvsd cluster add-link` with temporary addresses, then \
                                      `lvsd cluster change-address` with the final addresses, and then `lvsd cluster remove-link 2`";

/// Applying a change to its own result changes nothing, so each command can be repeated.
pub enum LinkChange {
    /// The address of each node, by its name.
    Add(BTreeMap<String, IpAddr>),
    /// The number of the link, from 1.
    Remove(usize),
    /// The new addresses, by the addresses that they replace.
    Readdress(BTreeMap<IpAddr, IpAddr>),
}

impl LinkChange {
    /// Reads `NODE=ADDRESS,NODE=ADDRESS`.
    pub fn addition(list: &str) -> anyhow::Result<Self> {
        let mut addresses = BTreeMap::new();
        for pair in list.split(',') {
            let (name, new) =
                pair.split_once('=').with_context(|| format!("{pair:?} lacks `=`; write NODE=ADDRESS"))?;
            let earlier = addresses.insert(name.to_ascii_lowercase(), new_address(new)?);
            ensure!(earlier.is_none(), "{name:?} is named twice; add one link at a time");
        }
        Ok(Self::Add(addresses))
    }

    /// Reads `OLD=NEW,OLD=NEW`.
    pub fn readdressing(list: &str) -> anyhow::Result<Self> {
        let mut addresses = BTreeMap::new();
        for pair in list.split(',') {
            let (old, new) = pair
                .split_once('=')
                .with_context(|| format!("{pair:?} lacks `=`; write OLD=NEW with two addresses"))?;
            let earlier = addresses.insert(address(old)?, new_address(new)?);
            ensure!(earlier.is_none(), "{old} is named twice; give it one new address");
        }
        Ok(Self::Readdress(addresses))
    }

    /// The rules of the file, such as one address family for each link, are left to its trial.
    pub(super) fn apply(&self, present: &[Node]) -> anyhow::Result<Vec<Node>> {
        let mut nodes = present.to_vec();
        match self {
            Self::Add(addresses) => add(&mut nodes, addresses)?,
            Self::Remove(number) => remove(&mut nodes, *number)?,
            Self::Readdress(addresses) => readdress(&mut nodes, addresses)?,
        }
        Ok(nodes)
    }

    /// The indices of the links that have a new address, in the `nodes` after the change.
    pub(super) fn named_links(&self, nodes: &[Node]) -> Vec<usize> {
        let new: Vec<_> = match self {
            Self::Add(addresses) => addresses.values().collect(),
            Self::Remove(_) => Vec::new(),
            Self::Readdress(addresses) => addresses.values().collect(),
        };
        let is_named = |&link: &usize| {
            nodes.iter().filter_map(|node| node.links.get(link)).any(|address| new.contains(&address))
        };
        (0..link_count(nodes)).filter(is_named).collect()
    }

    /// The facts after the change.
    pub(super) fn result(&self, nodes: &[Node]) -> String {
        let holder = |address: &IpAddr| owner(nodes, *address).map_or("no node", |node| node.name.as_str());
        let fact = |address: &IpAddr| format!("{} has {address}", holder(address));
        let facts: Vec<_> = match self {
            Self::Add(addresses) => addresses.values().map(fact).collect(),
            Self::Remove(number) => {
                vec![format!("there is no link {number} now, and link {} is the last", link_count(nodes))]
            }
            Self::Readdress(addresses) => {
                addresses.iter().flat_map(|(old, new)| [fact(new), fact(old)]).collect()
            }
        };
        facts.join(", ")
    }

    pub(super) fn comment(&self) -> String {
        match self {
            Self::Add(_) => "a link is added".to_owned(),
            Self::Remove(number) => format!("link {number} is removed"),
            Self::Readdress(_) => "addresses of links are changed".to_owned(),
        }
    }

    /// How to take the new addresses out of the `nodes` again, if a command can.
    pub(super) fn reversal(&self, nodes: &[Node]) -> Option<String> {
        if let Self::Readdress(addresses) = self {
            let pairs: Vec<_> = addresses.iter().map(|(old, new)| format!("{new}={old}")).collect();
            return Some(format!(
                "give the machines their former addresses and run `lvsd cluster change-address {}`",
                pairs.join(" ")
            ));
        }
        let count = link_count(nodes);
        let is_removable = count > 1 && self.named_links(nodes) == [count - 1];
        is_removable.then(|| format!("undo it with `lvsd cluster remove-link {count}`"))
    }
}

pub(super) fn link_count(nodes: &[Node]) -> usize {
    nodes.first().map_or(0, |node| node.links.len())
}

fn address(text: &str) -> anyhow::Result<IpAddr> {
    text.parse().ok().with_context(|| {
        format!(
            "{text:?} is not an IP address; write one without a prefix length or a port, such as \
             192.0.2.21"
        )
    })
}

fn new_address(text: &str) -> anyhow::Result<IpAddr> {
    let new = address(text)?;
    ensure!(!new.is_loopback(), "no other machine can reach {new}; name an address of a network card");
    Ok(new)
}

fn add(nodes: &mut [Node], addresses: &BTreeMap<String, IpAddr>) -> anyhow::Result<()> {
    let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    if let Some(unknown) = addresses.keys().find(|name| !names.contains(&name.as_str())) {
        bail!("there is no node {unknown:?}; the nodes are {}", names.join(", "));
    }
    let is_wanted =
        |link: usize| nodes.iter().all(|node| node.links.get(link) == addresses.get(node.name.as_str()));
    if (0..link_count(nodes)).any(is_wanted) {
        return Ok(());
    }

    ensure!(
        link_count(nodes) < MAX_LINKS,
        "a cluster has at most {MAX_LINKS} links; `lvsd cluster change-address` moves a link to another network"
    );
    for new in addresses.values() {
        check_unused(nodes, *new)?;
    }
    for node in nodes {
        let name = node.name.as_str();
        let new = addresses
            .get(name)
            .with_context(|| format!("each node needs an address on the link; add {name}=ADDRESS"))?;
        node.links.push(*new);
    }
    Ok(())
}

/// Each datagram has the index of its link, so the links that stay must keep their positions.
fn remove(nodes: &mut [Node], number: usize) -> anyhow::Result<()> {
    let count = link_count(nodes);
    ensure!(
        (1..=count + 1).contains(&number),
        "there is no link {number}; the last link has the number {count}"
    );
    ensure!(
        number > 1 && number >= count,
        "only the last of several links can be removed. To give up the network of link {number}, move that link to further addresses in \
         the network of another link with `lvsd cluster change-address`, and then remove the last link if it is redundant"
    );
    for node in nodes {
        node.links.truncate(number - 1);
    }
    Ok(())
}

fn readdress(nodes: &mut [Node], addresses: &BTreeMap<IpAddr, IpAddr>) -> anyhow::Result<()> {
    for (old, new) in addresses {
        if owner(nodes, *old).is_some() {
            check_unused(nodes, *new)?;
        } else {
            let is_repetition = owner(nodes, *new).is_some();
            ensure!(is_repetition, "no node has the address {old}; name one of the `links` in the file");
        }
    }
    for link in nodes.iter_mut().flat_map(|node| &mut node.links) {
        if let Some(new) = addresses.get(link) {
            *link = *new;
        }
    }
    Ok(())
}

pub(super) fn owner(nodes: &[Node], address: IpAddr) -> Option<&Node> {
    nodes.iter().find(|node| node.links.contains(&address))
}

fn check_unused(nodes: &[Node], address: IpAddr) -> anyhow::Result<()> {
    if let Some(node) = owner(nodes, address) {
        bail!("{address} is a link of {} already; name another address", node.name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::edit;

    fn pair() -> Vec<Node> {
        edit::nodes(
            b"cluster.nodes = [{ name = 'a', links = ['192.0.2.1'] }, { name = 'b', links = ['192.0.2.2'] }]",
        )
        .unwrap()
    }

    #[test]
    fn a_repetition_changes_nothing() {
        let mut nodes = pair();
        let steps = [
            LinkChange::addition("b=fd00::2,A=fd00::1").unwrap(),
            LinkChange::readdressing("fd00::2=fd00::3").unwrap(),
            LinkChange::Remove(2),
        ];
        for change in steps {
            let changed = change.apply(&nodes).unwrap();
            assert_ne!(changed, nodes);
            assert_eq!(change.apply(&changed).unwrap(), changed);
            nodes = changed;
        }
        assert_eq!(nodes, pair());
    }

    #[test]
    fn wrong_operands_are_refused_with_their_cause() {
        for (change, cause) in [
            (LinkChange::addition("fd00::1"), "write NODE=ADDRESS"),
            (LinkChange::addition("a=fd00::1/64"), "without a prefix length"),
            (LinkChange::addition("a=::1"), "no other machine"),
            (LinkChange::addition("a=fd00::1,a=fd00::2"), "named twice"),
            (LinkChange::addition("a=fd00::1,c=fd00::2"), "the nodes are a, b"),
            (LinkChange::addition("a=fd00::1"), "add b=ADDRESS"),
            (LinkChange::addition("a=192.0.2.3,b=192.0.2.2"), "a link of b already"),
            (LinkChange::readdressing("192.0.2.1=192.0.2.2"), "a link of b already"),
            (LinkChange::readdressing("192.0.2.3=192.0.2.4"), "no node has"),
            (Ok(LinkChange::Remove(0)), "there is no link 0"),
            (Ok(LinkChange::Remove(1)), "the last of several"),
        ] {
            let error = change.and_then(|change| change.apply(&pair())).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
