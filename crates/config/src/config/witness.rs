//! The reduced `lvsd.toml` that directors send to a witness.
//!
//! A witness can be the DC, so it needs all that decides about the placement of VIPs. It must not learn secrets, so only the keys that are
//! listed here are copied. The file's header has the checksum of the full file, which the witness reports as its own, and a hash that
//! reveals edits.

#[cfg(test)]
mod tests;

use sha2::{Digest, Sha256};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Value};

use crate::tables::monitor::hexadecimal;
use crate::text;

/// The first line of a reduced file. All releases recognise the file by it.
const TITLE: &str = "# Reduced by lvsd for a witness. The directors have the full file.";
const HASH_LABEL: &str = "# SHA-256 of the lines below: ";
const CHECKSUM_LABEL: &str = "# SHA-256 of the full file: ";

/// The value of a key that a monitor must have, but that a witness does not get.
const OMITTED: &str = "omitted";

/// The keys that a witness gets of the table with this name.
fn allowed_keys(name: &str, table: &InlineTable) -> Vec<String> {
    let keys: &[&str] = match name {
        "cluster" => &[
            "name",
            "nodes",
            "port",
            "keys",
            "keepalive",
            "warntime",
            "deadtime",
            "initdead",
            "no_quorum_policy",
            "tie_break",
            "ping",
            "monitor",
            "start_with_stored_version",
        ],
        "nodes" => &["name", "links", "role", "id", "key"],
        "tie_break" => &["gateway"],
        "ping" => &["hosts", "dampen", "multiplier"],
        "vip" => &[
            "name",
            "addresses",
            "interface",
            "routed",
            "prefer",
            "stickiness",
            "preempt_delay",
            "migration_threshold",
            "failure_timeout",
            "with",
            "monitor",
        ],
        // These keys are the names of nodes.
        "prefer" => return table.iter().map(|(node, _)| node.to_owned()).collect(),
        // The cluster's document names a monitor by these keys.
        "monitor" if table.get("type").and_then(Value::as_str) == Some("link") => {
            &["type", "interface", "required", "stateless", "owner_only"]
        }
        "monitor" => {
            &["type", "address", "port", "name", "unit", "command", "required", "stateless", "owner_only"]
        }
        // The password and the private key are always in separate files. A witness offers no actions, and needs no `token_file`.
        "status" => &["listen", "names", "certificate", "key", "user", "password_file"],
        _ => &[],
    };
    keys.iter().map(ToString::to_string).collect()
}

/// Reduces a valid configuration file to what a witness needs. Returns `None` if the text is not TOML.
#[must_use]
pub fn reduce_for_witness(text: &[u8]) -> Option<Vec<u8>> {
    let mut full: DocumentMut = text::decode(text).parse().ok()?;
    let mut reduced = DocumentMut::new();
    for key in ["cluster", "vip", "status"] {
        let Some(value) = full.remove(key).and_then(|item| item.into_value().ok()) else { continue };
        let item = match reduce(key, &value) {
            Value::InlineTable(table) => Item::Table(table.into_table()),
            list => Item::Value(list).into_array_of_tables().map_or(Item::None, Item::ArrayOfTables),
        };
        reduced.insert(key, item);
    }
    let rest = format!("{CHECKSUM_LABEL}{}\n\n{reduced}", hex(&checksum(text)));
    Some(format!("{TITLE}\n{HASH_LABEL}{}\n{rest}", hex(&Sha256::digest(&rest))).into_bytes())
}

/// Copies the allowed parts of the value of `key`, without comments.
fn reduce(key: &str, value: &Value) -> Value {
    match value {
        Value::InlineTable(table) => {
            let mut reduced = InlineTable::new();
            for inner_key in allowed_keys(key, table) {
                if let Some(inner_value) = table.get(&inner_key) {
                    reduced.insert(&inner_key, reduce(&inner_key, inner_value));
                }
            }
            let mandatory: &[&str] = match reduced.get("type").and_then(Value::as_str) {
                Some("dns") => &["name"],
                Some("mysql" | "postgresql") => &["user", "password_file"],
                _ => &[],
            };
            reduced.extend(mandatory.iter().map(|key| (*key, OMITTED)));
            reduced.into()
        }
        Value::Array(list) => {
            // A program's arguments can contain secrets.
            let length = if key == "command" { 1 } else { list.len() };
            list.iter().take(length).map(|item| reduce(key, item)).collect::<Array>().into()
        }
        scalar => {
            let mut scalar = scalar.clone();
            scalar.decor_mut().clear();
            scalar
        }
    }
}

/// Whether a decoded text is a reduced file, edited or not.
pub(crate) fn is_reduced(text: &str) -> bool {
    text.lines().take_while(|line| !line.starts_with('[')).any(|line| line == TITLE)
}

/// Returns the SHA-256 of a configuration file. An unedited [reduced file](reduce_for_witness) has that of the full file.
///
/// Anyone can write such a header, so the checksum of a reduced file does not prove its origin.
#[must_use]
pub fn checksum(text: &[u8]) -> [u8; 32] {
    full_checksum(text).unwrap_or_else(|| Sha256::digest(text).into())
}

pub(super) fn full_checksum(text: &[u8]) -> Option<[u8; 32]> {
    let text = str::from_utf8(text.strip_prefix(TITLE.as_bytes())?).ok()?.strip_prefix('\n')?;
    let (hash, rest) = text.strip_prefix(HASH_LABEL)?.split_once('\n')?;
    let (checksum, _) = rest.strip_prefix(CHECKSUM_LABEL)?.split_once('\n')?;
    let is_edited = hash != hex(&Sha256::digest(rest));
    if is_edited {
        return None;
    }
    hexadecimal(checksum).ok()?.try_into().ok()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}
