//! Compares the files of the other nodes, and probes the MTU of the heartbeat links.

use config::text::shell_word;
use status::cluster::LinkState;
use status::{Code, Finding};
use support::object::Object;
use tokio::task::JoinSet;

use super::DoctorRun;
use super::mtu::BlackHole;
use crate::findings::file;
use crate::findings::peers::{heard, ssh};

/// The longest datagram of the cluster, with the headers of IPv6 and UDP.
const LARGEST_HEARTBEAT: u32 = 1448;

impl DoctorRun {
    pub(super) fn other_files(&self) -> impl Iterator<Item = Finding> {
        heard(&self.status).filter(|node| node.config_match == Some(false)).map(|node| {
            let file = file(&self.config);
            // Suggest only a diff: the operator has to decide which node's configuration file is right.
            let command = format!("{} {} | diff {file} -", ssh(node), shell_word(&format!("cat {file}")));
            let what =
                "its configuration file differs from this director's; copy the right file to all nodes, \
                 and reload it";
            Code::PeerFile.finding(Object::Node(node.name.clone()), what, command)
        })
    }

    pub(super) async fn heartbeat_links(&self) -> Vec<Finding> {
        let mut tests = JoinSet::new();
        for node in heard(&self.status) {
            for (number, link) in (1..).zip(&node.links).filter(|(_, link)| link.state == LinkState::Up) {
                let address = link.address;
                let object = Object::Link(number, node.name.clone());
                tests.spawn(async move {
                    let hole = BlackHole::find(address, LARGEST_HEARTBEAT).await?;
                    Some((object, address, hole))
                });
            }
        }

        let mut black_holes: Vec<_> = tests.join_all().await.into_iter().flatten().collect();
        black_holes.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        let finding = |(object, address, hole)| {
            let what = format!(
                "packets of {LARGEST_HEARTBEAT} bytes do not reach {address}; correct the MTU of the \
                 network, or limit it on all nodes"
            );
            Code::HeartbeatMtu.finding(object, what, self.limit_packets(hole))
        };
        black_holes.into_iter().map(finding).collect()
    }
}
