//! Makes a change in the values of a file, independently of its text. The edited text must have the same values.

use toml::de::DeTable;

use super::{EditError, changed_role, find, identity, pairs};
use crate::changes::value::Value;
use crate::tables::node::Node;
use crate::text;

/// Fails unless `edited` is valid TOML with exactly the `expected` values.
pub(super) fn verify(edited: Vec<u8>, expected: &Value) -> Result<Vec<u8>, EditError> {
    let is_valid = DeTable::parse(&text::decode(&edited)).is_ok();
    if is_valid && Value::parse(&edited) == *expected { Ok(edited) } else { Err(EditError::OtherValues) }
}

/// The values of a file, together with those of further TOML.
pub(super) fn with_text(original: &[u8], toml: &str) -> Value {
    let mut file = Value::parse(original);
    merge(&mut file, toml);
    file
}

pub(super) fn with_cluster_keys(original: &[u8], toml: &str) -> Value {
    let mut file = Value::parse(original);
    if let Some(cluster) = entry(&mut file, "cluster") {
        merge(cluster, toml);
    }
    file
}

pub(super) fn without_cluster_key(original: &[u8], key: &str) -> Value {
    let mut file = Value::parse(original);
    if let Some(Value::Table(entries)) = entry(&mut file, "cluster") {
        entries.retain(|(name, _)| name != key);
    }
    file
}

pub(super) fn with_nodes(original: &[u8], nodes: &[Node]) -> Value {
    let mut file = Value::parse(original);
    if let Some(cluster) = entry(&mut file, "cluster")
        && let Some(Value::List(tables)) = entry(cluster, "nodes")
    {
        set_nodes(tables, nodes);
    }
    if let Some(Value::List(vips)) = entry(&mut file, "vip") {
        for vip in vips {
            remove_preferences(vip, nodes);
        }
    }
    file
}

fn set_nodes(tables: &mut Vec<Value>, nodes: &[Node]) {
    let mut new_nodes: Vec<_> = nodes.iter().collect();
    for mut table in std::mem::take(tables) {
        let Some(Value::Text(name)) = table.get("name") else { continue };
        let Some(node) = find(nodes, name) else { continue };
        new_nodes.retain(|other| other.name != node.name);
        let listed_role =
            if let Some(Value::Text(role)) = table.get("role") { Some(role.as_str()) } else { None };
        let role = changed_role(listed_role, node);
        set_links(&mut table, node);
        for pair in role.into_iter().chain(identity(node)) {
            merge(&mut table, &pair.to_string());
        }
        tables.push(table);
    }
    for node in new_nodes {
        tables.push(Value::parse(pairs(node).join("\n").as_bytes()));
    }
}

fn set_links(table: &mut Value, node: &Node) {
    let listed = if let Some(Value::List(links)) = table.get("links") { links.as_slice() } else { &[] };
    let spellings = node.links.iter().enumerate().map(|(index, link)| match listed.get(index) {
        Some(Value::Text(text)) if text.parse() == Ok(*link) => text.clone(),
        _ => link.to_string(),
    });
    let links: toml_edit::Value = spellings.collect();
    merge(table, &format!("links = {links}"));
}

/// Keeps only the preferences of a VIP for `nodes`.
fn remove_preferences(vip: &mut Value, nodes: &[Node]) {
    let Some(Value::Table(scores)) = entry(vip, "prefer") else { return };
    scores.retain(|(name, _)| find(nodes, name).is_some());
    if scores.is_empty()
        && let Value::Table(entries) = vip
    {
        entries.retain(|(key, _)| key != "prefer");
    }
}

fn entry<'a>(table: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    let Value::Table(entries) = table else { return None };
    entries.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
}

/// Sets the keys of `toml` in a table.
fn merge(table: &mut Value, toml: &str) {
    let Value::Table(entries) = table else { return };
    let Value::Table(new) = Value::parse(toml.as_bytes()) else { return };
    entries.retain(|(key, _)| new.iter().all(|(other, _)| other != key));
    entries.extend(new);
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
}
