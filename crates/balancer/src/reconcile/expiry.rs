//! Ends the connections of realservers that are dead or gone. Otherwise the kernel drops their packets silently.
//!
//! The kernel can only expire the connections of all deleted destinations at once. During an expiry, the IPVS table therefore holds exactly
//! the destinations whose connections must survive. This module tracks which must end, `steps` ends them, and `guard` protects the others.
//!
//! The search for the clients and their resets run in the background, so that many connections do not block the director's thread. Other
//! destinations get weight 0 meanwhile instead of being deleted.

mod guard;
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use failover::BootTime;
use ipvs::{Destination, Endpoint, Op, ServiceId, Weight};
use kernel::mirror::MirrorHandle;
use kernel::{Clients, Destinations, Failure, KernelChange, KernelError, KernelState, is_path_check};
use support::events::{Cause, Kind};

use super::Reconciler;
use super::desired::{Desired, Failed};
use steps::{Flush, Resets, Search};

/// How long a deleted IPVS destination is remembered, since other directors may still have the realserver.
const MEMORY: Duration = Duration::from_secs(3600);

/// The realservers that are down and do not serve, by service.
type FailedRealservers = BTreeMap<ServiceId, BTreeMap<Endpoint, Failed>>;

/// Tracks the IPVS destinations whose connections must be expired.
#[derive(Default)]
pub(super) struct Expiry {
    pending: Destinations,
    /// The failed realservers as of the last update, kept to detect changes.
    failed: FailedRealservers,
    /// The failed realservers that are temporarily out of the IPVS table and known to have no connections.
    unused: Destinations,
    /// The deleted IPVS destinations whose connections have been or will be expired, each with the time when an expiry was last pending.
    gone: BTreeMap<(ServiceId, Endpoint), Instant>,
    earliest: Option<Instant>,
    has_failed: bool,
    /// The number of connections that pending and suspended destinations had before their deletion. The kernel no longer reports it.
    entries: BTreeMap<(ServiceId, Endpoint), u32>,
    mirror: MirrorHandle,
    /// Whether a pending destination must not wait for a long search. The searching thread reads it.
    is_urgent: Arc<AtomicBool>,
    search: Option<Search>,
    flush: Option<Flush>,
    resets: Vec<Resets>,
}

impl Expiry {
    /// Schedules the expiry of connections for the IPVS destinations that `changes` delete, except those that were drained completely.
    pub(super) fn note_deletions(&mut self, changes: &[KernelChange], before: &KernelState) {
        let ops = changes.iter().flat_map(|change| match change {
            KernelChange::Table(ops) => ops.as_slice(),
            _ => &[],
        });
        for op in ops {
            let id = op.service();
            if is_path_check(id) {
                continue;
            }
            let Some(present) = before.table.get(&id).map(|service| &service.destinations) else { continue };
            let deleted = match op {
                Op::DeleteService(_) => present.range::<Endpoint, _>(..),
                Op::DeleteDestination { endpoint, .. } => present.range(endpoint..=endpoint),
                _ => continue,
            };
            for (endpoint, destination) in deleted {
                let key = (id, *endpoint);
                let connections = before.connections.get(&key);
                let is_drained = destination.weight == Weight::QUIESCED && connections.is_none();
                if !is_drained {
                    self.pending.insert(key);
                }
                if let Some(count) = connections {
                    self.entries.insert(key, *count);
                }
            }
        }
    }

    /// Updates which failed realservers must have their connections expired, after the IPVS table was changed to `observed`.
    pub(super) fn update(&mut self, desired: &Desired, observed: &KernelState) {
        if self.failed != desired.failed {
            for (destination, failure) in all_failures(&desired.failed) {
                if failure == Failed::Expired
                    && failure_of(&self.failed, destination) != Some(Failed::Expired)
                {
                    self.pending.insert(destination);
                }
            }
            // Realservers that no longer count as failed but are not back in IPVS were disabled or have left the configuration.
            // The `retain` below takes out those that are back or still suspended.
            self.pending.extend(suspended(&self.failed));
            self.failed.clone_from(&desired.failed);
        }
        self.pending.retain(|destination| match failure_of(&desired.failed, *destination) {
            Some(failure) => failure == Failed::Expired,
            None => !observed.has_destination(*destination),
        });

        let is_urgent = self.pending.iter().any(|(service, _)| {
            !Clients::can_use(*service)
                || desired.services.get(service).is_some_and(|info| info.expires_at_once)
        });
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
        if let Some(search) = &mut self.search {
            search.covered.retain(|destination| self.pending.contains(destination));
        }

        let is_suspended = |destination: &(ServiceId, Endpoint)| {
            matches!(failure_of(&desired.failed, *destination), Some(Failed::Suspended(_)))
        };
        self.unused.retain(is_suspended);
        self.entries.retain(|destination, _| self.pending.contains(destination) || is_suspended(destination));

        let now = Instant::now();
        self.gone.extend(self.pending.iter().map(|destination| (*destination, now)));
        self.gone.retain(|destination, since| {
            if observed.has_destination(*destination) {
                return false;
            }
            match failure_of(&desired.failed, *destination) {
                Some(failure) => failure == Failed::Expired,
                None => now - *since < MEMORY,
            }
        });
        self.earliest.get_or_insert(now);
    }

    /// Whether the connections of a deleted destination have been or will be expired.
    pub(super) fn is_gone(&self, destination: (ServiceId, Endpoint)) -> bool {
        self.gone.contains_key(&destination)
    }

    /// The number of connections that the next flush ends, as far as it is known.
    fn pending_entries(&self, observed: &KernelState) -> u32 {
        let counts = self.pending.iter().filter_map(|destination| {
            observed.connections.get(destination).or_else(|| self.entries.get(destination))
        });
        counts.copied().fold(0, u32::saturating_add)
    }

    /// The IPVS operations before connections are expired: delete quiesced realservers whose connections must end, and add suspended
    /// realservers with weight 0, so that their connections survive.
    fn preparation(&self, observed: &KernelState) -> Vec<Op> {
        let mut ops = Vec::new();
        for (key, failure) in all_failures(&self.failed) {
            let (service, endpoint) = key;
            match failure {
                Failed::Suspended(destination) => {
                    let is_absent = observed.table.contains_key(&service) && !observed.has_destination(key);
                    if is_absent && !self.unused.contains(&key) {
                        let destination = Destination { weight: Weight::QUIESCED, ..destination };
                        ops.push(Op::AddDestination { service, endpoint, destination });
                    }
                }
                Failed::Expired => {
                    if observed.has_destination(key) && self.pending.contains(&key) {
                        ops.push(Op::DeleteDestination { service, endpoint });
                    }
                }
            }
        }
        ops
    }
}

fn all_failures(failed: &FailedRealservers) -> impl Iterator<Item = ((ServiceId, Endpoint), Failed)> {
    failed.iter().flat_map(|(id, realservers)| {
        realservers.iter().map(|(endpoint, failure)| ((*id, *endpoint), *failure))
    })
}

/// The failed destinations whose connections may still resume.
fn suspended(failed: &FailedRealservers) -> impl Iterator<Item = (ServiceId, Endpoint)> {
    all_failures(failed)
        .filter(|(_, failure)| *failure != Failed::Expired)
        .map(|(destination, _)| destination)
}

fn failure_of(failed: &FailedRealservers, (id, endpoint): (ServiceId, Endpoint)) -> Option<Failed> {
    failed.get(&id)?.get(&endpoint).copied()
}

impl Reconciler {
    /// Sets the mirror in which the clients of dead realservers are found.
    pub fn set_mirror(&mut self, mirror: MirrorHandle) {
        self.expiry.mirror = mirror;
    }

    /// The IPVS destinations that are deleted because they failed, or whose connections were ended.
    pub fn removed(&self) -> impl Iterator<Item = (ServiceId, Endpoint)> {
        self.expiry.gone.keys().copied().chain(suspended(&self.expiry.failed))
    }

    /// The IPVS destinations that are deleted because they failed.
    pub fn failed_destinations(&self) -> impl Iterator<Item = (ServiceId, Endpoint)> {
        all_failures(&self.expiry.failed).map(|(destination, _)| destination)
    }

    /// Ends the drains of deleted realservers that are dead. A realserver that only refuses new connections may be finishing its open
    /// ones, and drains until it has none.
    /// The flag of each destination in `dead` says whether it only refuses new connections.
    pub fn end_drains(&mut self, dead: impl Iterator<Item = ((ServiceId, Endpoint), bool)>) {
        let now = BootTime::now();
        let drain_end = |id, endpoint| self.state.services.get(&id)?.draining.get(&endpoint).copied();
        let active_connections =
            |id, endpoint| Some(self.counters().get(&id)?.destinations.get(&endpoint)?.active);
        let mut ending = Vec::new();
        for ((id, endpoint), refuses) in dead {
            let is_draining = drain_end(id, endpoint).is_some_and(|end| end > now);
            if !is_draining {
                continue;
            }
            let may_be_finishing = refuses && active_connections(id, endpoint).is_some_and(|count| count > 0);
            if !may_be_finishing {
                ending.push((id, endpoint));
            }
        }
        if ending.is_empty() {
            return;
        }

        let mut state = self.state.clone();
        for (id, endpoint) in &ending {
            if let Some(owned) = state.services.get_mut(id) {
                owned.draining.insert(*endpoint, now);
            }
        }
        self.save(state);
        self.report_deaths(ending.iter());
        self.converge(Arc::clone(&self.observed), Cause::Check);
    }

    fn prepare_flush(&mut self, observed: &mut Arc<KernelState>) -> Result<(), KernelError> {
        let ops = self.expiry.preparation(observed);
        if !ops.is_empty() {
            let failures = self.apply_each(&[KernelChange::Table(ops)], observed)?;
            if let Some(Failure::Raced(error) | Failure::Refused(error)) = failures.first() {
                return Err(error.clone());
            }
        }
        for destination in suspended(&self.expiry.failed) {
            if observed.has_destination(destination) && !observed.connections.contains_key(&destination) {
                self.expiry.unused.insert(destination);
            }
        }
        Ok(())
    }

    fn report_deaths<'a>(&self, dead: impl Iterator<Item = &'a (ServiceId, Endpoint)>) {
        let describe = |(id, endpoint): &(ServiceId, Endpoint)| {
            (self.service_name(*id), format!("{endpoint} is dead, so lvsd ended its connections"))
        };
        self.events.record_all(Kind::ConnectionsExpired, dead, describe, Cause::Check);
    }
}
