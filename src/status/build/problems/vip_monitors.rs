//! Finds the problems that the monitors of VIPs show, and what keeps monitors and `with` from working.

use failover::Feature;
use healthcheck::{Check, DatabaseRole};

use super::{Kind, ProblemList};
use crate::config;
use crate::config::text::operand;
use crate::status::build::snapshot::Snapshot;
use crate::status::{Status, Vip};
use crate::support::object::Object;

pub(super) fn vip_monitors(list: &mut ProblemList<'_>, snapshot: &Snapshot<'_>, status: &Status) {
    list.vip_monitors(status);

    let Some(cluster) = &snapshot.cluster else { return };
    for (vip, configured) in status.vips.iter().zip(&snapshot.config.vips) {
        several_primaries(list, vip, configured);
    }
    let needs_level = status.vips.iter().any(|vip| vip.with.is_some() || !vip.monitors.is_empty());
    if needs_level && !cluster.report.view.format_level.has(Feature::VipMonitors) {
        let what = "a node has an earlier version of lvsd, which ignores `with` and `monitor` of VIPs; upgrade \
                    all nodes";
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
                "the monitor {} finds several primaries, on {}; find out which database should be the \
                 primary, and stop the other",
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
