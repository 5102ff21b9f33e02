//! Plans from configurations.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use config::Config;

use super::{ClusterSettings, SettingsError};

const FILE: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "a", links = ["192.0.2.21"] },
  { name = "b", links = ["192.0.2.22"] },
]
[[vip]]
name = "web"
addresses = ["203.0.113.5/24"]
interface = "eth0"
"#;

/// The plan of node `a`, with further `keys` in `[cluster]`, and this mode of the file `authkeys`.
fn plan(keys: &str, mode: u32) -> Result<ClusterSettings, SettingsError> {
    let directory = tempfile::tempdir().unwrap();
    let authkeys = directory.path().join("authkeys");
    fs::write(&authkeys, "auth 1\n1 sha256 a secret of tests\n").unwrap();
    fs::set_permissions(&authkeys, fs::Permissions::from_mode(mode)).unwrap();
    let text = FILE.replacen("name", &format!("{keys}\nname"), 1);
    let config = Config::parse(&directory.path().join("lvsd.toml"), text.as_bytes()).unwrap();
    ClusterSettings::new(&config, "a").map(Option::unwrap)
}

#[test]
fn the_ping_multiplier_is_declared() {
    // (keys, the declared multiplier)
    let table = [
        ("", 1),
        ("ping = { hosts = [\"192.0.2.1\"] }", 1),
        ("ping = { hosts = [\"192.0.2.1\"], multiplier = 300 }", 300),
    ];
    for (keys, multiplier) in table {
        assert_eq!(plan(keys, 0o600).unwrap().core.declaration.multiplier, multiplier, "{keys}");
    }
}

#[test]
fn keys_that_others_can_read_are_refused() {
    let error = plan("", 0o644).err().unwrap().to_string();
    assert!(error.contains("its mode is 0644"), "{error}");
}

/// A configuration whose nodes have these names and ids.
fn with_ids(nodes: &[(&str, u16)]) -> Config {
    let nodes =
        nodes.iter().map(|(name, id)| format!("{{ name = '{name}', id = {id}, links = ['192.0.2.{id}'] }}"));
    let vips = FILE.split_once("\n]").unwrap().1;
    let text = format!("[cluster]\nname = 'web'\nnodes = [{}]{vips}", nodes.collect::<Vec<_>>().join(", "));
    Config::parse("f".as_ref(), text.as_bytes()).unwrap()
}

#[test]
fn names_belong_to_slots() {
    let names = super::Names::of(&with_ids(&[("a", 5), ("b", 11)]));
    let slots = ["a", "B"].map(|name| names.node_named(name).unwrap());
    assert_eq!(slots.map(failover::NodeId::index), [4, 1]);
    assert_eq!(slots.map(|slot| names.node(slot)), ["a", "b"]);
}

#[test]
fn only_a_version_changes_nodes_and_never_this_node() {
    let before = with_ids(&[("a", 1), ("b", 2)]);
    let table: [(&[_], _); 5] = [
        (&[("a", 1)], true),
        (&[("b", 11), ("a", 1), ("c", 12)], true),
        (&[("b", 2)], false),
        (&[("a", 10), ("b", 2)], false),
        (&[("a", 1), ("c", 2)], false),
    ];
    for (nodes, is_accepted) in table {
        let accepts =
            |is_version| ClusterSettings::refuse_change(&before, &with_ids(nodes), "a", is_version).is_ok();
        assert_eq!([accepts(true), accepts(false)], [is_accepted, false], "{nodes:?}");
    }
}

#[test]
fn an_unknown_name_gets_advice_that_works_in_a_joined_cluster() {
    let config = Config::parse("lvsd.toml".as_ref(), FILE.as_bytes()).unwrap();
    let error = ClusterSettings::new(&config, "c").err().unwrap().to_string();
    assert!(error.contains("restore its host name") && error.contains("`lvsd cluster join`"), "{error}");
}
