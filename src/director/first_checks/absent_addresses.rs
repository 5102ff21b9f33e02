//! Which addresses of VIPs no director of a cluster has, as far as this director knows.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use failover::core::LeaseState;
use failover::{NodeId, Verdicts, VipFault, VipId};

use crate::cluster::cib::{ClusterState, PredictedPlacement};
use crate::config::{Config, Vip};
use crate::kernel::{InterfaceAddress, KernelState};

pub(super) type AbsentAddresses = BTreeMap<IpAddr, Absence>;

#[derive(Clone)]
pub(super) enum Absence {
    /// A director may still get the address.
    Undecided,
    /// Why no director gets the address.
    Blocked(String),
    /// Why no director gets the address, if a director would get the address without the VIP's `with`.
    BlockedByLeader(String),
}

/// The addresses of the VIPs without an owner, and the addresses that this director lacks as their owner. Other owners judge for themselves.
pub(super) fn absent_addresses(
    config: &Config,
    state: &ClusterState,
    me: NodeId,
    kernel: &KernelState,
) -> AbsentAddresses {
    let view = state.view();
    let mut absent = BTreeMap::new();
    if !view.quorate {
        return absent;
    }
    // Usually each VIP has an owner.
    let predictions = LazyCell::new(|| best_case(state).predict(state.committed()));
    for vip in &config.vips {
        let placement = view.vip(VipId::of(vip.name.as_str()));
        let owner = placement.and_then(|placement| placement.owner);
        if owner.is_none() {
            let absence = without_owner(vip, &predictions);
            absent.extend(vip.addresses.iter().map(|net| (net.addr(), absence.clone())));
        }
        if owner != Some(me) {
            continue;
        }

        let has_lease = placement.is_some_and(|placement| matches!(placement.lease, LeaseState::Held { .. }));
        for net in &vip.addresses {
            let address = InterfaceAddress { interface: vip.interface.clone(), net: *net };
            if address.is_in_with_any_prefix(&kernel.addresses) {
                continue;
            }
            let ip = net.addr();
            let absence = if has_lease && !state.report.yielded.contains(&ip) {
                Absence::Blocked(format!("its address {ip} cannot be added; `lvsd events` shows why"))
            } else {
                Absence::Undecided
            };
            absent.insert(ip, absence);
        }
    }
    absent
}

/// The cluster after all nodes have loaded the file, if each monitor without a result passes.
fn best_case(state: &ClusterState) -> ClusterState {
    let mut best = state.clone();
    for node in &mut Arc::make_mut(&mut best.report).view.nodes {
        node.status.faults.retain(|(_, fault)| *fault != VipFault::NotConfigured);
        let reported = std::mem::take(&mut node.status.verdicts);
        for declared in &state.committed().declaration.vips {
            let verdicts = Verdicts::find(&reported, VipId::of(&declared.name), declared);
            node.status.verdicts.push(Verdicts { unknown: 0, ..verdicts });
        }
    }
    best
}

fn without_owner(vip: &Vip, predictions: &[PredictedPlacement]) -> Absence {
    let unplaced = |name: &str| {
        predictions.iter().find(|prediction| prediction.vip == name && prediction.then.is_none())
    };
    let describe = |prediction: &PredictedPlacement| {
        format!("vip {} has no owner ({})", prediction.vip, prediction.obstacles())
    };
    let Some(prediction) = unplaced(vip.name.as_str()) else { return Absence::Undecided };
    match prediction.blocking_leader() {
        Some(leader) => Absence::BlockedByLeader(describe(unplaced(leader).unwrap_or(prediction))),
        None => Absence::Blocked(describe(prediction)),
    }
}
