//! Changes the nodes in the text of `lvsd.toml`. Comments and all other settings stay as the operator wrote them.

#[cfg(test)]
mod tests;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use failover::Role;
use toml_edit::{Array, DocumentMut, InlineTable, Item, TableLike, Value};

use crate::cluster::CLUSTER;
use crate::file_cache::FileCache;
use crate::files::Directory;
use crate::node::{self, ClusterContext, Node};
use crate::report::{Problems, Span};
use crate::section::Section;
use crate::{FILE, source, text};

/// Reads only the nodes of a file. Returns `None` if the file has no cluster, or invalid nodes.
#[must_use]
pub fn nodes(bytes: &[u8]) -> Option<Vec<Node>> {
    let (text, problems, files) = (text::decode(bytes), Problems::default(), FileCache::default());
    let file = source::document(&text, &problems).ok()?;
    let directory = Directory { base: "".as_ref(), cache: &files.0, has_secrets: false, is_witness: true };
    let root = Section::new(&FILE, Span { start: 0, end: 0 }, &file, &problems, directory);
    node::nodes(&root.table("cluster", &CLUSTER).ok()??, &mut ClusterContext::without_cluster()).ok()
}

/// Appends a cluster of one node to a file without a cluster.
#[must_use]
pub fn with_cluster(bytes: &[u8], name: &str, node: &Node) -> Option<Vec<u8>> {
    let text = text::decode(bytes);
    let text = format!("{}\n\n[cluster]\nname = {}\nnodes = []\n", text.trim_end(), Value::from(name));
    with_nodes(&text::to_bytes(&text), std::slice::from_ref(node))
}

/// Gives a file these nodes, with their ids and keys. A node that the file has keeps its place, links and role. The preferences of VIPs
/// for other nodes are removed. Returns `None` if the file has no list of nodes.
#[must_use]
pub fn with_nodes(bytes: &[u8], nodes: &[Node]) -> Option<Vec<u8>> {
    let original = text::decode(bytes);
    let mut file: DocumentMut = original.parse().ok()?;
    let find = |name: &str| nodes.iter().find(|node| node.name.as_str() == name);
    let list = file.get_mut("cluster")?.get_mut("nodes")?;
    let mut new: Vec<&Node> = nodes.iter().collect();
    let mut stays = Vec::new();
    for table in tables(list) {
        let node = table.get("name").and_then(Item::as_str).and_then(find);
        if let Some(node) = node {
            identify(table, node);
        }
        new.retain(|it| Some(*it) != node);
        stays.push(node.is_some());
    }
    let (mut stays, new) = (stays.into_iter(), new.into_iter().map(new_entry));
    if let Item::ArrayOfTables(list) = list {
        list.retain(|_| stays.next() == Some(true));
        list.extend(new.map(InlineTable::into_table));
    } else {
        edit_lines(list.as_array_mut()?, stays, new);
    }

    for vip in file.as_table_mut().get_mut("vip").into_iter().flat_map(tables) {
        let Some(prefer) = vip.get_mut("prefer").and_then(Item::as_table_like_mut) else { continue };
        let absent: Vec<_> =
            prefer.iter().map(|(name, _)| name.to_owned()).filter(|it| find(it).is_none()).collect();
        for name in absent {
            prefer.remove(&name);
        }
        if prefer.is_empty() {
            vip.remove("prefer");
        }
    }
    let mut text = file.to_string();
    if original.lines().next().is_some_and(|line| original.as_bytes().get(line.len()) == Some(&b'\r')) {
        text = text.replace("\r\n", "\n").replace('\n', "\r\n");
    }
    Some(text::to_bytes(&text))
}

/// Removes and appends entries of an array, and puts each entry on its own line.
fn edit_lines(list: &mut Array, stays: impl Iterator<Item = bool>, new: impl Iterator<Item = InlineTable>) {
    // A comment at the end of an entry's line is stored in front of the next entry.
    let raw =
        |text: Option<&toml_edit::RawString>| text.and_then(|it| it.as_str()).unwrap_or_default().to_owned();
    let mut gaps = vec![String::new()];
    for entry in list.iter() {
        gaps.last_mut().into_iter().for_each(|gap| gap.push_str(&raw(entry.decor().prefix())));
        gaps.push(raw(entry.decor().suffix()));
    }
    gaps.last_mut().into_iter().for_each(|gap| gap.push_str(&raw(Some(list.trailing()))));
    let gaps: Vec<(&str, &str)> = gaps.iter().map(|gap| gap.split_once('\n').unwrap_or(("", "  "))).collect();

    let old =
        list.iter().cloned().zip(gaps.iter().zip(gaps.iter().skip(1))).zip(stays).filter(|(_, stays)| *stays);
    let old = old.map(|((entry, (before, after)), _)| (before.1, entry, after.0));
    let lines: Vec<_> = old.chain(new.map(|entry| ("  ", entry.into(), ""))).collect();
    list.clear();
    let mut comment = gaps.first().map_or("", |gap| gap.0);
    for (above, mut entry, behind) in lines {
        entry.as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
        list.push_formatted(entry.decorated(format!("{comment}\n{above}"), ""));
        comment = behind;
    }
    list.set_trailing_comma(true);
    list.set_trailing(format!("{comment}\n{}", gaps.last().map_or("", |gap| gap.1.trim_end_matches(' '))));
}

fn tables(list: &mut Item) -> Vec<&mut dyn TableLike> {
    match list {
        Item::ArrayOfTables(list) => list.iter_mut().map(|it| it as _).collect(),
        Item::Value(Value::Array(list)) => {
            list.iter_mut().filter_map(Value::as_inline_table_mut).map(|it| it as _).collect()
        }
        _ => Vec::new(),
    }
}

fn new_entry(node: &Node) -> InlineTable {
    let mut table = InlineTable::new();
    table.insert("name", node.name.as_str().into());
    table.insert("links", node.links.iter().map(ToString::to_string).collect());
    if node.role == Role::Witness {
        table.insert("role", node.role.name().into());
    }
    identify(&mut table, node);
    table
}

fn identify(table: &mut dyn TableLike, node: &Node) {
    table.insert("id", toml_edit::value(i64::from(node.id.get())));
    if let Some(key) = node.key {
        table.insert("key", toml_edit::value(BASE64_STANDARD.encode(key)));
    }
}
