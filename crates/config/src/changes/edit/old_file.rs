//! Gives an old file, such as one from version control, the members that the cluster has now.

use toml::de::DeTable;
use toml_edit::{DocumentMut, Item};

use super::tokens::{Tokens, usual_newline};
use super::{EditError, expected, nodes, with_nodes};
use crate::tables::node::Node;
use crate::text;

/// Appends `[cluster]` of the file `current` to a file without that table. Any other text stays as it is.
pub fn with_cluster_of(bytes: &[u8], current: &[u8]) -> Result<Vec<u8>, EditError> {
    let original = text::decode(bytes);
    let lacks_cluster = DeTable::parse(&original).is_ok_and(|file| !file.get_ref().contains_key("cluster"));
    if !lacks_cluster {
        return Ok(bytes.to_vec());
    }
    let cluster = cluster_table(current).ok_or(EditError::NoNodes)?;
    let appendix = format!("\n\n{}\n", cluster.trim()).replace('\n', usual_newline(&original));
    let edited = original.trim_end().to_owned() + &appendix;
    expected::verify(text::encode_like(bytes, &edited), &expected::with_text(bytes, &appendix))
}

/// The table `cluster` of a file below a header, in whatever notation the file has that table.
fn cluster_table(bytes: &[u8]) -> Option<String> {
    let mut file: DocumentMut = text::decode(bytes).replace("\r\n", "\n").parse().ok()?;
    let mut table = file.remove("cluster")?.into_table().ok()?;
    table.set_dotted(false);
    // The comments above the header can be about the whole file.
    table.decor_mut().clear();
    let mut alone = DocumentMut::new();
    alone.insert("cluster", Item::Table(table));
    Some(alone.to_string())
}

/// Like [`with_nodes`], but accepts a `[cluster]` without `nodes`. A text with errors stays as it is, so that loading that text reports
/// their places.
pub fn with_members(bytes: &[u8], members: &[Node]) -> Result<Vec<u8>, EditError> {
    if nodes(bytes).is_some() {
        return with_nodes(bytes, members);
    }
    match with_empty_list(bytes) {
        Some(prepared) => with_nodes(&prepared, members),
        None => Ok(bytes.to_vec()),
    }
}

/// Adds `nodes = []` to a `[cluster]` without that key. `None` for any other text.
fn with_empty_list(bytes: &[u8]) -> Option<Vec<u8>> {
    let original = text::decode(bytes);
    let file = DeTable::parse(&original).ok()?.into_inner();
    let cluster = file.get("cluster")?.get_ref();
    if cluster.get("nodes").is_some() {
        return None;
    }
    let mut tokens = Tokens::new(&original);
    tokens.add_line_below(cluster.get("name")?, "nodes = []");
    Some(text::encode_like(bytes, &tokens.into_text()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Difference};

    const VIP: &str = "[[vip]]\nname = 'web' # public\naddresses = ['192.0.2.100/24']\ninterface = 'eth0'\nprefer = { lb2 = 5 }\n";
    const ONE: &str = "name = 'lb1', links = ['192.0.2.1'], id = 1";
    const TWO: &str = "name = 'lb2', links = ['192.0.2.2'], id = 2";

    fn notations() -> [String; 4] {
        let list = format!("[{{ {ONE} }}, {{ {TWO} }}]");
        [
            format!(
                "# title\n[cluster]\nname = 'c'\nnodes = {list}\n{VIP}[cluster.ping]\nhosts = ['192.0.2.9']\n"
            ),
            format!("cluster = {{ name = 'c', nodes = {list} }}\n{VIP}"),
            format!("cluster.name = 'c'\ncluster.nodes = {list}\n{VIP}"),
            format!("[cluster]\nname = 'c'\n[[cluster.nodes]]\n{ONE}\n[[cluster.nodes]]\n{TWO}\n{VIP}")
                .replace(", ", "\n"),
        ]
    }

    #[test]
    fn a_missing_cluster_is_copied_from_each_notation_and_a_repetition_gives_the_same_file() {
        for current in notations() {
            for old in [VIP.to_owned(), format!("\u{feff}{}", VIP.trim_end().replace('\n', "\r\n"))] {
                let edited = with_cluster_of(old.as_bytes(), current.as_bytes()).unwrap();
                assert!(edited.starts_with(old.as_bytes()));
                assert!(Difference::between(current.as_bytes(), &edited).is_empty(), "{current}");
                assert_eq!(with_cluster_of(old.as_bytes(), &edited).unwrap(), edited, "{current}");
            }
        }
    }

    #[test]
    fn a_node_gets_its_present_links_and_keeps_its_preference() {
        let current = notations()[0].replace("'192.0.2.2'], id = 2", "'192.0.2.7'], id = 3");
        let members = nodes(current.as_bytes()).unwrap();
        for old in notations().into_iter().chain([format!("[cluster]\nname = 'c'\n{VIP}")]) {
            let edited = with_members(old.as_bytes(), &members).unwrap();
            let config = Config::parse("/none/lvsd.toml".as_ref(), &edited).unwrap();
            assert_eq!(config.cluster.unwrap().nodes, members);
            assert!(text::decode(&edited).contains(VIP), "{old}");
        }
    }

    #[test]
    fn a_text_with_errors_stays() {
        for old in [&b"[[vip]"[..], b"[cluster]\nname = 'c'\nnodes = [{ nmae = 'lb1' }]"] {
            assert_eq!(with_cluster_of(old, notations()[0].as_bytes()).unwrap(), old);
            assert_eq!(with_members(old, &[]).unwrap(), old);
        }
    }
}
