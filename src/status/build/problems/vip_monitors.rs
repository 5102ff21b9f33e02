//! Finds the problems that the monitors of VIPs show, and what keeps monitors and `with` from working.

use failover::Feature;
use healthcheck::{Check, DatabaseRole};

use super::{Kind, ProblemList};
use crate::config;
use crate::config::text::operand;
use crate::status::build::snapshot::Snapshot;
use crate::status::cluster::{Cluster, NodeState};
use crate::status::{Health, Status, Topic, Vip};
use crate::support::object::Object;

pub(super) fn vip_monitors(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>, status: &Status) {
    for vip in &status.vips {
        failing_monitors(list, status.cluster.as_ref(), vip);
    }

    let Some(cluster) = &snapshot.cluster else { return };
    for (vip, configured) in status.vips.iter().zip(&snapshot.config.vips) {
        several_primaries(list, vip, configured);
    }
    let needs_level = status.vips.iter().any(|vip| vip.with.is_some() || !vip.monitors.is_empty());
    if needs_level && !cluster.report.view.format_level.has(Feature::VipMonitors) {
        let what = "a node has an earlier version of lvsd, which ignores `with` and `monitor` of vips; upgrade all nodes";
        list.degraded(Kind::EarlierRelease, "cluster".into(), what, "lvsd --version");
    }
}

fn several_primaries(list: &mut ProblemList<'_>, vip: &Vip, config: &config::Vip) {
    for (monitor, configured) in vip.monitors.iter().zip(&config.monitors) {
        // Several primaries are normal for MySQL with Galera or group replication.
        if let Check::Postgresql(database) | Check::Redis(database) = &configured.monitor.check
            && database.role == Some(DatabaseRole::Primary)
            && monitor.required
            && monitor.passes_on.len() > 1
        {
            let what = format!(
                "the monitor {} finds a primary on {}; stop the former one",
                monitor.name,
                monitor.passes_on.join(" and ")
            );
            list.degraded(
                Kind::Primaries,
                Object::Vip(vip.name.clone()),
                what,
                format!("lvsd explain vip {}", operand(&vip.name)),
            );
        }
    }
}

fn failing_monitors(list: &mut ProblemList<'_>, cluster: Option<&Cluster>, vip: &Vip) {
    let nodes = cluster.map(|cluster| cluster.nodes.as_slice()).unwrap_or_default();
    let is_online =
        |name: &String| nodes.iter().any(|node| node.name == *name && node.state == NodeState::Online);
    for (position, monitor) in vip.monitors.iter().enumerate() {
        let severity = if vip.owner.as_ref().is_some_and(|owner| monitor.fails_on.contains(owner)) {
            Health::Critical
        } else if !monitor.required && monitor.fails_on.iter().any(is_online) {
            Health::Degraded
        } else {
            // A required monitor fails on all replicas of a database that works.
            continue;
        };
        let what = format!("the monitor {} fails on {}", monitor.name, monitor.fails_on.join(", "));
        let command = format!("lvsd explain vip {}", operand(&vip.name));
        let object = Object::Vip(vip.name.clone());
        // The problem is as old as the oldest failure that still lasts.
        let mut starts = Vec::new();
        for node in &monitor.fails_on {
            let start = list.record_start(Kind::Monitor(position, node.clone()), &object);
            starts.push(start);
        }
        let since = starts.into_iter().min().unwrap_or_else(|| list.now());
        list.add(Topic::Other, severity, object, what, command, since);
    }
}

#[cfg(test)]
mod tests {
    use super::super::ProblemStarts;
    use super::*;
    use crate::status::VipMonitor;
    use crate::status::sample::{Scenario, before};

    #[test]
    fn a_failure_does_not_inherit_its_start_from_another_node() {
        let mut status = Scenario::Healthy.status();
        let mut starts = ProblemStarts::default();
        for (nodes, ago, since) in [("lb2", 30, 30), ("lb1", 20, 20), ("lb1 lb2", 10, 20)] {
            status.vips[0].monitors = vec![VipMonitor {
                name: "process haproxy".into(),
                required: false,
                passes_on: Vec::new(),
                fails_on: nodes.split(' ').map(str::to_owned).collect(),
                last_check: None,
            }];
            let mut list = ProblemList::new(&starts, before(ago));
            failing_monitors(&mut list, status.cluster.as_ref(), &status.vips[0]);
            let (problems, next_starts) = list.finish();
            assert_eq!(problems[0].since, before(since), "{nodes}");
            starts = next_starts;
        }
    }
}
