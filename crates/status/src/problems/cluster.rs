//! Finds the problems of a cluster that an operator has to resolve.

use config::text::{operand, shell_word};
use failover::NoQuorumPolicy;
use support::format::listed;
use support::object::Object;

use super::{Kind, ProblemList, SHOW_LOG};
use crate::cluster::{Cluster, LinkState, Node, NodeState};
use crate::{Health, Topic, Vip};

/// How old the cluster thread's last report may get before the thread is considered hung, in seconds.
const MAX_REPORT_AGE: f64 = 2.0;

/// The command that shows whether a node is reachable, and its daemon runs.
fn show_daemon(node: &str) -> String {
    format!("ssh {} systemctl status lvsd", operand(&node))
}

/// The command that shows why a node is silent. A director that is cut off cannot ask the node.
fn explain_silence(cluster: &Cluster, node: &Node) -> String {
    if cluster.cut_off.is_some() { "ip -brief address".to_owned() } else { show_daemon(&node.name) }
}

impl ProblemList<'_> {
    /// Adds the problems of the cluster, its nodes and its VIPs. `file` is the path of the configuration.
    pub fn cluster(&mut self, cluster: &Cluster, vips: &[Vip], is_witness: bool, file: &str) {
        let has_vips = !is_witness && !vips.is_empty();
        self.membership(cluster, has_vips);
        self.voters(cluster);
        if let Some(pair) = &cluster.pair {
            self.pair(cluster, pair, vips);
        }
        for node in &cluster.nodes {
            self.node(cluster, node, vips, file);
        }
        for vip in vips {
            self.vip(cluster, vip);
        }
    }

    /// Adds the directors whose kernels do not enforce leases.
    pub fn unenforced_leases(&mut self, cluster: &Cluster) {
        if let Some(error) = &cluster.enforcement_error {
            self.degraded(Kind::Enforcement, "leases".into(), error.clone(), SHOW_LOG);
        }
        if let Some(partner) = cluster.unenforced_partner() {
            let what = "the node's kernel does not enforce leases, so the pair can have two owners if lvsd \
                        hangs there";
            let command = format!("ssh {} lvsd status", operand(&partner));
            self.degraded(Kind::Enforcement, Object::Node(partner.to_owned()), what, command);
        }
    }

    /// Adds the problems that impair this node's part in the cluster, such as a lost quorum.
    fn membership(&mut self, cluster: &Cluster, has_vips: bool) {
        if cluster.age_seconds > MAX_REPORT_AGE {
            let what = "the thread that exchanges heartbeats does not respond; see the log".to_owned();
            self.add_detected(Kind::Hung, Health::Critical, "cluster".into(), what, SHOW_LOG);
        }
        if let Some(what) = &cluster.storage_error {
            let what = format!(
                "lvsd cannot write the cluster's state to disk, so this director cannot store new votes \
                 or commands: {what}"
            );
            self.degraded(Kind::Storage, "state".into(), what, SHOW_LOG);
        }
        if let Some(seconds) = cluster.slow_write_seconds.filter(|_| cluster.storage_error.is_none()) {
            let what = format!(
                "the state directory is on a slow disk; writing a vote takes {seconds:.1} s, and a \
                 failover can wait that long"
            );
            self.degraded(Kind::SlowDisk, "state".into(), what, "cat /proc/pressure/io");
        }
        if let Some(error) = &cluster.sync_error {
            let what =
                format!("connection sync does not work, so connections break when a VIP moves: {error}");
            self.degraded(Kind::Sync, Object::Connections, what, SHOW_LOG);
        }
        if !cluster.quorate {
            self.no_quorum(cluster, has_vips);
        }
    }

    fn no_quorum(&mut self, cluster: &Cluster, has_vips: bool) {
        let consequence = if cluster.voters == Some(0) {
            "; it waits for the cluster document of a running member. If `id` was added to the nodes by \
             hand, remove it"
        } else if !has_vips {
            ""
        } else if cluster.quorum_rule().policy != NoQuorumPolicy::Stop {
            ", so it keeps its VIPs and acquires no others"
        } else {
            ", so it releases its VIPs"
        };
        let why = if cluster.votes < cluster.votes_needed { "" } else { ", but they have no leader yet" };
        let what = format!("this node has no quorum ({}{why}){consequence}", cluster.heard());

        let silent_voter = cluster.nodes.iter().find(|node| node.voter && !node.state.is_heard());
        let silent_node = cluster.nodes.iter().find(|node| !node.state.is_heard());
        let command = match silent_voter.or(silent_node) {
            Some(node) => explain_silence(cluster, node),
            None => "lvsd events".to_owned(),
        };
        self.add(Topic::Quorum, Health::Critical, "cluster".into(), what, command, cluster.since);
    }

    fn node(&mut self, cluster: &Cluster, node: &Node, vips: &[Vip], file: &str) {
        let object = || Object::Node(node.name.clone());
        let silence = match node.state {
            NodeState::Dead => Some("the node is dead: it is silent on all links"),
            NodeState::Suspect => Some("the node is suspect: it has been silent for longer than warntime"),
            NodeState::Unknown => Some("the node has not been heard since this director started"),
            _ => None,
        };
        if let Some(what) = silence.filter(|_| !cluster.is_divided_from(node)) {
            let topic = if node.is_lost() { Topic::SilentNode } else { Topic::LateNode };
            self.add(
                topic,
                Health::Degraded,
                object(),
                what.to_owned(),
                explain_silence(cluster, node),
                node.since,
            );
        }
        if !node.state.is_heard() {
            return;
        }

        for (number, link) in (1..).zip(&node.links).filter(|(_, link)| link.state == LinkState::Down) {
            let what = format!("the link is down: {} is not heard on {}", node.name, link.address);
            let object = Object::Link(number, node.name.clone());
            let command = format!("ping -c 3 {}", link.address);
            self.add(Topic::Link, Health::Degraded, object, what, command, link.since);
        }
        self.differences(node, file);
        self.synchronisation(node);
        if node.is_director() && matches!(node.state, NodeState::Online | NodeState::Suspect) {
            self.takeover_obstacles(node, vips);
        }
    }

    /// Adds the differences between a node's configuration and this director's.
    fn differences(&mut self, node: &Node, path: &str) {
        let object = || Object::Node(node.name.clone());
        let path = shell_word(path);
        // Quote the path twice, because the remote shell parses it again.
        let compare_files =
            || format!("ssh {} cat {} | diff {path} -", operand(&node.name), shell_word(&path));

        if node.config_match == Some(false) {
            let what = "its configuration file differs from this director's".to_owned();
            self.degraded(Kind::OtherFile, object(), what, compare_files());
        } else if node.realservers_match == Some(false) {
            let what = "it has found other realservers in DNS or in a file than this director".to_owned();
            let command = format!("ssh {} lvsd status", operand(&node.name));
            self.degraded(Kind::OtherRealservers, object(), what, command);
        }
        if node.cib_match == Some(false)
            && let Some(cib) = &node.cib
        {
            let what = format!(
                "it has version {} of the cluster document, which differs from this director's; that \
                 document holds what operators have set, such as standby and pinned VIPs",
                cib.version
            );
            let command = format!("ssh {} lvsd cib query | lvsd cib diff -", operand(&node.name));
            self.degraded(Kind::OtherDocument, object(), what, command);
        }
        if node.deadtime_match == Some(false) {
            let what =
                "its deadtime differs from this director's; use the same configuration on both".to_owned();
            self.degraded(Kind::OtherDeadtime, object(), what, compare_files());
        }
    }

    fn synchronisation(&mut self, node: &Node) {
        let object = || Object::Node(node.name.clone());
        if let Some(why) = node.sync.as_ref().and_then(|sync| sync.received.reason.as_ref()) {
            let what = format!(
                "connection sync from the node does not work, so connections break when a VIP moves: \
                 {why}"
            );
            self.degraded(Kind::Sync, object(), what, show_daemon(&node.name));
        } else if node.missing_connections > 0 {
            let what = format!(
                "the node lacks {} connections or their realservers, although lvsd sent them again; they \
                 can break when a VIP moves there",
                node.missing_connections
            );
            let command = format!("ssh {} lvsd status", operand(&node.name));
            self.degraded(Kind::Sync, object(), what, command);
        }
    }

    /// Adds the problems that keep an active director from taking over VIPs.
    fn takeover_obstacles(&mut self, node: &Node, vips: &[Vip]) {
        let object = || Object::Node(node.name.clone());
        let command = || format!("lvsd explain node {}", operand(&node.name));
        if let Some(why) = &node.not_ready {
            let what = format!("the node is not ready to take over VIPs, because {why}");
            self.degraded(Kind::NotReady, object(), what, command());
        }

        // Failures only lower the node's rank, and are a problem of their VIP.
        let has_failed =
            |name: &str| vips.iter().any(|vip| vip.name == name && vip.failed_on.contains(&node.name));
        let faults = || node.faults.iter().filter(|(vip, _)| !has_failed(vip));

        // VIPs with the same fault share one problem. The status has a fault only as text, without a code.
        let mut reasons: Vec<&String> = faults().map(|(_, why)| why).collect();
        reasons.sort();
        reasons.dedup();
        for reason in reasons {
            let vips = faults().filter(|(_, why)| *why == reason).map(|(vip, _)| vip.as_str());
            let vips = vips.collect::<Vec<_>>().join(", ");
            let what = format!("the node cannot take over vip {vips}, because {reason}");
            self.degraded(Kind::Fault(reason.clone()), object(), what, command());
        }
    }

    fn vip(&mut self, cluster: &Cluster, vip: &Vip) {
        let object = || Object::Vip(vip.name.clone());
        if let Some(owner) = &vip.unmanaged_at {
            let is_heard = cluster.nodes.iter().any(|node| node.name == *owner && node.state.is_heard());
            let manage = format!("lvsd vip manage {}", operand(&vip.name));
            let (severity, what, command) = if is_heard {
                let what =
                    format!("the VIP is unmanaged, and stays on {owner} without failover until `{manage}`");
                (Health::Degraded, what, manage)
            } else {
                let command = format!("{manage} --force");
                let help = format!("if that host is down, run `{command}`");
                (
                    Health::Critical,
                    format!("the VIP is unmanaged, and lvsd on {owner} is not heard; {help}"),
                    command,
                )
            };
            self.add_detected(Kind::Unmanaged, severity, object(), what, command);
        } else if let Some(node) = &vip.reserved_for {
            let what = format!(
                "the VIP is reserved for {node}, because `lvsd vip unmanage` or `lvsd vip manage` has \
                 not finished; if neither is running, run the command again"
            );
            self.degraded(Kind::Reserved, object(), what, format!("lvsd vip manage {}", operand(&vip.name)));
        }

        if vip.owner.is_none() && cluster.quorate {
            let directors = cluster.nodes.iter().filter(|node| node.is_director());
            let obstacles = directors.map(|node| match vip.obstacles.get(&node.name) {
                Some(why) => format!("{} cannot own it, because {why}", node.name),
                None => format!("{} can own it", node.name),
            });
            let what = format!("the VIP has no owner: {}", obstacles.collect::<Vec<_>>().join("; "));
            self.add(
                Topic::Unowned,
                Health::Critical,
                object(),
                what,
                format!("lvsd vip explain {}", operand(&vip.name)),
                vip.since,
            );
        }
        self.addresses(vip);
        self.reachability(vip);
        self.conflicts(vip);
    }

    /// Adds the problems of directors that cannot add the addresses of a VIP.
    fn addresses(&mut self, vip: &Vip) {
        let object = || Object::Vip(vip.name.clone());
        if let Some(owner) = &vip.owner
            && (vip.lacks_all_addresses() || vip.is_incomplete())
        {
            let what = if vip.lacks_all_addresses() {
                format!("the VIP is not served, because its owner {owner} has added no address")
            } else if vip.missing_addresses.is_empty() {
                format!("the VIP is served only in part, because its owner {owner} cannot add all addresses")
            } else {
                format!(
                    "the VIP is served only in part, because its owner {owner} cannot add {}",
                    listed(&vip.missing_addresses, 3)
                )
            };
            let command = format!("ssh {} lvsd events", operand(owner));
            self.add_detected(Kind::MissingAddresses, Health::Critical, object(), what, command);
        }

        let is_other = |node: &&String| vip.owner.as_ref() != Some(*node);
        for node in vip.incomplete_on.iter().filter(is_other) {
            let what = format!("the VIP avoids {node}, where IPv6 is turned off on its interface");
            let command = format!("ssh {} sysctl --all --pattern disable_ipv6", operand(node));
            self.degraded(Kind::Avoided(node.clone()), object(), what, command);
        }
        for node in vip.failed_on.iter().filter(is_other).filter(|node| !vip.incomplete_on.contains(node)) {
            let what = format!("the VIP avoids {node}, which has failed too often to add its addresses");
            let command = format!("lvsd vip cleanup {}", operand(&vip.name));
            self.degraded(Kind::Avoided(node.clone()), object(), what, command);
        }
    }

    fn reachability(&mut self, vip: &Vip) {
        let object = || Object::Vip(vip.name.clone());
        for node in &vip.isolated {
            // The texts do not name the interface, since it can have another name on that node.
            let (severity, what) = if vip.owner.as_ref() == Some(node) {
                (
                    Health::Critical,
                    format!("the VIP is cut off, because its owner {node} does not reach its network"),
                )
            } else {
                (
                    Health::Degraded,
                    format!("the VIP would be cut off on {node}, which does not reach its network"),
                )
            };
            let what = format!("{what}; check the VLAN of the switch port, and the path to the gateway");
            let command = format!("ssh {} ip neighbour show", operand(node));
            self.add_detected(Kind::Isolated(node.clone()), severity, object(), what, command);
        }
        if vip.pending
            && let Some(owner) = &vip.owner
        {
            let what = format!(
                "the VIP is pending, because `on_acquire` has not yet assigned the address to {owner}"
            );
            let command = format!("ssh {} lvsd events", operand(owner));
            self.add_detected(Kind::Pending, Health::Critical, object(), what, command);
        }
        for node in vip.assignment_failed.iter().filter(|node| vip.owner.as_ref() != Some(*node)) {
            let what = format!("the VIP avoids {node}, where `on_acquire` has failed too often");
            let command = format!("lvsd vip cleanup {}", operand(&vip.name));
            self.degraded(Kind::AssignmentFailed(node.clone()), object(), what, command);
        }
    }
}

#[cfg(test)]
mod tests;
