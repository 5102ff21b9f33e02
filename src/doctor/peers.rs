//! The other nodes of the cluster.

use tokio::task::JoinSet;

use super::mtu::BlackHole;
use super::{Code, Examination, file};
use crate::config::text::shell_word;
use crate::status::cluster::{LinkState, Node};
use crate::status::format::truncated;
use crate::status::{Finding, Status};

/// In seconds. A summary can wait for one before it is sent.
const MAX_CLOCK_OFFSET: f64 = 5.0;
/// The longest datagram of the cluster, with the headers of IPv6 and UDP.
const LARGEST_HEARTBEAT: u32 = 1448;

fn heard(status: &Status) -> impl Iterator<Item = &Node> {
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    nodes.filter(|node| node.state.is_heard() && !node.links.is_empty())
}

/// The start of a command that runs on a node.
fn ssh(node: &Node) -> String {
    let link = node.links.iter().find(|link| link.state == LinkState::Up);
    format!("ssh root@{}", link.map_or(&node.name, |link| &link.address))
}

pub(super) fn findings(status: &Status) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in heard(status) {
        let object = format!("node {}", node.name);
        if let Some(version) = node.version.as_ref().filter(|version| **version != status.version) {
            let version =
                if version.is_empty() { "an earlier release".to_owned() } else { truncated(version, 40) };
            let what = format!("it runs {version}, and this director {}; finish the upgrade", status.version);
            findings.push(Code::PeerVersion.finding(&object, what, format!("{} lvsd --version", ssh(node))));
        }
        if let Some(offset) = node.clock_offset_seconds.filter(|offset| offset.abs() > MAX_CLOCK_OFFSET) {
            let side = if offset > 0.0 { "ahead of" } else { "behind" };
            let what = format!("its clock is {:.0} s {side} this director's", offset.abs());
            let command = format!("timedatectl set-ntp true && {} timedatectl set-ntp true", ssh(node));
            findings.push(Code::PeerClock.finding(&object, what, command));
        }
    }
    findings
}

impl Examination {
    pub(super) fn other_files(&self) -> impl Iterator<Item = Finding> {
        heard(&self.status).filter(|node| node.config_match == Some(false)).map(|node| {
            let file = file(&self.config);
            // Only the operator knows which one is right.
            let command = format!("{} {} | diff {file} -", ssh(node), shell_word(&format!("cat {file}")));
            let what =
                "its file differs from this director's; copy the right one to all nodes, and reload it";
            Code::PeerFile.finding(format!("node {}", node.name), what, command)
        })
    }

    pub(super) async fn heartbeat_links(&self) -> Vec<Finding> {
        let mut tests = JoinSet::new();
        for node in heard(&self.status) {
            for (number, link) in (1..).zip(&node.links).filter(|(_, link)| link.state == LinkState::Up) {
                let (Ok(address), object) = (link.address.parse(), format!("link {number} to {}", node.name))
                else {
                    continue;
                };
                tests.spawn(async move {
                    Some((object, address, BlackHole::find(address, LARGEST_HEARTBEAT).await?))
                });
            }
        }
        let mut found: Vec<_> = tests.join_all().await.into_iter().flatten().collect();
        found.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        let finding = |(object, address, hole)| {
            let what = format!(
                "{address} gets no packets of {LARGEST_HEARTBEAT} bytes; correct the network, or limit them on all nodes"
            );
            Code::HeartbeatMtu.finding(object, what, self.limit_packets(hole))
        };
        found.into_iter().map(finding).collect()
    }
}
