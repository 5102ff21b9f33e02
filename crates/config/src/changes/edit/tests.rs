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
fn links_and_roles_change_in_place() {
    let file = "[[cluster.nodes]] # a\nname = 'lb1'\nid = 1\nlinks = [\n '2001:DB8::1', # b\n]\n";
    let edit = |text: &str, links: &[&str], role| {
        let links = links.iter().map(|link| link.parse().unwrap()).collect();
        let edited = with_members(text.as_bytes(), &[Node { links, role, key: None, ..node(1) }]);
        String::from_utf8(edited.unwrap()).unwrap()
    };
    let added = edit(file, &["2001:db8::1", "192.0.2.1"], Role::Director);
    assert_eq!(added, file.replace(", # b", ", \"192.0.2.1\", # b"));
    assert_eq!(edit(&added, &["2001:db8::1", "192.0.2.7"], Role::Director), added.replace("2.1", "2.7"));
    assert_eq!(edit(&added, &["2001:db8::1"], Role::Director), file);
    assert_eq!(edit(file, &["2001:db8::1"], Role::Witness), format!("{file}role = \"witness\"\n"));
}

#[test]
fn a_single_director_becomes_a_cluster_once() {
    let file = with_cluster(VIP.trim_end().as_bytes(), "web", &node(1)).unwrap();
    assert_valid(&file, &[node(1)]);
    assert!(file.starts_with(VIP.as_bytes()));
    assert!(with_cluster(&file, "web", &node(1)).is_err());
}

#[test]
fn the_order_of_nodes_with_ids_makes_no_difference() {
    let file = with_cluster(VIP.as_bytes(), "web", &node(2)).unwrap();
    let expected = [node(1), node(2)];
    assert_valid(&with_nodes(&file, &expected).unwrap(), &expected);
}

#[test]
fn all_bytes_outside_the_nodes_stay() {
    let mixed = "# Windows\r\na.x = \"\"\"1\n2\r\n3\"\"\"\nb = 'caf\u{e9}'\na.y = 2\n";
    for mark in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
        for content in [mixed, "a = 1\r\nb = 2\r\n", "a = 1\rb = 2\r"] {
            let original = text::encode_like(mark, content);
            let founded = with_cluster(&original, "web", &node(1)).unwrap();
            let joined = with_nodes(&founded, &[node(1), node(2)]).unwrap();
            assert!(joined.starts_with(&original), "{mark:x?} {content:?}");
            assert_eq!(with_nodes(&joined, &[node(1)]).unwrap(), founded);
        }
    }
}

/// Edits a text, and gives the nodes no keys.
#[track_caller]
fn edited(file: &str, numbers: &[u8]) -> String {
    let nodes: Vec<_> = numbers.iter().map(|&number| Node { key: None, ..node(number) }).collect();
    let edited =
        with_nodes(file.as_bytes(), &nodes).unwrap_or_else(|error| panic!("{error}: {numbers:?}\n{file}"));
    String::from_utf8(edited).unwrap()
}

#[test]
fn only_the_comments_of_a_removed_node_leave() {
    let files = [
        "[[cluster.nodes]] # a\nname = 'lb1'\nlinks = ['192.0.2.1']\n# b\nid  = 1 # c\n# d\n\n<# e\n[[cluster.nodes]]\nname = 'lb2' # f\n># g\n",
        "cluster.nodes = [ # a\n\t# b\n\n<\t# c\n\t{name='lb2'}, # d\n>\t{name='lb1', # e\n links=['192.0.2.1'], id=1}, # f\n\t# g\n] # h",
    ];
    for file in files {
        let (before, rest) = file.split_once('<').unwrap();
        let (removed, after) = rest.split_once('>').unwrap();
        assert_eq!(edited(&[before, removed, after].concat(), &[1]), [before, after].concat());
    }
}

#[test]
fn each_set_of_nodes_can_be_written_in_each_layout() {
    let clusters = [
        "[cluster]\nnodes=[{name='lb1'},{name='lb2',},{id=0x9,name='lb3'}]",
        "[cluster]\nnodes = [ {name='lb1'} # a\n , {name='lb2'}\n # b\n , {name='lb3'}\n , ] # c",
        "[cluster]\nnodes = [\n # a\n {name='lb1'}, {name='lb2'},\n {name='lb3'}]",
        "[[cluster.nodes]]\n name='lb1' \n[host]\n[[ cluster . nodes ]]\nname='lb2'\nlinks=[\n]\n[[cluster.nodes]]\nname='lb3' # a",
    ];
    let vips = [
        "[[vip]]\nprefer={lb2=1,lb1=-2,'lb3'=3} # a",
        "[[vip]]\nprefer = {\n lb1 = 1, # a\n lb2 = 2\n}",
        "[[vip]]\nprefer.lb1 = 1\nname = 'a'\n prefer . lb2 = 2",
        "[[vip]]\n[vip.prefer] # a\nlb1 = 1\nlb3 = 2",
        "vip = [{ prefer.lb1 = 1, name = 'a', prefer.lb2 = 1 }, { name = 'b', prefer = {} }]",
    ];
    for cluster in clusters {
        for vip in vips {
            for set in 1..32 {
                let numbers: Vec<u8> = (1..=5).filter(|number| (set >> (number - 1)) & 1 == 1).collect();
                let once = edited(&format!("{vip}\n{cluster}"), &numbers);
                assert_eq!(edited(&once, &numbers), once);
                if vip.starts_with('[') {
                    edited(&format!("{cluster}\n{vip}"), &numbers);
                }
            }
        }
    }
}

#[test]
fn an_edit_that_changes_another_value_is_refused() {
    let original = "send = 'secret'\ncluster.nodes = [{ name = 'lb1', links = ['192.0.2.1'] }]\n";
    let expected = expected::with_nodes(original.as_bytes(), &[Node { key: None, ..node(1) }]);
    let right = edited(original, &[1]);
    for wrong in [right.replace("secret", "other"), right.replace("2.1", "2.9"), format!("{right}=")] {
        assert_eq!(expected::verify(wrong.into_bytes(), &expected), Err(EditError::OtherValues));
    }
    assert!(expected::verify(right.into_bytes(), &expected).is_ok());
}

#[test]
fn the_tie_break_of_a_join_comes_and_goes_in_each_notation() {
    let host = TieBreakHost::Ping([192, 0, 2, 254].into());
    let tables =
        "[cluster]\nname = 'c' # stays\n[[cluster.nodes]]\nname = 'lb1'\nlinks = ['192.0.2.1']\nid = 1\n";
    let files = [
        with_cluster(VIP.as_bytes(), "web", &node(1)).unwrap(),
        format!("{tables}{VIP}").replace('\n', "\r\n").into_bytes(),
        format!("{tables}[cluster.ping]\nhosts = ['192.0.2.254']\n{VIP}").into_bytes(),
    ];
    let cluster = |file: &[u8]| Config::parse("/none/lvsd.toml".as_ref(), file).unwrap().cluster.unwrap();
    for file in files {
        let pair = with_tie_break(&with_nodes(&file, &[node(1), node(2)]).unwrap(), host).unwrap();
        assert!(cluster(&pair).tie_break.is_some());
        assert_eq!(with_tie_break(&pair, host).unwrap(), pair);
        assert_eq!(tie_break_host(&pair), Some(host));

        let gateway = TieBreakHost::Gateway("fe80::1".parse().unwrap());
        let pair = with_tie_break(&pair, gateway).unwrap();
        assert_eq!(cluster(&pair).tie_break, Some(gateway.into()));
        assert_eq!(tie_break_host(&pair), Some(gateway));
        assert!(keys_after_0_4(&pair).contains("tie_break.gateway"));
        let grown = without_tie_break(&with_nodes(&pair, &[node(1), node(2), node(3)]).unwrap()).unwrap();
        assert_eq!(cluster(&grown).tie_break, None);
        assert_eq!(cluster(&grown).ping.unwrap().hosts, [host.address()]);
        assert!(!String::from_utf8_lossy(&grown).contains("lvsd removes"));
    }
}

#[test]
fn the_tie_break_and_the_ping_hosts_of_an_operator_stay() {
    let host = TieBreakHost::Ping([192, 0, 2, 254].into());
    let file = "[cluster]\nname = 'c'\nping.hosts = ['192.0.2.254']\ntie_break = 'ping' # mine\n\
                # lvsd removes this line once three nodes vote\n";
    assert_eq!(with_tie_break(file.as_bytes(), host).unwrap(), file.as_bytes());
    assert_eq!(without_tie_break(file.as_bytes()), None);
    let other = [192, 0, 2, 253].into();
    assert_eq!(with_tie_break(file.as_bytes(), TieBreakHost::Ping(other)), Err(EditError::OtherPingHosts));
    assert_eq!(with_tie_break(file.as_bytes(), TieBreakHost::Gateway(other)), Err(EditError::OtherTieBreak));
    assert_eq!(with_tie_break(b"cluster = { name = 'c' }\n", host), Err(EditError::NoHeader));
}

#[test]
fn new_keys_are_found_in_each_notation() {
    let files = [
        "[[service]]\nmonitor = [{ type = 'mysql', synced_only = false }]",
        "[[vip]]\n[vip.monitor]\nsynced_only = true",
        "[[service]]\nmonitor.'synced_only' = true",
    ];
    for file in files {
        assert_eq!(keys_after_0_4(file.as_bytes()), ["synced_only"].into(), "{file}");
    }
    assert_eq!(keys_after_0_4(b"[[vip]]\non_acquire = {}\non_release = [{}]"), ["on_release = [...]"].into());
    assert_eq!(keys_after_0_4(b"[[vip]]\nname = 'synced_only' # start_with_stored_version"), [].into());
}
