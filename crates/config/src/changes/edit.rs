//! Changes the nodes and the tie-break in the text of `lvsd.toml`. The encoding, the comments and all other settings stay as they are.

mod expected;
mod old_file;
#[cfg(test)]
mod tests;
mod tie_break;
mod tokens;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use failover::Role;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::diagnostic::Span;
use crate::files::cache::FileCache;
use crate::files::directory::Directory;
use crate::reading::section::{Section, Value, one_or_many};
use crate::reading::source;
use crate::report::Problems;
use crate::tables::FILE;
use crate::tables::cluster::CLUSTER;
use crate::tables::node::{self, ClusterContext, Node};
use crate::text;
use tokens::{Tokens, usual_newline};

pub use old_file::{with_cluster_of, with_members};
pub use tie_break::{TieBreakHost, tie_break_host, with_tie_break, without_tie_break};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error("the file has no valid list of nodes; `lvsd check` shows why")]
    NoNodes,
    #[error(
        "the edit would change other values too; write `nodes` as a list with one node in each line, and try again"
    )]
    OtherValues,
    #[error("[cluster] has other ping hosts; name one of those, or change `ping` in the file first")]
    OtherPingHosts,
    #[error("[cluster] has another `tie_break`; change or remove that line first")]
    OtherTieBreak,
    #[error(
        "lvsd cannot add `tie_break` to the file; write the cluster's keys below a line [cluster], and try again"
    )]
    NoHeader,
}

/// A key of a node's table, with its value.
struct Pair {
    key: &'static str,
    value: toml_edit::Value,
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

/// Reads only the nodes of a file. Returns `None` if the file has no cluster, or invalid nodes.
#[must_use]
pub fn nodes(bytes: &[u8]) -> Option<Vec<Node>> {
    let text = text::decode(bytes);
    let problems = Problems::default();
    let files = FileCache::default();
    let file = source::document(&text, &problems).ok()?;
    let directory = Directory {
        base: "".as_ref(),
        cache: &files.entries,
        has_secrets: false,
        is_witness: true,
        problems: &problems,
    };
    let root = Section::new(&FILE, Span { start: 0, end: 0 }, &file, &problems, directory);
    let Ok(Some(cluster)) = root.table("cluster", &CLUSTER) else { return None };
    node::nodes(&cluster, &mut ClusterContext::without_cluster()).ok()
}

/// Reads only `start_with_stored_version` of a file. Returns `None` if the file lacks that key.
#[must_use]
pub fn start_with_stored_version(bytes: &[u8]) -> Option<bool> {
    let text = text::decode(bytes);
    let file = DeTable::parse(&text).ok()?.into_inner();
    file.get("cluster")?.get_ref().get("start_with_stored_version")?.get_ref().as_bool()
}

/// The keys of a file that version 0.4.0 refuses.
#[must_use]
pub fn keys_after_0_4(bytes: &[u8]) -> BTreeSet<&'static str> {
    const KEYS: [&str; 7] = [
        "on_fault",
        "on_stop",
        "owner_only",
        "sandbox",
        "start_with_stored_version",
        "stateless",
        "synced_only",
    ];
    let text = text::decode(bytes);
    let Ok(file) = DeTable::parse(&text) else { return BTreeSet::new() };
    let file = DeValue::Table(file.into_inner());

    let mut found = BTreeSet::new();
    let tie_break = file.get("cluster").and_then(|cluster| cluster.get_ref().get("tie_break"));
    if tie_break.is_some_and(|value| value.get_ref().is_table()) {
        found.insert("tie_break.gateway");
    }
    let mut values = vec![&file];
    while let Some(value) = values.pop() {
        match value {
            DeValue::Table(table) => {
                found.extend(KEYS.into_iter().filter(|key| table.contains_key(*key)));
                for (key, list) in
                    [("on_acquire", "on_acquire = [...]"), ("on_release", "on_release = [...]")]
                {
                    if table.get(key).is_some_and(|value| value.get_ref().is_array()) {
                        found.insert(list);
                    }
                }
                values.extend(table.values().map(Spanned::get_ref));
            }
            DeValue::Array(array) => values.extend(array.iter().map(Spanned::get_ref)),
            _ => {}
        }
    }
    found
}

/// Appends a cluster of one node to a file without a cluster.
pub fn with_cluster(bytes: &[u8], name: &str, node: &Node) -> Result<Vec<u8>, EditError> {
    let original = text::decode(bytes);
    let name = toml_edit::Value::from(name);
    let node = inline_table(node);
    let cluster =
        format!("\n\n[cluster]\nname = {name}\nstart_with_stored_version = true\nnodes = [\n  {node},\n]\n");
    let edited = original.trim_end().to_owned() + &cluster.replace('\n', usual_newline(&original));
    expected::verify(text::encode_like(bytes, &edited), &expected::with_text(bytes, &cluster))
}

/// Gives a file these nodes. A node that the file has keeps its place and its comments. The preferences of VIPs for other nodes are
/// removed.
pub fn with_nodes(bytes: &[u8], nodes: &[Node]) -> Result<Vec<u8>, EditError> {
    let edited = edit_nodes(&text::decode(bytes), nodes).ok_or(EditError::NoNodes)?;
    expected::verify(text::encode_like(bytes, &edited), &expected::with_nodes(bytes, nodes))
}

fn edit_nodes(text: &str, nodes: &[Node]) -> Option<String> {
    let file = DeTable::parse(text).ok()?.into_inner();
    let mut tokens = Tokens::new(text);
    for vip in file.get("vip").into_iter().flat_map(one_or_many) {
        remove_preferences(&mut tokens, vip, nodes);
    }

    let list = file.get("cluster")?.get_ref().get("nodes")?;
    let tables = list.get_ref().as_array()?;
    // `None` if the nodes are a list in brackets, and not tables with the header `[[cluster.nodes]]`.
    let end_of_tables =
        tables.last().filter(|table| tokens.has_header(table)).map(|table| tokens.end_of_table(table));
    let mut new_nodes: Vec<_> = nodes.iter().collect();
    let mut kept_tables = Vec::new();
    for table in tables {
        let name = table.get_ref().get("name")?.get_ref().as_str()?;
        if let Some(node) = find(nodes, name) {
            set_values(&mut tokens, table, node);
            new_nodes.retain(|other| other.name != node.name);
            kept_tables.push(table);
        } else {
            tokens.remove_element(table);
        }
    }

    if let Some(end) = end_of_tables {
        for node in new_nodes {
            tokens.add_lines(end, &format!("[[cluster.nodes]]\n{}", pairs(node).join("\n")));
        }
    } else {
        let new_tables: Vec<_> = new_nodes.into_iter().map(inline_table).collect();
        tokens.extend_array(list, &kept_tables, &new_tables);
    }
    Some(tokens.into_text())
}

fn remove_preferences(tokens: &mut Tokens<'_>, vip: &Value<'_>, nodes: &[Node]) {
    let Some(prefer) = vip.get_ref().get("prefer") else { return };
    let Some(scores) = prefer.get_ref().as_table() else { return };
    for (name, score) in scores {
        if find(nodes, name.get_ref()).is_none() {
            tokens.remove_pair(score);
        }
    }
    if scores.keys().all(|name| find(nodes, name.get_ref()).is_none()) {
        tokens.remove_empty_table(prefer);
    }
}

fn set_values(tokens: &mut Tokens<'_>, table: &Value<'_>, node: &Node) {
    let mut missing = Vec::new();
    match table.get_ref().get("links") {
        Some(list) => set_links(tokens, list, node),
        None => missing.push(links(node)),
    }
    let listed_role = table.get_ref().get("role").and_then(|role| role.get_ref().as_str());
    for pair in changed_role(listed_role, node).into_iter().chain(identity(node)) {
        match table.get_ref().get(pair.key) {
            Some(value) => tokens.replace(value, &pair.value.to_string()),
            None => missing.push(pair),
        }
    }
    // A new pair joins the token of the last value, so no replacement may follow.
    for pair in missing {
        tokens.add_pair(table, &pair.to_string());
    }
}

/// An address that stays keeps its spelling.
fn set_links(tokens: &mut Tokens<'_>, list: &Value<'_>, node: &Node) {
    let Some(elements) = list.get_ref().as_array() else {
        tokens.replace(list, &links(node).value.to_string());
        return;
    };
    let quoted = |link: &IpAddr| format!("\"{link}\"");
    for (element, link) in elements.iter().zip(&node.links) {
        if !element.get_ref().as_str().is_some_and(|text| text.parse() == Ok(*link)) {
            tokens.replace(element, &quoted(link));
        }
    }
    let added: Vec<_> = node.links.iter().skip(elements.len()).map(quoted).collect();
    tokens.replace_tail(list, node.links.len(), &added);
}

fn links(node: &Node) -> Pair {
    Pair { key: "links", value: node.links.iter().map(ToString::to_string).collect() }
}

/// `None` if the role that the file has `listed`, or else the default, is right.
fn changed_role(listed: Option<&str>, node: &Node) -> Option<Pair> {
    let is_right = listed.unwrap_or(Role::Director.name()) == node.role.name();
    if is_right { None } else { Some(Pair { key: "role", value: node.role.name().into() }) }
}

fn find<'a>(nodes: &'a [Node], name: &str) -> Option<&'a Node> {
    nodes.iter().find(|node| node.name.as_str() == name)
}

fn identity(node: &Node) -> Vec<Pair> {
    let mut pairs = vec![Pair { key: "id", value: i64::from(node.id.get()).into() }];
    if let Some(key) = node.key {
        pairs.push(Pair { key: "key", value: BASE64_STANDARD.encode(key).into() });
    }
    pairs
}

/// Each `key = value` of a new node.
fn pairs(node: &Node) -> Vec<String> {
    let mut pairs = vec![Pair { key: "name", value: node.name.as_str().into() }, links(node)];
    pairs.extend(changed_role(None, node));
    pairs.extend(identity(node));
    pairs.iter().map(ToString::to_string).collect()
}

fn inline_table(node: &Node) -> String {
    format!("{{ {} }}", pairs(node).join(", "))
}
