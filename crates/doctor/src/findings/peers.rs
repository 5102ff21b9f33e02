//! Findings about the versions and clocks of the other cluster nodes.

use status::cluster::{LinkState, Node};
use status::{Code, Finding, Status};
use support::format::truncated;
use support::object::Object;

/// The tolerated clock offset of a peer, in seconds. The summary that carries the peer's time can wait a second before it is sent.
const MAX_CLOCK_OFFSET: f64 = 5.0;

/// The other nodes whose heartbeats arrive. The local node has no links.
pub(crate) fn heard(status: &Status) -> impl Iterator<Item = &Node> {
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    nodes.filter(|node| node.state.is_heard() && !node.links.is_empty())
}

/// The `ssh` prefix for running a command on a node.
pub(crate) fn ssh(node: &Node) -> String {
    let link = node.links.iter().find(|link| link.state == LinkState::Up);
    let host = link.map_or_else(|| node.name.clone(), |link| link.address.to_string());
    format!("ssh root@{host}")
}

pub(crate) fn findings(status: &Status) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in heard(status) {
        let object = Object::Node(node.name.clone());
        if let Some(version) = &node.version
            && *version != status.version
        {
            let version =
                if version.is_empty() { "an earlier release".to_owned() } else { truncated(version, 40) };
            let what = format!(
                "the node runs {version}, and this director runs {}; finish the upgrade",
                status.version
            );
            findings.push(Code::PeerVersion.finding(
                object.clone(),
                what,
                format!("{} lvsd --version", ssh(node)),
            ));
        }
        if let Some(offset) = node.clock_offset_seconds
            && offset.abs() > MAX_CLOCK_OFFSET
        {
            let side = if offset > 0.0 { "ahead of" } else { "behind" };
            let what = format!("its clock is {:.0} s {side} this director's", offset.abs());
            let command = format!("timedatectl set-ntp true && {} timedatectl set-ntp true", ssh(node));
            findings.push(Code::PeerClock.finding(object, what, command));
        }
    }
    findings
}
