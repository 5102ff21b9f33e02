//! Words the events of the cluster's threads for the log and for operators.

use failover::core::Notice;
use failover::{NodeId, VipFault, VipId};

use crate::cluster::{ClusterEvent, Names, Tense};
use crate::kernel::mac_text;
use crate::support::events::{Kind, Subkind};
use crate::support::object::Object;

pub(super) struct Description {
    pub(super) kind: Kind,
    pub(super) subkind: Option<Subkind>,
    pub(super) object: Object,
    pub(super) what: String,
}

fn event(kind: Kind, object: impl Into<Object>, what: impl Into<String>) -> Description {
    Description { kind, subkind: None, object: object.into(), what: what.into() }
}

/// `me` is the name of this node. Returns `None` for a conflict that has had its event.
pub(super) fn describe(names: &Names, me: &str, cluster_event: ClusterEvent) -> Option<Description> {
    let conflict = |vip, what| event(Kind::VipConflict, Object::Vip(names.vip(vip)), what);
    let refusal = |vip, why| conflict(vip, format!("this director has not acquired the VIP, because {why}"));
    Some(match cluster_event {
        ClusterEvent::Notice(notice) => describe_notice(names, me, &notice),
        ClusterEvent::VotersChanged(voters) => {
            event(Kind::VotersChanged, "cluster", format!("the voters are now {}", voters.join(", ")))
        }
        ClusterEvent::AddressRestored(address) => {
            let what = "another program removed the address, so lvsd restored it";
            let repair = event(Kind::DriftRepaired, address.object(), what);
            Description { subkind: Some(Subkind::AddressRestored), ..repair }
        }
        ClusterEvent::AddressRemoved(address) => {
            let what = "lvsd removed the address, because this director does not own its VIP";
            event(Kind::DriftRepaired, address.object(), what)
        }
        ClusterEvent::InterfaceError(error) => event(Kind::ClusterError, "vips", error),
        ClusterEvent::AddressInUse(vip, address, mac) => {
            let host = mac_text(mac);
            let why =
                format!("{address} is in use by {host}, which is not a director; remove it from that host");
            refusal(vip, why)
        }
        ClusterEvent::UnheardOwner(vip, address, node) => {
            let node = names.node(node);
            let why = format!(
                "{address} is in use by {node}, which was never heard; start lvsd there with the cluster's \
                 configuration"
            );
            refusal(vip, why)
        }
        ClusterEvent::Duplicate(node) => {
            let what = "the node runs on two machines; switch one off";
            event(Kind::ClusterError, Object::Node(names.node(node)), what)
        }
        ClusterEvent::RealserverAnswers(vip, address, mac) => {
            let host = mac_text(mac);
            let what = format!(
                "this director has acquired the VIP, although the realserver at {host} answers for \
                 {address}; prepare that machine with `lvsd realserver setup`"
            );
            conflict(vip, what)
        }
        ClusterEvent::StaleOwner(vip, address, mac) => {
            let host = mac_text(mac);
            let what = format!(
                "{address} is still in use by the director at {host}, whose lease has expired; restart \
                 lvsd there"
            );
            conflict(vip, what)
        }
        ClusterEvent::AddedAddressInUse(vip, address, mac) => {
            let host = mac_text(mac);
            let what =
                format!("the new address {address} is in use by {host}; lvsd adds it as soon as it is free");
            conflict(vip, what)
        }
        ClusterEvent::AddressConflict(conflict) if !conflict.is_reported => return None,
        ClusterEvent::AddressConflict(conflict) => {
            event(Kind::VipConflict, conflict.address.to_string(), conflict.describe())
        }
        ClusterEvent::ConnectionsLate(vip) => {
            let what =
                "the next owner has not confirmed in time that it has the connections, so some may break";
            event(Kind::SyncFailed, Object::Vip(names.vip(vip)), what)
        }
        ClusterEvent::RealtimeDenied(denied) => event(Kind::Warned, "cluster", denied),
        ClusterEvent::LeasesNotEnforced(error) => event(Kind::Warned, "leases", error),
        ClusterEvent::LeaseFilterRestored => {
            let what = "another program removed the packet filter that enforces leases, so lvsd restored it";
            event(Kind::DriftRepaired, "leases", what)
        }
        ClusterEvent::StoredFileRejected(file) => event(Kind::StateError, "cib", file),
        ClusterEvent::EventsLost(count) => {
            let what = format!("{count} events were lost, because too many occurred at once");
            event(Kind::ClusterError, "events", what)
        }
    })
}

fn describe_notice(names: &Names, me: &str, notice: &Notice) -> Description {
    let node = |kind, id: NodeId, what: &str| event(kind, Object::Node(names.node(id)), what);
    let link = |kind, id: NodeId, index: u8, what| event(kind, Object::Link(index + 1, names.node(id)), what);
    let vip = |kind, id: VipId, what: String| event(kind, Object::Vip(names.vip(id)), what);
    match *notice {
        Notice::NodeUp(id) => node(Kind::NodeUp, id, "the node sends heartbeats"),
        Notice::NodeRestarted(id) => node(Kind::NodeUp, id, "the node has restarted"),
        Notice::NodeDead(id) => {
            node(Kind::NodeDead, id, "the node counts as dead, because it is silent on all links")
        }
        Notice::NodeLeft(id) => node(Kind::NodeLeft, id, "lvsd stops on the node, and hands over any VIPs"),
        Notice::Standby(id, true) => {
            node(Kind::NodeStandby, id, "the node goes into standby, so it may own no VIPs")
        }
        Notice::Standby(id, false) => {
            node(Kind::NodeOnline, id, "the node leaves standby, and can own VIPs again")
        }
        Notice::LinkUp(id, index) => link(Kind::LinkUp, id, index.0, "heartbeats arrive on this link"),
        Notice::LinkDown(id, index) => link(Kind::LinkDown, id, index.0, "no heartbeats arrive on this link"),
        Notice::HeartbeatLate(id, silence) => {
            let what = format!("the node was silent for {} ms, which exceeds warntime", silence.as_millis());
            node(Kind::HeartbeatLate, id, &what)
        }
        Notice::Elected(id, term) => {
            node(Kind::DcElected, id, &format!("the node was elected as the leader (term {})", term.0))
        }
        Notice::Quorum(true) => {
            let what = "the cluster has a quorum and a leader";
            event(Kind::QuorumGained, "cluster", what)
        }
        Notice::Quorum(false) => {
            let what = "this node has lost the quorum, because it hears no majority with a leader; \
                        `lvsd status` names the silent nodes";
            event(Kind::QuorumLost, "cluster", what)
        }
        Notice::Placed { vip: id, from, to, reason } => {
            let from = from.map_or_default(|from| format!("from {} ", names.node(from)));
            let to = to.map_or_else(|| "no node".to_owned(), |to| names.node(to));
            let why = names.reason(id, reason, Tense::Present);
            vip(Kind::VipMoved, id, format!("the VIP moved {from}to {to}, because {why}"))
        }
        Notice::Acquired(id) => vip(Kind::VipAcquired, id, format!("{me} has acquired the VIP")),
        Notice::Released(id) => vip(Kind::VipReleased, id, format!("{me} has released the VIP")),
        Notice::LeaseExpired(id) => {
            let what = format!(
                "{me} has released the VIP, because no majority of the nodes renewed its lease in time"
            );
            vip(Kind::LeaseExpired, id, what)
        }
        Notice::Unconfirmed(id, time) => {
            let what =
                format!("{me} has owned the VIP for {} ms, but has added no address yet", time.as_millis());
            vip(Kind::ClusterError, id, what)
        }
        Notice::VipFault(id, fault) => describe_fault(Object::Vip(names.vip(id)), fault),
        Notice::DeadtimeMismatch(id, deadtime) => {
            let what = format!(
                "the node has a deadtime of {} ms, which differs from this director's; use the same \
                 configuration on both",
                deadtime.as_millis()
            );
            node(Kind::Warned, id, &what)
        }
        Notice::Committed(id, digest) => {
            let what = format!("the nodes have agreed on version {id} of the cluster document ({digest})");
            event(Kind::CibChanged, "cib", what)
        }
        Notice::DocumentRejected(id, ref error) => {
            let what = format!(
                "this node cannot read version {id} of the cluster document from the leader: {error}"
            );
            event(Kind::CibRejected, "cib", what)
        }
        Notice::DeclarationRejected(ref error) => {
            let what =
                format!("lvsd cannot add the configured nodes and VIPs to the cluster document: {error}");
            event(Kind::CibRejected, "cib", what)
        }
    }
}

fn describe_fault(vip: Object, fault: Option<VipFault>) -> Description {
    let what = match fault {
        Some(VipFault::FailedTooOften) => {
            "this director owns the VIP only if no other can, because adding it has failed too often here"
                .to_owned()
        }
        Some(fault) => format!("this director cannot own the VIP, because {fault}"),
        None => "this director can own the VIP again".to_owned(),
    };
    let subkind = fault.is_none().then_some(Subkind::FaultEnded);
    Description { subkind, ..event(Kind::VipFault, vip, what) }
}
