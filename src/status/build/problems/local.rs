//! Finds the problems of this director's own VIPs, services and components.

use std::time::Duration;

use super::{Kind, ProblemList, SHOW_LOG};
use crate::config::text::{operand, shell_word};
use crate::doctor::findings::host::full_table;
use crate::doctor::findings::ports;
use crate::kernel::KernelState;
use crate::kernel::tables::Table;
use crate::reconcile::paths::{RoutingProblem, RoutingProblemKind};
use crate::status::build::cluster::ClusterSnapshot;
use crate::status::build::snapshot::Snapshot;
use crate::status::{Code, Health, Service, Topic, Vip};
use crate::support::faults::{Fault, FaultKind};
use crate::support::object::Object;

/// How long a kernel table stays a problem after it has last dropped packets, unless its limit is raised.
const OVERFLOW_MEMORY: Duration = Duration::from_secs(30);

/// Reports the kernel tables that drop packets because they are full.
pub(super) fn overflows(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    for usage in &snapshot.host.tables {
        let Some(overflow) = snapshot.overflows.latest.get(&usage.table) else { continue };
        let age = snapshot.instant.saturating_duration_since(overflow.noticed);
        if age < OVERFLOW_MEMORY && usage.limit <= overflow.limit {
            let remedy = match usage.table {
                Table::ConntrackBuckets => {
                    format!("its {} buckets are too few for {} entries", usage.limit, usage.entries)
                }
                _ => format!("raise its limit of {} entries", usage.limit),
            };
            let what = format!(
                "the {} table is full, so the kernel drops packets, and lvsd ignores checks that time \
                 out; {remedy}",
                usage.table
            );
            let finding = full_table(usage, &snapshot.host.tables, what);
            list.degraded_finding(Kind::Overflow(format!("{:?}", usage.table)), finding);
        }
    }
}

pub(super) fn duplicates(list: &mut ProblemList<'_>, cluster: &ClusterSnapshot<'_>) {
    for node in cluster.report.duplicates.iter() {
        let what =
            "the node runs on two machines, of which only one can own VIPs; switch the copy off".to_owned();
        list.degraded(Kind::Duplicate, Object::Node(cluster.names.node(node)), what, "ip neighbour");
    }
}

/// Reports the addresses of links that this director lacks, as after a restore on another machine.
pub(super) fn missing_links(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    let Some(cluster) = &snapshot.cluster else { return };
    let entry = snapshot.config.cluster.as_ref().and_then(|table| table.node(snapshot.node));
    let Some(me) = entry else { return };
    // With a peer, the link is reported as down. A witness does not read the kernel's addresses.
    let hears_peer = cluster.report.view.nodes().any(|(id, node)| id != cluster.me && node.state.is_heard());
    if hears_peer || snapshot.config.is_witness {
        return;
    }
    let present = snapshot.kernel.own_addresses();
    for link in me.links.iter().filter(|link| !link.is_loopback() && !present.contains(link)) {
        let mut what = format!(
            "this machine lacks the address {link}, which is one of its heartbeat `links`; add that \
             address"
        );
        if cluster.report.view.nodes.len() == 1 {
            what = format!("{what}, or run `lvsd cluster change-address {link}=ADDRESS`");
        }
        let object = Object::Node(me.name.to_string());
        list.degraded(Kind::MissingLink(*link), object, what, "ip address".to_owned());
    }
}

pub(super) fn standalone_vips(list: &mut ProblemList<'_>, vips: &[Vip], kernel: &KernelState) {
    for vip in vips {
        let object = || Object::Vip(vip.name.clone());
        let link = kernel.links.iter().find(|(name, _)| name.as_str() == vip.interface).map(|(_, link)| link);
        let fault = match link {
            None => Some((vip.reason.clone(), "ip link".to_owned())),
            Some(_) if !vip.mine => Some((vip.reason.clone(), "lvsd reload".to_owned())),
            Some(link) if link.carrier => None,
            // A bridge without ports has no carrier, but a router can send packets for the address by another interface.
            Some(link) => {
                let state = if link.up { "not connected" } else { "down" };
                Some((
                    format!("{} is {state}", vip.interface),
                    format!("ip link show dev {}", shell_word(&vip.interface)),
                ))
            }
        };
        if let Some((what, command)) = fault {
            let is_served = vip.mine && link.is_some_and(|link| link.up);
            let severity = if is_served { Health::Degraded } else { Health::Critical };
            list.add_detected(Kind::Interface, severity, object(), what, command);
        }
        list.conflicts(vip);
    }
}

pub(super) fn routing_problems(list: &mut ProblemList<'_>, routing_problems: &[RoutingProblem]) {
    for obstacle in routing_problems {
        // A route through a gateway is not reported, since the gateway may be the realserver itlist.
        if matches!(obstacle.why, RoutingProblemKind::Router(_)) {
            continue;
        }
        let kind = Kind::RoutingProblem(obstacle.address, (&obstacle.why).into());
        let object = Object::Service(obstacle.service.to_string());
        let command = format!("ip route get {}", obstacle.address);
        list.degraded(kind, object, obstacle.to_string(), command);
    }
}

/// Reports the services for whose FTP transfers the kernel has the wrong modules.
pub(super) fn ftp(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    for service in &snapshot.config.services {
        if let Some((what, command)) = snapshot.host.ftp_modules.obstacle(service) {
            list.degraded(Kind::Ftp, Object::Service(service.name.to_string()), what, command);
        }
    }
}

pub(super) fn source_ports(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>, services: &[Service]) {
    for finding in services.iter().filter_map(|service| ports::exhausted(snapshot.config, service)) {
        list.degraded_finding(Kind::SourcePorts, finding);
    }
}

/// Reports the services whose clients do not get connected.
pub(super) fn handshakes(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    for service in &snapshot.config.services {
        let Some(id) = service.ids.iter().find(|id| snapshot.handshakes.fail_at(**id)) else { continue };
        let what =
            format!("many clients connect to {}, but none completes its handshake", snapshot.address(*id));
        let command = format!("lvsd doctor {}", operand(&service.name));
        let finding = Code::HandshakesFail.finding(Object::Service(service.name.to_string()), what, command);
        list.degraded_finding(Kind::Handshakes, finding);
    }
}

/// Adds a problem for each lasting fault.
pub(super) fn faults(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    let mut has_storage_problem = false;
    for Fault { kind, object, reason, since } in snapshot.faults.iter().cloned() {
        let source = || Object::Source(object.to_string());
        let (object, what, command) = match kind {
            FaultKind::Kernel | FaultKind::VipProgram => (object, reason, SHOW_LOG),
            // All files of the state are on one disk.
            FaultKind::Storage if has_storage_problem => continue,
            FaultKind::Storage => {
                has_storage_problem = true;
                let what =
                    format!("{reason}; reloads may be refused, and a reboot would undo recent commands");
                ("state".into(), what, SHOW_LOG)
            }
            FaultKind::Rules => {
                let effect = if snapshot.is_realserver { "go in circles, or " } else { "" };
                (object, format!("packets may {effect}leave with a wrong source: {reason}"), SHOW_LOG)
            }
            FaultKind::Page => (object, reason, "lvsd events"),
            FaultKind::RejectedLookup => {
                (source(), format!("{reason}; lvsd keeps the former realservers"), "lvsd events")
            }
            FaultKind::IncompleteLookup => (source(), reason, "lvsd events"),
            FaultKind::Route => (object, reason, "ip route show table all"),
            // These problems follow from the VIPs and the cluster of the status.
            FaultKind::Interface | FaultKind::ClusterStorage | FaultKind::Sync | FaultKind::Stream => {
                continue;
            }
        };
        let topic = if kind == FaultKind::Rules { Topic::Rules } else { Topic::Other };
        list.add(topic, Health::Degraded, object, what, command, since);
    }
}

/// Adds the problems of this director's overrides, file and monitors.
pub(super) fn components(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>) {
    if snapshot.cluster.is_some() && snapshot.owned.overrides.iter().any(|entry| !entry.is_local) {
        let what = "some `lvsd realserver` commands have not reached the other directors yet, so a failover can \
                    undo them";
        list.degraded(Kind::UnsharedOverrides, "overrides".into(), what, "lvsd events");
    }

    let is_unenforced =
        snapshot.cluster.as_ref().is_some_and(|cluster| cluster.report.enforcement_error.is_some());
    if snapshot.is_realserver && is_unenforced {
        let what =
            "the kernel does not enforce leases, so packets for the realserver on this director may go \
             in circles"
                .to_owned();
        list.degraded(Kind::Enforcement, Object::Node(snapshot.node.to_string()), what, SHOW_LOG);
    }

    if let Some((since, _)) = snapshot.rejected {
        let mut what =
            "lvsd refused the changed file, and the previous configuration is still active".to_owned();
        if !snapshot.needs_restart.is_empty() {
            what = format!(
                "{what}; a change of [cluster] {} needs a restart",
                snapshot.needs_restart.join(", ")
            );
        }
        // Only the daemon can tell that a valid file does not fit its cluster.
        let command = if snapshot.config.cluster.is_some() { "lvsd plan" } else { "lvsd check" };
        list.add(Topic::Refused, Health::Degraded, Object::File, what, command, *since);
    }
    if let Some((since, what, command)) = snapshot.rollout {
        list.add(Topic::Other, Health::Degraded, Object::File, what.to_owned(), command, since);
    }

    for (monitor, record) in snapshot.health.failing_monitors() {
        let result =
            record.cause.as_ref().map(|last| format!(": {} {}", last.outcome.code, last.outcome.detail));
        let what = format!(
            "the check fails, so other directors are preferred for all VIPs{}",
            result.unwrap_or_default()
        );
        list.add(
            Topic::Other,
            Health::Degraded,
            monitor.object(),
            what,
            "lvsd events",
            snapshot.timestamp(record.since),
        );
    }
}
