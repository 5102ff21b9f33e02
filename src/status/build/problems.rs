//! Finds all problems of a status. The modules of this folder have those that need more than the status, such as the state of the kernel.

mod checks;
mod keys;
mod local;
mod lost_state;
mod routed_vips;
mod vip_monitors;

use failover::VipId;

use super::snapshot::Snapshot;
use crate::doctor::findings;
use crate::status::problems::{Kind, ProblemList, ProblemStarts, SHOW_LOG, redundancy_timeouts};
use crate::status::{Finding, Status};

use routed_vips::RoutedVipContext;

/// Returns the problems, most severe first, and their start times. A problem that is not in `before` starts now.
pub(super) fn find(
    snapshot: &Snapshot<'_>,
    status: &Status,
    before: &ProblemStarts,
) -> (Vec<Finding>, ProblemStarts) {
    let mut list = ProblemList::new(before, snapshot.now);
    // List cluster problems first, since they often cause the other problems.
    if let Some(cluster) = &snapshot.cluster {
        local::duplicates(&mut list, cluster);
        lost_state::lost_state(&mut list, cluster);
        keys::received_keys(&mut list, cluster);
    }
    match &status.cluster {
        Some(cluster) => list.cluster(cluster, &status.vips, snapshot.config.is_witness, &snapshot.file.path),
        None => local::standalone_vips(&mut list, &status.vips, snapshot.kernel),
    }
    // Without services, `risks` has this fact instead.
    if let Some(cluster) = status.cluster.as_ref().filter(|_| !snapshot.config.services.is_empty()) {
        list.unenforced_leases(cluster);
    }
    list.redundancy(status, redundancy_timeouts(snapshot.config));
    vip_monitors::vip_monitors(&mut list, snapshot, status);
    local::missing_links(&mut list, snapshot);
    local::overflows(&mut list, snapshot);
    checks::shortage(&mut list, snapshot);
    local::routing_problems(&mut list, snapshot.routing_problems);

    let context = RoutedVipContext {
        node: snapshot.node,
        standby: snapshot.standby,
        cluster: status.cluster.as_ref(),
        addresses: &snapshot.kernel.addresses,
        mismatch: &|vip, node| {
            let cluster = snapshot.cluster.as_ref()?;
            cluster.history.selection_mismatch(VipId::of(vip), cluster.names.node_named(node)?)
        },
    };
    routed_vips::routed_vips(&mut list, &status.routed_vips, &context);

    list.services(&status.services);
    local::handshakes(&mut list, snapshot);
    local::source_ports(&mut list, snapshot, &status.services);
    local::ftp(&mut list, snapshot);
    list.services_at_owners(status);
    if !findings::doubts_paths(snapshot.config, status, &snapshot.host) {
        for service in &status.services {
            list.paths(service);
        }
    }
    local::faults(&mut list, snapshot);
    local::components(&mut list, snapshot);

    list.finish()
}
