//! Drains the realservers that the owner of a VIP drains, so that their connections can move to this director.
//!
//! A director that boots during a drain has only the new file. The copies of the realserver's connections arrive, but the kernel cannot bind
//! them to a destination. It drops the packets of an unbound tunnelled connection (`__ip_vs_get_out_rt`), and gives the client of an unbound
//! template another realserver. The owner therefore reports its drains, and the other directors add the destinations that they lack.
//!
//! Only services of the file take part. A deleted service would also need its definition, its marks and its source NAT.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use failover::BootTime;
use ipvs::{Endpoint, Family, Forward, ServiceId};
use kernel::{Sysctl, is_path_check};
use model::SharedDrain;
use support::events::Cause;

use super::Reconciler;
use super::desired::Desired;
use super::state::State;

/// Whether this director has the service without the realserver, and can forward to that realserver.
fn applies(drain: &SharedDrain, desired: &Desired, own_addresses: &BTreeSet<IpAddr>) -> bool {
    let Some(info) = desired.services.get(&drain.service) else { return false };
    if info.members.contains(&drain.realserver) || is_path_check(drain.service) {
        return false;
    }
    // The kernel synchronises no connections between address families.
    let family = drain.service.family();
    if drain.realserver.family() != family {
        return false;
    }
    // A server on this machine needs the addresses and rules of a local node, and has lost its connections in a boot.
    let address = drain.realserver.address();
    if own_addresses.contains(&address) || address.is_loopback() || address.is_multicast() {
        return false;
    }
    match (drain.forward, family) {
        (Forward::Route | Forward::Tunnel(_), _) => true,
        (Forward::Masquerade, Family::V4) => desired.sysctls.contains_key(&Sysctl::Ipv4Forward),
        (Forward::Masquerade, Family::V6) => desired.sysctls.contains_key(&Sysctl::Ipv6Forward),
        (Forward::Local | Forward::Bypass, _) => false,
    }
}

/// Records the reported drains in `state`, and starts the drains of the realservers that `state` lacks. Returns whether a drain has started.
///
/// A drain starts only once while it is reported. A destination that the kernel refuses therefore causes no lasting error.
pub(super) fn adopt<'a>(
    state: &mut State,
    drains: impl Iterator<Item = &'a SharedDrain>,
    now: BootTime,
) -> bool {
    let mut reported = BTreeMap::new();
    let mut has_started = false;
    for drain in drains {
        let key = (drain.service, drain.realserver);
        reported.insert(key, drain.forward);
        let Some(owned) = state.services.get_mut(&drain.service) else { continue };
        let is_known =
            state.shared_drains.contains_key(&key) || owned.realservers.contains(&drain.realserver);
        let deadline = drain.deadline.min(now + owned.drain_timeout);
        if is_known || deadline <= now {
            continue;
        }
        Arc::make_mut(&mut owned.realservers).insert(drain.realserver);
        owned.draining.insert(drain.realserver, deadline);
        has_started = true;
    }
    state.shared_drains = Arc::new(reported);
    has_started
}

impl Reconciler {
    /// The running drains of realservers that have connections here.
    pub fn drains_with_connections(&self) -> impl Iterator<Item = SharedDrain> {
        self.draining().filter_map(|(service, realserver, remaining)| {
            let has_connections = self.observed.connections.contains_key(&(service, realserver));
            if remaining.is_zero() || !has_connections || is_path_check(service) {
                return None;
            }
            let forward = self.observed.table.get(&service)?.destinations.get(&realserver)?.forward;
            let deadline = *self.state.services.get(&service)?.draining.get(&realserver)?;
            Some(SharedDrain { service, realserver, forward, deadline })
        })
    }

    /// Follows the drains that the owners of VIPs report.
    pub fn follow_shared_drains<'a>(&mut self, reported: impl Iterator<Item = &'a SharedDrain>) {
        let drains = self.applicable_drains(reported);
        if drains.keys().eq(self.state.shared_drains.keys()) {
            return;
        }

        // A drain without a report ends if the kernel counts no connections. The last count can be older than the copies of a handover,
        // and the kernel drops the packets of each connection that it has bound to a deleted destination.
        let unreported = self.state.shared_drains.keys().filter(|key| !drains.contains_key(key));
        let services: BTreeSet<ServiceId> = unreported.map(|(service, _)| *service).collect();
        if !services.is_empty() {
            let refreshed = self.kernel.lock().refresh(&Vec::from_iter(services));
            let observed = match refreshed {
                Ok(observed) => observed,
                Err(error) => return self.on_read_error(&error, Cause::Drain),
            };
            Arc::make_mut(&mut self.state.shared_drains).retain(|key, _| drains.contains_key(key));
            self.converge(observed, Cause::Drain);
        }

        let mut state = self.state.clone();
        let has_started = adopt(&mut state, drains.into_values(), BootTime::now());
        if !has_started {
            // The state file does not have this field.
            self.state.shared_drains = state.shared_drains;
            return;
        }
        let before = self.state.clone();
        self.save(state);
        self.converge(Arc::clone(&self.observed), Cause::Cluster);
        self.report_drains_since(&before, Cause::Cluster);
    }

    /// The reported drains that this director can follow now.
    fn applicable_drains<'a>(
        &self,
        reported: impl Iterator<Item = &'a SharedDrain>,
    ) -> BTreeMap<(ServiceId, Endpoint), &'a SharedDrain> {
        // After an error or during a flush, the kernel may not get the destination. `adopt` would not start that drain again.
        let can_start = !self.has_error() && !self.expiry.is_flushing();
        let own_addresses = LazyCell::new(|| self.observed.own_addresses());
        let mut drains = BTreeMap::new();
        for drain in reported {
            let destination = (drain.service, drain.realserver);
            if !can_start && !self.state.shared_drains.contains_key(&destination) {
                continue;
            }
            // A realserver stays away if it has failed here, or if `lvsd reload --now` or a deadline has ended its connections.
            if applies(drain, &self.desired, &own_addresses) && !self.expiry.is_gone(destination) {
                drains.insert(destination, drain);
            }
        }
        drains
    }
}

#[cfg(test)]
mod tests;
