use failover::MemberId;

use super::*;
use crate::{Config, Name};

const VIP: &str = "[[vip]]\nname = 'web' # public\naddresses = ['192.0.2.100/24']\ninterface = 'eth0'\n";

fn node(number: u8) -> Node {
    Node {
        name: Name::new(&format!("lb{number}")).unwrap(),
        links: vec![[192, 0, 2, number].into()],
        role: if number == 3 { Role::Witness } else { Role::Director },
        id: MemberId::new(number.into()).unwrap(),
        key: Some([number; 32]),
    }
}

#[track_caller]
fn assert_valid(file: &[u8], expected: &[Node]) {
    let config = Config::parse("/none/lvsd.toml".as_ref(), file).unwrap_or_else(|report| panic!("{report}"));
    assert_eq!(config.cluster.unwrap().nodes, expected);
    assert_eq!(nodes(file).unwrap(), expected);
}

#[test]
fn nodes_change_in_each_notation_and_comments_stay() {
    let [one, two] = [1, 2].map(|it| format!("name = 'lb{it}', links = ['192.0.2.{it}']"));
    let clusters = [
        format!("[cluster]\nname = 'c'\nnodes = [\n  {{ {one} }}, # leaves\n  {{ {two} }}, # stays\n]\n"),
        format!("[cluster]\nname = 'c'\nnodes = [\n  # leaves\n  {{ {one} }},\n  {{ {two} }} # stays\n]\n"),
        format!("cluster = {{ name = 'c', nodes = [{{ {one} }}, {{ {two} }}] }} # stays\n"),
        format!(
            "[cluster]\nname = 'c'\n[[cluster.nodes]]\n{one} # leaves\n[[cluster.nodes]]\n{two} # stays\n"
        )
        .replace(", ", "\n"),
    ];
    for (cluster, newline) in clusters.iter().flat_map(|it| [(it, "\n"), (it, "\r\n")]) {
        let file = format!("\u{feff}{cluster}{VIP}prefer = {{ lb1 = 100 }}\n").replace('\n', newline);
        let expected = [node(2), node(3), node(4)];
        let edited = with_nodes(&[file.as_bytes(), b"# Z\xfcrich"].concat(), &expected).unwrap();
        assert_valid(&edited, &expected);
        assert_eq!(with_nodes(&edited, &expected).unwrap(), edited);
        assert!(edited.ends_with(b"# Z\xfcrich"));
        let text = String::from_utf8_lossy(&edited);
        assert!(text.contains(&VIP.replace('\n', newline)), "{text}");
        assert!(text.contains("# stays") && !text.contains("# leaves") && !text.contains("lb1"), "{text}");
    }
}

#[test]
fn a_single_director_becomes_a_cluster_once() {
    let file = with_cluster(VIP.trim_end().as_bytes(), "web", &node(1)).unwrap();
    assert_valid(&file, &[node(1)]);
    assert!(file.starts_with(VIP.as_bytes()));
    assert_eq!(with_cluster(&file, "web", &node(1)), None);
}

#[test]
fn the_order_of_nodes_with_ids_makes_no_difference() {
    let (file, expected) = (with_cluster(VIP.as_bytes(), "web", &node(2)).unwrap(), [node(1), node(2)]);
    assert_valid(&with_nodes(&file, &expected).unwrap(), &expected);
}
