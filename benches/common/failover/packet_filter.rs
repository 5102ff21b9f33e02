//! Packet filters on a director, which count what it sends, drop its heartbeats, or drop everything.

use std::io::Write as _;
use std::process::{Command, Stdio};

use harness::network::Node;

/// The heartbeats of lvsd and of VRRP.
pub const HEARTBEATS: [&str; 2] = ["udp dport 694", "meta l4proto 112"];

/// Counts the packets that a director sends, and that match one of these expressions.
pub fn count_sent(node: &Node, packets: &[&str]) {
    let rules: Vec<_> = packets.iter().map(|packets| format!("{packets} counter name sent\n")).collect();
    let rules = rules.concat();
    load(
        node,
        &format!(
            "table inet counted {{\n counter sent {{}}\n \
             chain out {{\n type filter hook output priority 0\n {rules} }}\n}}\n"
        ),
    );
}

/// Returns the size of the counted packets in bytes, with their IP headers.
pub fn sent_bytes(node: &Node) -> u64 {
    let text = node.run(["nft", "list", "counter", "inet", "counted", "sent"]);
    let mut words = text.split_whitespace().skip_while(|word| *word != "bytes").skip(1);
    words.next().and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("no count of bytes: {text}"))
}

/// Drops a director's heartbeats in both directions.
pub fn drop_heartbeats(node: &Node) {
    drop_heartbeats_on(node, "eth*");
}

/// Drops them on the interfaces whose names match a pattern of nftables.
pub fn drop_heartbeats_on(node: &Node, interfaces: &str) {
    let chain = |hook: &str, key: &str| {
        let rules = HEARTBEATS.map(|heartbeat| format!("{key} \"{interfaces}\" {heartbeat} drop\n")).concat();
        format!(" chain {hook} {{\n type filter hook {hook} priority 0\n {rules} }}\n")
    };
    let chains = [chain("input", "iifname"), chain("output", "oifname")].concat();
    load(node, &format!("table inet lossy {{\n{chains}}}\n"));
}

pub fn accept_heartbeats(node: &Node) {
    load(node, "delete table inet lossy\n");
}

/// Drops all packets of a director on all networks at once. Cutting its links one after the other would separate it
/// from the other directors and from the clients at different times.
pub fn isolate(node: &Node) {
    let chain =
        |hook: &str| format!(" chain {hook} {{\n type filter hook {hook} priority 0; policy drop;\n }}\n");
    let chains = [chain("input"), chain("output")].concat();
    load(node, &format!("table inet isolated {{\n{chains}}}\ntable arp isolated {{\n{chains}}}\n"));
}

pub fn reconnect(node: &Node) {
    load(node, "delete table inet isolated\ndelete table arp isolated\n");
}

fn load(node: &Node, rules: &str) {
    let status = node.enter(|| {
        let mut nft = Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn()?;
        nft.stdin.take().expect("a pipe").write_all(rules.as_bytes())?;
        nft.wait()
    });
    assert!(status.is_ok_and(|status| status.success()), "nft refuses:\n{rules}");
}
